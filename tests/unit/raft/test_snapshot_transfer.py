"""Snapshot transfer in chunks, with flow control, resumption and checksums."""

import random
import zlib

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from resplock.limits import SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_WINDOW_BYTES
from resplock.raft import snapshot_transfer
from resplock.raft.entries import Configuration, Member, SnapshotMeta
from resplock.raft.messages import PeerError
from resplock.raft.snapshot_transfer import (
    Accept,
    Acknowledge,
    Chunk,
    Decline,
    Done,
    Failed,
    Offer,
    Outcome,
    SnapshotReceiver,
    SnapshotSender,
    TransferError,
)
from resplock.types import NodeId

CONFIGURATION = Configuration(voters=(Member(NodeId("n1"), "u1", "a:1", "a:2"),))


def offer_of(data: bytes, index: int = 9) -> Offer:
    return Offer(SnapshotMeta(index, 2, 5, CONFIGURATION), len(data), zlib.crc32(data))


def start_transfer(data: bytes) -> tuple[SnapshotSender, SnapshotReceiver]:
    """Return a sender and a receiver that has accepted its offer."""
    sending, receiving = SnapshotSender(offer_of(data)), SnapshotReceiver()
    sending.receive(receiving.on_offer(sending.offer, wanted=True))
    return sending, receiving


def next_chunk(sending: SnapshotSender, data: bytes) -> Chunk | None:
    wanted = sending.next_range()
    if wanted is None:
        return None
    offset, length = wanted
    return sending.chunk(offset, data[offset : offset + length])


CHUNK = SNAPSHOT_CHUNK_BYTES_MAX
FILE = random.Random(1).randbytes(11 * CHUNK + 1234)


class Receiver:
    """A SnapshotReceiver that writes to an in-memory file."""

    def __init__(self) -> None:
        self.state = SnapshotReceiver()
        self.file = bytearray()

    def offered(self, offer: Offer, wanted: bool = True) -> Accept | Decline:
        answer = self.state.on_offer(offer, wanted)
        if isinstance(answer, Accept):
            del self.file[answer.offset :]
        return answer

    def take(self, chunk: Chunk) -> Acknowledge:
        self.state.on_chunk(chunk)
        assert len(self.file) == chunk.offset
        self.file += chunk.data
        return self.state.on_chunk_written(chunk)


def test_transfer_delivers_whole_file() -> None:
    sending, receiver = SnapshotSender(offer_of(FILE)), Receiver()
    assert sending.next_range() is None
    sending.receive(receiver.offered(sending.offer))
    while (chunk := next_chunk(sending, FILE)) is not None:
        assert not receiver.state.is_complete
        sending.receive(receiver.take(chunk))
    assert receiver.state.is_complete
    assert bytes(receiver.file) == FILE
    assert sending.is_sent
    assert sending.outcome is None
    sending.receive(Done())
    assert sending.outcome is Outcome.DONE
    assert sending.next_range() is None


@given(st.data(), st.integers(0, 5 * CHUNK), st.integers(0, 2**32))
def test_transfer_resumes_after_random_link_breaks(
    data: st.DataObject, size: int, seed: int
) -> None:
    """Each break loses the chunks and acknowledgments in flight."""
    rng = random.Random(seed)
    wanted, receiver, resent = rng.randbytes(size), Receiver(), 0
    for attempt in range(40):
        sending, before = SnapshotSender(offer_of(wanted)), receiver.state.offset
        answer = receiver.offered(sending.offer)
        assert answer == Accept(before)
        sending.receive(answer)
        budget = data.draw(st.integers(0, 8)) if attempt < 39 else 1000
        under_way: list[Chunk] = []
        while budget > 0:
            budget -= 1
            chunk = next_chunk(sending, wanted)
            if chunk is not None:
                under_way.append(chunk)
            if under_way and (chunk is None or rng.random() < 0.5):
                acknowledged = receiver.take(under_way.pop(0))
                if rng.random() < 0.8 or sending.next_range() is None:
                    sending.receive(acknowledged)
            if receiver.state.is_complete:
                break
        resent += len(under_way)
        if receiver.state.is_complete:
            break
    assert bytes(receiver.file) == wanted


def test_unacknowledged_bytes_are_limited_to_window() -> None:
    sending, receiving = start_transfer(FILE)
    chunks = []
    while (chunk := next_chunk(sending, FILE)) is not None:
        chunks.append(chunk)
    assert sum(len(chunk.data) for chunk in chunks) == SNAPSHOT_WINDOW_BYTES
    for chunk in chunks[:2]:
        receiving.on_chunk(chunk)
    sending.receive(receiving.on_chunk_written(chunks[0]))
    assert sending.next_range() == (SNAPSHOT_WINDOW_BYTES, CHUNK)
    assert next_chunk(sending, FILE) is not None
    assert sending.next_range() is None
    sending.receive(receiving.on_chunk_written(chunks[1]))
    assert next_chunk(sending, FILE) is not None


def test_resumed_transfer_starts_after_last_written_chunk() -> None:
    sending, receiving = start_transfer(FILE)
    first, second = next_chunk(sending, FILE), next_chunk(sending, FILE)
    assert first is not None
    assert second is not None
    receiving.on_chunk(first)
    receiving.on_chunk(second)
    receiving.on_chunk_written(first)
    assert receiving.on_offer(offer_of(FILE), wanted=True) == Accept(CHUNK)
    receiving.on_chunk(second)


def test_partial_transfer_is_replaced_by_newer_offer_but_not_older() -> None:
    sending, receiving = start_transfer(FILE)
    chunk = next_chunk(sending, FILE)
    assert chunk is not None
    receiving.on_chunk(chunk)
    receiving.on_chunk_written(chunk)
    assert receiving.on_offer(offer_of(FILE, index=8), wanted=True) == Decline(has_snapshot=False)
    assert receiving.offset == CHUNK
    newer = offer_of(FILE, index=10)
    assert receiving.on_offer(newer, wanted=True) == Accept(0)
    assert receiving.offer == newer


def test_older_offer_is_accepted_once_newer_transfer_stalls() -> None:
    """The first sender may have crashed, and the next leader may have only an older snapshot."""
    sending, receiving = start_transfer(FILE)
    older = offer_of(FILE, index=8)
    for _ in range(2):
        chunk = next_chunk(sending, FILE)
        assert chunk is not None
        assert receiving.on_offer(older, wanted=True) == Decline(has_snapshot=False)
        receiving.on_chunk(chunk)
        receiving.on_chunk_written(chunk)
    assert receiving.on_offer(older, wanted=True) == Decline(has_snapshot=False)
    assert receiving.on_offer(sending.offer, wanted=True) == Accept(2 * CHUNK), "it is back"
    assert receiving.on_offer(older, wanted=True) == Decline(has_snapshot=False)
    assert receiving.on_offer(older, wanted=True) == Accept(0)
    assert receiving.offer == older


def test_offer_with_same_index_but_other_checksum_restarts_transfer() -> None:
    """Each server writes its own snapshot file, so the bytes may differ."""
    sending, receiving = start_transfer(FILE)
    chunk = next_chunk(sending, FILE)
    assert chunk is not None
    receiving.on_chunk(chunk)
    receiving.on_chunk_written(chunk)
    assert receiving.on_offer(replace(sending.offer, crc=1), wanted=True) == Accept(0)


def test_declined_offer_is_done_only_if_receiver_has_snapshot() -> None:
    sending, receiving = SnapshotSender(offer_of(FILE)), SnapshotReceiver()
    answer = receiving.on_offer(sending.offer, wanted=False)
    assert answer == Decline(has_snapshot=True)
    sending.receive(answer)
    assert sending.outcome is Outcome.DONE
    other = SnapshotSender(offer_of(FILE))
    other.receive(Decline(has_snapshot=False))
    assert other.outcome is Outcome.DECLINED
    assert other.next_range() is None


def test_corrupt_chunk_is_rejected_and_earlier_chunks_are_kept() -> None:
    sending, receiving = start_transfer(FILE)
    first, second = next_chunk(sending, FILE), next_chunk(sending, FILE)
    assert first is not None
    assert second is not None
    receiving.on_chunk(first)
    receiving.on_chunk_written(first)
    damaged = replace(second, data=second.data[:-1] + bytes([second.data[-1] ^ 1]))
    with pytest.raises(TransferError, match="does not match its checksum"):
        receiving.on_chunk(damaged)
    assert receiving.on_offer(sending.offer, wanted=True) == Accept(CHUNK)


@pytest.mark.parametrize("offset", [0, CHUNK - 1, CHUNK + 1, 2 * CHUNK, 2**62])
def test_out_of_order_chunk_is_rejected(offset: int) -> None:
    sending, receiving = start_transfer(FILE)
    first = next_chunk(sending, FILE)
    assert first is not None
    receiving.on_chunk(first)
    with pytest.raises(
        TransferError, match=f"chunk at offset {offset}: the next offset is {CHUNK}"
    ):
        receiving.on_chunk(Chunk(offset, zlib.crc32(b"x"), b"x"))


def test_chunk_without_offer_or_past_end_of_file_is_rejected() -> None:
    with pytest.raises(TransferError, match="not offered"):
        SnapshotReceiver().on_chunk(Chunk(0, zlib.crc32(b"x"), b"x"))
    _, receiving = start_transfer(b"four")
    with pytest.raises(TransferError):
        receiving.on_chunk(Chunk(0, zlib.crc32(b"fours"), b"fours"))


@pytest.mark.parametrize(
    ("before", "message"),
    [
        ([], Accept(5)),
        ([Accept(0)], Accept(0)),
        ([Accept(0)], Acknowledge(1)),
        ([Accept(2)], Acknowledge(1)),
        ([], Acknowledge(1)),
        ([], Done()),
        ([Accept(0)], Done()),
        ([Decline(has_snapshot=True)], Accept(0)),
        ([Accept(4), Done()], Done()),
    ],
)
def test_sender_rejects_out_of_sequence_reply(
    before: list[snapshot_transfer.ReceiverMessage], message: snapshot_transfer.ReceiverMessage
) -> None:
    sending = SnapshotSender(offer_of(b"four"))
    for said in before:
        sending.receive(said)
    with pytest.raises(TransferError):
        sending.receive(message)


def test_failed_reply_ends_transfer_with_reason() -> None:
    sending, _ = start_transfer(FILE)
    sending.receive(Failed("damaged"))
    assert (sending.outcome, sending.failure) == (Outcome.FAILED, "damaged")
    assert sending.next_range() is None


def test_reset_discards_completed_transfer() -> None:
    sending, receiving = start_transfer(b"four")
    chunk = next_chunk(sending, b"four")
    assert chunk is not None
    receiving.on_chunk(chunk)
    receiving.on_chunk_written(chunk)
    assert receiving.is_complete
    receiving.reset()
    assert not receiving.is_complete
    assert receiving.on_offer(offer_of(b"four"), wanted=True) == Accept(0)


MESSAGES = [
    offer_of(FILE),
    Chunk(7, 1, b"data"),
    Accept(3),
    Decline(has_snapshot=True),
    Acknowledge(4),
    Done(),
    Failed("why"),
]


def test_transfer_messages_round_trip() -> None:
    for message in MESSAGES[:2]:
        assert snapshot_transfer.decode_from_sender(snapshot_transfer.encode(message)) == message
    for message in MESSAGES[2:]:
        assert snapshot_transfer.decode_from_receiver(snapshot_transfer.encode(message)) == message


def test_transfer_messages_match_released_version_1_bytes() -> None:
    """Except for an appended field, a change to these bytes needs a new version of the peer protocol."""
    of_0_1_0 = (
        f"940194090205939194a26e31a27531a3613a31a3613a329090ce002c04d2ce{zlib.crc32(FILE):08x}"
    )
    of_0_12_0 = of_0_1_0.replace("0205939194", "0205949194").replace("9090ce", "909001ce")
    for released in (of_0_1_0, of_0_12_0):
        assert snapshot_transfer.decode_from_sender(bytes.fromhex(released)) == MESSAGES[0]
    assert [snapshot_transfer.encode(message).hex() for message in MESSAGES] == [
        f"940194090205959194a26e31a27531a3613a31a3613a32909001c0ce002c04d2ce{zlib.crc32(FILE):08x}",
        "94020701c40464617461",
        "920303",
        "9204c3",
        "920504",
        "9106",
        "9207a3776879",
    ]


@pytest.mark.parametrize(
    "message",
    [
        Chunk(0, 0, b""),
        Chunk(0, 0, bytes(CHUNK + 1)),
        Chunk(-1, 0, b"x"),
        Chunk(0, 1 << 32, b"x"),
        replace(offer_of(b""), size=1 << 63),
        replace(offer_of(b""), meta=SnapshotMeta(1, 1, 1, Configuration())),
        Accept(0),
    ],
)
def test_invalid_sender_message_raises_peer_error(message: snapshot_transfer.SenderMessage) -> None:
    with pytest.raises(PeerError):
        snapshot_transfer.decode_from_sender(snapshot_transfer.encode(message))


@given(st.binary(max_size=200))
def test_decoding_arbitrary_bytes_raises_only_peer_error(data: bytes) -> None:
    for decode in (snapshot_transfer.decode_from_sender, snapshot_transfer.decode_from_receiver):
        try:
            decode(data)
        except PeerError:
            pass
