"""Probes of the limits on the peer port, TLS handshakes and the monitoring port. None opens a socket."""

import asyncio
import random
from contextlib import suppress
from itertools import count
from typing import Any
from unittest.mock import AsyncMock, Mock, patch

from resplock.config import Settings, resolve_settings
from resplock.errors import ConfigError
from resplock.server.membership.membership_conflict import MembershipConflictDetector
from resplock.server.monitoring.http import HttpConnections
from resplock.server.peers import snapshots
from resplock.server.peers.known_nodes import KnownNodes
from resplock.server.peers.listener import PeerListener
from resplock.server.peers.peers import Peers
from resplock.server.peers.stream import Stream
from resplock.server.tls import handshakes
from tests.unit.limits.probes.harness import (
    each,
    new_directory,
    probe,
)
from tests.unit.server.disk.tools import meta_at, take_snapshot


def open_stream() -> Stream:
    stream = Stream(Mock(), Mock())
    stream.transport, stream.on_frame = Mock(), Mock()
    return stream


@probe("PEER_HANDSHAKE_BYTES_MAX")
async def handshake_bytes(n: int) -> bool:
    stream = open_stream()
    stream.data_received(n.to_bytes(4) + bytes(n))
    assert stream.on_frame.called != bool(stream.close_reason)
    return stream.on_frame.called


@probe("PEER_UNSENT_BYTES_MAX")
async def unsent_bytes(n: int) -> bool:
    stream = open_stream()
    stream.transport.get_write_buffer_size.return_value = n
    stream.send(b"frame")
    await asyncio.sleep(0)
    return not stream.close_reason


@probe("PEER_PENDING_HANDSHAKES_MAX")
async def pending_handshakes(n: int) -> bool:
    listener, streams = PeerListener(Mock(), Mock(), Mock()), [open_stream() for _ in range(n)]
    for stream in streams:
        listener._on_connected(stream)
    assert not any(stream.close_reason for stream in streams[1:])
    return not streams[0].close_reason


@probe("PEER_NON_MEMBERS_MAX")
async def non_members(n: int) -> bool:
    peers = Peers(Mock(), Mock(), Mock(), random.Random(1))
    for id in each("guest@", n - 1):
        peers.link(id)
    return peers._check_admission(Mock()) is None


def _accepts_secret(secret: str) -> bool:
    with suppress(ConfigError):
        return bool(resolve_settings(Settings(cluster_secret=secret), ()))
    return False


@probe("CLUSTER_SECRETS_MAX")
def cluster_secrets(n: int) -> bool:
    return _accepts_secret(",".join(["a" * 64] * n))


@probe("CLUSTER_SECRET_CHARACTERS_MIN", is_threshold=True)
def short_cluster_secret(n: int) -> bool:
    return not _accepts_secret("a" * n)


@probe("PEERS_QUERIED_MAX")
async def queried_nodes(n: int) -> bool:
    """Each node reports the next one."""
    known, chain = KnownNodes(Mock(), None), [(id, id) for id in each("n@", n)]
    known._query_node = query = AsyncMock()
    known._addresses = lambda: chain[: query.await_count + 1]
    await known._query_all()
    return query.await_count == n


@probe("SNAPSHOT_ATTEMPTS_MAX")
async def snapshot_attempts(n: int) -> bool:
    directory, failures = new_directory(), [TimeoutError()] * (n - 1)
    take_snapshot(directory, meta_at(1))
    transfers = snapshots.SnapshotTransfers(Mock(), directory, Mock(), Mock())

    async def attempt(_member: object, sending: Any, _file: int) -> None:
        if failures:
            raise failures.pop()
        sending.outcome = "sent"

    transfers._attempt, transfers._report_outcome = attempt, Mock(return_value=True)
    with patch.object(snapshots, "backoff_ms", return_value=0):
        return await transfers._send_file(Mock(), meta_at(1))


@probe("server.peers.snapshots._INBOX_MESSAGES_MAX")
async def snapshot_messages(n: int) -> bool:
    stream = open_stream()
    inbox = snapshots._Inbox(stream, bytes)
    stream.data_received(b"\0\0\0\1x" * n)
    assert inbox.queue.get_nowait() == b"x"
    return not stream.close_reason


@probe("raft.snapshot_transfer.FRAME_BYTES_MAX")
async def snapshot_frame_bytes(n: int) -> bool:
    stream = open_stream()
    inbox = snapshots._Inbox(stream, len)
    stream.data_received(n.to_bytes(4) + bytes(n))
    return not stream.close_reason and inbox.queue.get_nowait() == n


@probe("server.membership.membership_conflict._CHECKS_MAX")
async def concurrent_claims(n: int) -> bool:
    detector = Mock(_checking={}, _check=AsyncMock())
    for claim in range(n):
        MembershipConflictDetector._schedule_check(detector, claim)
    await asyncio.gather(*detector._checking.values())
    return detector._check.await_count == n


@probe("TLS_PENDING_BYTES_MAX")
async def pending_tls_bytes(n: int) -> bool:
    throttle, first, last = handshakes.HandshakeThrottle(lambda: 9, Mock()), Mock(), Mock()
    throttle.step(first, n - 1)
    throttle.step(last, 1)
    assert not first.abort.called
    return not last.abort.called


@probe("ACCEPTED_PER_TURN", is_threshold=True)
async def handshakes_get_full_budget(n: int) -> bool:
    throttle, layers = handshakes.HandshakeThrottle(lambda: 99, Mock()), [Mock() for _ in range(n)]
    for layer in layers:
        throttle.register(layer)
        throttle.step(layer, 1)
    with patch.object(handshakes, "monotonic", side_effect=count(0, 0.002)):
        await asyncio.sleep(0)
    return sum(layer.advance_handshake.called for layer in layers) > 1


@probe("HTTP_CONNECTIONS_MAX")
async def http_connections(n: int) -> bool:
    connections, transport = HttpConnections(Mock()), Mock()
    for _ in range(n):
        connections.connect().connection_made(transport)
    return not transport.abort.called


@probe("HTTP_REQUEST_BYTES_MAX")
async def incomplete_http_request(n: int) -> bool:
    connection, transport = HttpConnections(Mock()).connect(), Mock()
    connection.connection_made(transport)
    connection.data_received(b"GET /".ljust(n, b"x"))
    return "HTTP/1.1 431" not in str(transport.mock_calls)
