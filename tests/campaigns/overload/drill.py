"""Run one load on a new cluster, while the Python client holds a lock through each node.

A load passes if no node exits, no client gets an error or is disconnected, no holder loses its lock, no peer
link overflows, memory stays within docs/sizing.md, and the replicas are consistent afterward.
"""

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path

import redis

import resplock
from tests.campaigns.drills.memory import call, process_bytes
from tests.campaigns.overload import generators
from tests.campaigns.overload.loads import Load
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.ports import Ports
from tests.framework.wire import ConnectionClosed

TTL_S = 10
MAXMEMORY_MIB = 24
_LARGE_BUFFERS_BYTES = 32 << 20
"""From this many bytes in flight, a load counts as "large amounts of data" in docs/sizing.md."""
_DEADLINE_S = 240
_POLL_INTERVAL_S = 0.1


@dataclass(frozen=True)
class Setup:
    """The nodes and holders of a drill."""

    is_noisy: bool = False
    """Whether other work may starve the nodes of CPU time."""
    checkout: Path | None = None
    """The directory from which the nodes import resplock; None for this one."""
    through: Sequence[str] = ()
    """A command prefix for the nodes, such as `with_patches`."""

    @property
    def election_timeout_ms(self) -> int:
        return 2_000 if self.is_noisy else 500

    def ttl_s(self, load: Load) -> int:
        """Return the holders' TTL. The loads with a fixed duration exist to outlast it."""
        return 30 if self.is_noisy and not load.seconds else TTL_S


@dataclass
class Outcome:
    """The measurements of one load, and the reasons why it failed."""

    ttl_left_s: float
    """The least time that any holder had left."""
    seconds: float = 0
    commands: int = 0
    peak_mib: int = 0
    elections: int = 0
    has_lost_lock: bool = False
    problems: list[str] = field(default_factory=list)


def memory_mib_max(load: Load) -> int:
    """Return the memory that docs/sizing.md tells an operator to give each node."""
    return 5 * MAXMEMORY_MIB + 256 + (256 if load.inflight_bytes >= _LARGE_BUFFERS_BYTES else 0)


def is_documented(load: Load, error: str) -> bool:
    """Return whether docs/limits.md predicts an error. The last default test sends MSET with 10 keys."""
    may_exceed = load.kind == "default" and 10 * load.inflight_commands > 10_000
    return may_exceed and re.search(r"BUSY .*10,?000 keys", error) is not None


def run(load: Load, setup: Setup, directory: Path) -> Outcome:
    """Run a load. The logs of the nodes and tools stay in `directory`."""
    outcome = Outcome(setup.ttl_s(load))
    with _cluster(load, setup, directory) as (nodes, ports):
        try:
            term = _term(nodes)
            _overload(load, setup, nodes, ports, outcome)
            if all(node.running for node in nodes):
                _check_nodes(load, nodes, outcome)
                outcome.elections = _term(nodes) - term
        except (AssertionError, ConnectionClosed, OSError, redis.RedisError) as error:
            outcome.problems.append(f"the cluster does not serve: {error!r:.300}")
        for node in nodes:
            if not node.running:
                outcome.problems.append(f"{node.id} exited with status {node.wait()}")
            elif "Traceback" in node.log():
                outcome.problems.append(f"{node.id} logged a traceback")
    return outcome


@contextmanager
def _cluster(load: Load, setup: Setup, directory: Path) -> Iterator[tuple[Cluster, dict[str, int]]]:
    """Yield a running cluster, and each node's port for the load."""
    timeout = f"--election-timeout-ms={setup.election_timeout_ms}"
    nodes, reserved = Cluster(directory, 3, f"--maxmemory={MAXMEMORY_MIB}mb", timeout), Ports()
    ports = {node.id: reserved.take() if load.tls else node.port for node in nodes}
    for node in nodes:
        node.through = setup.through
        if setup.checkout:
            node.settings = {"PYTHONPATH": str(setup.checkout.resolve())}
        if load.tls:
            node.password = generators.PASSWORD
            node.options += (f"--requirepass={node.password}", f"--tls-port={ports[node.id]}")
            node.options += ("--tls-cluster=yes", "--tls-auth-clients=no")
            node.options += certificates.shared().flags
    try:
        nodes.start().wait_for_newest_level()
        if load.kind == "get":
            value = b"x" * load.value_bytes
            with nodes.leader().wire() as wire:
                writes = [("SET", generators.key(number), value) for number in range(load.keys)]
                assert set(wire.pipeline(*writes)) == {"OK"}
        yield nodes, ports
    finally:
        nodes.discard()
        reserved.release()
        for node in nodes:
            node.wipe()


@contextmanager
def _holder(load: Load, port: int, ttl_s: float) -> Iterator[resplock.Lock]:
    """Hold a lock through one node, with no other node to fail over to."""
    login = {"password": generators.PASSWORD, **certificates.shared().redis_py} if load.tls else {}
    with redis.Redis("127.0.0.1", port, **login) as client:
        lock = resplock.Lock(client, f"held:{port}", ttl=ttl_s)
        assert lock.acquire(blocking=False)
        try:
            yield lock
        finally:
            with suppress(redis.RedisError):  # the drill reports a lost lock or node itself
                lock.release()


def _overload(
    load: Load, setup: Setup, nodes: Cluster, ports: dict[str, int], outcome: Outcome
) -> None:
    """Send the load, and record what its clients and the holders see."""
    targets = {"leader": [nodes.leader()], "followers": nodes.followers(), "all": list(nodes)}
    with ExitStack() as holding:
        locks = {
            id: holding.enter_context(_holder(load, ports[id], setup.ttl_s(load))) for id in ports
        }
        before = {node: _commands_run(node) for node in targets[load.target]}
        with ExitStack() as sending:
            tools = [
                sending.enter_context(closing(tool))
                for node in before
                for tool in generators.start(load, ports[node.id], nodes.directory)
            ]
            _watch(load, tools, list(locks.values()), outcome)
        if not all(node.running for node in nodes):
            return
        for node, earlier in before.items():
            count = _commands_run(node) - earlier
            outcome.commands += count
            # A tool that is stopped after a time reports no error if the node has ignored it.
            if count < (load.depth if load.seconds else load.requests // 2):
                outcome.problems.append(f"{node.id} ran only {count} commands")
        for id, lock in locks.items():
            if lock.lost or not lock.owned():
                outcome.has_lost_lock = True
                outcome.problems.append(f"the holder on {id} lost its lock")


def _watch(
    load: Load, tools: list[generators.Generator], locks: list[resplock.Lock], outcome: Outcome
) -> None:
    """Poll the holders until the load ends, and then collect the tools' errors."""
    start_s = time.monotonic()
    while outcome.seconds < (load.seconds or _DEADLINE_S) and any(tool.running for tool in tools):
        time.sleep(_POLL_INTERVAL_S)
        outcome.ttl_left_s = min(outcome.ttl_left_s, *(lock.remaining or 0 for lock in locks))
        outcome.seconds = time.monotonic() - start_s
    if outcome.seconds >= _DEADLINE_S:
        outcome.problems.append(f"replies are still missing after {_DEADLINE_S} s")
    for error in sorted({tool.error for tool in tools}):
        if error and not is_documented(load, error):
            outcome.problems.append(f"a client failed: {error}")


def _check_nodes(load: Load, nodes: Cluster, outcome: Outcome) -> None:
    """Check the replicas and their peak memory, once they have applied the whole load."""
    nodes.wait_until_healthy(_DEADLINE_S)
    verdict = call(nodes.leader(), "RAFT.COMPARE").decode()
    if not re.fullmatch(r"n1\b.*n2\b.*n3 are consistent", verdict):
        outcome.problems.append(f"the replicas are not consistent: {verdict}")
    if load.kind == "largest":
        info = call(nodes.leader(), "INFO", "memory")
        [used] = re.findall(rb"used_memory_estimate:(\d+)", info)
        # Large values get 85%. The last ones may have been popped, and a few locks come on top.
        if not 60 <= (percent := 100 * int(used) // (MAXMEMORY_MIB << 20)) <= 86:
            outcome.problems.append(f"the flood filled {percent}% of the memory limit")
    for node in nodes:
        # A periodic check may already have repaired the replica.
        if "diverged" in node.log():
            outcome.problems.append(f"{node.id} logged a divergence")
        if "violated the protocol" in node.log():
            outcome.problems.append(f"{node.id} closed an overloaded peer link")
        peak_mib, allowed_mib = process_bytes(node, "VmHWM") >> 20, memory_mib_max(load)
        outcome.peak_mib = max(outcome.peak_mib, peak_mib)
        if peak_mib > allowed_mib:
            outcome.problems.append(f"{node.id} used {peak_mib} MiB of memory, above {allowed_mib}")


def _commands_run(node: ClusterNode) -> int:
    [count] = re.findall(rb"total_commands_processed:(\d+)", call(node, "INFO", "stats"))
    return int(count)


def _term(nodes: Cluster) -> int:
    return max(call(node, "RAFT.STATUS")[b"term"] for node in nodes)
