"""TLS between nodes: which peers link, and which are rejected."""

import asyncio
import socket
import ssl
from pathlib import Path

import pytest
from msgspec.structs import replace

from resplock import limits
from resplock.cluster.addresses import join_host
from resplock.config import TlsCluster
from resplock.server.peers import Unreachable, handshake
from resplock.server.peers.handshake import ConnectionKind
from resplock.server.peers.stream import dial
from resplock.server.tls import TlsLayer
from tests.framework import certificates
from tests.unit.server.peers.nodes import Node, eventually, nodes, on_uvloop
from tests.unit.server.peers.tls_nodes import node_in_tls_mode

pytestmark = pytest.mark.standard


def is_encrypted(one: Node, other: Node) -> bool:
    session = one.peers.link(other.id).sending
    assert session is not None
    return all(stream.certificate is not None for stream in session.streams.values())


@pytest.mark.parametrize(
    ("mode", "other_mode", "encrypted"),
    [
        ("yes", "yes", True),
        ("yes", "optional", True),
        ("optional", "optional", True),
        ("optional", "no", False),
        ("no", "no", False),
    ],
)
def test_nodes_link_at_each_step_of_rolling_change_to_tls(
    mode: TlsCluster, other_mode: TlsCluster, encrypted: bool
) -> None:
    async def run() -> None:
        async with nodes(node_in_tls_mode("n1", mode), node_in_tls_mode("n2", other_mode)) as (
            one,
            two,
        ):
            await one.linked(two)
            await two.linked(one)
            assert is_encrypted(one, two) is encrypted
            one.send(two, 7)
            two.forward(one, "x" * 100_000)
            await eventually(lambda: two.received_from("n1") == [7])
            await eventually(lambda: one.events_of("node"))

    on_uvloop(run)()


@on_uvloop
async def test_plaintext_peer_is_rejected_when_tls_is_required() -> None:
    async with nodes(node_in_tls_mode("n1", "yes"), node_in_tls_mode("n2", "no")) as (one, two):
        await eventually(lambda: two.peers.status(one.id).last_error)
        await eventually(lambda: one.peers.status(two.id).last_error)
        hello = handshake.hello(two.identity, ConnectionKind.PROBE)
        with pytest.raises(Unreachable):
            await dial(one.destination, hello)
        assert one.events == two.events == []


@on_uvloop
async def test_peer_with_certificate_from_other_ca_is_rejected(tmp_path: Path) -> None:
    stranger = certificates.make(tmp_path)
    async with nodes(node_in_tls_mode("n1", "yes"), node_in_tls_mode("n2", "yes", stranger)) as (
        one,
        two,
    ):
        await eventually(lambda: "certificate" in one.peers.status(two.id).last_error)
        await eventually(lambda: "certificate" in two.peers.status(one.id).last_error)
        assert one.events == two.events == []


@on_uvloop
async def test_corrupt_tls_record_closes_link_which_recovers() -> None:
    """The node writes to the link in the same event-loop iteration in which the record arrives."""
    async with nodes(node_in_tls_mode("n1", "yes"), node_in_tls_mode("n2", "yes")) as (one, two):
        await one.linked(two)
        assert one.forward(two, "in use")
        await eventually(lambda: two.events_of("node"))
        session = one.peers.link(two.id).sending
        assert session is not None
        layer = session.streams[ConnectionKind.RAFT].transport
        assert isinstance(layer, TlsLayer)
        layer.data_received(b"\x17\x03\x03\x00\x20" + b"x" * 32)
        assert one.send(two, 7), "nobody knows yet"
        await eventually(lambda: ("down", "n2") in one.events and ("down", "n1") in two.events)
        await one.linked(two)
        assert one.send(two, 8)
        await eventually(lambda: two.received_from("n1") == [8])


@on_uvloop
async def test_timeout_or_shutdown_ends_stalled_handshake(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:

        def accept() -> socket.socket:
            silent.settimeout(5)
            called, _ = silent.accept()
            called.settimeout(5)
            return called

        def is_closed(called: socket.socket) -> bool:
            with called:
                while called.recv(10_000):
                    pass  # discard the ClientHello
                return True

        async with nodes(node_in_tls_mode("n1", "yes"), acquainted=False) as (one,):
            monkeypatch.setattr(limits, "PEER_HANDSHAKE_TIMEOUT_MS", 50)
            elsewhere = replace(one.member, id="n2", peer_address=join_host(*silent.getsockname()))
            one.peers.set_members([one.member, elsewhere])
            assert await asyncio.to_thread(lambda: is_closed(accept()))
            monkeypatch.setattr(limits, "PEER_HANDSHAKE_TIMEOUT_MS", 60_000)
            called = await asyncio.to_thread(accept)
        assert await asyncio.to_thread(is_closed, called)


@on_uvloop
async def test_peer_port_rejects_client_without_certificate() -> None:
    async with nodes(node_in_tls_mode("n1", "yes")) as (one,):

        def call() -> bytes:
            context = certificates.shared().context(with_certificate=False)
            with (
                socket.create_connection(("127.0.0.1", one.port)) as plain,
                context.wrap_socket(plain, server_hostname="localhost") as client,
            ):
                hello = handshake.encode(handshake.hello(one.identity, ConnectionKind.PROBE))
                client.sendall(len(hello).to_bytes(4, "big") + hello)
                return client.recv(1000)

        with pytest.raises((ssl.SSLError, ConnectionError)):
            await asyncio.to_thread(call)
