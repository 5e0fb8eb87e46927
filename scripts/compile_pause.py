"""Pause the background compilation of `make run` while tests, pip or another compilation run.

usage: .venv/bin/python scripts/compile_pause.py COMMAND [ARGUMENT]...

A low priority is not enough for these. Tests must not switch builds halfway, pip replaces files that mypyc
reads, and `make compile` would wait for the build lock behind a process that gets no CPU time.

There are two file locks, which the kernel releases however their holders exit:

    _PAUSE    shared by all processes that need the pause
    _RUNNING  held by `compile_in_background.py` while any process of its compilation is alive

This module uses only the standard library, because it runs before the dependencies are installed.
"""

import fcntl
import os
import sys
from pathlib import Path
from typing import TextIO

_BUILD = Path(__file__).parent.parent / "build"
_PAUSE = _BUILD / "background-pause.lock"
_RUNNING = _BUILD / "background-running.lock"


def pause() -> TextIO | None:
    """Wait until no background compilation runs. None starts until the returned file is closed.

    Returns None in a checkout that this user cannot write to.
    """
    try:
        paused = _lock(_PAUSE, fcntl.LOCK_SH)
        _lock(_RUNNING, fcntl.LOCK_SH).close()
    except OSError:
        return None
    return paused


def try_to_run() -> TextIO | None:
    """Return a file to keep open during a background compilation, or None if it has to wait."""
    try:
        running = _lock(_RUNNING, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return None
    if is_paused():
        running.close()
        return None
    return running


def is_paused() -> bool:
    """Return whether any process needs the pause. Only the holder of `try_to_run`'s file may ask."""
    try:
        _lock(_PAUSE, fcntl.LOCK_EX | fcntl.LOCK_NB).close()
    except BlockingIOError:
        return True
    return False


def _lock(path: Path, operation: int) -> TextIO:
    _BUILD.mkdir(exist_ok=True)
    file = path.open("a+")
    try:
        fcntl.flock(file, operation)
    except BaseException:
        file.close()
        raise
    return file


if __name__ == "__main__":
    if held := pause():
        os.set_inheritable(held.fileno(), True)
    os.execvp(sys.argv[1], sys.argv[1:])
