"""Three nodes under a hard memory cap, the floods that fill them, and the events that need extra memory.

The cap is RLIMIT_DATA, which needs no privileges. It is stricter than a cgroup limit, because it also counts
memory that is allocated but not resident, such as thread stacks.
"""

import contextlib
import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.framework.cluster import Cluster, ClusterNode, paused
from tests.framework.corruption import change_lists
from tests.framework.process import with_resource_limit
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, by_field, command

DEADLINE_S = 120
_HOUR_MS = 3_600_000
_HELD_LOCKS = 20
FLOOD_DB = 1
_CONNECTIONS_PER_NODE = 2
_PIPELINE_DEPTH = 100
_ROUNDS_AT_LIMIT = 3
TRANSIENT = ("CLUSTERDOWN", "LOADING", "BUSY", "INDOUBT")


def _elements(number: int) -> list[str]:
    return [f"{number:018}{each:018}" for each in range(50)]


def _collection(number: int) -> tuple[object, ...]:
    """Return a command that extends a long list, or creates a hash, a set or a sorted set."""
    key, elements = f"flood/{number}", _elements(number)
    pairs = [word for score, each in enumerate(elements) for word in (score, each)]
    return (
        ("RPUSH", f"flood/list/{number // 40_000}", *elements),
        ("HSET", key, *reversed(pairs)),
        ("SADD", key, *elements),
        ("ZADD", key, *pairs),
    )[number % 4]


FLOODS: dict[str, Callable[[int], tuple[object, ...]]] = {
    "small locks": lambda n: ("LOCK.ACQUIRE", f"flood/{n}", f"{n:036}", "TTL", _HOUR_MS),
    # Without NX, these would stop at the share of large writes.
    "large values": lambda n: ("SET", f"flood/{n}", f"{n:060000}", "NX"),
    "collections": _collection,
    "waiters": lambda n: (
        *("LOCK.ENQUEUE", f"flood/{n // 10}", f"{n:036}", "TTL", _HOUR_MS),
        *("META", 2, "host", f"{n:0256}", "trace", f"{n:0256}"),
    ),
}
"""The nth command of each flood."""


def rejected_request(number: int) -> list[tuple[object, ...]]:
    """Return a rejected acquire with the IDs of the Python client, whose reply is larger than a grant."""
    return [("LOCK.ACQUIRE", "busy/orders/12345678", f"{number:024}", "REQUEST", f"{number:024}")]


def _corrupt_item(items: list[bytes]) -> None:
    if items == [b"item"]:
        items[0] = b"ITEM"


def call(node: ClusterNode, *words: object, db: int = 0) -> Any:
    """Send an idempotent command, and retry it while the node is starting or has no leader."""

    def attempt() -> list[Any]:
        with node.wire(protocol=3, patience_s=DEADLINE_S) as wire:
            reply = wire.pipeline(("SELECT", db), words)[1]
        return [] if isinstance(reply, ErrorReply) and reply.code in TRANSIENT else [reply]

    [reply] = eventually(attempt, f"a reply to {words[0]}", deadline_s=DEADLINE_S)
    assert not isinstance(reply, ErrorReply), reply
    return reply


class FloodedCluster:
    """A cluster that has some locks held, and whose nodes have `cap_bytes` of memory or disk space."""

    def __init__(self, nodes: Cluster, cap_bytes: int) -> None:
        self.nodes = nodes
        self.cap_bytes = cap_bytes
        self.tokens: dict[str, int] = {}

    def start(self) -> None:
        self.nodes.start().wait_for_newest_level()
        node = self.nodes["n1"]
        for number in range(_HELD_LOCKS):
            key = f"held/{number}"
            grant = call(node, "LOCK.ACQUIRE", key, "me", "TTL", _HOUR_MS, "REQUEST", key)
            self.tokens[key] = by_field(grant)["version"]
        call(node, "RPUSH", "diverging", "item")

    # --- floods ---

    def flood(self, kind: str, nodes: list[ClusterNode] | None = None) -> None:
        """Send commands to all nodes concurrently, until several rounds in a row have had an -OOM."""
        with contextlib.ExitStack() as stack:
            wires = [
                stack.enter_context(node.wire(patience_s=DEADLINE_S))
                for node in nodes or self.nodes
                for _ in range(_CONNECTIONS_PER_NODE)
            ]
            for wire in wires:
                wire.call("SELECT", FLOOD_DB)
            sent = rounds_at_limit = 0
            while rounds_at_limit < _ROUNDS_AT_LIMIT:
                for wire in wires:
                    numbers = range(sent, sent + _PIPELINE_DEPTH)
                    wire.send_bytes(b"".join(command(*FLOODS[kind](each)) for each in numbers))
                    sent += _PIPELINE_DEPTH
                replies = [wire.receive() for wire in wires for _ in range(_PIPELINE_DEPTH)]
                codes = {reply.code for reply in replies if isinstance(reply, ErrorReply)}
                assert codes <= {"OOM", *TRANSIENT}, codes
                rounds_at_limit = rounds_at_limit + 1 if "OOM" in codes else 0
                assert sent < self.cap_bytes // 200, "the limit was never reached"

    def send(self, count: int, commands_of: Callable[[int], list[tuple[object, ...]]]) -> None:
        """Send the commands of each number below `count` to the leader. None may get an error."""
        with self.nodes.leader(DEADLINE_S).wire(patience_s=DEADLINE_S) as wire:
            wire.call("SELECT", FLOOD_DB)
            for start in range(0, count, 500):
                batch = [each for n in range(start, start + 500) for each in commands_of(n)]
                assert not [each for each in wire.pipeline(*batch) if isinstance(each, ErrorReply)]

    def free(self) -> None:
        """Delete the flood's data. Deleting a lock grants it to its next waiter, so this takes rounds."""
        node = self.nodes.leader(DEADLINE_S)
        while call(node, "DBSIZE", db=FLOOD_DB):
            call(node, "FLUSHDB", db=FLOOD_DB)
        for each in self.nodes:
            assert call(each, "SET", f"recovered/{each.id}", bytes(10_000)) == "OK"

    # --- events that need extra memory ---

    def snapshot(self) -> None:
        """Take a snapshot on every node."""
        for node in self.nodes:
            call(node, "RAFT.SNAPSHOT")

    def restart(self, node: ClusterNode) -> None:
        """Kill a node, which then loads its snapshot and replays its log."""
        assert node.running, f"{node.id} has died"
        node.restart()

    def install_snapshot(self, node: ClusterNode) -> None:
        """Let a node fall behind the others' logs, so that it loads a snapshot while it holds its state."""
        others = [each for each in self.nodes if each is not node]
        installed = node.log().count("snapshot received")

        def has_installed() -> bool:
            with paused(node):
                self.nodes.leader(DEADLINE_S)
                # Rejected commands are logged too. These exceed what the leader sends without a reply.
                self.flood("large values", others)
                for each in others * 2:  # the second snapshot compacts the log
                    call(each, "LOCK.RENEW", "held/0", "me", "TTL", _HOUR_MS)
                    call(each, "RAFT.SNAPSHOT")
                # A leader retains its log for a connected member, and large socket buffers keep the link up.
                leader = self.nodes.leader(DEADLINE_S)
                self.nodes.move_leadership(next(each.id for each in others if each is not leader))
            self.nodes.wait_until_healthy(DEADLINE_S)
            return node.log().count("snapshot received") > installed

        eventually(has_installed, deadline_s=DEADLINE_S)

    def resync(self, node: ClusterNode) -> None:
        """Make a node diverge, so that it compares its state with the leader's snapshot and replaces it."""
        resynced = "resynced the state from the leader's snapshot"
        count = node.log().count(resynced)
        shutil.rmtree(node.data_dir / "differences", ignore_errors=True)  # ends the resync cooldown
        # States that were copied from a snapshot count toward a majority only after a check.
        call(self.nodes.leader(DEADLINE_S), "RAFT.COMPARE")
        change_lists(node, _corrupt_item)
        self.nodes.wait_until_healthy(DEADLINE_S)
        call(self.nodes.leader(DEADLINE_S), "RAFT.COMPARE")
        eventually(lambda: node.log().count(resynced) > count, resynced, deadline_s=DEADLINE_S)

    # --- checks ---

    def check(self) -> None:
        """Assert that no node has died, and that each renews the held locks with their original tokens."""
        assert [node.id for node in self.nodes if not node.running] == []
        self.nodes.wait_until_healthy(DEADLINE_S)
        for node in self.nodes:
            for key, token in self.tokens.items():
                call(node, "LOCK.RENEW", key, "me", "TTL", _HOUR_MS)
                assert by_field(call(node, "LOCK.GET", key))["version"] == token
        self.nodes.assert_clean_logs()


class CappedCluster(FloodedCluster):
    """A cluster whose nodes derive their default `maxmemory` from a memory cap."""

    def __init__(self, directory: Path, cap_bytes: int, *options: str) -> None:
        cap = with_resource_limit("RLIMIT_DATA", cap_bytes)
        through = dict.fromkeys(("n1", "n2", "n3"), cap)
        super().__init__(Cluster(directory, 3, *options, through=through), cap_bytes)

    def take_peaks_mib(self) -> list[int]:
        """Return each node's peak resident memory since the previous call, or since it started."""
        peaks = []
        for node in self.nodes:
            peaks.append(process_bytes(node, "VmHWM") >> 20)
            with contextlib.suppress(OSError):
                Path(f"/proc/{node.pid}/clear_refs").write_text("5")  # resets the peak; see proc(5)
        return peaks

    def has_failed_allocation(self) -> bool:
        """Return whether a node has died or has logged a failed allocation."""
        return any(not node.running or "MemoryError" in node.log() for node in self.nodes)


def process_bytes(node: ClusterNode, field: str) -> int:
    """Return a size from /proc/<pid>/status."""
    [kib] = re.findall(rf"{field}:\s*(\d+) kB", Path(f"/proc/{node.pid}/status").read_text())
    return int(kib) << 10


@contextlib.contextmanager
def running(cluster: FloodedCluster) -> Iterator[None]:
    """Run a cluster. After a failure, print the end of each node's log."""
    try:
        cluster.start()
        yield
    except AssertionError, ConnectionClosed, OSError:
        for node in cluster.nodes:
            print(f"--- {node.id} (running: {node.running})\n{node.log()[-3000:]}")  # noqa: T201
        raise
    finally:
        cluster.nodes.discard()


@contextlib.contextmanager
def capped_cluster(directory: Path, cap_bytes: int, *options: str) -> Iterator[CappedCluster]:
    """Run a `CappedCluster`."""
    cluster = CappedCluster(directory, cap_bytes, *options)
    try:
        with running(cluster):
            yield cluster
    finally:
        for node in cluster.nodes:
            node.wipe()  # the logs and snapshots are large
