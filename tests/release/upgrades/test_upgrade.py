"""Rolling upgrades from each release since 0.3.0, and rollbacks, under load.

See Trial for what is checked of the clients' histories: no lock is lost, no reply is wrong, and in the end
all replicas hold the same.
"""

from __future__ import annotations

import random
import re
import subprocess
from collections.abc import Iterable, Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from resplock import __version__, levels
from tests.framework import calls, pages, releases
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.histories.cluster_load import ClusterLoad, Trial
from tests.framework.outage_watch import Contender, no_outage
from tests.framework.process import environment
from tests.framework.releases import check_out
from tests.framework.terminal_session import SETTINGS, matches_documented
from tests.framework.waiting import eventually, now_ms
from tests.framework.wire import ErrorReply, Wire, by_field, command

LEVELS = {version: level for version, level in releases.LEVELS.items() if level > levels.FIRST}
"""The releases whose nodes form a cluster with the current one, with their feature levels."""
PREVIOUS = list(LEVELS)[-1]
BELOW_NEWEST = [version for version, level in LEVELS.items() if level < levels.NEWEST]
"""The releases from which an upgrade raises the feature level."""
IN_CI = {PREVIOUS, BELOW_NEWEST[-1]}
FIRST = "0.1.0"
"""Its data can be opened, but its nodes are refused."""
WARM_UP = 100
LONGER_THAN_LEASE_MS = 4_000
NEEDS_LEVEL = re.compile(r"needs feature level 1[34]")
"""Not 15: every command that scripts cannot call gets a hint about that level."""
UNTOLD = {"INDOUBT", "CLUSTERDOWN"}
_EXAMPLES = pages.read((pages.ROOT / "docs" / "upgrading.md").read_text()).examples
LOOK, UPGRADE = [each for each in _EXAMPLES if re.search("status$|RAFT.UPGRADE$", each.command)]


@pytest.fixture(scope="module")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, dict[str, str]]:
    """The environment that makes a node run a release, by version."""
    return {
        version: {
            "PYTHONPATH": str(check_out(version, tmp_path_factory.mktemp(version), "resplock"))
        }
        for version in (FIRST, *LEVELS)
    }


def with_tiers(versions: Iterable[str]) -> list[Any]:
    return [
        each if each in IN_CI else pytest.param(each, marks=pytest.mark.nightly)
        for each in versions
    ]


@pytest.fixture(params=with_tiers(LEVELS))
def old(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def released(sources: dict[str, dict[str, str]], old: str) -> dict[str, str]:
    return sources[old]


@pytest.fixture
def first(sources: dict[str, dict[str, str]]) -> dict[str, str]:
    return sources[FIRST]


@pytest.fixture
def cluster(make_cluster: MakeCluster, old: str, released: dict[str, str]) -> Cluster:
    """Three nodes of the old release."""
    made = of_release(make_cluster, old, released)
    eventually(lambda: levels_of(made) == {LEVELS[old]}, "the level of the old release")
    return made


@pytest.fixture
def from_the_first(
    make_cluster: MakeCluster, sources: dict[str, dict[str, str]], first: dict[str, str]
) -> Cluster:
    """Three nodes with the data of 0.1.0, of which n1 runs the present release, and the others 0.3.0."""
    made = of_release(make_cluster, FIRST, first)
    made["n1"].call("SET", "before", "all")
    for node in made:
        node.terminate()
    made["n1"].settings = {}
    made["n2"].settings = made["n3"].settings = sources["0.3.0"]
    return made.start()


def of_release(make_cluster: MakeCluster, version: str, settings: dict[str, str]) -> Cluster:
    made = make_cluster(3)
    for node in made:
        node.settings = settings
    made.start()
    assert {version_of(node) for node in made} == {version}
    return made


def version_of(node: ClusterNode) -> str:
    return node.start_line.split()[1]


def in_any_order(cluster: Cluster, rng: random.Random) -> list[ClusterNode]:
    nodes = list(cluster)
    rng.shuffle(nodes)
    return nodes


def install(
    cluster: Cluster,
    node: ClusterNode,
    load: ClusterLoad,
    contender: Contender,
    settings: dict[str, str],
) -> None:
    """Stop a node in good order, and start it with another release, while clients go on."""
    load.run_until_replies(WARM_UP)
    assert node.terminate() == 0
    contender.wait_for_grant()
    load.run_until_replies(WARM_UP)
    node.settings = settings
    node.start()
    cluster.wait_until_healthy()


def type_as_shown(example: pages.Example, node: ClusterNode) -> None:
    """Run a command of the page about updates until it prints what the page shows."""
    command = example.command.replace("7379", str(node.port))
    settings = environment(SETTINGS) | {"RESPLOCK_PORT": str(node.port)}

    def is_shown() -> bool:
        done = subprocess.run(command, shell=True, capture_output=True, text=True, env=settings)
        return matches_documented(example.output, done.stdout)

    eventually(is_shown, command)


def levels_of(cluster: Cluster) -> set[int]:
    return {status["feature_level"] for status in cluster.statuses().values()}


@pytest.mark.parametrize("old", with_tiers(BELOW_NEWEST))
@pytest.mark.timeout(150)
def test_rolling_upgrade_then_raft_upgrade_raises_feature_level(
    cluster: Cluster, old: str, released: dict[str, str]
) -> None:
    rng = random.Random(3)
    trial = Trial(cluster, rng)
    with trial.load() as load, no_outage(cluster) as contender:
        for number, node in enumerate(in_any_order(cluster, rng), 1):
            install(cluster, node, load, contender, {})
            assert version_of(node) == __version__
            if number < 3:
                refused = node.call_when_available("RAFT.UPGRADE")
                assert isinstance(refused, ErrorReply)
                assert "not upgraded" in refused
            if number == 2:
                if cluster.leader().settings == released:  # which does not know the next level
                    cluster.leader().call("RAFT.TRANSFER", node.id)
                waiting = f"feature level {levels.NEWEST} is waiting for"
                eventually(lambda text=waiting: text in cluster.leader().status()["upgrade"])
        assert levels_of(cluster) == {LEVELS[old]}
        upgrade = cluster.leader().status()["upgrade"]
        assert (
            upgrade
            == f"feature level {levels.NEWEST} takes effect in 24 hours, or with RAFT.UPGRADE"
        )
        type_as_shown(UPGRADE, rng.choice(list(cluster)))
        eventually(lambda: levels_of(cluster) == {levels.NEWEST}, "the new level")
        load.run_until_replies(WARM_UP)
        assert not load.codes.keys() & UNTOLD, load.codes
    node = cluster.followers()[0]
    node.terminate()
    node.settings = released
    node.spawn()
    assert node.wait() == 1
    newest = f"has feature level {levels.NEWEST}, but this release supports only levels up to"
    assert newest in node.log()
    node.settings = {}
    cluster.start()
    cluster.assert_clean_logs()


@pytest.mark.timeout(150)
def test_upgrade_can_be_rolled_back_before_level_rises(
    cluster: Cluster, old: str, released: dict[str, str]
) -> None:
    """The old release continues from the log, the snapshots and the files that the new one wrote."""
    rng = random.Random(4)
    trial = Trial(cluster, rng)
    with trial.load() as load, no_outage(cluster) as contender:
        for number, node in enumerate(in_any_order(cluster, rng), 1):
            install(cluster, node, load, contender, {})
            if number == 2:
                type_as_shown(LOOK, node)
        load.run_until_replies(WARM_UP)
        for node in cluster:
            assert version_of(node) == __version__
            assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
        if old not in BELOW_NEWEST:  # there is no level to raise, so nothing rules out the rollback
            assert cluster.leader().status()["upgrade"] is None
            type_as_shown(UPGRADE, cluster.leader())
        for node in in_any_order(cluster, rng):
            install(cluster, node, load, contender, released)
            assert version_of(node) == old
        assert levels_of(cluster) == {LEVELS[old]}
        load.run_until_replies(WARM_UP)
        assert not load.codes.keys() & UNTOLD, load.codes
    cluster.assert_clean_logs()


@pytest.mark.nightly
def test_feature_level_errors_name_nodes_not_upgraded(from_the_first: Cluster) -> None:
    """On the leader and on followers, of commands alone, in transactions and in scripts."""
    cluster, here = from_the_first, from_the_first["n1"]
    script = (
        "if redis.call('exists', KEYS[1]) == 0 then redis.call('hincrby', KEYS[1], ARGV[1], 1) end"
    )
    undeclared = "return redis.call('get', 'latch')"
    waits = (
        f"feature level {levels.NEWEST} is waiting for n2 and n3 to run a release that supports it"
    )
    eventually(lambda: waits in str(here.call("HSET", "k", "f", "v")), "links to the others")
    for leader in ("n1", "n2"):
        cluster.move_leadership(leader)
        for words, refused in (
            (("HSET", "k", "f", "v"), "HSET needs feature level 13"),
            (("BLPOP", "k", 1), "BLPOP needs feature level 13"),
            (("EVAL", script, 1, "k", "me"), "HINCRBY in a script needs feature level 13"),
            (("EVAL", undeclared, 1, "k"), "did not declare in KEYS; that needs feature level 13"),
        ):
            error = here.call_when_available(*words)
            assert isinstance(error, ErrorReply)
            assert f"{refused}: {waits}" in error
    assert here.call_when_available("RAFT.UPGRADE") == "OK", "to the newest level that all know"
    eventually(lambda: levels_of(cluster) == {levels.RELEASE_0_3}, "the level")
    assert here.call_when_available("HSET", "k", "f", "v") == 1


@pytest.mark.nightly
@pytest.mark.parametrize("old", ["0.5.0"])
@pytest.mark.timeout(150)
def test_option_with_new_field_is_rejected_until_all_nodes_support_it(cluster: Cluster) -> None:
    """0.5.0 nodes would decode LOCK.CANCEL with REQUEST, ignore the ID, and keep the lock."""
    upgraded, cancel = cluster["n1"], ("LOCK.CANCEL", "k", "me", "REQUEST", "r")

    def upgrade(node: ClusterNode) -> None:
        node.terminate()
        node.settings = {}
        node.start()
        cluster.wait_until_healthy()

    upgrade(upgraded)
    upgraded.call_when_available("LOCK.ACQUIRE", "k", "me", "TTL", 600_000, "REQUEST", "r")
    for leader in ("n1", "n2"):
        cluster.move_leadership(leader)
        error = upgraded.call_when_available(*cancel)
        assert "LOCK.CANCEL with REQUEST needs feature level 16" in error
        with Wire(upgraded.port) as wire:
            wire.send_bytes(command("MULTI") + command(*cancel) + command("EXEC"))
            assert "needs feature level 16" in str([wire.receive() for _ in range(3)])
        assert upgraded.call_when_available("LOCK.CANCEL", "k", "me").startswith("NOTWAITING")
        assert b"n1 and n2 and n3 are consistent" in upgraded.call_when_available("RAFT.COMPARE")
    upgrade(cluster["n2"])
    upgrade(cluster["n3"])
    assert upgraded.call_when_available("RAFT.UPGRADE") == "OK"
    eventually(lambda: levels_of(cluster) == {levels.NEWEST}, "the newest level")
    upgraded.call_when_available("LOCK.ACQUIRE", "new", "me", "REQUEST", "s")
    assert cluster["n2"].call_when_available("LOCK.CANCEL", "new", "me", "REQUEST", "s") == 1
    assert cluster["n3"].call_when_available("LOCK.GET", "new") is None
    cluster.assert_clean_logs()


def ways_to_call(words: list[str], key: str) -> Iterator[list[bytes]]:
    """The ways in which a connection reads a command, each as requests that are sent together."""
    yield [command(*words)]
    yield [command(*words)] * 20  # from then on, it is known as a repeated one
    yield [command(*words)]
    yield [command(*words), command("GET", key), command("SET", key, 1), command(*words)]
    yield [command("MULTI"), command("SET", key, 2), command(*words), command("EXEC")]
    yield [command("EVAL", "return redis.pcall(unpack(ARGV))", 1, key, *words)]
    if not any(" " in word or "\n" in word for word in words):
        yield [" ".join(words).encode() + b"\r\n"]


@pytest.mark.nightly
@pytest.mark.timeout(150)
def test_no_command_crashes_node_of_old_release(from_the_first: Cluster) -> None:
    """Tries each command and option on each parsing path, with an upgraded leader and then an old one."""
    cluster, updated = from_the_first, from_the_first["n1"]
    for leads in ("n1", "n2"):
        cluster.wait_until_healthy()
        cluster.move_leadership(leads)
        needs_level = set()
        with Wire(updated.port) as wire:
            for number, each in enumerate(calls.replicated_commands()):
                draws = 1 + sum(map(each.syntax.count, "[|")) // 2
                rng = random.Random(f"0/{each.name}")  # whatever options others have
                for words in [calls.draw(each, rng, f"k{number}") for _ in range(draws)]:
                    for requests in ways_to_call(words, f"k{number}"):
                        wire.send_bytes(b"".join(requests))
                        replies = [wire.receive() for _ in requests]
                        if any(NEEDS_LEVEL.search(str(reply)) for reply in replies):
                            needs_level.add(each.name)
        assert {"SET", "HSET", "BLPOP", "SORT", "LOCK.ACQUIRE"} <= needs_level
        assert not needs_level & {"GET", "LOCK.RELEASE", "DEL"}
    cluster.wait_until_healthy()
    assert all(node.call("SET", "still", "there") == "OK" for node in cluster)
    cluster.assert_clean_logs()


@pytest.mark.timeout(150)
def test_new_mixed_cluster_starts_at_level_of_older_release(
    make_cluster: MakeCluster, old: str, released: dict[str, str]
) -> None:
    cluster = make_cluster(2)
    cluster["n1"].settings = released
    cluster["n1"].options += ("--election-timeout-ms=30000",)  # so that the newer node leads
    assert cluster.start().leader().id == "n2"
    eventually(lambda: levels_of(cluster) == {LEVELS[old]}, "the level of the old release")
    assert cluster["n1"].call("HSET", "needs", "level", 13) == 1


@pytest.mark.nightly
@pytest.mark.timing
@pytest.mark.parametrize("old", ["0.9.0", PREVIOUS])
def test_idle_holders_keep_locks_under_leader_of_either_release(
    make_cluster: MakeCluster, released: dict[str, str]
) -> None:
    """0.9.0 renews a node's connection lease with different messages than later releases."""
    cluster = make_cluster(3)
    cluster["n1"].settings = released
    cluster.start().wait_until_healthy()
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


@pytest.mark.parametrize("old", with_tiers(BELOW_NEWEST))
def test_add_rejects_node_below_feature_level(
    make_cluster: MakeCluster, old: str, released: dict[str, str]
) -> None:
    """A new cluster is at the newest level from its first moment."""
    cluster = make_cluster(1).start()
    assert levels_of(cluster) == {levels.NEWEST}
    guest = cluster.join("n2", settings=released)
    refused = cluster["n1"].call("RAFT.ADD", guest.id, guest.address)
    assert isinstance(refused, ErrorReply)
    assert f"levels up to {LEVELS[old]}, but this cluster is at level {levels.NEWEST}" in refused


@pytest.mark.nightly
def test_0_1_0_cluster_needs_full_stop_to_upgrade(
    make_cluster: MakeCluster, first: dict[str, str]
) -> None:
    cluster = of_release(make_cluster, FIRST, first)
    granted = cluster["n2"].call("LOCK.ACQUIRE", "kept", "me", "TTL", 60_000)
    version = by_field(granted)["version"]
    early = cluster["n1"]
    early.terminate()
    early.settings = {}
    early.spawn()
    way_out = f"upgrade all nodes to 0.3 first, or stop all nodes and restart them on {__version__}"
    for node in cluster:  # each of them says so
        eventually(lambda at=node: way_out in at.log(), way_out)
    assert cluster["n2"].call("LOCK.CHECK", "kept", version) == 1, "two of three go on"
    for node in cluster:
        node.terminate()
        node.settings = {}
    cluster.start()
    assert cluster["n3"].call("LOCK.CHECK", "kept", version) == 1
    cluster.wait_until_healthy()
