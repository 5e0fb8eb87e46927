"""Links between nodes that authenticate with the keys of passwords."""

import pytest

from resplock.acl.rules import password_hash
from resplock.raft.configurations import tombstone
from resplock.server.peers import HandshakeRejected, handshake
from resplock.server.peers.dialer import dial_member
from resplock.server.peers.handshake import ConnectionKind
from resplock.server.peers.keyring import derive_key
from tests.unit.server.peers.nodes import Node, both_sessions, eventually, nodes, on_uvloop

A, B, C = "0a", "0b", "0c"


def with_keys(id, *keys, is_closed=True):
    node = Node(id)
    set_keys(node, *keys)
    if is_closed:
        node.peers.security.keyring.close()
    return node


def set_keys(node, *keys):
    node.peers.security.keyring.set_passwords(keys, (), ())


async def probe(node, other):
    return await node.peers.probe("127.0.0.1", other.port)


@pytest.mark.standard
def test_derived_key_never_changes():
    key = "b85719e1045c0fdc305ce67a4a608471abe13ff2356c5e49447cc2a07e4ed8"
    assert derive_key(password_hash(b"secret")) == key


@pytest.mark.parametrize(("own", "other"), [([A], [A]), ([A, B], [B, C]), ([A, B, C], [C])])
@on_uvloop
async def test_any_shared_password_links_nodes(own, other):
    async with nodes(Node("n1"), Node("n2"), acquainted=False) as (n1, n2):
        set_keys(n1, *own)
        set_keys(n2, *other)
        n1.set_members(n2)
        await n1.linked(n2)
        assert n1.peers.status(n2.id).is_tls


@pytest.mark.parametrize("keys", [[], [B]])
@on_uvloop
async def test_closed_node_neither_replies_to_nor_believes_stranger(keys):
    stranger = with_keys("n2", *keys, is_closed=False)
    async with nodes(with_keys("n1", A), stranger, acquainted=False) as (n1, n2):
        for one, other in ((n1, n2), (n2, n1)):
            with pytest.raises(HandshakeRejected, match="password"):
                await probe(one, other)
        n2.set_members(removed=(tombstone(n1.member),))
        n1.set_members(n2)
        await eventually(lambda: "password" in n1.peers.status(n2.id).last_error)
        assert n1.events == n2.events == []


@on_uvloop
async def test_members_reconnect_without_shared_password_until_removed():
    async with nodes(with_keys("n1", A), with_keys("n2", A)) as (n1, n2):
        await both_sessions(n1, n2)
        set_keys(n1, B)
        set_keys(n2, C)
        n1.peers.security.end_untrusted_streams()
        assert not n1.events_of("down")
        assert (await probe(n2, n1)).server.id == "n1"
        n1.set_members()
        with pytest.raises(HandshakeRejected, match="password"):
            await probe(n2, n1)


@pytest.mark.parametrize("keys", [[], [A]], ids=["closing", "revocation"])
@on_uvloop
async def test_links_and_snapshot_transfers_end_with_their_admission(keys):
    pair = with_keys("n1", A, is_closed=False), with_keys("n2", *keys, is_closed=False)
    async with nodes(*pair, acquainted=False) as (n1, n2):
        transfers = []

        def accept(stream, _):
            transfers.append(stream)
            stream.send(handshake.encode(n1.peers.hello(ConnectionKind.SNAPSHOT)))

        n1.peers.on_snapshot_stream = accept
        n2.set_members(n1)
        await n1.linked(n2)
        stream, _ = await dial_member(n2.peers, n1.member, ConnectionKind.SNAPSHOT)
        set_keys(n1, B)
        n1.peers.security.keyring.close()
        n1.peers.security.end_untrusted_streams()
        assert n1.events_of("down") == [("down", "n2")]
        assert "password" in transfers[0].close_reason
        stream.abort("the test has ended")
