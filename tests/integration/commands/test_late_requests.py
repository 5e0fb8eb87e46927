"""ONCLOSE RELEASE requests that a paused follower submits after their connections have closed."""

import socket
from collections.abc import Iterator

import pytest

from tests.framework.cluster import Cluster, ClusterNode, paused
from tests.framework.platforms import needs_linux
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import Wire, by_field

TIED = ("TTL", 0, "ONCLOSE", "RELEASE")


@pytest.fixture
def live(cluster: Cluster) -> Iterator[Wire]:
    """A connection to the leader."""
    cluster.wait_for_newest_level()
    with cluster.leader().wire() as wire:
        yield wire


def acquire_with_late_request(
    cluster: Cluster, live: Wire, key: str, late_request: str, options: tuple[object, ...] = TIED
) -> None:
    """Acquire a lock on `live`, and return once a late request and its disconnect have been applied."""
    leader, follower = cluster.leader(), cluster.followers()[0]
    with follower.wire() as stalled:
        # The release of this lock shows that the connection's disconnect has been applied.
        assert stalled.map("LOCK.ACQUIRE", f"{key}/marker", "a", *TIED)["status"] == b"granted"
        with paused(follower):
            stalled.send("LOCK.ACQUIRE", key, "a", *TIED, "REQUEST", late_request)
            stalled.close()
            granted = live.map("LOCK.ACQUIRE", key, "a", *options, "REQUEST", f"{key}/live")
            assert granted["status"] == b"granted"
    eventually(lambda: owner_of(leader, f"{key}/marker") is None)


def owner_of(node: ClusterNode, key: str) -> bytes | None:
    info = node.call("LOCK.GET", key)
    return info and by_field(info)["owner"]


def test_late_copy_does_not_release_lock_of_live_connection(cluster: Cluster, live: Wire) -> None:
    acquire_with_late_request(cluster, live, "copied", "copied/live")
    assert by_field(cluster.leader().call("LOCK.ACQUIRE", "copied", "b"))["status"] == b"held"
    assert live.call("PING") == "PONG"
    live.close()
    eventually(lambda: owner_of(cluster.leader(), "copied") is None)


def test_late_abandoned_request_closes_live_connection_before_release(
    cluster: Cluster, live: Wire
) -> None:
    acquire_with_late_request(cluster, live, "moved", "abandoned")
    granted = by_field(cluster.leader().call("LOCK.ACQUIRE", "moved", "b", "WAIT", 20_000))
    assert granted["status"] == b"granted"
    assert live.receive_until_closed() == []


def test_late_abandoned_request_does_not_tie_untied_lock(cluster: Cluster, live: Wire) -> None:
    acquire_with_late_request(cluster, live, "untied", "abandoned/untied", ("TTL", 0))
    assert owner_of(cluster.leader(), "untied") == b"a"


def test_renewal_does_not_let_connection_tie_lock_of_another(cluster: Cluster, live: Wire) -> None:
    assert live.map("LOCK.ACQUIRE", "renewed", "a", "TTL", 0)["status"] == b"granted"
    with cluster.followers()[0].wire() as wire:
        wire.map("LOCK.RENEW", "renewed", "a")
        for key in ("renewed", "renewed/marker"):
            assert wire.map("LOCK.ACQUIRE", key, "a", *TIED, "REQUEST", key)["status"] == b"granted"
    eventually(lambda: owner_of(cluster.leader(), "renewed/marker") is None)
    assert live.map("LOCK.ACQUIRE", "renewed", "b")["status"] == b"held"


def from_same_port(*nodes: ClusterNode) -> list[Wire]:
    """Return a connection to each node, all from one source address and port."""
    sockets, source = [socket.socket() for _ in nodes], ("127.0.0.1", 0)
    for each in sockets:
        each.settimeout(DEADLINE_S)
        each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        each.bind(source)
        source = each.getsockname()
    for each, node in zip(sockets, nodes, strict=True):
        each.connect((node.host, node.port))
    return [Wire(0, connected=each) for each in sockets]


@needs_linux  # where two sockets can bind one port with SO_REUSEADDR
@pytest.mark.parametrize("is_tied_first", [False, True])
def test_connections_from_same_address_and_port_are_distinct(
    cluster: Cluster, live: Wire, is_tied_first: bool
) -> None:
    key = f"shared-port/{is_tied_first}"
    plain, tied = from_same_port(*cluster.followers())
    with plain:
        with tied:
            acquires = [(plain, ("TTL", 0)), (tied, (*TIED, "REQUEST", key))]
            for wire, options in reversed(acquires) if is_tied_first else acquires:
                assert wire.map("LOCK.ACQUIRE", key, "a", *options)["status"] == b"granted"
            assert tied.map("LOCK.ACQUIRE", f"{key}/marker", "a", *TIED)["status"] == b"granted"
        eventually(lambda: owner_of(cluster.leader(), f"{key}/marker") is None)
        assert live.map("LOCK.ACQUIRE", key, "b")["status"] == b"held"
        address = live.map("LOCK.GET", key)["address"]
        assert b" addr=%b " % address in plain.call("CLIENT", "INFO")


def test_connection_ties_its_own_untied_lock(cluster: Cluster, live: Wire) -> None:
    with cluster.followers()[0].wire() as wire:
        for options in (("TTL", 0), (*TIED, "REQUEST", "own"), ("TTL", 0)):
            assert wire.map("LOCK.ACQUIRE", "own", "a", *options)["status"] == b"granted"
    eventually(lambda: owner_of(cluster.leader(), "own") is None)


def test_release_that_is_repeated_on_another_node_counts_once(cluster: Cluster, live: Wire) -> None:
    for _ in range(2):
        live.call("LOCK.ACQUIRE", "nested", "a", "TTL", 0, "REENTRANT")
    for node in cluster.followers():
        assert by_field(node.call("LOCK.RELEASE", "nested", "a", "REQUEST", "inner"))["holds"] == 1
