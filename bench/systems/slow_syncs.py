"""Delay the disk syncs of any server, with slowsync.c."""

from __future__ import annotations

import os
import time
from functools import cache
from pathlib import Path

from bench.systems.servers import ROOT, find_program, output_of


@cache
def slowsync() -> Path:
    """Compile slowsync.c, and return the program. Raises BenchError."""
    program = ROOT / "build" / "slowsync"
    program.parent.mkdir(exist_ok=True)
    compiler = find_program(os.environ.get("CC", "gcc"), "run `make bench`, or scripts/fetch-gcc")
    # Another process may be running the program, so replace it instead of overwriting it.
    built = program.with_suffix(f".{os.getpid()}")
    source = Path(__file__).with_name("slowsync.c")
    output_of([compiler, "-O2", "-pthread", "-o", str(built), str(source)])
    return built.replace(program)


class SlowDisk:
    """The disk of one server, which must be started with `prefix`. It is fast until told otherwise."""

    def __init__(self, control_file: Path) -> None:
        self._control_file = control_file
        self.prefix = [str(slowsync()), str(control_file)]
        """The words that precede the server's command line."""
        self.delay(0)

    def delay(self, seconds: float) -> None:
        """Add this time to every sync from now on."""
        self._write(seconds, 0)

    def stall(self, seconds: float) -> None:
        """Let no sync finish for this long, and add no delay afterward."""
        self._write(0, time.monotonic() + seconds)

    def _write(self, delay_s: float, until_s: float) -> None:
        draft = self._control_file.with_suffix(".new")
        draft.write_text(f"{delay_s} {until_s}\n")
        draft.replace(self._control_file)
