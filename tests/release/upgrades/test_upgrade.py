"""Upgrades and rollbacks of real clusters, by the procedures in docs/upgrading.md.

The drills run under load. `Trial` checks that the clients' history is linearizable, so that no acknowledged
grant is lost, and that fencing tokens keep increasing. With `-s`, each drill prints its number of grants.

Mixed clusters have no cluster secret, which 0.12.0 lacks. tests/campaigns/drills/test_peer_security.py has
the upgrades that add one.
"""

import random
import re
import subprocess
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from itertools import cycle
from pathlib import Path
from threading import Event

import pytest

from bench.systems.slow_syncs import SlowDisk
from resplock import __version__, levels, limits
from tests.framework import certificates, pages
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.histories.cluster_load import CHECKERS, ClusterLoad, Trial
from tests.framework.histories.history import History, grants
from tests.framework.outage_watch import Contender, no_outage
from tests.framework.process import environment
from tests.framework.releases import LEVELS, PREVIOUS, check_out
from tests.framework.terminal_session import SETTINGS, matches_documented
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ConnectionClosed, ErrorReply, by_field

pytestmark = pytest.mark.timeout(150)

WARM_UP = 100
LONGER_THAN_LEASE_MS = 4_000
SLOW_SYNC_S = 0.03
WRITE_INTERVAL_S = 0.1
OUTAGE_CODES = {"INDOUBT", "CLUSTERDOWN"}
NO_CAMPAIGNS = "--election-timeout-ms=30000"
"""Keeps a node from becoming the leader."""
_EXAMPLES = pages.read((pages.ROOT / "docs" / "upgrading.md").read_text()).examples
STATUS, UPGRADE = [each for each in _EXAMPLES if re.search("status$|RAFT.UPGRADE$", each.command)]

Release = Callable[[str], dict[str, str]]


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Release:
    """Returns the environment that makes a node run a version."""

    @cache
    def settings(version: str) -> dict[str, str]:
        if version == __version__:
            return {}
        return {"PYTHONPATH": str(check_out(version, tmp_path_factory.mktemp(version), "resplock"))}

    return settings


def start_all(cluster: Cluster, release: Release, version: str) -> Cluster:
    """Stop the nodes that are running, and start all of them on a version."""
    for node in cluster:
        node.discard()
        node.settings = release(version)
    cluster.start()
    assert {version_of(node) for node in cluster} == {version}
    return cluster


def version_of(node: ClusterNode) -> str:
    return node.start_line.split()[1]


def wait_for_level(cluster: Cluster, level: int) -> None:
    def levels_now() -> set[int]:
        return {status["feature_level"] for status in cluster.statuses().values()}

    eventually(lambda: levels_now() == {level}, f"feature level {level}")


def assert_consistent(cluster: Cluster) -> None:
    report = cluster.leader().call_when_available("RAFT.COMPARE")
    assert b"n1 and n2 and n3 are consistent" in report


def take_snapshot(node: ClusterNode) -> int:
    """Return the index of a new snapshot. The node keeps the log from its previous snapshot on."""
    return by_field(node.call("RAFT.SNAPSHOT"))["index"]


def run_as_documented(example: pages.Example, node: ClusterNode) -> None:
    """Run a command of the page until it prints what the page shows."""
    command = example.command.replace("7379", str(node.port))
    settings = environment(SETTINGS) | {"RESPLOCK_PORT": str(node.port)}

    def is_shown() -> bool:
        done = subprocess.run(command, shell=True, capture_output=True, text=True, env=settings)
        return matches_documented(example.output, done.stdout)

    eventually(is_shown, command)


@contextmanager
def checked_load(cluster: Cluster) -> Iterator[ClusterLoad]:
    """Run clients during the block, and then check their history and the replicas."""

    def count_grants(history: History) -> None:
        count = len({token for token, _, _ in grants(history)})
        assert count >= 20, "too few grants to prove anything"
        print(f"checked {count} grants in {len(history.commands)} commands")  # noqa: T201

    with Trial(cluster, random.Random(3), checkers=(*CHECKERS, count_grants)).load() as load:
        load.run_until_replies(WARM_UP)
        yield load
        load.run_until_replies(WARM_UP)
    assert_consistent(cluster)


class RollingRestart:
    """Replaces the release of one node at a time, while the cluster must keep granting locks."""

    def __init__(
        self, cluster: Cluster, release: Release, load: ClusterLoad, contender: Contender
    ) -> None:
        self._cluster, self._release = cluster, release
        self._load, self._contender = load, contender

    def install(self, node: ClusterNode, version: str, *, wipes: bool = False) -> None:
        assert node.terminate() == 0
        if wipes:
            node.wipe()
        self._contender.wait_for_grant()
        self._load.run_until_replies(WARM_UP)
        node.settings = self._release(version)
        node.start()
        assert version_of(node) == version
        self._cluster.wait_until_healthy()
        self._load.rebalance()
        self._load.run_until_replies(WARM_UP)


@contextmanager
def rolling_restart(cluster: Cluster, release: Release) -> Iterator[RollingRestart]:
    password = cluster["n1"].password or None
    with checked_load(cluster) as load, no_outage(cluster, password) as contender:
        yield RollingRestart(cluster, release, load, contender)
        assert not load.codes.keys() & OUTAGE_CODES, load.codes


class ValueWriter:
    """Writes large values through each node in turn, each to its own key."""

    def __init__(self, cluster: Cluster, size_bytes: int) -> None:
        self.size_bytes = size_bytes
        self.acknowledged: dict[str, int] = {}
        """The size of each value that was acknowledged, by key."""
        self.stopped = Event()
        self._cluster = cluster

    def run(self) -> None:
        for number, node in enumerate(cycle(self._cluster)):
            if self.stopped.wait(WRITE_INTERVAL_S):
                return
            key, size_bytes = f"value/{number}", self.size_bytes
            with suppress(OSError, ConnectionClosed):  # the node is restarting
                assert node.call("RPUSH", key, _value_of(key, size_bytes)) == 1
                self.acknowledged[key] = size_bytes

    def wait_for_writes(self, more: int) -> None:
        enough = len(self.acknowledged) + more
        eventually(lambda: len(self.acknowledged) >= enough, f"{more} large writes")


def _value_of(key: str, size_bytes: int) -> bytes:
    return random.Random(key).randbytes(size_bytes)


@contextmanager
def checked_values(cluster: Cluster, size_bytes: int) -> Iterator[ValueWriter]:
    """Write large values during the block, and then check that none of the acknowledged ones is lost."""
    writer = ValueWriter(cluster, size_bytes)
    with ThreadPoolExecutor(1) as thread:
        running = thread.submit(writer.run)
        try:
            yield writer
        finally:
            writer.stopped.set()
            running.result()
    with cluster.followers()[0].wire() as wire:
        for key, size in writer.acknowledged.items():
            assert wire.call("LRANGE", key, 0, -1) == [_value_of(key, size)], f"{key} is lost"


# --- drills ---------------------------------------------------------------------------------------


def test_rolling_upgrade_can_be_rolled_back_until_level_rises(
    make_cluster: MakeCluster, release: Release
) -> None:
    cluster = start_all(make_cluster(3, secret=""), release, PREVIOUS)
    wait_for_level(cluster, LEVELS[PREVIOUS])
    n1, n2, n3 = cluster
    with rolling_restart(cluster, release) as rolling:
        rolling.install(n1, __version__)
        rolling.install(n2, __version__)
        run_as_documented(STATUS, n2)
        for leader in (n3, n1):
            cluster.move_leadership(leader.id)
            assert_consistent(cluster)
        rejected = n2.call_when_available("RAFT.UPGRADE")
        assert f"not upgraded: feature level {levels.NEWEST} is waiting for n3" in rejected
        rolling.install(n3, __version__)

        # The old release continues from the log, the snapshots and the files that the new one wrote.
        for node in (n2, n3, n1):
            take_snapshot(node)
            rolling.install(node, PREVIOUS)
        wait_for_level(cluster, LEVELS[PREVIOUS])
        assert_consistent(cluster)

        for node in (n3, n1, n2):
            rolling.install(node, __version__)
        waiting = f"feature level {levels.NEWEST} takes effect in 24 hours, or with RAFT.UPGRADE"
        eventually(lambda: cluster.leader().status()["upgrade"] == waiting, waiting)
        run_as_documented(UPGRADE, cluster.followers()[0])
        wait_for_level(cluster, levels.NEWEST)

    node = cluster.followers()[0]
    node.terminate()
    node.settings = release(PREVIOUS)
    node.spawn()
    assert node.wait() == 1
    assert f"has feature level {levels.NEWEST}, but this release supports only" in node.log()
    node.settings = {}
    assert_consistent(cluster.start())


def test_upgrade_delay_survives_restart_but_not_rollback(
    make_cluster: MakeCluster, release: Release
) -> None:
    cluster = start_all(make_cluster(1, "--upgrade-after=100"), release, PREVIOUS)
    wait_for_level(cluster, LEVELS[PREVIOUS])

    def seconds_left() -> int:
        found = eventually(
            lambda: re.search(r"in (\d+) seconds", cluster.leader().status()["upgrade"])
        )
        return int(found[1])

    start_all(cluster, release, __version__)
    eventually(lambda: seconds_left() <= 97)
    cluster.leader().call("SET", "key", "value")  # an idle node logs its clock only every 5 s
    take_snapshot(cluster.leader())
    start_all(cluster, release, __version__)
    assert seconds_left() <= 97

    assert (
        start_all(cluster, release, PREVIOUS).leader().call_when_available("GET", "key") == b"value"
    )
    start_all(cluster, release, __version__)
    assert seconds_left() > 97


@pytest.mark.slow
def test_rolling_upgrade_with_certificates_slow_disks_and_large_values(
    make_cluster: MakeCluster, release: Release, tmp_path: Path
) -> None:
    """Both releases authenticate each other, and replicate large values while syncs are pending."""
    disks = {id: SlowDisk(tmp_path / f"{id}.delay") for id in ("n1", "n2", "n3")}
    through = {id: disk.prefix for id, disk in disks.items()}
    flags = ("--requirepass=secret", "--tls-cluster=yes", *certificates.shared().flags)
    cluster = make_cluster(3, *flags, through=through, secret="")
    for node in cluster:
        node.password = "secret"
    wait_for_level(start_all(cluster, release, PREVIOUS), LEVELS[PREVIOUS])
    cluster.move_leadership("n3")
    for disk in disks.values():
        disk.delay(SLOW_SYNC_S)
    n1, n2, n3 = cluster
    with (
        rolling_restart(cluster, release) as rolling,
        checked_values(cluster, limits.COMMAND_BYTES_MAX - 100) as writer,
    ):
        term = n3.status()["term"]
        rolling.install(n1, __version__)
        rolling.install(n2, __version__)
        assert n3.status()["term"] == term, "a needless election under the old leader"

        cluster.move_leadership("n1")
        term = n1.status()["term"]
        writer.wait_for_writes(6)
        assert_consistent(cluster)
        rolling.install(n3, __version__)
        assert n2.call_when_available("RAFT.UPGRADE") == "OK"
        wait_for_level(cluster, levels.NEWEST)
        writer.wait_for_writes(12)
        for node in cluster:
            take_snapshot(node)
        rolling.install(n2, __version__)
        writer.wait_for_writes(6)
        assert n1.status()["term"] == term, "a needless election under the new leader"
    assert all(disk.delayed_syncs for disk in disks.values())


@pytest.mark.nightly
def test_rolling_upgrade_from_level_20_raises_level_to_floor(
    make_cluster: MakeCluster, release: Release
) -> None:
    """The previous upgrade is unfinished: all nodes run 0.12.0, but still at the level of 0.11.0."""
    cluster = start_all(make_cluster(3, secret=""), release, "0.11.0")
    wait_for_level(cluster, LEVELS["0.11.0"])
    start_all(cluster, release, PREVIOUS).move_leadership("n3")
    n1, n2, n3 = cluster
    options = n1.options
    with rolling_restart(cluster, release) as rolling:
        n1.options += (NO_CAMPAIGNS,)
        rolling.install(n1, __version__)
        take_snapshot(n1)
        assert_consistent(cluster)

        index = take_snapshot(n1)
        rolling.install(n1, PREVIOUS)
        assert_consistent(cluster)
        wait_for_level(cluster, LEVELS["0.11.0"])

        n1.options = options
        rolling.install(n1, __version__)
        cluster.move_leadership("n1")
        wait_for_level(cluster, levels.FLOOR)
        # The leader sends that snapshot to an old node, which replays the log across the raise.
        rolling.install(n2, PREVIOUS, wipes=True)
        assert re.search(rf"snapshot received .*index={index} peer=n1", n2.log())
        assert_consistent(cluster)
        rolling.install(n2, __version__)
        rolling.install(n3, __version__)
        wait_for_level(cluster, levels.FLOOR)


def kill_with_uncommitted_tail(
    cluster: Cluster, load: ClusterLoad, *pair: ClusterNode
) -> tuple[ClusterNode, ClusterNode]:
    """Run two of three nodes, and kill them once the leader has an entry that the follower lacks.

    Return the leader and the follower.
    """

    def attempt() -> tuple[ClusterNode, ClusterNode] | None:
        cluster.start_nodes(*pair)
        load.run_until_replies(5 * WARM_UP)
        leader = cluster.leader()
        (follower,) = (node for node in pair if node is not leader)
        # A leader that waits for an earlier batch to commit appends nothing.
        with load.paused():
            follower.kill9()
            before = leader.status()["last_log_index"]
        eventually(lambda: leader.status()["role"] != "leader", "the leader steps down")
        if leader.status()["last_log_index"] == before:
            return None
        leader.kill9()
        return leader, follower

    return eventually(attempt, "an uncommitted entry", deadline_s=60)


@pytest.mark.nightly
@pytest.mark.parametrize("late", range(3), ids=["conflicting tail", "short tail", "longest tail"])
def test_full_stop_from_0_4_0_with_different_log_tails(
    make_cluster: MakeCluster, release: Release, late: int
) -> None:
    """Two nodes start first, and raise the level without the third, whose tail is in the test's ID."""
    cluster = start_all(make_cluster(3), release, "0.4.0")
    wait_for_level(cluster, LEVELS["0.4.0"])
    with checked_load(cluster) as load:
        n1, n2, n3 = cluster
        take_snapshot(n1)
        n1.kill9()
        conflicting, other = kill_with_uncommitted_tail(cluster, load, n2, n3)
        longest, short = kill_with_uncommitted_tail(cluster, load, n1, other)

        nodes = [conflicting, short, longest]
        for node in nodes:
            node.settings = release(__version__)
        cluster.start_nodes(*nodes[:late], *nodes[late + 1 :])
        wait_for_level(cluster, levels.FLOOR)
        load.run_until_replies(5 * WARM_UP)
        cluster.start()
        load.rebalance()
    assert {version_of(node) for node in cluster} == {__version__}
    wait_for_level(cluster, levels.FLOOR)


# --- mixed clusters -------------------------------------------------------------------------------


@pytest.mark.parametrize("old", ["0.11.0", pytest.param("0.1.0", marks=pytest.mark.nightly)])
def test_node_below_floor_is_rejected_with_instructions(
    make_cluster: MakeCluster, release: Release, old: str
) -> None:
    cluster = start_all(make_cluster(3, secret=""), release, old)
    n1, n2, n3 = cluster
    token = by_field(n2.call_when_available("LOCK.ACQUIRE", "kept", "me", "TTL", 0))["version"]
    n1.terminate()
    n1.settings = {}
    n1.spawn()
    for node in cluster:
        node.wait_for_log(f"level {levels.FLOOR}: stop all nodes, and start them on {__version__}")
    assert n2.call_when_available("LOCK.CHECK", "kept", token) == 1, "the old majority continues"
    start_all(cluster, release, __version__)
    assert n3.call_when_available("LOCK.CHECK", "kept", token) == 1


def test_new_mixed_cluster_starts_at_level_of_older_release(
    make_cluster: MakeCluster, release: Release
) -> None:
    cluster = make_cluster(2, secret="")
    cluster["n1"].settings = release(PREVIOUS)
    cluster["n1"].options += (NO_CAMPAIGNS,)
    assert cluster.start().leader().id == "n2"
    wait_for_level(cluster, LEVELS[PREVIOUS])
    assert cluster["n1"].call_when_available("HSET", "k", "f", "v") == 1


def test_add_rejects_node_below_feature_level(make_cluster: MakeCluster, release: Release) -> None:
    """The cluster is an upgraded one. The ID of a new one has its level, so the old node would exit."""
    cluster = start_all(make_cluster(2, secret=""), release, PREVIOUS)
    wait_for_level(cluster, LEVELS[PREVIOUS])
    leader = start_all(cluster, release, __version__).leader()
    eventually(lambda: leader.call("RAFT.UPGRADE") == "OK", "the upgrade")
    wait_for_level(cluster, levels.NEWEST)
    guest = cluster.join("n3", settings=release(PREVIOUS))
    rejected = cluster["n1"].call("RAFT.ADD", guest.id, guest.address)
    assert isinstance(rejected, ErrorReply)
    assert f"up to {LEVELS[PREVIOUS]}, but this cluster is at level {levels.NEWEST}" in rejected


@pytest.mark.nightly
@pytest.mark.timing
def test_idle_holders_keep_locks_under_leader_of_either_release(
    make_cluster: MakeCluster, release: Release
) -> None:
    cluster = make_cluster(3, secret="")
    cluster["n1"].settings = release(PREVIOUS)
    cluster.start()
    with ExitStack() as stack:
        holders = {node.id: stack.enter_context(node.wire(protocol=3)) for node in cluster}
        for key, holder in holders.items():
            reply = holder.call("LOCK.ACQUIRE", key, "me", "TTL", 0, "ONCLOSE", "RELEASE")
            assert by_field(reply)["status"] == b"granted"
        for leader in ("n1", "n2"):
            cluster.move_leadership(leader)
            end_ms = now_ms() + LONGER_THAN_LEASE_MS
            eventually(lambda end_ms=end_ms: now_ms() > end_ms, "a lease has passed")
            assert cluster.leader().id == leader
            for key, holder in holders.items():
                assert by_field(holder.call("LOCK.GET", key))["owner"] == b"me"
