"""Peers that do not read, do not finish, or flap."""

import asyncio
import random
from unittest.mock import Mock

import msgspec
import pytest

from resplock import limits
from resplock.node.messages import FanoutRequest
from resplock.node.settings import NodeSettings
from resplock.server.handlers.fanout import Fanout, FanoutCommand
from resplock.server.peers.dialer import backoff_ms
from resplock.server.peers.handshake import ConnectionKind
from tests.unit.server.peers.nodes import eventually, nodes, on_uvloop

pytestmark = pytest.mark.standard


@on_uvloop
async def test_link_to_peer_that_does_not_read_is_closed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_UNSENT_BYTES_MAX", 1_000_000)
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await one.linked(two)
        await two.linked(one)
        for stream in two.peers.link(one.id).accepted.streams.values():
            stream.pause()
        sent = 0
        while one.forward(two, "x" * 100_000) and sent < 1000:
            sent += 1
            assert one.peers.status(two.id).unsent_bytes < 1_200_000
            await asyncio.sleep(0)
        assert sent < 1000
        assert one.events[-1] == ("down", "n2")
        assert one.peers.status(two.id).last_error == "the peer is not reading the data sent to it"


@on_uvloop
async def test_peer_is_congested_until_it_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_UNSENT_BYTES_MAX", 1_000_000)
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await one.linked(two)
        await two.linked(one)
        stream = two.peers.link(one.id).accepted.streams[ConnectionKind.COMMANDS]
        for _ in range(2):
            stream.pause()
            while one.peers.status(two.id).unsent_bytes <= 500_000:
                assert one.peers.congested_peers() == []
                assert one.forward(two, "x" * 100_000)
            assert one.peers.congested_peers() == ["n2"]
            assert one.peers.congested_peers() == ["n2"], "also in a turn that sends nothing"
            stream.resume()
            await eventually(lambda: one.peers.congested_peers() == [])


@on_uvloop
async def test_raft_messages_do_not_queue_behind_forwarded_commands() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await one.linked(two)
        await two.linked(one)
        two.peers.link(one.id).accepted.streams[ConnectionKind.COMMANDS].pause()
        for _ in range(10):
            assert one.forward(two, "x" * 1_000_000)
        assert one.peers.status(two.id).unsent_bytes > 1_000_000
        one.send(two, 7)
        await eventually(lambda: two.received_from("n1") == [7])
        assert two.events_of("node") == []
        two.peers.link(one.id).accepted.streams[ConnectionKind.COMMANDS].resume()
        await eventually(lambda: len(two.events_of("node")) == 10)


@on_uvloop
async def test_incomplete_frame_times_out_and_closes_link() -> None:
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        one.set_members(two)
        await one.linked(two)
        await two.linked(one)
        stream = one.peers.link(two.id).sending.streams[ConnectionKind.RAFT]
        stream.queue.append(b"\x00\x00\x10\x00and no more")
        stream.flush()
        arrived = two.peers.link(one.id).accepted.streams[ConnectionKind.RAFT]
        await eventually(lambda: arrived.buffered_bytes > 0)
        for _ in range(20):
            arrived.check_partial_frame(20)
        assert two.events_of("down") == []
        arrived.check_partial_frame(20)
        assert two.events_of("down") == [("down", "n1")]


@on_uvloop
async def test_oversized_message_resets_link(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(limits, "PEER_COMMANDS_BYTES_MAX", 1000)
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        assert one.forward(two, "x" * 1000)
        assert not one.forward(two, "x" * 1001)
        await eventually(lambda: ("down", "n2") in one.events)
        await one.linked(two)


def test_reconnect_backoff_doubles_up_to_cap_with_jitter() -> None:
    shortest = [backoff_ms(n, lambda low, _: low) for n in range(10)]
    longest = [backoff_ms(n, lambda _, high: high) for n in range(10)]
    assert longest[:4] == [20, 40, 80, 160]
    assert longest[-1] == backoff_ms(10**9, lambda _, high: high) == 1000
    assert shortest == [wait / 2 for wait in longest]
    drawn = [backoff_ms(3, random.Random(seed).uniform) for seed in range(50)]
    assert len(set(drawn)) == 50


@on_uvloop
async def test_oversized_fanout_reply_leaves_link_open(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PEER_COMMANDS_BYTES_MAX", 1000)
    async with nodes("n1", "n2") as (one, two):
        await one.linked(two)
        monkeypatch.setattr(
            one.peers, "_encode", lambda reply: msgspec.msgpack.decode(reply.payload).encode()
        )
        listing = FanoutCommand(Mock(side_effect=["a" * 1001, "b" * 1000, "c" * 999]), Mock())
        node = Mock(settings=NodeSettings(), **{"core.status.return_value.peers": ()})
        fanout = Fanout(Mock(engine=Mock(peers=one.peers, node=node)), {"CLIENT LIST": listing})
        for serial in range(3):
            fanout.receive(two.id, FanoutRequest(serial, [b"CLIENT", b"LIST"]))
        await eventually(lambda: "c" * 999 in str(two.events))
        assert "b" * 1000 in str(two.events)
        assert one.events_of("down") == []
