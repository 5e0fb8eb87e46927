"""Slow lookups and slow frames delay a link, but do not break it."""

import socket

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs

from resplock import limits
from resplock.server.peers import Unreachable
from resplock.server.peers.framing import frame
from resplock.server.peers.stream import Stream
from tests.framework.slow_dns import resolve_slowly
from tests.unit.server.peers.nodes import nodes, on_uvloop

pytestmark = pytest.mark.standard


@pytest.mark.standard
@on_uvloop
async def test_link_needs_one_slow_lookup(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups = resolve_slowly(monkeypatch, 1.2 * limits.PEER_CONNECT_MS_MAX / 1000, "127.0.0.1")
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        with capture_logs() as logs:
            one.peers.set_members([replace(two.member, peer_address=f"localhost:{two.port}")])
            await one.linked(two)
    assert len(lookups) == 1
    [warning] = [each["event"] for each in logs if each["log_level"] == "warning"]
    assert "slow DNS" in warning


@pytest.mark.standard
@on_uvloop
async def test_silent_address_does_not_hide_next_one(monkeypatch: pytest.MonkeyPatch) -> None:
    resolve_slowly(monkeypatch, 0, "127.0.0.2", "127.0.0.1")
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        with socket.create_server(("127.0.0.2", two.port)):
            assert (await one.peers.probe("localhost", two.port)).server.id == "n2"


@pytest.mark.standard
@on_uvloop
async def test_retry_joins_lookup_that_timed_out(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups = resolve_slowly(monkeypatch, 1, "127.0.0.1")
    async with nodes("n1", "n2", acquainted=False) as (one, two):
        with monkeypatch.context() as patch:
            patch.setattr(limits, "LOOKUP_TIMEOUT_MS", 1)
            with pytest.raises(Unreachable, match="DNS lookup of localhost timed out"):
                await one.peers.probe("localhost", two.port)
        await one.peers.probe("localhost", two.port)
    assert len(lookups) == 1


@on_uvloop
async def test_failed_lookup_is_reported_and_not_cached(monkeypatch: pytest.MonkeyPatch) -> None:
    lookups = resolve_slowly(monkeypatch, 0)
    async with nodes("n1") as (one,):
        for _ in range(2):
            with pytest.raises(Unreachable, match="not known"):
                await one.peers.probe("localhost", one.port)
        with pytest.raises(Unreachable, match="not a valid host name"):
            await one.peers.probe("empty..label", one.port)
    assert len(lookups) == 2


@on_uvloop
async def test_frame_does_not_time_out_while_bytes_arrive() -> None:
    received = []
    stream = Stream(lambda _: None, lambda *_: None)
    stream.on_frame = received.append
    for byte in frame(b"x" * 100):
        stream.data_received(bytes([byte]))
        stream.check_partial_frame(sweeps_max=2)
    assert received == [b"x" * 100]
