"""Run `resplock serve` as a separate process, as a user or a supervisor would.

Where possible, processes are forked from fork_server.py to save import time.
"""

import json
import os
import re
import select
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from bench.systems.process import Process
from tests.framework.forking import ForkedProcess
from tests.framework.waiting import DEADLINE_S, now_ms
from tests.framework.wire import Wire

COMMAND = (sys.executable, "-m", "resplock")

START_LINE = re.compile(
    r"resplock (?P<version>\S+) ready on (?P<host>\S+):(?P<port>\d+) "
    r"\(data (?P<data>\S+), pid (?P<pid>\d+)\); try: (?P<try>redis-cli .*)\n"
)
"""Matches the only line that the server writes to stdout."""


def environment(settings: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return this process's environment, with `settings` in place of any RESPLOCK_ variables.

    Bytecode caching is always enabled, because compiling would otherwise dominate startup time.
    """
    kept = {
        name: value
        for name, value in os.environ.items()
        if not name.startswith("RESPLOCK_") and name != "PYTHONDONTWRITEBYTECODE"
    }
    return {**kept, "COLUMNS": "100", **(settings or {})}


def reset_libc_signal() -> None:
    """Let child processes start with the default action for signal 33, which glibc reserves for threads.

    make leaves it ignored. A process's first thread installs glibc's handler, so `resplock run` cannot pass
    on the ignored state as a shell does. For the same reason, a thread is the only way to reset it here.
    """
    thread = threading.Thread()
    thread.start()
    thread.join()


def with_file_size_limit(file_bytes_max: int) -> tuple[str, ...]:
    """Return a command prefix that limits file sizes, to simulate a full disk.

    It disables bytecode caching, because Python would leave truncated files that break all later imports.
    """
    limit = with_resource_limit("RLIMIT_FSIZE", file_bytes_max)
    return (*limit, "/usr/bin/env", "PYTHONDONTWRITEBYTECODE=1")


def with_resource_limit(name: str, maximum: int) -> tuple[str, ...]:
    """Return a command prefix that sets a hard resource limit; see setrlimit(2)."""
    code = (
        "import os, resource, sys; "
        f"resource.setrlimit(resource.{name}, ({maximum}, {maximum})); "
        "os.execv(sys.argv[1], sys.argv[1:])"
    )
    return (sys.executable, "-c", code)


def unprivileged() -> tuple[str, ...]:
    """Return a command prefix that makes root subject to file permissions. CI often runs as root."""
    code = (
        "import ctypes, os, sys; "
        "drop = ctypes.CDLL(None).prctl; "
        "[drop(24, right, 0, 0, 0) for right in (1, 2)]; "  # PR_CAPBSET_DROP, CAP_DAC_*
        "os.execv(sys.argv[1], sys.argv[1:])"
    )
    return (sys.executable, "-c", code)


def spawn(
    words: Sequence[str],
    *,
    cwd: Path | str,
    settings: Mapping[str, str] | None,
    stdout: IO[str] | None,
    stderr: IO[str],
    stdin: IO[str] | None = None,
) -> subprocess.Popen[str] | ForkedProcess:
    """Start a program. By default, stdin is /dev/null. If `stdout` is None, it is a pipe."""
    env = environment(settings)
    is_the_same_python = not any(name.startswith("PYTHON") for name in settings or {})
    with open(os.devnull) as nothing:
        if tuple(words[: len(COMMAND)]) == COMMAND and is_the_same_python:
            arguments = words[len(COMMAND) :]
            return ForkedProcess(
                arguments, cwd=cwd, env=env, stdin=stdin or nothing, stdout=stdout, stderr=stderr
            )
        return subprocess.Popen(
            words,
            cwd=cwd,
            env=env,
            stdin=stdin or nothing,
            stdout=subprocess.PIPE if stdout is None else stdout,
            stderr=stderr,
            text=True,
        )


class ServerProcess(Process):
    """A server process and its data directory, which outlives the process.

    `start` waits for the start line and for PONG. After `kill9`, `terminate` or `wait`, `start` runs a new
    process with the same port and directory.
    """

    def __init__(
        self,
        directory: Path,
        *options: str,
        settings: Mapping[str, str] | None = None,
        through: Sequence[str] = (),
        host: str = "127.0.0.1",
        port: int = 0,
    ) -> None:
        """Create `directory` if necessary. It contains the data directory `data` and the log file `log`.

        options: additional flags.
        settings: RESPLOCK_ environment variables.
        through: a command prefix that execs the server's command line, such as `with_file_size_limit`.
        host: the address to connect to.
        port: the client port, or 0 to pick a free one at the first start.
        """
        directory.mkdir(parents=True, exist_ok=True)
        self.directory = directory
        self.data_dir = directory / "data"
        self.log_file = directory / "log"
        self.options = options
        self.settings = settings
        self.through = through
        self.host = host
        self.port = port
        self.secret = ""
        """The cluster secret for the next start."""
        self.start_line = ""
        self.user = "default"
        self.password = ""
        """The password of `user`, with which `wire` and `call` log in."""
        self.tls: ssl.SSLContext | None = None
        """The context with which they connect, if `port` is a TLS port."""

    # --- starting ---

    def start(self) -> ServerProcess:
        """Start the server, and wait until it replies."""
        self.spawn()
        self.wait_until_ready()
        return self

    def wait_until_ready(self, deadline_s: float = DEADLINE_S) -> None:
        """Wait for the start line, and for PONG."""
        self.start_line = self.wait_for_start_line(deadline_s)
        match = START_LINE.fullmatch(self.start_line)
        assert match, self.start_line
        self.port = int(match["port"])
        assert int(match["pid"]) == self.pid
        with self.wire() as wire:
            answer = wire.call("PING")
        assert answer == "PONG" or answer.code == "NOAUTH"

    def spawn(self) -> None:
        """Start the process without waiting for it to be ready."""
        assert self._process is None, "the server is already running"
        secret = {"RESPLOCK_CLUSTER_SECRET": self.secret} if self.secret else {}
        with self.log_file.open("a") as log:
            self._process = spawn(
                [
                    *self.through,
                    *COMMAND,
                    "serve",
                    f"--port={self.port}",
                    f"--data-dir={self.data_dir}",
                    *self.options,
                ],
                cwd=self.directory,
                settings={**secret, **(self.settings or {})},
                stdout=None,
                stderr=log,
            )

    def wait_for_start_line(self, deadline_s: float = DEADLINE_S) -> str:
        """Return the start line. Fail if the process exits or prints nothing in time."""
        assert self._process is not None
        assert self._process.stdout is not None
        readable, _, _ = select.select([self._process.stdout], [], [], deadline_s)
        line = self._process.stdout.readline() if readable else ""
        assert line, f"no start line (exit status {self._process.poll()}):\n{self.log()}"
        if "--log-format=json" in self.options:
            return f"{json.loads(line)['event']}\n"
        return line

    def restart(self) -> ServerProcess:
        """Kill the server with SIGKILL, and start it again."""
        self.kill9()
        return self.start()

    # --- connections ---

    def wire(self, **options: Any) -> Wire:
        """Open a raw RESP connection. See `Wire` for the options."""
        login = {"user": self.user, "password": self.password, "tls": self.tls}
        return Wire(self.port, host=self.host, **{**login, **options})

    def call(self, *words: object) -> Any:
        """Send one command on a new RESP3 connection, and return the reply."""
        with self.wire(protocol=3) as wire:
            return wire.call(*words)

    # --- inspection ---

    def assert_clean_log(self) -> None:
        """Assert that the log has no traceback. Each one is a bug, or an error that needs a proper
        message."""
        assert "Traceback" not in self.log(), self.log()


def spawn_all(*servers: ServerProcess) -> None:
    """Start the servers concurrently, and wait for their start lines but not for PONG."""
    for server in servers:
        server.spawn()
    for server in servers:
        server.wait_for_start_line()


class ProcessResult:
    """The exit status, output and duration of a finished process."""

    def __init__(self, status: int, output: str, errors: str, took_ms: int) -> None:
        self.status = status
        self.output = output
        self.errors = errors
        self.took_ms = took_ms

    def __repr__(self) -> str:
        return f"exit status {self.status}\n--- stdout\n{self.output}\n--- stderr\n{self.errors}"


def run(
    *words: str,
    cwd: Path | str | None = None,
    settings: Mapping[str, str] | None = None,
    stdin_text: str | None = None,
) -> ProcessResult:
    """Run a program to completion."""
    began = now_ms()
    with (
        tempfile.TemporaryFile("w+") as stdin,
        tempfile.TemporaryFile("w+") as stdout,
        tempfile.TemporaryFile("w+") as stderr,
    ):
        stdin.write(stdin_text or "")
        stdin.seek(0)
        process = spawn(
            words, cwd=cwd or ".", settings=settings, stdin=stdin, stdout=stdout, stderr=stderr
        )
        try:
            status = process.wait(DEADLINE_S * 2)
        except subprocess.TimeoutExpired:
            process.send_signal(signal.SIGKILL)
            raise
        stdout.seek(0)
        stderr.seek(0)
        return ProcessResult(status, stdout.read(), stderr.read(), now_ms() - began)
