"""Peer rejections over real sockets: each rejected server gets a reason, and other links are unaffected."""

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from resplock import levels
from resplock.raft.configurations import tombstone
from resplock.server.peers import HandshakeRejected, Unreachable, handshake
from resplock.server.peers import peers as peers_module
from resplock.server.peers.handshake import ConnectionKind
from resplock.server.peers.stream import dial
from tests.unit.server.peers.nodes import Node, both_sessions, eventually, nodes, on_uvloop

pytestmark = pytest.mark.standard


def error_of(one: Node, other: Node) -> str:
    return one.peers.status(other.id).last_error


@on_uvloop
async def test_peer_of_another_cluster_is_rejected() -> None:
    async with nodes("n1", Node("n2", cluster="c2")) as (one, two):
        await eventually(lambda: "cluster c2" in error_of(one, two))
        await eventually(lambda: "cluster c1" in error_of(two, one))
        assert one.events == two.events == []


@on_uvloop
async def test_other_protocol_version_is_rejected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        other = handshake._MAGIC + bytes([9]) + b"\x93\x01\x02\x03"
        hello = handshake.hello(one.identity, ConnectionKind.RAFT, "n2", 1)
        with monkeypatch.context() as patched:
            patched.setattr(handshake, "encode", lambda _: patched.undo() or other)
            with pytest.raises(HandshakeRejected, match="uses peer protocol version 1"):
                await dial(two.destination, hello)
        assert two.events == []


@on_uvloop
async def test_connection_meant_for_another_node_is_rejected() -> None:
    """Messages for a dead server must not reach the server that now has its address."""
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        three = Node("n3")
        three.member = replace(three.member, peer_address=two.member.peer_address)
        one.set_members(three)
        await eventually(lambda: "is for n3, but this node is n2" in error_of(one, three))
        assert one.events == two.events == []
        three.peers.close()


@on_uvloop
async def test_peer_with_same_id_as_this_node_is_rejected() -> None:
    async with nodes("n1", Node("n1", uuid="another"), "n2", acquainted=False) as (one, twin, two):
        one.set_members(two)
        two.set_members(one)
        await two.linked(one)
        with pytest.raises(HandshakeRejected, match="node IDs must be unique"):
            await dial(
                one.destination, handshake.hello(twin.identity, ConnectionKind.RAFT, "n1", 1)
            )
        assert two.events_of("down") == []


@on_uvloop
async def test_duplicate_id_is_rejected_while_configured_member_is_connected() -> None:
    async with nodes("n1", "n2", Node("n2", uuid="another"), acquainted=False) as (one, two, twin):
        one.set_members(two)
        two.set_members(one)
        await one.linked(two)
        twin.set_members(one)
        await eventually(lambda: "node IDs must be unique" in error_of(twin, one))
        assert one.send(two, 1)
        await eventually(lambda: two.received_from("n1") == [1])
        assert twin.events_of("up") == one.events_of("down") == []
        two.peers.close()
        await eventually(lambda: ("up", "n2", twin.identity.incarnation) in one.events)
        assert one.events_of("seen")[-1] == ("seen", twin.member)


@on_uvloop
async def test_disk_copy_is_rejected_while_original_runs() -> None:
    async with nodes("n1", "n2") as (one, two), nodes("n2", acquainted=False) as (copy,):
        await eventually(lambda: one.peers.link(two.id).dialed)
        copy.peers.identity = replace(copy.identity, member=two.member)
        with capture_logs() as logs:
            copy.set_members(one)
            await eventually(lambda: any("duplicate of this node" in log["event"] for log in logs))
        naming = {log["event"] for log in logs if "duplicate of n2" in log.get("error", "")}
        assert naming == {"rejected a peer", "peer rejected this node"}
        assert one.send(two, 1)
        await eventually(lambda: two.received_from("n1") == [1])
        assert copy.events_of("up") == one.events_of("down") == []
        two.peers.close()
        await eventually(lambda: ("up", "n2", copy.identity.incarnation) in one.events)


@on_uvloop
async def test_restart_after_power_loss_is_not_taken_for_a_duplicate() -> None:
    """The old process's connections stay open and never time out."""
    async with nodes("n1", "n2", acquainted=False) as (one, old):
        one.set_members(old)
        await one.linked(old)
        old.peers.listener.close()
        again = Node("n2")
        try:
            with capture_logs() as logs:
                await again.start(old.port)
                again.set_members(one)
                await eventually(lambda: ("up", "n2", again.identity.incarnation) in one.events)
            assert "duplicate" not in str(logs)
        finally:
            again.peers.close()


@on_uvloop
async def test_newcomer_waits_until_session_of_silent_process_closes() -> None:
    """That process is paused, or it is dead and a proxy keeps its connections open."""
    async with nodes("n1", "n2", "n2", acquainted=False) as (one, silent, newcomer):
        one.set_members(silent)
        await one.linked(silent)
        silent.peers.listener.close()
        with capture_logs() as logs:
            newcomer.set_members(one)
            await eventually(lambda: "restart the proxy" in error_of(newcomer, one))
        advising = {log["event"] for log in logs if "restart the proxy" in log.get("error", "")}
        assert advising == {"rejected a peer", "peer rejected this node"}
        assert newcomer.events_of("up") == one.events_of("down") == []
        silent.peers.close()
        await eventually(lambda: ("up", "n2", newcomer.identity.incarnation) in one.events)


@on_uvloop
async def test_rejection_is_logged_soon_after_one_for_another_reason() -> None:
    """Otherwise, the rate limit would hide a duplicate for a minute after a node's start."""
    async with nodes(Node("n1", open=False), "n2", "n2", acquainted=False) as (one, two, copy):
        with capture_logs() as logs:
            two.set_members(one)
            await eventually(lambda: "n1 is starting" in error_of(two, one))
            one.peers.open(one.identity, one)
            one.set_members(two)
            await both_sessions(one, two)
            copy.set_members(one)
            await eventually(lambda: "duplicate of n2" in error_of(copy, one))
        naming = {log["event"] for log in logs if "duplicate of n2" in log.get("error", "")}
        assert naming == {"rejected a peer", "peer rejected this node"}


@on_uvloop
async def test_wiped_member_reports_new_uuid_before_link_is_up() -> None:
    async with nodes("n1", Node("n2", uuid="new"), acquainted=False) as (one, two):
        old = Node("n2", uuid="old")
        old.member = replace(old.member, peer_address=two.member.peer_address)
        one.set_members(old)
        await one.linked(two)
        assert one.events[:2] == [("seen", two.member), ("up", "n2", two.identity.incarnation)]
        assert one.peers.status(two.id).uuid == "new"
        old.peers.close()


@on_uvloop
async def test_removed_peer_is_notified_of_removal() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(removed=(tombstone(two.member),))
        two.set_members(one)
        await eventually(lambda: two.events_of("removed"))
        assert two.events_of("removed")[0][1] == "n2 (uuid uuid-n2) was removed from the cluster"
        assert one.events == []


@on_uvloop
async def test_node_without_cluster_adopts_cluster_of_first_caller() -> None:
    async with nodes("n1", Node("n2", cluster=""), Node("n3", cluster="c3"), acquainted=False) as (
        one,
        two,
        three,
    ):
        one.set_members(two)
        await one.linked(two)
        assert two.events_of("adopt") == [("adopt", "c1")]
        three.set_members(two)
        await eventually(lambda: "n2 belongs to cluster c1" in error_of(three, two))
        assert len(two.events_of("adopt")) == 1


@on_uvloop
async def test_starting_node_accepts_probes_but_not_links() -> None:
    async with nodes("n1", Node("n2", cluster="", open=False), acquainted=False) as (one, two):
        answer = await one.peers.probe("127.0.0.1", two.port)
        assert (answer.member, answer.cluster_id, answer.empty) == (two.member, "", True)
        one.set_members(two)
        await eventually(lambda: "n2 is starting" in error_of(one, two))
        two.peers.open(two.identity, two)
        await one.linked(two)


@on_uvloop
async def test_probe_of_closed_port_raises_unreachable() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        port = two.port
        two.peers.close()
        with pytest.raises(Unreachable, match="refused"):
            await one.peers.probe("127.0.0.1", port)


@on_uvloop
async def test_non_member_limit_does_not_block_members(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("resplock.limits.PEER_NON_MEMBERS_MAX", 2)
    found = ["n1", "g1", "g2", "g3", "n2"]
    async with nodes(*found, acquainted=False) as (one, first, second, third, two):
        one.set_members(two)
        for guest in (first, second):
            guest.set_members(one)
            await guest.linked(one)
        third.set_members(one)
        await eventually(lambda: "too many connections from non-members" in error_of(third, one))
        two.set_members(one)
        await two.linked(one)


@on_uvloop
async def test_message_with_wrong_sender_id_closes_link() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await one.linked(two)
        one.peers.send(replace(one.message(two, 1), from_id="n3"))
        one.peers.flush()
        await eventually(lambda: ("down", "n1") in two.events)
        assert two.events_of("raft") == []


@on_uvloop
async def test_standalone_node_rejects_remote_peers_until_it_dials_them(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Its peer port requires no password."""
    monkeypatch.setattr(peers_module, "is_loopback", lambda _: False)
    async with nodes("n1", "n2", acquainted=False) as (alone, other):
        alone.peers.is_local_only = True
        other.set_members(alone)
        await eventually(lambda: "n1 is standalone" in error_of(other, alone))
        alone.set_members(other)
        await alone.linked(other)


@on_uvloop
async def test_peer_that_lacks_cluster_feature_level_is_rejected() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, older):
        one.peers.set_members([older.member], level=levels.NEWEST + 1)
        older.set_members(one)
        await eventually(lambda: "upgrade n2 to a newer release" in error_of(older, one))
        assert one.events_of("up") == []
