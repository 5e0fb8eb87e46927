"""The wire format, and how the core handles messages that no correct peer would send."""

import random
from typing import Any

import msgspec
import pytest

from resplock.limits import BATCH_COMMANDS_MAX
from resplock.raft import codec, messages
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    Member,
    config,
    configuration_of,
)
from resplock.raft.messages import (
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    PeerError,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.cluster import Cluster

N1, N2 = NodeId("n1"), NodeId("n2")
RUN = Entry(3, 8, 9, EntryKind.BATCH, 70, b"xy")

RELEASED = {
    PreVoteRequest(3, N1, N2, 7, 2, "z", "y"): "980103a26e31a26e320702a17aa179",
    PreVoteReply(4, N1, N2, 3, False, True, "z"): "980204a26e31a26e3203c2c3a17a",
    VoteRequest(3, N1, N2, 7, 2, True, "z"): "980303a26e31a26e320702c3a17a",
    VoteReply(3, N1, N2, False): "950403a26e31a26e32c2",
    AppendRequest(3, N1, N2, 7, 2, 6, 70, (RUN,)): (
        "990503a26e31a26e320702064691960308090046c4027879"
    ),
    AppendReply(3, N1, N2, False, 0, 7, 5, 2): "990603a26e31a26e32c200070502",
    Heartbeat(3, N1, N2, 6, 2, 70, 5, 9): "990703a26e31a26e320602460509",
    HeartbeatReply(3, N1, N2, 9, 5, 400): "970803a26e31a26e320905cd0190",
    TimeoutNow(3, N1, N2): "940903a26e31a26e32",
}


@pytest.mark.parametrize(
    ("message", "released"), RELEASED.items(), ids=lambda value: str(value)[:14]
)
def test_messages_match_released_version_1_bytes(message: Message, released: str) -> None:
    """Nodes of earlier releases send and expect these bytes."""
    assert codec.encode(message).hex() == released
    assert codec.decode(bytes.fromhex(released)) == message


def test_omitted_trailing_fields_decode_to_defaults() -> None:
    """New fields are added only at the end, with a default that keeps the old behavior."""
    for shorter, message in (
        ("960103a26e31a26e320702", PreVoteRequest(3, N1, N2, 7, 2)),
        ("960204a26e31a26e3203c3", PreVoteReply(4, N1, N2, 3, True)),
        ("970204a26e31a26e3203c2c3", PreVoteReply(4, N1, N2, 3, False, True)),
        ("960303a26e31a26e320702", VoteRequest(3, N1, N2, 7, 2)),
        ("980703a26e31a26e3206024605", Heartbeat(3, N1, N2, 6, 2, 70, 5)),
        ("960803a26e31a26e320905", HeartbeatReply(3, N1, N2, 9, 5)),
    ):
        assert codec.decode(bytes.fromhex(shorter)) == message


def test_unknown_trailing_fields_are_ignored() -> None:
    longer = bytes.fromhex("960403a26e31a26e32c207")
    assert codec.decode(longer) == VoteReply(3, N1, N2, False)


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x80",
        bytes.fromhex("959903a26e31a26e32c2"),  # unknown message type
        bytes.fromhex("9504ffa26e31a26e32c2"),  # term -1
        bytes.fromhex("9504cfffffffffffffffffa26e31a26e32c2"),  # term 2**64 - 1
        bytes.fromhex("950403a0a26e32c2"),  # empty node ID
        bytes.fromhex("950403a1ffa26e32c2"),  # not UTF-8
        bytes.fromhex("950403a26e31a26e32"),  # truncated
        # Too deep. It is also truncated, because the stack size sets the limit.
        bytes.fromhex("960403a26e31a26e32c2").ljust(messages.MESSAGE_BYTES_MAX, b"\x91"),
        bytes.fromhex("990503a26e31a26e3207020646ddffffffff"),  # four billion entries
        bytes(messages.MESSAGE_BYTES_MAX + 1),
    ],
)
def test_malformed_message_raises_peer_error(data: bytes) -> None:
    """Pitfall 7: sizes and types are validated before anything is allocated."""
    with pytest.raises(PeerError):
        codec.decode(data)


def config_without_voters() -> Entry:
    return config(Term(3), Index(8), TimestampMs(70), Configuration())


@pytest.mark.parametrize(
    "entry",
    [
        Entry(3, 9, 9, EntryKind.BATCH, 70),  # a gap
        Entry(3, 7, 7, EntryKind.BATCH, 70),  # overlaps the previous entry
        Entry(3, 8, 7, EntryKind.BATCH, 70),  # ends before it starts
        Entry(3, 8, 8 + BATCH_COMMANDS_MAX, EntryKind.BATCH, 70),  # too many commands
        Entry(4, 8, 8, EntryKind.BATCH, 70),  # term above the request's
        Entry(1, 8, 8, EntryKind.BATCH, 70),  # term below the previous entry's
        Entry(3, 8, 9, EntryKind.NOOP, 70),
        Entry(3, 8, 8, EntryKind.CONFIG, 70, b"\xc1"),
        config_without_voters(),
    ],
)
def test_append_with_invalid_entry_raises_peer_error(entry: Entry) -> None:
    with pytest.raises(PeerError):
        codec.decode(codec.encode(AppendRequest(3, N1, N2, 7, 2, 6, 70, (entry,))))


def test_append_with_decreasing_timestamp_raises_peer_error() -> None:
    entries = (RUN, Entry(3, 10, 10, EntryKind.BATCH, 69))
    with pytest.raises(PeerError, match="timestamp"):
        codec.decode(codec.encode(AppendRequest(3, N1, N2, 7, 2, 6, 70, entries)))


def test_configuration_round_trips_through_entry() -> None:
    configuration = Configuration((Member(N1, "u", "a:1", "b:2"),), (Member(N2),), ("n9/u9",))
    entry = config(Term(1), Index(1), TimestampMs(0), configuration)
    assert configuration_of(entry) == configuration


# --- lying peers ---------------------------------------------------------------------------------


def random_message(rng: random.Random, to_id: NodeId) -> Message:
    """Return a well-formed message with arbitrary field values."""
    kind: Any = rng.choice(messages.Message.__args__)
    fields = {
        field.name: rng.choice((False, True) if field.type is bool else ("", "u-n1", "u-n2"))
        if field.type is bool or field.default == ""
        else rng.choice((0, 1, 2, 3, 5, 8, 11, 14, 99, 2**62))
        for field in msgspec.structs.fields(kind)
    }
    fields["term"] = rng.choice((0, 1, 2, 3, 4, 5, 2**62))
    fields["from_id"] = rng.choice((N1, N2, NodeId("n3"), NodeId("n9")))
    fields["to_id"] = to_id
    if kind is AppendRequest:
        fields["entries"] = tuple(random_entries(rng, fields["prev_index"], fields["term"]))
    message: Message = kind(**fields)
    return message


def random_entries(rng: random.Random, last: int, term: int) -> list[Entry]:
    entries = []
    for _ in range(rng.randrange(4)):
        first, last = last + 1, last + rng.randrange(1, 4)
        kind = EntryKind.BATCH if last > first else rng.choice(list(EntryKind))
        members = tuple(Member(NodeId(name)) for name in sorted(rng.sample(["n1", "n2", "n9"], 2)))
        payload = msgspec.msgpack.encode(Configuration(members))
        entries.append(Entry(rng.randrange(1, 5), first, last, kind, 0, payload))
    return sorted(entries, key=lambda entry: (entry.first, min(entry.term, term)))


@pytest.mark.standard
def test_arbitrary_well_formed_messages_never_crash_core() -> None:
    """Safety is not checked, because Raft assumes that members do not lie."""
    taken = 0
    rngs = [random.Random(seed) for seed in range(100)]
    for rng in rngs:
        cluster = Cluster(3, election_ticks=4)
        cluster.safety.check = lambda server: None  # type: ignore[method-assign]
        cluster.elect("n1")
        cluster.commit("n1", commands=3)
        for _ in range(60):
            target = cluster.core(rng.choice(("n1", "n2")))
            try:
                message = codec.decode(codec.encode(random_message(rng, target.id)))
            except PeerError:
                continue
            taken += 1
            target.step(message)
            if rng.random() < 0.3:
                target.tick()
            if rng.random() < 0.3:
                cluster.propose(target.id)
            cluster.work(target.id)
    assert taken > 1000


def test_corrupt_bytes_decode_to_message_or_raise_peer_error() -> None:
    rng = random.Random(1)
    good = [bytes.fromhex(released) for released in RELEASED.values()]
    for _ in range(5000):
        data = bytearray(rng.choice(good))
        for _ in range(rng.randrange(1, 4)):
            data[rng.randrange(len(data))] = rng.randrange(256)
        try:
            message = codec.decode(data[: rng.randrange(len(data) + 1)])
        except PeerError:
            continue
        assert isinstance(message, messages.Message)
