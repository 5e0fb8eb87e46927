"""The events of docs/disruptions.md. Each one asserts that it took effect, and returns its evidence."""

import math
import re
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial

from bench.clients.lockbench import Lockbench
from bench.output.report import Point
from resplock import limits
from tests.campaigns.drills.memory import call
from tests.campaigns.holders import lock_types, security
from tests.campaigns.holders.applications import LANGUAGES
from tests.campaigns.holders.clients import TTL_S
from tests.campaigns.holders.site import Site, sleep_until
from tests.campaigns.holders.throttle import cpu_s, throttle
from tests.campaigns.holders.verdict import NODES
from tests.campaigns.overload import generators
from tests.campaigns.overload.loads import Load
from tests.framework.cluster import ClusterNode
from tests.framework.wire import ErrorReply

_LOAD_S = 2 * TTL_S
_OUTAGE_S = TTL_S + 2
_RESTART_S_MAX = 5
_DEADLINE_S = 120

_SNAPSHOT_LOCKS = 100_000
_EXPIRING_LOCKS = 300_000
_LOCKS_PER_OWNER = 10_000
_LOCKS_PER_COMMAND = 100
_EXPIRY_AHEAD_S = 8
_SLOW_READS = (("DBSIZE",), ("SCAN", 0), ("LOCK.LIST",))

_PIPELINES = Load("script", "all", connections=50, depth=128, seconds=_LOAD_S)
_SCRIPTS_PER_S = 1_200
"""The throttled throughput to aim for. The three nodes' write windows of 0.9.0 then hold 10 s of work."""
_CPU_SHARE_MIN, _CPU_SHARE_MAX = 0.1, 0.25

_LEADER_DISK_LATER_S = 0.7
_APPLICATIONS = len(LANGUAGES) * len(NODES)
"""One for each language on each node."""

DEFAULT_TTL_S, SYNC_MS_MAX, LOCKS_MAX, CONNECTIONS_MAX = 30, 500, 10_000, 1_000
"""The limits for the default TTL that docs/safety.md states. The connections are per node."""

_STORM_CLIENTS, _STORM_SYNC_S, _STORM_WRITES_PER_S = 990, 0.49, 1_000
"""The writes are for each follower."""
_STORM_RSA_BITS = 4096
"""With cheaper handshakes, a fast machine passes even if it completes them only between syncs."""
_STORM_SLOW_S = 2
"""How long all disks have been slow at the crash."""


def _transfer(site: Site) -> str:
    nodes = site.start()
    with site.observed():
        targets = [*nodes.followers(), nodes.leader()]
        for target in targets:
            if target is not targets[0]:
                time.sleep(TTL_S / 3)  # the holders renew under each leader
            reply = nodes.leader().call("RAFT.TRANSFER", target.id)
            assert nodes.leader() is target, f"{target.id} did not become the leader: {reply}"
    return f"leadership moved to {', '.join(target.id for target in targets)}"


def _crash(site: Site) -> str:
    nodes = site.start()
    with site.observed():
        leader = nodes.leader()
        site.mark_failed(leader)
        leader.kill9()
        time.sleep(_OUTAGE_S)
        successor = nodes.leader()
        leader.start()
        site.add_clients(leader)
    return f"{successor.id} replaced {leader.id}"


def _rolling_restart(site: Site) -> str:
    nodes, longest_s = site.start(), 0.0
    with site.observed():
        # The leader is first, so that the others' restarts meet the clients of a restarted node.
        for number, node in enumerate([nodes.leader(), *nodes.followers()]):
            if number:
                time.sleep(TTL_S / 3)  # the holders renew between the restarts
            site.mark_failed(node)
            stopped_s = time.monotonic()
            status = node.terminate()
            assert status == 0, f"{node.id} exited with status {status}"
            node.start()
            call(node, "LOCK.CHECK", "probe", 1)
            longest_s = max(longest_s, time.monotonic() - stopped_s)
            site.add_clients(node)
            nodes.wait_until_healthy()
    assert longest_s < _RESTART_S_MAX, f"a restart took {longest_s:.1f} s"
    return f"each node served again within {longest_s:.1f} s"


def _partition(site: Site) -> str:
    nodes = site.start(has_network=True)
    with site.observed():
        leader, followers = nodes.leader(), nodes.followers()
        site.mark_failed(leader)
        site.network.partition([leader.id], [node.id for node in followers])
        time.sleep(_OUTAGE_S)
        successor = nodes.leader()
        assert call(leader, "RAFT.STATUS")[b"leader_id"] is None, f"{leader.id} was not cut off"
        site.network.heal()
        for node in [leader, *followers]:
            site.add_clients(node)
        time.sleep(TTL_S / 2)
    return f"{successor.id} replaced {leader.id}, which then served new clients"


def _fill(node: ClusterNode, count: int) -> list[str]:
    """Acquire locks that last for an hour, and return their owners."""
    owners = [f"bulk{number}" for number in range(count // _LOCKS_PER_OWNER)]
    with node.wire(protocol=3, patience_s=_DEADLINE_S) as wire:
        for owner in owners:
            for first in range(0, _LOCKS_PER_OWNER, _LOCKS_PER_COMMAND):
                keys = [f"{owner}:{first + offset}" for offset in range(_LOCKS_PER_COMMAND)]
                reply = wire.call("LOCK.MACQUIRE", len(keys), *keys, owner, "TTL", 3_600_000)
                assert isinstance(reply, dict), f"cannot acquire the locks: {reply}"
    return owners


def _snapshot(site: Site) -> str:
    nodes = site.start()
    _fill(nodes.leader(), _SNAPSHOT_LOCKS)
    with site.observed(), ThreadPoolExecutor() as pool:
        index = call(nodes.leader(), "RAFT.STATUS")[b"commit_index"]
        nodes.wait_until_healthy()
        replies = list(pool.map(lambda node: call(node, "RAFT.SNAPSHOT"), nodes))
        for node, reply in zip(nodes, replies, strict=True):
            saved = call(node, "RAFT.STATUS")[b"snapshot_index"]
            assert saved >= index, f"{node.id} saved no snapshot: {reply}"
    return f"the snapshots took up to {max(reply[b'duration_ms'] for reply in replies)} ms"


def _info(node: ClusterNode, field: str) -> int:
    """Return a counter from INFO, which the node serves without the leader."""
    [count] = re.findall(rf"\b{field}:(\d+)", call(node, "INFO", "stats", "clients").decode())
    return int(count)


def _expire(site: Site, owners: list[str]) -> float:
    """Give all locks of the owners one deadline, wait for their expiry, and return how long it took."""
    with site.nodes.leader().wire(patience_s=_DEADLINE_S) as wire:
        deadline_s = time.monotonic() + _EXPIRY_AHEAD_S
        for owner in owners:
            ttl_ms = round((deadline_s - time.monotonic()) * 1000)
            assert ttl_ms > 0, "renewing the locks is too slow to align their deadlines"
            renewed = wire.call("LOCK.KEEPALIVE", owner, "TTL", ttl_ms)
            assert renewed == _LOCKS_PER_OWNER, f"cannot renew the locks: {renewed}"
    sleep_until(deadline_s)
    while min(_info(node, "expired_keys") for node in site.nodes) < _EXPIRING_LOCKS:
        assert time.monotonic() < deadline_s + _DEADLINE_S, "the locks did not expire"
        time.sleep(0.25)
    return time.monotonic() - deadline_s


def _mass_expiry(site: Site) -> str:
    owners = _fill(site.start().leader(), _EXPIRING_LOCKS)
    with site.observed():
        took_s = _expire(site, owners)
    return f"{_EXPIRING_LOCKS:,} locks expired in {took_s:.1f} s"


def _repeat_read(node: ClusterNode, words: tuple[object, ...], done: threading.Event) -> float:
    """Send a read ten times a second, and return its highest latency."""
    longest_s = 0.0
    with node.wire(patience_s=_DEADLINE_S) as wire:
        while not done.wait(0.1):
            sent_s = time.monotonic()
            reply = wire.call(*words)
            # A follower gives up on a forwarded read after 10 s.
            is_served = not isinstance(reply, ErrorReply) or reply.code == "CLUSTERDOWN"
            assert is_served, f"{words[0]} failed on {node.id}: {reply}"
            longest_s = max(longest_s, time.monotonic() - sent_s)
    return longest_s


def _slow_reads(site: Site) -> str:
    nodes, done = site.start(), threading.Event()
    owners = _fill(nodes.leader(), _EXPIRING_LOCKS)
    reads = [(node, words) for node in nodes for words in _SLOW_READS]
    with site.observed(), ThreadPoolExecutor(len(reads)) as pool:
        readers = [pool.submit(_repeat_read, *read, done) for read in reads]
        try:
            took_s = _expire(site, owners)
        finally:
            done.set()
        waited_s = min(reader.result() for reader in readers)
    assert waited_s >= min(took_s / 2, 5), f"a read waited only {waited_s:.1f} s of {took_s:.1f} s"
    return f"each slow read waited at least {waited_s:.1f} s, in an expiry of {took_s:.1f} s"


def _cpu_share(leader: ClusterNode) -> float:
    """Return the share of a core that limits this build, on this machine, to about `_SCRIPTS_PER_S`."""
    pipeline, rounds = [generators.BENCHMARKS[_PIPELINES.kind]] * _PIPELINES.depth, 20
    with leader.wire() as wire:
        before_s = cpu_s(leader)
        for _ in range(rounds):
            assert isinstance(wire.pipeline(*pipeline)[-1], int), "the script failed"
        script_s = (cpu_s(leader) - before_s) / (rounds * len(pipeline))
    return min(max(script_s * _SCRIPTS_PER_S, _CPU_SHARE_MIN), _CPU_SHARE_MAX)


def _deep_pipelines(site: Site) -> str:
    nodes = site.start()
    share = _cpu_share(nodes.leader())
    with site.observed(), ExitStack() as sending:
        before = {node: _info(node, "total_commands_processed") for node in nodes}
        tools = [
            sending.enter_context(closing(tool))
            for node in nodes
            for tool in generators.start(
                _PIPELINES, node.port, nodes.directory, *security.tool_flags(node)
            )
        ]
        used = throttle(list(nodes), share, _LOAD_S)
        counts = {node.id: _info(node, "total_commands_processed") - before[node] for node in nodes}
        stopped = [tool.error for tool in tools if not tool.running]
    assert not stopped, f"the load stopped early: {stopped}"
    # The drill's own clients send about 700 commands to a node in this time.
    assert min(counts.values()) >= 2_000, f"too few commands ran: {counts}"
    assert 0.7 * share < max(used.values()) < 1.1 * share, (
        f"the quota of {share:.0%} missed: {used}"
    )
    return f"{sum(counts.values()):,} commands on {share:.0%} of a core per node"


def _slow_syncs(delay_s: float, site: Site) -> str:
    site.start(has_slow_disks=True)
    site.add_applications([partial(lock_types.plain, 100)] * 2 * _APPLICATIONS)
    site.add_applications([partial(lock_types.every_type, 20)] * _APPLICATIONS)
    site.add_candidates()
    with site.observed(), _slow_disks(site, delay_s):
        time.sleep(_LOAD_S)
    return f"{site.application_locks:,} locks were held through syncs of {delay_s * 1000:.0f} ms"


def _fewest_connections(nodes: Iterable[ClusterNode]) -> int:
    return min(_info(node, "connected_clients") for node in nodes)


def _wait_until_connected(load: generators.Generator, nodes: list[ClusterNode]) -> None:
    until_s = time.monotonic() + _DEADLINE_S
    while _fewest_connections(nodes) < CONNECTIONS_MAX:
        assert load.running, f"the load stopped early: {load.error}"
        assert time.monotonic() < until_s, "the load did not connect"
        time.sleep(0.5)  # each poll costs a TLS handshake


def _limits_of_default_ttl(site: Site) -> str:
    nodes = site.start(has_slow_disks=True, ttl_s=DEFAULT_TTL_S)
    each = math.ceil(LOCKS_MAX / _APPLICATIONS)
    shares = [len(range(it, limits.HOLDERS_PER_LOCK, _APPLICATIONS)) for it in range(_APPLICATIONS)]
    site.add_applications([partial(lock_types.full_locks, each, holders) for holders in shares])
    site.add_candidates()
    extra = call(nodes.leader(), "LOCK.ACQUIRE", lock_types.READ_LOCK["name"], "extra", "SHARED")
    assert extra[b"status"] == b"held", f"the read lock is not full: {extra}"
    # Unlike redis-benchmark, it completes all its handshakes before it starts the load.
    lockbench = Lockbench(security.LockbenchLogin(nodes.leader()))
    leader, followers = nodes.leader(), nodes.followers()
    point, options = Point(CONNECTIONS_MAX * len(NODES), 1), ("resplock", f"-x{leader.port}")
    words = lockbench.command(leader, point, 2 * _DEADLINE_S, 0, options, others=followers)
    with site.observed(), closing(generators.Generator(words, nodes.directory / "load")) as load:
        _wait_until_connected(load, list(nodes))
        assert nodes.leader() is leader, "the leader changed before the event"
        with _slow_disks(site, SYNC_MS_MAX / 1000):
            time.sleep(DEFAULT_TTL_S / 3)
            connections = _fewest_connections(nodes)
            site.mark_failed(leader)
            leader.kill9()
            time.sleep(DEFAULT_TTL_S + 2)
            _wait_until_connected(load, followers)  # they close connections during a long election
            leader.start()
    assert connections >= CONNECTIONS_MAX, f"a node had only {connections} connections"
    return f"{site.application_locks:,} locks were held, with {connections:,} connections per node"


def _reconnect_storm(site: Site) -> str:
    nodes = site.start(has_slow_disks=True, ttl_s=DEFAULT_TTL_S, rsa_bits=_STORM_RSA_BITS)
    with site.observed():
        leader, followers = nodes.leader(), nodes.followers()
        plan = partial(lock_types.separate_clients, _STORM_CLIENTS)
        application = site.add_application("go", plan, leader)
        # The worst time for the crash is just before the first renewals, when the locks have the least left.
        crash_s = application.first_grant_s + DEFAULT_TTL_S / 3 - 1
        expiry_s = time.monotonic() + DEFAULT_TTL_S
        connections = _info(leader, "connected_clients")
        writers = [site.add_writer(node, _STORM_WRITES_PER_S) for node in followers]
        sleep_until(crash_s - _STORM_SLOW_S - _LEADER_DISK_LATER_S)
        with _slow_disks(site, _STORM_SYNC_S):
            time.sleep(_STORM_SLOW_S)
            site.mark_failed(leader)
            leader.kill9()
            before = [writer.writes for writer in writers]
            sleep_until(expiry_s + 1)
            writes = [writer.writes - each for writer, each in zip(writers, before, strict=True)]
        leader.start()
    assert connections >= _STORM_CLIENTS, f"{leader.id} had only {connections} connections"
    assert min(writes) >= _STORM_WRITES_PER_S, f"too few writes succeeded after the crash: {writes}"
    return (
        f"{application.lost} of {_STORM_CLIENTS} clients lost their lock; {leader.id} had {connections:,} "
        f"connections, and {sum(writes):,} writes followed its crash"
    )


@contextmanager
def _slow_disks(site: Site, delay_s: float) -> Iterator[None]:
    """Delay every sync during the block, and check that each node has had a delayed one."""
    leader = site.nodes.leader()
    try:
        for node in site.nodes.followers():
            site.disks[node.id].delay(delay_s)
        time.sleep(_LEADER_DISK_LATER_S)
        site.disks[leader.id].delay(delay_s)
        yield
    finally:
        for disk in site.disks.values():
            disk.delay(0)
    for id, disk in site.disks.items():
        assert disk.delayed_syncs, f"no sync of {id} was delayed"


EVENTS: dict[str, Callable[[Site], str]] = {
    "Leadership transfer": _transfer,
    "Crash": _crash,
    "Rolling restart": _rolling_restart,
    "Snapshot": _snapshot,
    "Mass expiry": _mass_expiry,
    "Slow reads": _slow_reads,
    "Deep pipelines": _deep_pipelines,
    "Syncs of 600 ms": partial(_slow_syncs, 0.6),
    "Syncs of 1 s": partial(_slow_syncs, 1.0),
    "Limits of the default TTL": _limits_of_default_ttl,
    "Reconnect storm": _reconnect_storm,
    "Partition": _partition,
}
"""By the name of their row."""
