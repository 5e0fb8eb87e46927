"""Overlapping sessions of one link: frames that arrive late, and losses that only one end sees."""

import asyncio
from typing import Any

import pytest

from resplock.server.peers.handshake import ConnectionKind
from resplock.server.peers.links import Session
from tests.unit.server.peers.nodes import Node, both_sessions, eventually, nodes, on_uvloop
from tests.unit.server.peers.tls_nodes import node_in_tls_mode

pytestmark = pytest.mark.standard


def texts(receiver: Node) -> list[str]:
    return [text for *_, text in receiver.events_of("node")]


async def connect(sender: Node, receiver: Node) -> tuple[Session, Session]:
    """Open both sessions, and return the receiver's ends: the one that both nodes use, and the spare."""
    sender.set_members(receiver)
    await sender.linked(receiver)
    receiver.set_members(sender)
    await both_sessions(sender, receiver)
    await both_sessions(receiver, sender)
    link = receiver.peers.link(sender.id)
    return link.accepted, link.dialed


async def send_until_received(sender: Node, receiver: Node, text: str) -> None:
    await eventually(lambda: sender.forward(receiver, text) and text in texts(receiver))


async def start_slow_dial(
    dialer: Node, acceptor: Node, monkeypatch: pytest.MonkeyPatch
) -> asyncio.Event:
    """Open a session whose handshake replies reach the dialer only once the returned event is set."""
    dial, replied, streams = dialer.peers.dial, asyncio.Event(), []

    async def dial_slowly(*arguments: Any) -> Any:
        stream, hello = await dial(*arguments)
        streams.append(stream)
        await replied.wait()
        return stream, hello

    monkeypatch.setattr(dialer.peers, "dial", dial_slowly)
    dialer.set_members(acceptor)
    await eventually(lambda: len(streams) == 2)
    return replied


@pytest.mark.parametrize("was_heard", [True, False])
@pytest.mark.parametrize("tls", ["no", "yes"])
@on_uvloop
async def test_frames_of_abandoned_session_are_dropped(was_heard: bool, tls: str) -> None:
    async with nodes(
        node_in_tls_mode("n1", tls), node_in_tls_mode("n2", tls), acquainted=False
    ) as (sender, receiver):
        stalled, spare = await connect(sender, receiver)
        if was_heard:
            await send_until_received(sender, receiver, "first")
        for stream in stalled.streams.values():
            stream.pause()
        assert sender.forward(receiver, "release")
        spare.end("reset")
        await both_sessions(receiver, sender)
        sender.set_members()  # so that no new dial replaces the stalled session
        sender.peers.link(receiver.id).sending.end("timed out")
        await send_until_received(sender, receiver, "acquire")
        stalled.streams[ConnectionKind.COMMANDS].resume()
        await eventually(stalled.ended.is_set)
        assert "release" not in texts(receiver)


@on_uvloop
async def test_frames_behind_late_handshake_reply_are_dropped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The sender has used the session, and a later one, before the receiver's dial completes."""
    async with nodes("n1", "n2", acquainted=False) as (sender, receiver):
        replied = await start_slow_dial(receiver, sender, monkeypatch)
        assert sender.forward(receiver, "release")
        link = sender.peers.link(receiver.id)
        # The sender gives the session up, but the receiver does not learn of that.
        link.session_ended(abandoned := link.sending, "timed out")
        sender.set_members(receiver)
        await send_until_received(sender, receiver, "acquire")
        receiver.peers.link(sender.id).accepted.end("reset")
        replied.set()
        await eventually(lambda: abandoned.ended.is_set() or "release" in texts(receiver))
        assert "release" not in texts(receiver)
        await send_until_received(sender, receiver, "recovered")


@pytest.mark.parametrize("old_process_dials", [False, True])
@on_uvloop
async def test_frames_of_replaced_process_are_dropped(
    monkeypatch: pytest.MonkeyPatch, old_process_dials: bool
) -> None:
    """A frame of the old process would make the leader conclude that the new one has exited."""
    async with nodes("n1", "n2", "n2", acquainted=False) as (leader, old, new):
        replied = await start_slow_dial(leader, old, monkeypatch)
        assert old.send(leader, 1)
        stalled = old.peers.link(leader.id).sending
        new.set_members(leader)
        await leader.linked(new)
        if old_process_dials:  # its own handshake is late too
            new.set_members()
            old.set_members(leader)
            await eventually(lambda: len(leader.events_of("up")) == 2)
        replied.set()
        await eventually(lambda: stalled.ended.is_set() or leader.received_from("n2"))
        assert leader.received_from("n2") == []


@on_uvloop
async def test_loss_of_unused_session_leaves_link_up() -> None:
    """A `link_down` drops the pending replies, and the peer may already have had its own."""
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        _, spare = await connect(one, two)
        spare.end("reset")
        await both_sessions(two, one)
        assert one.events_of("down") == two.events_of("down") == []
