"""Control a server process. The benchmarks' servers and those of `tests.framework` derive from `Process`.

This module is in `bench` because a benchmark must not import `tests`, which selects the pure-Python build.
"""

import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from signal import SIGCONT, SIGKILL, SIGSTOP, SIGTERM, Signals
from typing import Any

DEADLINE_S = 20.0


class Process:
    """A server that can be stopped and started again. All of its runs append to `log_file`."""

    name = "the server"
    failure: type[Exception] = AssertionError
    """The exception for a server that does not start or exit."""
    log_file: Path
    paused = False
    _process: subprocess.Popen[Any] | None = None

    def launch(
        self, command: Sequence[str], cwd: Path, env: Mapping[str, str] | None = None
    ) -> None:
        """Start the process without waiting for it to be ready."""
        assert self._process is None, f"{self.name} is already running"
        with self.log_file.open("ab") as log:
            self._process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=cwd, env=env
            )

    def wait_until(self, is_ready: Callable[[], bool], deadline_s: float = DEADLINE_S) -> None:
        """Poll `is_ready`. Raises `failure` if the process exits first, or after `deadline_s`."""
        until = time.monotonic() + deadline_s
        while not is_ready():
            if not self.running:
                raise self._failure(f"exited with status {self.wait()}")
            if time.monotonic() > until:
                raise self._failure(f"did not reply within {deadline_s:.0f} s")
            time.sleep(0.005)

    @property
    def pid(self) -> int:
        return self._started.pid

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def log(self) -> str:
        return self.log_file.read_text(errors="replace") if self.log_file.exists() else ""

    def signal(self, number: Signals) -> None:
        self._started.send_signal(number)

    def pause(self) -> None:
        self.signal(SIGSTOP)
        self.paused = True

    def resume(self) -> None:
        self.signal(SIGCONT)
        self.paused = False

    def kill9(self) -> None:
        """Kill the process with SIGKILL, and wait for it to exit."""
        self.signal(SIGKILL)
        self.wait()

    def terminate(self) -> int:
        """Send SIGTERM, and return the exit status."""
        self.signal(SIGTERM)
        return self.wait()

    def discard(self) -> None:
        """Kill the process, if there is one. Keep its files, for debugging a failure."""
        if self._process is not None:
            self.kill9()

    def wait(self, deadline_s: float = DEADLINE_S) -> int:
        """Wait for the process to exit, and return its exit status."""
        process = self._started
        try:
            status = process.wait(deadline_s)
        except subprocess.TimeoutExpired:
            raise self._failure("did not exit") from None
        if process.stdout is not None:
            process.stdout.close()
        self._process, self.paused = None, False
        return status

    def exits_within(self, seconds: float) -> bool:
        """Return whether the process exits within `seconds`. The caller must still call `wait`."""
        try:
            self._started.wait(seconds)
        except subprocess.TimeoutExpired:
            return False
        return True

    @property
    def _started(self) -> subprocess.Popen[Any]:
        assert self._process is not None, f"{self.name} has not been started"
        return self._process

    def _failure(self, what: str) -> Exception:
        return self.failure("\n".join([f"{self.name} {what}:", *self.log().splitlines()[-40:]]))
