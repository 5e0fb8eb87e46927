"""Links between nodes, over real sockets."""

import asyncio
import itertools
from collections.abc import Mapping, Sequence
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from resplock import limits
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.server.peers import links
from resplock.server.peers.handshake import ConnectionKind
from tests.unit.server.peers.nodes import Node, both_sessions, eventually, nodes, on_uvloop


@on_uvloop
async def test_members_link_and_exchange_messages() -> None:
    async with nodes("n1", "n2", "n3") as found:
        for one, other in itertools.permutations(found, 2):
            await one.linked(other)
            assert one.send(other, 7)
            assert one.forward(other, f"{one.id} to {other.id}")
        for one, other in itertools.permutations(found, 2):
            await eventually(lambda one=one, other=other: other.received_from(one.id) == [7])
            text = ("node", one.id, f"{one.id} to {other.id}")
            await eventually(lambda other=other, text=text: text in other.events)


@on_uvloop
async def test_peer_events_arrive_in_order_seen_up_message() -> None:
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        one.send(two, 1)
        await eventually(lambda: two.received_from("n1"))
        incarnation = one.identity.incarnation
        kinds = [event[0] for event in two.events]
        assert two.events[0] == ("seen", one.member)
        assert two.events_of("up") == [("up", "n1", incarnation)]
        assert kinds.index("up") < kinds.index("raft")


@on_uvloop
async def test_dialed_node_replies_without_knowing_any_address() -> None:
    """This is the situation of a newly added server."""
    async with nodes("n1", "n4", acquainted=False) as (one, joiner):
        one.set_members(joiner)
        await joiner.linked(one)
        assert joiner.send(one, 3)
        assert joiner.forward(one, "hello")
        await eventually(lambda: one.received_from("n4") == [3] and one.events_of("node"))


@on_uvloop
async def test_messages_stay_in_order_while_second_session_connects() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await two.linked(one)
        two.set_members(one)
        for number in range(2000):
            assert two.send(one, number)
            if number % 20 == 0:
                await asyncio.sleep(0)
        await eventually(lambda: len(one.received_from("n2")) == 2000)
        assert one.received_from("n2") == list(range(2000))
        await eventually(lambda: two.peers.link(one.id).dialed is not None)
        assert len(two.events_of("up")) == 1
        assert two.events_of("down") == []


@on_uvloop
async def test_messages_of_any_size_are_sent_in_order_on_flush() -> None:
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        texts = [str(size) * size for size in (1, 100, 70_000, 3, 300_000, 1_000_000, 2)]
        for text in texts:
            assert one.peers.send_node(two.id, text)
        for number in range(100):
            assert one.peers.send(one.message(two, number))
        assert two.events == [event for event in two.events if event[0] in ("seen", "up")]
        one.peers.flush()
        await eventually(lambda: len(two.events_of("node")) == len(texts))
        assert [event[2] for event in two.events_of("node")] == texts
        assert two.received_from("n1") == list(range(100))


@on_uvloop
async def test_send_error_closes_only_that_peer_link() -> None:
    async with nodes("n1", "n2", "n3") as (one, two, three):
        await one.linked(two, three)
        session = one.peers.link(two.id).sending
        assert session is not None
        session.streams[ConnectionKind.RAFT].transport = mock.Mock(
            write=mock.Mock(side_effect=KeyError("a bug"))
        )
        with capture_logs() as logs:
            for other in (two, three):
                assert one.peers.send(one.message(other, 7))
            one.peers.flush()
            await eventually(lambda: three.received_from("n1") == [7])
            await eventually(lambda: ("down", "n2") in one.events)
            assert not one.forward(three, "\ud800"), "no text that can be encoded"
            await eventually(lambda: ("down", "n3") in one.events)
        assert [line["exc_info"] for line in logs if "exc_info" in line] == [True, True]


@on_uvloop
async def test_peer_exit_is_reported_as_link_down() -> None:
    async with nodes("n1", "n2", "n3") as (one, two, three):
        await two.linked(one, three)
        await three.linked(one, two)
        two.events.clear()  # a link may have been replaced while both ends were dialing
        three.events.clear()
        one.peers.close()
        await eventually(lambda: ("down", "n1") in two.events and ("down", "n1") in three.events)
        assert not two.send(one, 1)
        assert not two.forward(one, "x")
        assert two.send(three, 1)
        assert two.peers.status(one.id).last_error
        assert ("down", "n2") not in three.events


def connections_in(logs: Sequence[Mapping[str, Any]], peer: str) -> list[str]:
    """The log lines about connecting to a peer, and about losing the connection."""
    events = [line["event"] for line in logs if line.get("peer") == peer]
    return [each for each in events if each in ("connected to peer", "connection to peer lost")]


@pytest.mark.parametrize("is_dropped", [False, True])
@on_uvloop
async def test_closed_peer_is_not_logged_as_reconnected(is_dropped: bool) -> None:
    """Its two sessions end one after the other, whichever side closes them."""
    with mock.patch.object(links, "now_ms", side_effect=itertools.count(10_000, 10_000)):
        async with nodes("n1", "n2") as (one, two):
            await both_sessions(one, two)
            with capture_logs() as logs:
                if is_dropped:
                    one.peers.retire("a test")
                else:
                    two.peers.close()
                await eventually(lambda: one.peers.link(two.id).is_idle)
    assert connections_in(logs, "n2") == ["connection to peer lost"]


@on_uvloop
async def test_live_peer_is_logged_as_reconnected_after_broken_session() -> None:
    with mock.patch.object(links, "now_ms", side_effect=itertools.count(10_000, 10_000)):
        async with nodes("n1", "n2") as (one, two):
            await both_sessions(one, two)
            with capture_logs() as logs:
                session = one.peers.link(two.id).sending
                assert session is not None
                session.end("a test")
                await both_sessions(one, two)
    assert connections_in(logs, "n2") == ["connection to peer lost", "connected to peer"]


@on_uvloop
async def test_restarted_peer_relinks_with_new_incarnation() -> None:
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        two.peers.close()
        await eventually(lambda: ("down", "n2") in one.events)
        again = Node("n2")
        try:
            await again.start(two.port)
            again.set_members(one)
            await one.linked(again)
            assert one.events_of("up")[-1] == ("up", "n2", again.identity.incarnation)
            one.send(again, 5)
            await eventually(lambda: again.received_from("n1") == [5])
        finally:
            again.peers.close()


@on_uvloop
async def test_new_incarnation_closes_link_to_old_process() -> None:
    """After a power loss, the old process's connections may still look alive."""
    async with nodes("n1", "n2", acquainted=False) as (one, old):
        old.set_members(one)
        await one.linked(old)
        again = Node("n2")
        try:
            await again.start()
            again.set_members(one)
            new = again.identity.incarnation
            await eventually(lambda: ("up", "n2", new) in one.events)
            before = one.events[: one.events.index(("up", "n2", new))]
            assert ("down", "n2") in before
        finally:
            again.peers.close()


@on_uvloop
async def test_broken_stream_closes_session_and_link_recovers() -> None:
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        await two.linked(one)
        await eventually(lambda: one.peers.link(two.id).dialed and one.peers.link(two.id).accepted)
        session = one.peers.link(two.id).sending
        assert session is not None
        session.streams[ConnectionKind.COMMANDS].transport.abort()  # as if the network had cut it
        await eventually(lambda: ("down", "n2") in one.events)
        assert session.streams[ConnectionKind.RAFT].close_reason
        await one.linked(two)
        await eventually(lambda: ("down", "n1") in two.events)
        await two.linked(one)
        one.send(two, 9)
        two.send(one, 8)
        await eventually(lambda: two.received_from("n1") == [9] and one.received_from("n2") == [8])
        kinds = [event[0] for event in one.events_of("up", "down")]
        assert kinds[:3] == ["up", "down", "up"]


@on_uvloop
async def test_link_to_removed_member_stays_open_briefly() -> None:
    async with nodes("n1", "n2", "n3") as (one, two, three):
        await one.linked(two, three)
        one.set_members(three)
        assert one.send(two, 1)
        await eventually(lambda: two.received_from("n1") == [1])
        two.set_members()  # n2 has learned of its removal
        await eventually(lambda: ("down", "n2") in one.events)
        assert ("down", "n3") not in one.events


@on_uvloop
async def test_member_is_dialed_at_its_new_address() -> None:
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        two.peers.close()
        again = Node("n2", open=False)
        again.identity = replace(again.identity)
        try:
            await again.start()
            again.peers.open(again.identity, again)
            one.set_members(again)
            await eventually(lambda: again.events_of("up") and one.peers.status(again.id).connected)
        finally:
            again.peers.close()


@on_uvloop
async def test_repeated_rejections_are_logged_once() -> None:
    with capture_logs() as logs:
        async with nodes("n1", "n2", acquainted=False) as (one, two):
            two.identity = replace(two.identity, cluster_id="c2")
            two.peers.open(two.identity, two)
            one.set_members(two)
            await eventually(lambda: "c2" in one.peers.status(two.id).last_error)
            first = one.peers.next_session()
            await eventually(lambda: one.peers.next_session() > first + 8)
    refused = [line for line in logs if line["event"] == "peer rejected this node"]
    assert len(refused) == 1
    assert refused[0]["peer"] == "n2"
    assert (
        refused[0]["error"]
        == "handshake rejected: n2 belongs to cluster c2, but n1 belongs to cluster c1"
    )
    assert len([line for line in logs if line["event"] == "rejected a peer"]) == 1


@on_uvloop
async def test_incoming_dial_triggers_dial_back_despite_backoff(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "PEER_BACKOFF_MS_MIN", 3_600_000)
    monkeypatch.setattr(limits, "PEER_BACKOFF_MS_MAX", 3_600_000)
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        port, member = two.port, two.member
        two.peers.close()
        one.peers.set_members([member])
        await eventually(lambda: one.peers.status(member.id).last_error)
        again = Node("n2")
        try:
            await again.start(port)
            again.set_members(one)
            await eventually(lambda: one.peers.link(again.id).dialed)
        finally:
            again.peers.close()


@on_uvloop
async def test_log_reports_are_exchanged_before_link_is_up() -> None:
    """A node with a stale disk must learn that before it votes."""
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.report = two.report = LogReport(7, 6, 500, (AckWatermark("uuid-n2", 6, 400),))
        one.set_members(two)
        two.set_members(one)
        for node, other in ((one, two), (two, one)):
            await node.linked(other)
            assert node.reported[0] == (other.member.uuid, other.report, 0)
