"""The virtual clock of the counted nodes, which only the benchmark advances.

Under callgrind, a node is dozens of times slower, by a factor that depends on the machine's load. With a real
clock, timers would take a large and varying share of the instructions, and every disk would seem slow.

Only the event loop's timers follow this clock. The kernel times the waits of other threads, and the clock is
a day ahead of the kernel's, so those waits never time out.
"""

import mmap
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.clients.lockbench import build_generator
from bench.systems.servers import ROOT

_MONOTONIC_NS, _UNIX_OFFSET_NS, _IS_HELD = _FIELDS = range(3)
"""The fields of `struct control` in clock.c."""
_AHEAD_NS = 24 * 3600 * 10**9


class VirtualClock:
    """One clock for several nodes, with its files in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._library = ROOT / "build" / "virtual-clock.so"
        build_generator(Path(__file__).with_suffix(".c"), self._library, "-shared", "-fPIC")
        self._file = directory / "clock"
        self._file.write_bytes(bytes(8 * len(_FIELDS)))
        with self._file.open("r+b") as file:
            self._control = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        # Whole seconds, so that rounding to milliseconds is the same in every run.
        self._control[_MONOTONIC_NS] = int(time.monotonic()) * 10**9 + _AHEAD_NS
        self._control[_UNIX_OFFSET_NS] = int(time.time() - time.monotonic()) * 10**9
        self._fifos: list[int] = []

    def attach(self, name: str) -> dict[str, str]:
        """Return the environment variables that make a new process use this clock."""
        fifo = self._file.with_suffix(f".{name}")
        os.mkfifo(fifo)
        self._fifos.append(os.open(fifo, os.O_RDWR | os.O_NONBLOCK))
        return {
            "LD_PRELOAD": str(self._library),
            "VIRTUAL_CLOCK_FILE": str(self._file),
            "VIRTUAL_CLOCK_FIFO": str(fifo),
        }

    def close(self) -> None:
        while self._fifos:
            os.close(self._fifos.pop())

    @property
    def unix_ms(self) -> int:
        return (self._control[_MONOTONIC_NS] + self._control[_UNIX_OFFSET_NS]) // 10**6

    def advance(self, us: int) -> None:
        self._control[_MONOTONIC_NS] += us * 1000
        self.wake()

    @contextmanager
    def holding(self) -> Iterator[None]:
        """Keep idle event loops waiting, so that they find all input of the block in one iteration."""
        self._control[_IS_HELD] = 1
        try:
            yield
        finally:
            self._control[_IS_HELD] = 0
            self.wake()

    def wake(self) -> None:
        """Make the waiting event loops check the clock."""
        for fifo in self._fifos:
            with suppress(BlockingIOError):  # a busy node has enough reminders
                os.write(fifo, b".")
