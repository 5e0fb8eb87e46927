"""Delay the disk syncs of any server, with slowsync.c."""

import mmap
import os
import time
from functools import cache
from pathlib import Path
from typing import NamedTuple

from bench.systems.servers import ROOT, c_compiler, cpu_s_of, output_of

_DELAY_S, _UNTIL_S, _SYNCS, _DELAYED_S, _PID = _FIELDS = range(5)
"""The fields of `struct control` in slowsync.c."""


@cache
def slowsync() -> Path:
    """Compile slowsync.c, and return the program. Raises BenchError."""
    program = ROOT / "build" / "slowsync"
    program.parent.mkdir(exist_ok=True)
    # Another process may be running the program, so replace it instead of overwriting it.
    built = program.with_suffix(f".{os.getpid()}")
    source = Path(__file__).with_name("slowsync.c")
    output_of([*c_compiler(), "-o", str(built), str(source)])
    return built.replace(program)


class Delays(NamedTuple):
    """What slowsync has done for one server so far."""

    syncs: int
    """The number of delayed syncs."""
    delayed_s: float
    """The sum of their actual delays."""
    cpu_s: float
    """The CPU time of slowsync's own process."""


class SlowDisk:
    """The disk of one server, which must be started with `prefix`. It is fast until told otherwise."""

    def __init__(self, control_file: Path) -> None:
        self.prefix = [str(slowsync()), str(control_file)]
        """The words that precede the server's command line."""
        control_file.write_bytes(bytes(8 * len(_FIELDS)))
        with control_file.open("r+b") as file:
            self._control = memoryview(mmap.mmap(file.fileno(), 0)).cast("d")

    def delay(self, seconds: float) -> None:
        """Add this time to every sync from now on."""
        self._control[_DELAY_S], self._control[_UNTIL_S] = seconds, 0

    def stall(self, seconds: float) -> None:
        """Let no sync finish for this long, and add no delay afterward."""
        self._control[_UNTIL_S], self._control[_DELAY_S] = time.monotonic() + seconds, 0

    @property
    def delayed_syncs(self) -> int:
        """The number of syncs that were delayed so far, also after the server has exited."""
        return int(self._control[_SYNCS])

    def delays(self) -> Delays:
        """Return the totals. Raises OSError if the server has exited."""
        pid = int(self._control[_PID])
        cpu_s = cpu_s_of(pid) if pid else 0.0
        return Delays(self.delayed_syncs, self._control[_DELAYED_S], cpu_s)
