"""Control a driver: a process that holds one lock, using the client under test.

The protocol:

    arguments  LOCK TTL_MS TIMEOUT_MS HOST:PORT...; a TIMEOUT_MS of 0 means that the wait has no limit
    stdout     `started TOKEN` when the work starts, and `stopping` when the client asks the work to stop
    stdin      end of file ends the work. Until then the work continues, even after `stopping`.
    SIGTERM    cancels the operation, in the way that is usual for the language
    status     0 after a release, 123 if the lock was lost, 124 after a cancellation or a timeout
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
import threading
import time
from collections.abc import Sequence
from pathlib import Path

from tests.e2e.process import environment

ROOT = Path(__file__).parents[2]

RELEASED = frozenset({0})
LOST = frozenset({123})
GAVE_UP = frozenset({124, 128 + signal.SIGTERM, -signal.SIGTERM})
"""`resplock run` reports a cancellation as a shell command does."""

TIMEOUT_S = 30.0
"""The limit for any step that has no limit of its own. It allows for a heavily loaded machine."""


class Driver:
    """A running driver process."""

    def __init__(self, command: Sequence[str]) -> None:
        self.token: int | None = None
        """The fencing token, once the work has started."""
        self.stopping_at: float | None = None
        """When the work was asked to stop, on the monotonic clock."""
        self.output: list[str] = []
        self._has_exited = False
        self._changed = threading.Condition()
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environment({"PYTHONPATH": str(ROOT)}),
            start_new_session=True,
            text=True,
        )
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def wait_until_started(self, timeout_s: float = TIMEOUT_S) -> int:
        """Wait until the work has started, and return its fencing token."""
        with self._changed:
            self._changed.wait_for(lambda: self.token or self._has_exited, timeout_s)
        assert self.token, "the work did not start"
        return self.token

    def wait_until_stopping(self) -> float:
        """Wait until the work has been asked to stop, and return when that happened."""
        with self._changed:
            self._changed.wait_for(lambda: self.stopping_at or self._has_exited, TIMEOUT_S)
        assert self.stopping_at, "the work was not asked to stop"
        return self.stopping_at

    def cancel(self) -> None:
        self._process.send_signal(signal.SIGTERM)

    def end_work(self) -> None:
        self._process.stdin.close()

    def expect_exit(self, statuses: frozenset[int], timeout_s: float = TIMEOUT_S) -> None:
        try:
            status = self._process.wait(timeout_s)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"the client did not exit within {timeout_s:g} s") from None
        self._reader.join(TIMEOUT_S)
        assert status in statuses, f"the exit status is {status}, not one of {sorted(statuses)}"

    def close(self) -> None:
        """Kill the driver and its children."""
        self.end_work()
        if self._process.returncode is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()
        self._reader.join(TIMEOUT_S)
        self._process.stdout.close()

    def _read(self) -> None:
        for line in self._process.stdout:
            with self._changed:
                self.output.append(line.rstrip())
                match line.split():
                    case ["started", token]:
                        self.token = int(token)
                    case ["stopping"]:
                        self.stopping_at = self.stopping_at or time.monotonic()
                self._changed.notify_all()
        with self._changed:
            self._has_exited = True
            self._changed.notify_all()
