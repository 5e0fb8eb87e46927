"""Write lines to stdout and stderr without blocking or raising.

I/O. A background thread writes the lines from a bounded queue, so callers are not affected by an unread pipe,
a closed pipe or a full disk.

Invariants: lines are written in order, and a partially written line is completed before the next one starts.
Lines that cannot be written or do not fit in the queue are dropped and counted.
"""

from __future__ import annotations

import contextlib
import os
import queue
import select
import threading
from collections.abc import Callable

from resplock import limits

_STANDARD_ERROR = 2


class StandardStream:
    """A non-blocking line writer for a file descriptor. structlog can use it as a text file."""

    def __init__(self, fd: int, describe_loss: Callable[[int], str | None] | None = None) -> None:
        """Start the writer thread.

        describe_loss: takes a number of dropped lines, and returns a line that reports them, or None.
        """
        self.lost = 0
        """The number of dropped lines."""
        self._told = 0
        """The number of dropped lines that have been reported."""
        self._counting = threading.Lock()
        self._fd = fd
        self._describe_loss = describe_loss
        self._rest = b""
        """The unwritten remainder of a partially written line."""
        self._queue: queue.Queue[bytes | threading.Event] = queue.Queue(limits.LOG_LINES_QUEUED_MAX)
        threading.Thread(target=self._run, name=f"output {fd}", daemon=True).start()

    def write(self, line: str) -> None:
        """Queue a line, which must end with a newline. Never blocks or raises."""
        try:
            self._queue.put_nowait(line.encode(errors="backslashreplace"))
        except queue.Full:
            self._lose()

    def flush(self) -> None:
        """Do nothing, because the thread writes each line immediately. See `drain`."""

    def drain(self) -> None:
        """Wait for the queued lines to be written.

        Waits up to `LAST_WORDS_MS_MAX` for room in the queue, and as long again for the writes.
        """
        written = threading.Event()
        patience_s = limits.LAST_WORDS_MS_MAX / 1000
        with contextlib.suppress(queue.Full):
            self._queue.put(written, timeout=patience_s)
            written.wait(patience_s)

    def _run(self) -> None:
        while True:
            item = self._queue.get()
            if isinstance(item, threading.Event):
                self._tell_of_loss()
                item.set()
            elif not self._write(item):
                self._lose()
            elif self._queue.empty():
                self._tell_of_loss()

    def _lose(self) -> None:
        with self._counting:
            self.lost += 1

    def _tell_of_loss(self) -> None:
        lost = self.lost
        if lost == self._told or self._describe_loss is None:
            return
        line = self._describe_loss(lost - self._told)
        if line is None or self._write(f"{line}\n".encode()):
            self._told = lost

    def _write(self, line: bytes) -> bool:
        """Write the remainder of the previous line, then `line`. Return whether any of `line` was written.

        If `line` was written only in part, the next call writes its remainder.
        """
        data = self._rest + line
        try:
            while data:
                data = data[self._write_some(data) :]
        except OSError:
            unwritten = len(data) - len(line)  # bytes left of the previous line
            self._rest = data if unwritten < 0 else data[:unwritten]
            return unwritten < 0
        self._rest = b""
        return True

    def _write_some(self, data: bytes) -> int:
        try:
            return os.write(self._fd, data)
        except BlockingIOError:  # another process that shares the pipe has made it non-blocking
            select.select([], [self._fd], [])
            return 0


def occupy_closed_streams() -> None:
    """Open /dev/null on stdin, stdout or stderr if that descriptor is closed.

    Otherwise the next file opened would take the descriptor, and receive the stream's output.
    """
    fd = os.open(os.devnull, os.O_RDWR)
    while fd <= _STANDARD_ERROR:
        fd = os.open(os.devnull, os.O_RDWR)
    os.close(fd)
