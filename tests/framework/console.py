"""Run `resplock console` as a separate process."""

import re
import select
import signal
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.framework.process import COMMAND, spawn
from tests.framework.waiting import DEADLINE_S


@contextmanager
def console(url: str, directory: Path, *flags: str, through: Sequence[str] = ()) -> Iterator[str]:
    """Run a console for the node at `url`, and yield its address. It logs to `directory`.

    through: a command prefix, as for `ServerProcess`.
    """
    words = [*through, *COMMAND, "console", f"--url={url}", "--port=0", *flags]
    log = directory / "console.log"
    with log.open("w") as stderr:
        process = spawn(words, cwd=directory, settings=None, stdout=None, stderr=stderr)
    assert process.stdout is not None
    try:
        readable, _, _ = select.select([process.stdout], [], [], DEADLINE_S)
        line = process.stdout.readline() if readable else ""
        match = re.search(r"ready on (\S+)", line)
        assert match, line + log.read_text()
        yield match[1]
        assert process.poll() is None, "the console has exited"
    finally:
        process.send_signal(signal.SIGTERM)
        process.wait()
        process.stdout.close()
    assert "Traceback" not in log.read_text()
