"""--auto-join and --initial-token: scaling, lost volumes, restores and reinstalls without RAFT.ADD."""

import shutil
from collections.abc import Iterable
from pathlib import Path

import pytest

from tests.framework import certificates
from tests.framework.cluster import ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.monitoring import fetch
from tests.framework.outage_watch import no_outage
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, ProcessResult, run
from tests.framework.releases import LEVELS, PREVIOUS, check_out
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply
from tests.integration.clusters.sites import SETTINGS, Site, destroy, list_of, spawn

pytestmark = pytest.mark.timeout(240)

CLOCK_TOKEN_MIN = 10**10


def restore(node: ClusterNode, backup: Path) -> ProcessResult:
    flags = (f"--data-dir={node.data_dir}", f"--node-id={node.id}")
    result = run(*COMMAND, "restore", str(backup), *flags)
    assert (result.status, result.errors) == (0, "")
    return result


def test_scales_3_5_3_5_with_password_and_tls(make_cluster: MakeCluster) -> None:
    """One removed node keeps its volume, and the other loses it."""
    flags = ("--tls-cluster=yes", *certificates.shared().flags)
    site = Site(make_cluster(5, *flags), listed=3, password="secret")
    n1, n2, n3, n4, n5 = site.nodes
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    token = site.acquire(n2, "held")
    assert CLOCK_TOKEN_MIN < token < 10**14
    remove = (*COMMAND, "remove", f"--port={n1.port}", "--password=secret")
    remove += ("--unlisted", "n4", "n5")

    with no_outage(site.nodes, site.password):
        site.list_first(5)
        spawn(n4, n5)
        site.wait_for_voters(5)

        for node in (n5, n4):
            assert site.call(n1, "RAFT.REMOVE", node.id) == "OK"
        site.wait_for(n4, "removed")
        destroy(n5)
        n5.spawn()
        assert f"RAFT.ADD n5 {n5.address}" in site.wait_for(n5, "joining", "was removed")["advice"]
        site.assert_stays(n5, "joining")
        site.assert_stays(n4, "removed")
        assert site.status()["blocked_ids"] == [b"n4", b"n5"]

        assert n4.terminate() == 0
        destroy(n5)
        assert "still lists n4 or n5" in run(*remove, "--wait=0").errors
        site.list_first(3)
        assert run(*remove).status == 0
        assert not site.status()["blocked_ids"]
        site.list_first(5)
        spawn(n4, n5)
        site.wait_for_voters(5)
    assert "discarding its old data" in n4.log()
    assert site.call(n4, "LOCK.CHECK", "held", token) == 1
    assert site.acquire(n5, "next") > token


def test_single_node_with_list_file_grows_without_outage(make_cluster: MakeCluster) -> None:
    site = Site(make_cluster(3), listed=1)
    n1, n2, n3 = site.nodes
    spawn(n1)
    site.wait_for_voters(1)
    with no_outage([n1]) as contender:
        site.list_first(3)
        for count, node in enumerate((n2, n3), 2):
            contender.wait_for_grant()
            spawn(node)
            site.wait_for_voters(count)


@pytest.mark.slow
def test_cluster_is_restored_after_all_addresses_change(make_cluster: MakeCluster) -> None:
    old, new = (Site(make_cluster(3), listed=3) for _ in range(2))
    spawn(*old.nodes)
    old.wait_for_voters(3)
    token = old.acquire(old.nodes[0], "held")
    old.cluster.wait_until_healthy()
    for node in old.nodes:
        node.kill9()
    source, moved = old.nodes[0].data_dir, new.nodes[0]
    shutil.copytree(source, moved.data_dir)
    moved.spawn()
    assert moved.wait() != 0
    assert "`resplock restore`" in moved.log()

    moved.wipe()
    restore(moved, source)
    spawn(*new.nodes)
    new.wait_for_voters(3)
    assert new.call(new.nodes[2], "LOCK.CHECK", "held", token) == 1


def test_removed_node_closes_connection_after_rejecting_command(make_cluster: MakeCluster) -> None:
    """Behind a load balancer, the client would otherwise retry on the removed node until its lock expires."""
    site = Site(make_cluster(2), listed=2)
    n1, n2 = site.nodes
    spawn(n1, n2)
    site.wait_for_voters(2)
    with n2.wire() as wire:
        assert site.call(n1, "RAFT.REMOVE", "n2") == "OK"
        site.wait_for(n2, "removed")
        assert wire.call("PING") == "PONG"
        wire.send("LOCK.RENEW", "a", "me")
        assert [reply.code for reply in wire.receive_until_closed()] == ["CLUSTERDOWN"]


def test_lost_volume_rejoins_and_reinstall_raises_tokens(make_cluster: MakeCluster) -> None:
    site = Site(make_cluster(3), listed=3)
    spawn(*site.nodes)
    site.wait_for_voters(3)
    first = site.acquire(site.nodes[0], "held")
    destroy(site.nodes[0])
    site.nodes[0].spawn()
    site.wait_for_voters(3)
    assert site.call(site.nodes[0], "LOCK.CHECK", "held", first) == 1
    last = site.acquire(site.nodes[0], "next")
    assert last == first + 1

    destroy(*site.nodes)
    spawn(*site.nodes)
    site.wait_for_voters(3)
    assert site.acquire(site.nodes[1], "held") > last


def test_empty_majority_forms_no_cluster_while_old_node_is_down(make_cluster: MakeCluster) -> None:
    site = Site(make_cluster(3), listed=1)
    n1, n2, n3 = site.nodes
    token = site.acquire(n1.start(), "held")
    assert n1.terminate() == 0
    site.list_first(3)
    spawn(n2, n3)
    for node in (n2, n3):
        site.wait_for(node, "forming", "n1 at")
    site.assert_stays(n3, "forming")
    n1.spawn()
    site.wait_for_voters(3)
    assert site.call(n3, "LOCK.CHECK", "held", token) == 1


def test_unlisted_node_waits_until_it_is_listed(make_cluster: MakeCluster, ports: Ports) -> None:
    site = Site(make_cluster(2), listed=1)
    n1, n2 = site.nodes
    metrics_port = ports.take()
    n2.options += (f"--metrics-port={metrics_port}",)
    n1.start()
    n2.spawn()
    site.wait_for(n2, "unlisted")
    status, text = fetch(metrics_port, "/readyz")
    assert status == 503
    assert f"add n2={n2.address} to the list" in text
    assert fetch(metrics_port, "/livez")[0] == 200
    assert "not in its own --cluster list" in site.call(n1, "RAFT.ADD", "n2", n2.address)

    site.file.write_text("n1=")
    n1.wait_for_log("the current --cluster list stays in effect")
    site.list_first(2)
    site.wait_for_voters(2)

    site.list_first(1)  # a shorter list removes no member, and lets it restart
    assert n2.terminate() == 0
    n2.spawn()
    site.wait_for_voters(2)


@pytest.mark.slow
def test_restored_node_serves_only_after_old_nodes_are_gone(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    site = Site(make_cluster(3), listed=3)
    n1, n2, n3 = site.nodes
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    kept = site.acquire(n1, "kept")
    backup = tmp_path / "backup"
    assert run(*COMMAND, "backup", f"--port={n1.port}", str(backup)).status == 0
    lost = site.acquire(n1, "lost")

    destroy(n1, n2)
    assert restore(n1, backup).output.startswith("1 lock")
    n1.spawn()
    assert "stop n3" in site.wait_for(n1, "conflict", "includes n3")["advice"]
    assert n1.call("LOCK.ACQUIRE", "lost", "you").code == "CLUSTERDOWN"
    site.wait_for(n3, "conflict", "includes n1")
    n3.discard()
    n2.spawn()
    site.wait_for(n2, "forming", "n1 has the data")
    site.wait_for(n1, "verifying", "n3 at")
    assert isinstance(n1.call("LOCK.GET", "kept"), ErrorReply)

    n3.wipe()
    restore(n3, backup)  # by mistake
    n3.spawn()
    site.wait_for(n3, "conflict", "includes n1")
    site.wait_for(n1, "conflict", "includes n3")

    destroy(n3)
    n3.spawn()
    site.wait_for_voters(3)
    assert site.call(n3, "LOCK.CHECK", "kept", kept) == 1
    restored = site.acquire(n2, "lost")
    assert restored > lost

    assert n1.terminate() == 0
    n1.spawn()
    site.wait_for_voters(3)
    assert site.call(n1, "LOCK.CHECK", "lost", restored) == 1

    destroy(n1, n2, n3)  # a reinstall, seconds after the restore
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    assert site.acquire(n1, "lost") > restored


@pytest.mark.slow
def test_unverified_node_rejects_new_members_and_stays_unverified(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    """The paused nodes are a quorum of the old cluster."""
    site = Site(make_cluster(5), listed=5)
    n1, n2, *old = site.nodes
    for node in site.nodes[
        :-1
    ]:  # one at a time: five concurrent starts are slow on a small machine
        node.spawn()
        site.wait_for(node, "forming")
    site.nodes[-1].spawn()
    site.wait_for_voters(5)
    site.acquire(n1, "held")
    backup = tmp_path / "backup"
    assert run(*COMMAND, "backup", f"--port={n1.port}", str(backup)).status == 0
    for node in old:
        node.pause()
    destroy(n1, n2)
    restore(n1, backup)
    spawn(n1, n2)
    site.wait_for(n1, "verifying")
    site.wait_for(n2, "forming")
    assert "not changed: n1 was restored" in str(site.call(n1, "RAFT.ADD", "n2", n2.address))
    n1.discard()
    n1.spawn()
    site.wait_for(n1, "verifying")
    for node in old:
        node.resume()
    site.wait_for(n1, "conflict", "n3")  # n2 precedes it, once it has found the old cluster


def test_nodes_that_disagree_on_initial_token_form_no_cluster(make_cluster: MakeCluster) -> None:
    site = Site(make_cluster(3), listed=3)
    n1, n2, n3 = site.nodes
    n1.settings = {**SETTINGS, "RESPLOCK_CLUSTER": list_of(site.nodes)}
    n2.settings = {**n1.settings, "RESPLOCK_INITIAL_TOKEN": "one"}
    n3.settings = n1.settings
    spawn(n1, n2, n3)
    site.wait_for(n1, "forming", "n2 has --initial-token one")
    site.wait_for(n2, "forming", "n1 has --initial-token compact")


@pytest.mark.slow
def test_upgraded_cluster_scales_by_rolling_restarts_and_rolls_back(
    make_cluster: MakeCluster, tmp_path: Path
) -> None:
    site = Site(make_cluster(4, secret=""), listed=3)
    n1, n2, n3, n4 = site.nodes
    released = {"PYTHONPATH": str(check_out(PREVIOUS, tmp_path, "resplock"))}

    def roll(nodes: Iterable[ClusterNode], listed: int, voters: int, **more: str) -> None:
        for node in nodes:
            assert node.terminate() == 0
            contender.wait_for_grant()
            node.settings = {**SETTINGS, "RESPLOCK_CLUSTER": list_of(site.nodes[:listed]), **more}
            node.start()
            if voters:
                site.wait_for_voters(voters)

    for node in (n1, n2, n3):
        node.settings = {"RESPLOCK_CLUSTER": list_of([n1, n2, n3]), **released}
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    eventually(lambda: site.status()["feature_level"] == LEVELS[PREVIOUS])
    token = site.acquire(n1, "held")

    with no_outage(site.nodes) as contender:
        n4.settings = {**SETTINGS, "RESPLOCK_CLUSTER": list_of(site.nodes)}
        n4.start()
        site.wait_for(n4, "joining")
        roll([n1], listed=4, voters=0)
        site.cluster.move_leadership("n1")
        site.wait_for_voters(4)  # beside two nodes of the previous release

        assert site.call(n1, "RAFT.REMOVE", "n4") == "OK"
        n4.discard()
        roll([n1, n2, n3], listed=3, voters=3)
        eventually(lambda: not site.status()["blocked_ids"], "no blocked IDs")

        roll([n1, n2, n3], listed=3, voters=3, **released)
        assert site.status()["version"] == PREVIOUS.encode()
        assert site.call(n2, "LOCK.CHECK", "held", token) == 1
        assert site.acquire(n3, "next") > token

        roll([n1], listed=4, voters=3)
        n4.spawn()  # with its old volume
        eventually(lambda: "discarding its old data" in n4.log(), "n4 starts over")
        site.cluster.move_leadership("n1")
        site.wait_for_voters(4)
    assert site.status()["feature_level"] == LEVELS[PREVIOUS]


def test_wiped_node_that_lists_only_itself_is_claimed(make_cluster: MakeCluster) -> None:
    """Its tokens are as high as those of a restored node, which is exempt from claims."""
    site = Site(make_cluster(2), listed=2)
    n1, n2 = site.nodes
    spawn(n1, n2)
    site.wait_for_voters(2)
    n2.pause()
    destroy(n1)
    n1.settings = {**SETTINGS, "RESPLOCK_CLUSTER": list_of([n1])}
    assert site.acquire(n1.start(), "held") > CLOCK_TOKEN_MIN
    n2.resume()
    site.wait_for(n1, "claimed")
