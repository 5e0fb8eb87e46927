"""Which peers the handshake accepts, and the reasons that it gives to rejected peers."""

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from resplock.raft.entries import Member
from resplock.raft.messages import PeerError
from resplock.server.peers import handshake
from resplock.server.peers.handshake import (
    ConnectionKind,
    Hello,
    Identity,
    ProtocolVersionMismatch,
    Rejection,
    RejectionCode,
)
from resplock.types import NodeId

pytestmark = pytest.mark.standard


def identity(id: str, cluster: str = "c1", uuid: str = "") -> Identity:
    member = Member(NodeId(id), uuid or f"u-{id}", f"{id}:7379", f"{id}:17379")
    return Identity(member, 42, cluster, True, (member,))


MINE = identity("n1")


def rejection_code(
    theirs: Identity,
    meant_for: str = "n1",
    kind: ConnectionKind = ConnectionKind.RAFT,
    mine: Identity = MINE,
) -> RejectionCode | None:
    hello = handshake.hello(theirs, kind, meant_for)
    refusal = handshake.check_hello(mine, hello, frozenset({"n3/old"}))
    return None if refusal is None else RejectionCode(refusal.code)


@pytest.mark.parametrize(
    ("theirs", "meant_for", "code"),
    [
        (identity("n2"), "n1", None),
        (identity("n2"), "", None),
        (identity("n2", cluster="c2"), "n1", RejectionCode.CLUSTER),
        (identity("n2", cluster=""), "n1", RejectionCode.CLUSTER),
        (identity("n2"), "n9", RejectionCode.WRONG_NODE),
        (identity("n1", uuid="other"), "n1", RejectionCode.DUPLICATE_ID),
        (identity("n1"), "n1", RejectionCode.DUPLICATE_ID),
        (identity("n1"), "n2", RejectionCode.WRONG_NODE),
        (identity("n3", uuid="old"), "n1", RejectionCode.REMOVED),
        (identity("n3", uuid="new"), "n1", None),
    ],
)
def test_hello_is_checked_for_cluster_node_id_and_removal(
    theirs: Identity, meant_for: str, code: RejectionCode | None
) -> None:
    """A probe only asks for the node's identity, so it is never rejected."""
    assert rejection_code(theirs, meant_for) is code
    assert rejection_code(theirs, meant_for, ConnectionKind.PROBE) is None


def test_node_without_cluster_accepts_only_peer_that_has_one() -> None:
    mine = identity("n1", cluster="")
    assert rejection_code(identity("n2", cluster="c2"), mine=mine) is None
    assert rejection_code(identity("n2", cluster=""), mine=mine) is RejectionCode.NOT_READY


def test_rejection_with_longest_names_round_trips() -> None:
    long = "x" * 64
    mine = identity(long, cluster=long, uuid=long)
    for theirs, meant_for in (
        (identity("n" * 64, cluster="y" * 64), ""),
        (identity(long, cluster=long), ""),
        (identity("n" * 64, cluster=long), "m" * 64),
    ):
        refusal = handshake.check_hello(
            mine, handshake.hello(theirs, ConnectionKind.RAFT, meant_for), frozenset()
        )
        assert refusal is not None
        assert handshake.decode(handshake.encode(refusal)) == refusal


def test_only_probe_hello_includes_initial_members() -> None:
    assert handshake.hello(MINE, ConnectionKind.PROBE).initial_members == (MINE.member,)
    assert handshake.hello(MINE, ConnectionKind.RAFT).initial_members == ()


def test_hello_round_trips() -> None:
    for kind in ConnectionKind:
        hello = handshake.hello(MINE, kind, "n2", 7)
        assert handshake.decode(handshake.encode(hello)) == hello
    assert handshake.hello(MINE, ConnectionKind.RAFT).member == MINE.member


HELLO = handshake.hello(MINE, ConnectionKind.RAFT, "n2", 1)
BAD = {
    "an id with a line end": replace(HELLO, server=replace(HELLO.server, id=NodeId("n1\n"))),
    "no id": replace(HELLO, server=replace(HELLO.server, id=NodeId(""))),
    "an id that is too long": replace(HELLO, server=replace(HELLO.server, id=NodeId("n" * 65))),
    "an escape sequence": replace(HELLO, cluster_id="\x1b[2J"),
    "an address with a space": replace(HELLO, server=replace(HELLO.server, peer_address="a b:1")),
    "a negative incarnation": replace(HELLO, incarnation=-1),
    "an incarnation of 64 bits": replace(HELLO, incarnation=2**63),
    "too many members": replace(HELLO, initial=(HELLO.server,) * 33),
}


@pytest.mark.parametrize("hello", BAD.values(), ids=BAD)
def test_hello_with_invalid_field_raises_peer_error(hello: Hello) -> None:
    with pytest.raises(PeerError, match="invalid handshake: "):
        handshake.decode(handshake.encode(hello))


@pytest.mark.parametrize(
    "payload",
    [
        b"",
        b"RLPL",
        b"RLPL\x01",
        b"GET / HTTP/1.1\r\n\r\n",
        b"RLPL\x01\xc1",
        b"RLPL\x01" + b"\x91" * 30_000,
    ],
    ids=["empty", "magic", "version", "http", "invalid msgpack", "deep"],
)
def test_malformed_handshake_raises_peer_error(payload: bytes) -> None:
    with pytest.raises(PeerError):
        handshake.decode(payload)


@given(st.binary(max_size=300), st.booleans())
def test_decoding_arbitrary_bytes_raises_only_peer_error(data: bytes, begun: bool) -> None:
    try:
        handshake.decode(b"RLPL\x01" + data if begun else data)
    except PeerError:
        pass


def test_other_protocol_version_is_detected_and_its_rejection_decodes() -> None:
    later = b"RLPL\x09" + msgspec.msgpack.encode([1, "whatever", "comes", "later"])
    with pytest.raises(
        ProtocolVersionMismatch, match=r"protocol version 9, but this node uses version 1"
    ):
        handshake.decode(later)
    refusal = Rejection(RejectionCode.VERSION, "no")
    assert handshake.decode(b"RLPL\x09" + msgspec.msgpack.encode(refusal)) == refusal


def test_handshake_matches_released_version_1_bytes() -> None:
    """A change to these bytes needs a new version of the peer protocol."""
    hello = Hello(
        "c1",
        handshake.WireMember(NodeId("n1"), "u1", "a:1", "b:2"),
        5,
        ConnectionKind.COMMANDS,
        "n2",
        3,
    )
    of_0_1_0 = "524c504c019901a2633194a26e31a27531a3613a31a3623a320502a26e3203c290"
    assert handshake.decode(bytes.fromhex(of_0_1_0)) == hello
    of_0_3_0 = "524c504c019c01a2633194a26e31a27531a3613a31a3623a320502a26e3203c290019000"
    assert handshake.decode(bytes.fromhex(of_0_3_0)) == hello
    of_0_5_0 = of_0_3_0.replace("019c", "019f") + "a000c0"
    assert handshake.decode(bytes.fromhex(of_0_5_0)) == hello
    assert handshake.encode(hello).hex() == of_0_5_0.replace("019f", "01dc0011") + "c0c2"
    assert handshake.encode(Rejection(5, "gone")).hex() == "524c504c01930205a4676f6e65"


@pytest.mark.parametrize(
    ("sent_ms", "theirs_ms", "received_ms", "ahead_ms"),
    [
        (1_000, 1_020, 1_030, 0),
        (1_000, 9_000, 1_030, 7_970),
        (9_000, 1_000, 9_030, -8_000),
        (1_000, 5_000, 9_000, 0),  # the round trip is too slow to show any skew
    ],
)
def test_clock_skew_excludes_round_trip_time(
    sent_ms: int, theirs_ms: int, received_ms: int, ahead_ms: int
) -> None:
    mine, theirs = replace(HELLO, unix_ms=sent_ms), replace(HELLO, unix_ms=theirs_ms)
    assert handshake.clock_skew_ms(mine, theirs, received_ms) == ahead_ms
