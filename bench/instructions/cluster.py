"""A cluster whose nodes run under callgrind, on a virtual clock."""

import re
import secrets
import signal
import socket
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple, override

from bench.figures import NODES
from bench.instructions.clock import VirtualClock
from bench.systems.cluster import Cluster, Node, converged_leader
from bench.systems.security import Security
from bench.systems.servers import BenchError, Build, data_parent, find_program
from resplock import limits

HEARTBEAT_US = 1000 * limits.ELECTION_TIMEOUT_MS_DEFAULT // limits.HEARTBEATS_PER_ELECTION_TIMEOUT
_STARTUP_US = 1000 * (limits.CONSISTENCY_CHECK_DELAY_MS + 10_000)
"""Covers the election and the consistency check after it. The next check is ten minutes later."""
BUSY_S_MAX = 900
_CATCH_UP_HEARTBEATS_MAX = 100
_POLL_S = 0.002
_CALLGRIND = (
    *("--quiet", "--tool=callgrind", "--instr-atstart=no", "--separate-threads=yes"),
    "--vgdb-poll=100",  # an idle node executes few blocks between two checks for a command
)
_CACHE_SIMULATION = ("--cache-sim=yes", "--I1=32768,8,64", "--D1=32768,8,64", "--LL=1048576,16,64")
"""Fixed sizes, so that machines agree. The last level is like a core's L2, because the L3 is shared."""
_NO_SNAPSHOTS = ("--snapshot-entries", str(10**9))


class Setup(NamedTuple):
    """How the nodes run."""

    build: Build
    tls: Security | None = None
    """The certificates for clients and peers. Unlike in other benchmarks, they require no login."""
    simulates_caches: bool = False


class Profile(NamedTuple):
    """What one thread has executed, in callgrind's format."""

    text: str = ""

    @property
    def events(self) -> Counter[str]:
        """The totals by callgrind's names, such as Ir for instructions."""
        lines = dict(re.findall(r"^(events|totals): (.*)", self.text, re.MULTILINE))
        names, totals = (lines.get(each, "").split() for each in ("events", "totals"))
        return Counter(dict(zip(names, map(int, totals), strict=False)))  # it omits trailing zeros


class Dump(NamedTuple):
    """What one node has executed since the last dump."""

    event_loop: Profile
    history: Profile


class CountedNode(Node):
    """A node under callgrind, which has its own directory in `scratch`."""

    def __init__(self, parent: Path, node_id: str, setup: Setup, scratch: Path) -> None:
        super().__init__(parent, node_id, setup.build)
        self._tls = setup.tls
        self._profiles = scratch / node_id
        self._profiles.mkdir()
        self._vgdb_prefix = f"--vgdb-prefix={scratch}/vgdb"
        self.wrapper = [
            *(find_valgrind("valgrind"), *_CALLGRIND, self._vgdb_prefix),
            *(_CACHE_SIMULATION if setup.simulates_caches else ()),
            f"--callgrind-out-file={self._profiles}/profile",
        ]

    @override
    def command(self) -> list[str]:
        tls = (*self._tls.tls_flags(self.port), "--tls-cluster", "yes") if self._tls else ()
        return [*super().command(), *tls]

    @override
    def connect(self, timeout_s: float = 60) -> socket.socket:
        return self.start_tls(self.dial())  # the usual timeouts are too short for callgrind

    def dial(self) -> socket.socket:
        """Open a TCP connection, which needs no reply from the node."""
        return super().connect(BUSY_S_MAX)

    def start_tls(self, connection: socket.socket) -> socket.socket:
        """Return the connection after its TLS handshake, if the node requires one."""
        if self._tls is None:
            return connection
        return self._tls.client_context.wrap_socket(connection, server_hostname=self.host)

    @override
    def wait_until_ready(self) -> None:
        """Leave the waiting to the cluster, which owns the clock."""

    @override
    def stop(self, signum: signal.Signals) -> None:
        self.discard()  # a graceful shutdown would wait for the clock

    def is_asleep(self) -> bool:
        """Return whether all threads wait for an event. Raises BenchError if the node has exited."""
        if not self.running:
            raise self._failure(f"exited with status {self.wait()}")
        try:
            return all(stat.rpartition(")")[2].split()[0] == "S" for stat in self._threads("stat"))
        except FileNotFoundError, ProcessLookupError:
            return False  # a thread has just exited

    def history_wakeups(self) -> int:
        """Return a number that rises whenever the history's thread has run. Raises BenchError."""
        for status in self._threads("status"):
            if status.startswith("Name:\thistory\n"):
                return sum(map(int, re.findall(r"ctxt_switches:\s+(\d+)", status)))
        raise self._failure("has no thread for the lock history")

    def start_command(self, *words: str) -> subprocess.Popen[str]:
        """Send one of callgrind's monitor commands. The node notices it only while it runs."""
        # Containers often deny ptrace, with which vgdb would wake the node by itself.
        options = (self._vgdb_prefix, f"--pid={self.pid}", "--max-invoke-ms=0")
        command = [find_valgrind("vgdb"), *options, *words]
        return subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        )

    def take_dump(self) -> Dump:
        """Read and delete the files of a `dump` command, of which each thread has one. Raises BenchError."""
        event_loop = history = Profile()
        for path in self._profiles.glob("profile.*-*"):
            profile = Profile(path.read_text(errors="replace"))
            path.unlink()
            if path.name.endswith("-01"):
                event_loop = profile
            elif "sqlite3" in profile.text:  # callgrind numbers threads, but does not name them
                history = profile
        if not event_loop.events["Ir"]:
            raise self._failure("has no instructions in callgrind's profile")
        return Dump(event_loop, history)

    def _threads(self, file: str) -> Iterator[str]:
        return ((each / file).read_text() for each in Path(f"/proc/{self.pid}/task").iterdir())


class CountedCluster(Cluster):
    """Three nodes with the same virtual clock. Counting starts with `set_counting`."""

    def __init__(self, setup: Setup, scratch: Path, has_secret: bool) -> None:
        """scratch: an empty directory. has_secret: encrypt the links, without which there are no users."""
        self.clock = VirtualClock(scratch)
        self.members: list[CountedNode] = []
        """The nodes. Once they have started, the leader is first."""
        secret = {"RESPLOCK_CLUSTER_SECRET": secrets.token_hex()} if has_secret else {}

        def add_node(parent: Path, node_id: str) -> Node:
            node = CountedNode(parent, node_id, setup, scratch)
            node.variables = self.clock.attach(node_id) | secret | {"PYTHONHASHSEED": "0"}
            self.members.append(node)
            return node

        super().__init__(data_parent(), NODES, *_NO_SNAPSHOTS, kind=add_node)

    @override
    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self.clock.close()

    @override
    def _bootstrap(self) -> None:
        self.wait_until_idle()
        self.pass_time(_STARTUP_US, 2 * HEARTBEAT_US)
        leader = self.leader()
        self.members.sort(key=lambda node: node is not leader)

    def wait_until_idle(self) -> None:
        """Wait until the nodes can do nothing more without input or time. Raises BenchError."""
        deadline = time.monotonic() + BUSY_S_MAX
        while time.monotonic() < deadline:
            # A thread that wakes another between two checks uses CPU time.
            cpu_s = [node.cpu_s() for node in self.members]
            is_asleep = all(node.is_asleep() for node in self.members)
            if is_asleep and cpu_s == [node.cpu_s() for node in self.members]:
                return
            time.sleep(_POLL_S)
        raise BenchError(f"the nodes are still busy after {BUSY_S_MAX} s")

    def pass_time(self, us: int, slice_us: int = HEARTBEAT_US) -> None:
        """Advance the clock, and run the timers. One long jump would cause an election."""
        for passed_us in range(0, us, slice_us):
            self.clock.advance(min(slice_us, us - passed_us))
            self.wait_until_idle()

    def catch_up(self) -> int:
        """Return the heartbeats that pass until all nodes have applied the log. Raises BenchError."""
        for heartbeats in range(_CATCH_UP_HEARTBEATS_MAX):
            leader_id = converged_leader(self._statuses())
            self.wait_until_idle()
            if leader_id == self.members[0].id:
                return heartbeats
            self.pass_time(HEARTBEAT_US)
        raise BenchError(f"the leader has changed, or a follower lags: {self._statuses()}")

    def set_counting(self, is_on: bool) -> None:
        """Switch callgrind's instrumentation, without which the nodes are several times faster."""
        self._command("instrumentation", "on" if is_on else "off")

    def reset_counts(self) -> None:
        self._command("zero")

    def dump(self) -> list[Dump]:
        """Return the profiles of `members` since the last dump or reset."""
        self._command("dump")
        return [node.take_dump() for node in self.members]

    def _command(self, *words: str) -> None:
        for process in [node.start_command(*words) for node in self.members]:
            while process.poll() is None:
                self.clock.wake()
                time.sleep(_POLL_S)
                self.wait_until_idle()
            output = process.communicate()[0]
            if process.returncode:
                raise BenchError(f"vgdb {' '.join(words)} failed: {output.strip()}")


def find_valgrind(program: str) -> str:
    """Return the path of one of valgrind's programs. Raises BenchError."""
    return find_program(program, "run `make bench-instructions`, or `scripts/fetch valgrind`")
