"""--stop-wait and --auto-remove, with a password and TLS."""

import signal

import pytest

from tests.framework import certificates
from tests.framework.cluster import ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.outage_watch import no_outage
from tests.framework.waiting import eventually
from tests.framework.wire import by_field
from tests.integration.clusters.sites import Site, spawn

pytestmark = pytest.mark.timeout(240)


@pytest.fixture
def site(make_cluster: MakeCluster) -> Site:
    flags = ("--stop-wait=1h", "--auto-remove", "--tls-cluster=yes", *certificates.shared().flags)
    site = Site(make_cluster(3, *flags), listed=3, password="secret")
    spawn(*site.nodes)
    for node in site.nodes:
        node.wait_for_start_line(deadline_s=120)
    site.wait_for_voters(3)
    return site


def wait_for_message(site: Site, node: ClusterNode, text: str) -> None:
    eventually(lambda: text in site.health(node).get("message", ""), f"{node.id} reports: {text}")


def wait_for_exit(node: ClusterNode) -> None:
    eventually(lambda: not node.running, f"{node.id} exits", deadline_s=60)


@pytest.mark.slow
def test_sigterm_waits_for_repair_and_sigint_does_not(site: Site) -> None:
    n1, n2, n3 = site.nodes
    with no_outage(site.nodes, site.password):
        n1.kill9()
        n3.signal(signal.SIGTERM)
        wait_for_message(site, n3, "the quorum needs it without n1")
        assert site.acquire(n2, "while-waiting")
        spawn(n1)
        n1.wait_for_start_line(deadline_s=120)
        wait_for_exit(n3)

    n2.signal(signal.SIGTERM)
    wait_for_message(site, n2, "the quorum needs it without n3")
    n2.signal(signal.SIGINT)
    wait_for_exit(n2)


@pytest.mark.slow
def test_shrinks_to_one_node_if_others_are_stopped_before_list_changes(site: Site) -> None:
    n1, n2, n3 = site.nodes
    token = site.acquire(n1, "held")
    with no_outage(site.nodes, site.password):
        n2.signal(signal.SIGTERM)
        wait_for_exit(n2)
        n3.signal(signal.SIGTERM)
        wait_for_message(site, n3, "the quorum needs it without n2")
        site.list_first(1)
        wait_for_exit(n3)
        site.wait_for_voters(1)
    wait_for_message(site, n1, "unavailable whenever a node restarts")
    assert by_field(site.call(n1, "LOCK.ACQUIRE", "held", "me", "TTL", 0))["version"] == token


def test_running_member_that_is_not_listed_is_reported_and_kept(site: Site) -> None:
    site.list_first(2)
    for node in site.nodes:
        wait_for_message(site, node, "not in its --cluster list: n3")
    site.wait_for_voters(3)
    site.nodes[2].kill9()
    site.wait_for_voters(2)
