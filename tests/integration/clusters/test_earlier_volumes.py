"""Volumes from an earlier cluster do not revive it, and one stray node does not stop the real cluster."""

from pathlib import Path

import pytest

from resplock.server.disk.small_files import CLUSTER
from tests.framework import certificates
from tests.framework.cluster import SECRET, ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.process import COMMAND, run
from tests.framework.releases import PREVIOUS, check_out
from tests.integration.clusters.sites import SETTINGS, Site, destroy, list_of, spawn

pytestmark = pytest.mark.timeout(240)


def make_site(make_cluster: MakeCluster, *, is_secured: bool) -> Site:
    """Return a running cluster of three nodes, optionally with a password and TLS."""
    flags = ("--tls-cluster=yes", *certificates.shared().flags) if is_secured else ()
    site = Site(make_cluster(3, *flags), listed=3, password="secret" if is_secured else "")
    spawn(*site.nodes)
    site.wait_for_voters(3)
    return site


def cluster_of(node: ClusterNode) -> str:
    cluster = CLUSTER.read(node.data_dir)
    assert cluster is not None
    return cluster.cluster_id


def restart(*nodes: ClusterNode) -> None:
    for node in nodes:
        node.discard()
    spawn(*nodes)


def reinstall_with_one_node(site: Site) -> int:
    """Keep the volumes of n2 and n3, and give n1 a new one. Return the token of a lock that n1 grants."""
    n1 = site.nodes[0]
    site.acquire(n1, "old")
    for node in site.nodes:
        node.discard()
    n1.wipe()
    site.list_first(1)
    return site.acquire(n1.start(), "held")


def test_earlier_volumes_wait_beside_new_cluster(make_cluster: MakeCluster) -> None:
    site = make_site(make_cluster, is_secured=True)
    n1, n2, n3 = site.nodes
    token = reinstall_with_one_node(site)
    old, new = cluster_of(n2), cluster_of(n1)

    site.list_first(3)
    spawn(n2, n3)
    for node in (n2, n3):
        health = site.wait_for(node, "conflict", f"{old}, and another cluster, {new}, includes n1")
        assert f"--ignore-cluster {new}" in health["advice"]
    site.assert_stays(n3, "conflict")
    with n2.wire(password=site.password) as wire:
        assert wire.call("LOCK.ACQUIRE", "held", "you").code == "CLUSTERDOWN"
    assert site.call(n1, "LOCK.CHECK", "held", token) == 1

    n1.discard()
    restart(n2, n3)
    for node in (n2, n3):
        site.wait_for(node, "conflict", f"{new}, was found earlier")

    destroy(n2, n3)
    n1.settings = {**n1.settings, "RESPLOCK_CLUSTER": list_of(site.nodes)}
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    assert site.call(n3, "LOCK.CHECK", "held", token) == 1


@pytest.mark.slow
@pytest.mark.parametrize("new_secret", ["another" * 5, ""], ids=["another", "none"])
def test_earlier_volumes_keep_waiting_for_new_cluster_with_another_secret(
    make_cluster: MakeCluster, new_secret: str
) -> None:
    site = Site(make_cluster(3), listed=3)
    n1, n2, n3 = site.nodes
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    for node in site.nodes:
        node.discard()
    n1.wipe()
    n1.secret, n1.settings = new_secret, {**SETTINGS, "RESPLOCK_CLUSTER": list_of([n1])}
    assert n1.start().call_when_available("SET", "held", "me", "NX") == "OK"

    spawn(n2, n3)
    for node in (n2, n3):
        site.wait_for(node, "conflict", n1.status()["cluster_id"])

    n1.discard()
    restart(n2, n3)
    site.wait_for(n3, "conflict", "was found earlier")
    site.assert_stays(n3, "conflict")


@pytest.mark.slow
@pytest.mark.parametrize("previous_ids", [["n1"], ["n2", "n3"]], ids=["successor", "volumes"])
def test_earlier_volumes_wait_for_new_cluster_of_another_release(
    make_cluster: MakeCluster, tmp_path: Path, previous_ids: list[str]
) -> None:
    released = {"PYTHONPATH": str(check_out(PREVIOUS, tmp_path, "resplock"))}
    site = Site(make_cluster(3, secret=""), listed=3, password="sesame")
    n1, n2, n3 = site.nodes
    for node in site.nodes:
        node.settings |= released
    spawn(n1, n2, n3)
    site.wait_for_voters(3)
    for node in site.nodes:
        node.discard()
        if node.id not in previous_ids:
            del node.settings["PYTHONPATH"]
            node.secret = SECRET
    n1.wipe()
    del n1.settings["RESPLOCK_CLUSTER_FILE"]
    n1.settings["RESPLOCK_CLUSTER"] = list_of([n1])
    assert site.call(n1.start(), "SET", "held", "me", "NX") == "OK"

    spawn(n2, n3)
    for node in (n2, n3):
        site.wait_for(node, "conflict", "another cluster")


@pytest.mark.slow
def test_ignore_cluster_on_all_nodes_keeps_earlier_cluster(make_cluster: MakeCluster) -> None:
    """n1 restarts for the longer list, so it does not serve when the others find it."""
    site = make_site(make_cluster, is_secured=False)
    n1, n2, n3 = site.nodes
    token = reinstall_with_one_node(site)
    n1.discard()
    site.list_first(3)
    n1.spawn()
    site.wait_for(n1, "verifying")
    spawn(n2, n3)
    for node in (n2, n3):
        site.wait_for(node, "conflict", "includes n1")
    site.wait_for(n1, "conflict", f"includes n2 and n3 ({cluster_of(n2)})")

    for node in site.nodes:
        node.settings["RESPLOCK_IGNORE_CLUSTER"] = cluster_of(n1)
    restart(n1, n2, n3)
    site.wait_for(n1, "conflict", "which --ignore-cluster names")
    site.wait_until_serving(n2)
    assert site.call(n2, "LOCK.GET", "old") is not None
    assert site.acquire(n2, "new") > token
    destroy(n1)
    n1.spawn()
    site.wait_for_voters(3)


@pytest.mark.slow
def test_earlier_cluster_waits_until_ignored_cluster_stops(make_cluster: MakeCluster) -> None:
    """A StatefulSet restarts the highest IDs first."""
    site = make_site(make_cluster, is_secured=True)
    n1, n2, n3 = site.nodes
    reinstall_with_one_node(site)
    for node in site.nodes:
        node.settings["RESPLOCK_IGNORE_CLUSTER"] = cluster_of(n1)
    site.list_first(3)
    spawn(n3, n2)
    for node in (n2, n3):
        site.wait_for(node, "conflict", "the ignored cluster")
    site.assert_stays(n3, "conflict")
    token = site.acquire(n1, "last")

    restart(n1)
    site.wait_until_serving(n2)
    assert site.acquire(n2, "old") > token, "the holder of a revived lock gets a new token"
    assert site.acquire(n2, "new") > token


@pytest.mark.slow
def test_cluster_restarts_beside_stray_nodes(make_cluster: MakeCluster, tmp_path: Path) -> None:
    """Each restart costs the cluster its quorum, because the stray node has replaced a member."""
    site = make_site(make_cluster, is_secured=True)
    n1, n2, n3 = site.nodes
    token = site.acquire(n1, "held")

    def assert_survives(*nodes: ClusterNode) -> None:
        restart(*nodes)
        for node in nodes:
            site.wait_until_serving(node)
            assert site.call(node, "LOCK.CHECK", "held", token) == 1

    destroy(n3)
    flags = (f"--data-dir={n3.data_dir}", "--node-id=n3")
    assert run(*COMMAND, "restore", "--empty", "--initial-token=compact", *flags).status == 0
    n1.discard()
    n2.discard()
    n3.spawn()
    site.wait_for(n3, "verifying")
    assert_survives(n1, n2)  # it was restored by mistake

    destroy(n3)
    n3.settings = {**SETTINGS, "RESPLOCK_CLUSTER": list_of([n3]), "RESPLOCK_REQUIREPASS": "secret"}
    n3.spawn()
    site.wait_for(n3, "claimed")
    assert_survives(n1, n2)  # it has formed its own cluster

    n3.settings["RESPLOCK_ALONE"] = "true"
    restart(n3)
    site.wait_for(n3, "leading")
    for node in (n1, n2):
        assert_survives(node)  # it even serves
