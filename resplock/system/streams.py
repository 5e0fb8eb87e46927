"""Write lines to stdout and stderr without blocking or raising.

I/O. A background thread writes the lines from a bounded queue, so callers are not affected by an unread pipe,
a closed pipe or a full disk.

Invariants: lines are written in order, and a partially written line is completed before the next one starts.
Lines that cannot be written or do not fit in the queue are dropped and counted.
"""

import contextlib
import os
import queue
import select
import threading
from collections.abc import Callable

from resplock import limits

_STDERR_FD = 2


class StandardStream:
    """A non-blocking line writer for a file descriptor. structlog can use it as a text file."""

    def __init__(self, fd: int, describe_loss: Callable[[int], str | None] | None = None) -> None:
        """Start the writer thread.

        describe_loss: takes a number of dropped lines, and returns a line that reports them, or None.
        """
        self.lost = 0
        """The number of dropped lines."""
        self._reported = 0
        """The number of dropped lines that have been reported."""
        self._counter_lock = threading.Lock()
        self._fd = fd
        self._describe_loss = describe_loss
        self._remainder = b""
        """The unwritten remainder of a partially written line."""
        self._queue: queue.Queue[bytes | threading.Event] = queue.Queue(limits.LOG_LINES_QUEUED_MAX)
        threading.Thread(target=self._run, name=f"output {fd}", daemon=True).start()

    def write(self, line: str) -> None:
        """Queue a line, which must end with a newline. Never blocks or raises."""
        try:
            self._queue.put_nowait(line.encode(errors="backslashreplace"))
        except queue.Full:
            self._count_dropped()

    def flush(self) -> None:
        """Do nothing, because the thread writes each line immediately. See `drain`."""

    def drain(self) -> None:
        """Wait for the queued lines to be written.

        Waits up to `EXIT_FLUSH_TIMEOUT_MS` for room in the queue, and as long again for the writes.
        """
        written = threading.Event()
        timeout_s = limits.EXIT_FLUSH_TIMEOUT_MS / 1000
        with contextlib.suppress(queue.Full):
            self._queue.put(written, timeout=timeout_s)
            written.wait(timeout_s)

    def _run(self) -> None:
        while True:
            item = self._queue.get()
            # An event comes from `drain`, and marks the end of the lines that it waits for.
            if isinstance(item, threading.Event):
                self._report_dropped()
                item.set()
            elif not self._write(item):
                self._count_dropped()
            # Report losses only once writes succeed again and the backlog is gone.
            elif self._queue.empty():
                self._report_dropped()

    def _count_dropped(self) -> None:
        with self._counter_lock:
            self.lost += 1

    def _report_dropped(self) -> None:
        lost = self.lost
        if lost == self._reported or self._describe_loss is None:
            return
        line = self._describe_loss(lost - self._reported)
        if line is None or self._write(f"{line}\n".encode()):
            self._reported = lost

    def _write(self, line: bytes) -> bool:
        """Write the remainder of the previous line, then `line`. Return whether any of `line` was written.

        If `line` was written only in part, the next call writes its remainder.
        """
        data = self._remainder + line
        try:
            while data:
                data = data[self._write_some(data) :]
        except OSError:
            unwritten = len(data) - len(line)  # bytes left of the previous line
            self._remainder = data if unwritten < 0 else data[:unwritten]
            return unwritten < 0
        self._remainder = b""
        return True

    def _write_some(self, data: bytes) -> int:
        try:
            return os.write(self._fd, data)
        except BlockingIOError:  # another process that shares the pipe has made it non-blocking
            select.select([], [self._fd], [])
            return 0


def reserve_standard_fds() -> None:
    """Open /dev/null on stdin, stdout or stderr if that descriptor is closed.

    Otherwise the next file opened would take the descriptor, and receive the stream's output.
    """
    fd = os.open(os.devnull, os.O_RDWR)
    while fd <= _STDERR_FD:
        fd = os.open(os.devnull, os.O_RDWR)
    os.close(fd)
