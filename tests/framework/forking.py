"""Start `resplock` processes through fork_server.py, which saves the import time."""

import atexit
import functools
import json
import os
import select
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import IO

PYTHON = sys.executable
"""The interpreter of the forked processes."""
_PROGRAM = Path(__file__).with_name("fork_server.py")


class ForkedProcess:
    """A forked process, with the subset of `subprocess.Popen` that the tests use."""

    def __init__(
        self,
        arguments: Sequence[str],
        *,
        cwd: Path | str,
        env: Mapping[str, str],
        stdin: IO[str],
        stdout: IO[str] | None,
        stderr: IO[str],
    ) -> None:
        """`arguments` follow the program name. If `stdout` is None, `self.stdout` is a pipe."""
        self.stdout: IO[str] | None = None
        self.returncode: int | None = None
        self._report, reported = _pipe()
        with reported, tempfile.TemporaryFile("w+") as request:
            if stdout is None:
                self.stdout, stdout = _pipe()
            json.dump([list(arguments), str(cwd), dict(env)], request)
            request.seek(0)
            files = [each.fileno() for each in (request, stdin, stdout, stderr, reported)]
            socket.send_fds(_fork_server(), [b"\0"], files)
        if self.stdout is not None:
            stdout.close()
        self.pid = int(self._report.readline())

    def poll(self) -> int | None:
        """Return the exit status, or None while the process runs."""
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the process to exit, and return its exit status. Raises TimeoutExpired."""
        if self.returncode is None:
            if not select.select([self._report], [], [], timeout)[0]:
                raise subprocess.TimeoutExpired("resplock", timeout or 0)
            self.returncode = int(self._report.readline())
            self._report.close()
        return self.returncode

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal, unless the process has exited."""
        if self.poll() is None:
            # The fork server reaps a process before it reports the exit status.
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


def _pipe() -> tuple[IO[str], IO[str]]:
    reader, writer = os.pipe()
    return os.fdopen(reader), os.fdopen(writer, "w")


@functools.cache
def _fork_server() -> socket.socket:
    """Start this process's fork server, and return its request socket."""
    ours, theirs = socket.socketpair()
    command = [PYTHON, "-P", _PROGRAM]
    with theirs:
        process = subprocess.Popen(command, stdin=theirs, stdout=subprocess.DEVNULL)
    atexit.register(_stop_fork_server, process, ours)
    return ours


def _stop_fork_server(process: subprocess.Popen[bytes], requests: socket.socket) -> None:
    requests.shutdown(socket.SHUT_RDWR)
    process.wait()
