"""Record when mutually exclusive jobs start and end, and detect overlaps.

A running job holds a file lock, which the kernel releases however the process exits. This module uses only
the standard library, because it runs inside Alembic, Celery and other tools.
"""

import fcntl
import os
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

BEGUN, ENDED, TWO = "begun", "ended", "TWO AT ONCE"
FILE = "REFEREE_FILE"
"""The environment variable with the file's path."""
_held: list[int] = []


def begin(*words: str) -> None:
    """Record the start of a job, which lasts until `end` or until this process exits."""
    descriptor = os.open(os.environ[FILE], os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC)
    _held.append(descriptor)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        _note(TWO, *words)
    _note(BEGUN, *words)


def end(*words: str) -> None:
    """Record the end of a job."""
    _note(ENDED, *words)
    os.close(_held.pop())


@contextmanager
def working(*words: str) -> Iterator[None]:
    """Record the block as a job."""
    begin(*words)
    yield
    end(*words)


def _note(*words: str) -> None:
    line = " ".join([*words[:1], str(os.getpid()), *words[1:]])
    os.write(_held[-1], f"{line}\n".encode())


def noted(file: Path) -> list[str]:
    """Return the recorded BEGUN and ENDED events. Fail if two jobs overlapped."""
    lines = file.read_text().splitlines() if file.exists() else []
    assert not [line for line in lines if line.startswith(TWO)], lines
    return [line.split()[0] for line in lines]


if __name__ == "__main__":  # a job that takes a few seconds
    with working():
        time.sleep(float(sys.argv[1]))
