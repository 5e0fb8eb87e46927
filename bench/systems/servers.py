"""Start and stop the servers under test, each on a free loopback port with its own data directory.

Servers are stopped by process ID, even if a measurement fails.
"""

import os
import platform
import random
import resource
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple, Self, override

from bench.systems.process import Process
from bench.systems.security import PASSWORD, Security

ROOT = Path(__file__).parents[2]
PORTS = range(20_000, 22_700)
"""The client ports. They and the peer ports (10,000 higher) are below the kernel's ephemeral range, so an
outgoing connection cannot take a server's port before the server listens on it."""
START_DEADLINE_S = 60.0
STOP_DEADLINE_S = 20.0
SPARE_FILES = 200
"""The number of file descriptors that a server needs in addition to its connections."""


class BenchError(Exception):
    """A measurement failed or cannot run. The message says why and what to do."""


def find_program(name: str, hint: str) -> str:
    """Return a program's path, searching PATH and then where `scripts/fetch redis` installs."""
    path = os.pathsep.join([os.environ.get("PATH", os.defpath), str(ROOT / ".tools/redis/bin")])
    found = shutil.which(name, path=path)
    if found is None:
        raise BenchError(f"{name} is missing: {hint}")
    return found


def c_compiler() -> list[str]:
    """Return the command that compiles our C programs. CC may have several words, as in `ccache gcc`."""
    name, *words = shlex.split(os.environ.get("CC") or "gcc")
    return [
        find_program(name, "run `make bench`, or `scripts/fetch cc`"),
        *words,
        "-std=c23",
        "-O2",
    ]


def data_parent() -> Path:
    """Return the parent of all data directories. It is in the repository because /tmp is often a tmpfs."""
    parent = ROOT / "build" / "bench"
    parent.mkdir(parents=True, exist_ok=True)
    return parent


def free_port() -> int:
    """Return a free port on 127.0.0.1 that this function has not returned recently."""
    for port in random.Random().sample(PORTS, len(PORTS)):
        if port in _recent_ports:
            continue
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        _recent_ports.append(port)
        return port
    raise BenchError(f"no free port from {PORTS.start} to {PORTS.stop - 1}")


_recent_ports: deque[int] = deque(maxlen=100)
"""Recently assigned ports, which may still look free: a cluster picks all ports before any node listens."""


class Server(Process):
    """A context manager that runs one server process in a temporary data directory."""

    failure = BenchError
    mode = ""
    """The lockbench mode (-m) for this kind of server."""
    host = "127.0.0.1"
    working_directory = ROOT
    security: Security | None = None
    wrapper: Sequence[str] = ()
    """The words that precede `command`, such as `SlowDisk.prefix`."""

    def __init__(self, parent: Path) -> None:
        self.parent = parent
        self.label = self.mode
        """The server's name in result tables."""
        self.port = 0
        self.directory = Path()
        self.start_deadline_s = START_DEADLINE_S
        self.variables: dict[str, str] = {}
        """Additional environment variables."""

    def command(self) -> list[str]:
        """Return the command line that serves `self.port` from `self.directory`."""
        raise NotImplementedError

    def version(self) -> str:
        """Return the server's name and version, for the report header."""
        raise NotImplementedError

    def secured(self, security: Security | None) -> Self:
        """Require TLS and a login from the next start on, unless `security` is None. Return the server."""
        self.security = security
        return self

    def __enter__(self) -> Self:
        self.make_directory()
        self.port = free_port()
        try:
            self.start()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.stop(signal.SIGTERM)
        self.remove_directory()

    def make_directory(self) -> None:
        """Create an empty data directory."""
        self.directory = Path(tempfile.mkdtemp(prefix=f"{self.mode}-", dir=self.parent))
        self.log_file = self.directory.with_suffix(".log")

    def remove_directory(self) -> None:
        """Delete the data directory and the log file, if `make_directory` has run."""
        if self.directory != Path():  # the placeholder is the working directory
            shutil.rmtree(self.directory, ignore_errors=True)
            self.log_file.unlink(missing_ok=True)

    def start(self) -> float:
        """Start the process, and return the seconds until it replied to PING."""
        began = time.monotonic()
        self.spawn()
        self.wait_until_ready()
        return time.monotonic() - began

    def spawn(self) -> None:
        """Start the process without waiting for it to be ready."""
        environment = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("RESPLOCK_", "ETCD_"))
        }
        environment.update(self.variables)
        self.launch([*self.wrapper, *self.command()], self.working_directory, environment)

    def wait_until_ready(self) -> None:
        """Wait until the server replies to PING. Raises BenchError if it exits or times out."""
        self.wait_until(self._is_ready, self.start_deadline_s)

    def stop(self, signum: signal.Signals) -> None:
        """Send `signum` and wait for the process to exit. Kill it after STOP_DEADLINE_S."""
        if self.running:
            self.signal(signum)
            self.exits_within(STOP_DEADLINE_S)
        self.discard()

    def connect(self, timeout_s: float = 60) -> socket.socket:
        """Open a blocking connection to the server, as its administrator. Raises OSError."""
        connection = socket.create_connection((self.host, self.port), timeout=timeout_s)
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.security is None:
            return connection
        connection = self.security.client_context.wrap_socket(connection, server_hostname=self.host)
        try:
            connection.sendall(f"AUTH {PASSWORD}\r\n".encode())
            if (reply := connection.recv(1024)) != b"+OK\r\n":
                raise ConnectionError(f"{self.name} rejected the login: {reply!r}")
        except OSError:
            connection.close()
            raise
        return connection

    def cpu_s(self) -> float:
        """Return the server's total user and system CPU time."""
        return cpu_s_of(self.pid)

    def processes(self) -> list[Server]:
        """Return the processes whose CPU time is measured. Clients connect to the first one."""
        return [self]

    def memory_mb(self, field: str = "VmRSS") -> float:
        """Return the resident memory in MB (10^6 bytes), or its peak if `field` is `VmHWM`."""
        return memory_mb_of(self.pid, field)

    def _is_ready(self) -> bool:
        try:
            with self.connect(timeout_s=1) as connection:
                connection.sendall(b"PING\r\n")
                return connection.recv(64).startswith(b"+PONG")
        except OSError:
            return False


class Redis(Server):
    """The baseline: Redis, configured to sync its append-only file before it replies."""

    name = "Redis, appendfsync always"
    mode = "redis"

    @override
    def command(self) -> list[str]:
        return [
            self._program(),
            *("--port", str(self.port), "--bind", "127.0.0.1", "--dir", str(self.directory)),
            *("--appendonly", "yes", "--appendfsync", "always", "--save", ""),
            *("--auto-aof-rewrite-percentage", "0"),  # no AOF rewrite during a measurement
            *(self.security.redis_flags(self.port) if self.security else ()),
        ]

    @override
    def version(self) -> str:
        # The output looks like "Redis server v=7.0.15 sha=00000000:0 malloc=...".
        return "redis-server " + output_of([self._program(), "--version"]).split()[2][2:]

    def _program(self) -> str:
        return find_program("redis-server", "run `make bench`, or `scripts/fetch redis`")


class Build(NamedTuple):
    """A version and build of resplock. The default is this checkout, compiled if that build is current."""

    root: Path = ROOT
    """The directory that contains the `resplock` package. It takes precedence over an installed version."""
    module: str = "resplock"
    """The module for `python -m`."""

    def is_compiled(self) -> bool:
        """Return whether a server of this build uses the compiled (mypyc) modules."""
        check = f"import {self.module}; from resplock import compiled; print(compiled.is_in_use())"
        return output_of([sys.executable, "-c", check], self.root) == "True"

    def version(self) -> str:
        """Return the version and the kind of build, for the report header."""
        output = output_of([sys.executable, "-m", self.module, "--version"], self.root)
        return f"{output.splitlines()[0]}, {'compiled' if self.is_compiled() else 'pure Python'}"


CHECKOUT = Build()
PURE_PYTHON = Build(module="bench.launchers.pure_python")


class Resplock(Server):
    """A resplock server, with default settings except for `options`."""

    name = "resplock"
    mode = "resplock"

    def __init__(self, parent: Path, build: Build = CHECKOUT, options: Sequence[str] = ()) -> None:
        super().__init__(parent)
        self.build = build
        self.working_directory = build.root
        self.options = list(options)
        """Additional flags for `resplock serve`."""

    @override
    def command(self) -> list[str]:
        return [
            *(sys.executable, "-m", self.build.module),
            *("serve", "--host", self.host, "--port", str(self.port)),
            *("--data-dir", str(self.directory), *self.options),
            *(self.security.resplock_flags(self.port) if self.security else ()),
        ]

    @override
    def version(self) -> str:
        return self.build.version()


def cpu_s_of(pid: int) -> float:
    """Return the total user and system CPU time of all threads of a process. Raises OSError."""
    # The ID that clock_getcpuclockid(3) returns, which Python lacks. /proc has only multiples of 10 ms.
    return time.clock_gettime(~pid << 3 | 2)


def memory_mb_of(pid: int, field: str = "VmRSS") -> float:
    """Return a field of a process's status in MB (10^6 bytes). See proc(5)."""
    for line in Path(f"/proc/{pid}/status").read_text().splitlines():
        if line.startswith(f"{field}:"):
            return int(line.split()[1]) * 1024 / 1e6
    raise BenchError(f"/proc/{pid}/status has no {field}")


def output_of(command: list[str], directory: Path = ROOT) -> str:
    """Run a command and return its standard output. Raises BenchError if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, check=False, cwd=directory)
    if done.returncode:
        raise BenchError(f"{' '.join(command)} failed:\n{done.stderr.strip()}")
    return done.stdout.strip()


def fetch_go() -> str:
    """Return the path of a recent `go`, installing it if necessary. Raises BenchError."""
    found = shutil.which("go", path=output_of([str(ROOT / "scripts" / "fetch"), "go"]))
    assert found is not None
    return found


def file_system(path: Path) -> str:
    """Return the file system type of `path`, such as ext4. Raises BenchError for tmpfs and ramfs."""
    best, kind = "", "unknown"
    for line in Path("/proc/mounts").read_text().splitlines():
        point, found = line.split()[1:3]
        if path.resolve().is_relative_to(point) and len(point) >= len(best):
            best, kind = point, found
    if kind in ("tmpfs", "ramfs"):
        raise BenchError(f"{path} is on an in-memory file system ({kind}), so syncs would be free")
    return kind


def report_header(parent: Path, *programs: str) -> str:
    """Return the report header: the programs, Python version, core count and file system."""
    return (
        f"{', '.join(programs)}; Python {platform.python_version()}; {os.cpu_count()} cores; "
        f"{file_system(parent)}"
    )


def raise_file_limit(files: int, option: str) -> None:
    """Raise the open file limit to `files` for this process and the servers that it starts.

    If the hard limit is too low, raise BenchError with the advice to reduce the flag named by `option`.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY and hard < files:
        raise BenchError(
            f"{files:,} open files are needed, but the limit is {hard:,}: raise it (ulimit -Hn), "
            f"or reduce {option}"
        )
    if soft != resource.RLIM_INFINITY and soft < files:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))


def benchmark(main: Callable[[], int]) -> Callable[[], int]:
    """Decorate a benchmark's `main`, so that it returns 2 if the measurement fails, and 130 after Ctrl-C."""

    def run() -> int:
        stop_on_sigterm()
        try:
            return main()
        except (BenchError, OSError) as error:
            source = Path(main.__code__.co_filename)
            name = source.parent.name if source.stem == "__main__" else source.stem
            print(f"bench.{name}: {error}", file=sys.stderr)
            return 2
        except KeyboardInterrupt:
            return 130

    return run


def stop_on_sigterm() -> None:
    """Make SIGTERM unwind the stack like Ctrl-C, so that the servers are stopped too."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
