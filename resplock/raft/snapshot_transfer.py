"""The protocol for sending a snapshot file in chunks, and resuming after a broken connection.

Pure. The sender offers a file, and the receiver replies with the offset to start at. Chunks follow in a
sliding window. Finally, the receiver reports the outcome:

    Offer  ->                       log position, size, and a CRC that identifies the file
           <-  Accept | Decline     the offset to start at, or a rejection
    Chunk  ->
           <-  Acknowledge          the offset written so far
           <-  Done | Failed        whether the file was verified, synced and loaded

A broken connection ends the attempt and its `SnapshotSender`. `SnapshotReceiver` persists across attempts, so
the transfer resumes if the same file is offered again. The runtime reads, writes, verifies and renames the
files.
"""

import enum
import zlib
from typing import Annotated

import msgspec
from msgspec import Meta

from resplock.errors import ResplockError
from resplock.limits import SNAPSHOT_CHUNK_BYTES_MAX, SNAPSHOT_WINDOW_BYTES
from resplock.raft.configurations import is_well_formed
from resplock.raft.entries import SnapshotMeta
from resplock.raft.messages import PeerError
from resplock.types import Natural

FRAME_BYTES_MAX = SNAPSHOT_CHUNK_BYTES_MAX + 64 * 1024
"""Maximum size of a message: a chunk, or an offer with a large configuration."""

_Crc = Annotated[int, Meta(ge=0, lt=1 << 32)]
_Data = Annotated[bytes, Meta(min_length=1, max_length=SNAPSHOT_CHUNK_BYTES_MAX)]
_Text = Annotated[str, Meta(max_length=1000)]


class TransferError(ResplockError):
    """The peer violated the transfer protocol, or a chunk was corrupted in transit."""


class Offer(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Offers a snapshot file. Two offers refer to the same file if and only if they are equal."""

    meta: SnapshotMeta
    size: Natural
    crc: _Crc


class Chunk(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A part of the file, starting at `offset`."""

    offset: Natural
    crc: _Crc
    data: _Data


class Accept(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Requests the file from `offset` on. The receiver already has the earlier bytes."""

    offset: Natural


class Decline(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Declines the file: the receiver already has that state (`has_snapshot`), or is getting a newer one."""

    has_snapshot: bool


class Acknowledge(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Reports that the file is written up to `offset`."""

    offset: Natural


class Done(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Reports that the snapshot is durable on the receiver."""


class Failed(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Reports that the receiver could not use the file."""

    text: _Text


SenderMessage = Offer | Chunk
ReceiverMessage = Accept | Decline | Acknowledge | Done | Failed


def encode(message: SenderMessage | ReceiverMessage) -> bytes:
    """Encode a message, without framing."""
    return _encoder.encode(message)


def decode_from_sender(data: bytes | bytearray | memoryview) -> SenderMessage:
    """Decode a message from a sender. Raises PeerError."""
    try:
        message = _sender_decoder.decode(data)
    except (ValueError, RecursionError) as error:
        raise PeerError(f"invalid message from the snapshot sender: {error}") from error
    if isinstance(message, Offer) and not is_well_formed(message.meta.configuration):
        raise PeerError("the snapshot's configuration is malformed")
    return message


def decode_from_receiver(data: bytes | bytearray | memoryview) -> ReceiverMessage:
    """Decode a message from a receiver. Raises PeerError."""
    try:
        return _receiver_decoder.decode(data)
    except (ValueError, RecursionError) as error:
        raise PeerError(f"invalid message from the snapshot receiver: {error}") from error


class Outcome(enum.Enum):
    """The outcome of an attempt."""

    DONE = "done"
    """The receiver has this snapshot, or already had a newer one."""
    DECLINED = "declined"
    FAILED = "failed"


class SnapshotSender:
    """One attempt to send a file. The runtime sends `offer`, and then the ranges from `next_range`."""

    def __init__(self, offer: Offer, window_bytes: int = SNAPSHOT_WINDOW_BYTES) -> None:
        self.offer = offer
        self.outcome: Outcome | None = None
        self.failure = ""
        self.acknowledged = 0
        """The offset up to which the receiver has the file."""
        self._window_bytes = window_bytes
        self._sent = 0
        self._accepted = False

    @property
    def is_sent(self) -> bool:
        """Whether the receiver has acknowledged the whole file. It may still be verifying it."""
        return self._accepted and self.acknowledged == self.offer.size

    def receive(self, message: ReceiverMessage) -> None:
        """Process a message from the receiver. Raises TransferError on a protocol violation."""
        if self.outcome is not None:
            raise TransferError("the transfer has already ended")
        match message:
            case Accept(offset):
                if self._accepted or offset > self.offer.size:
                    raise TransferError(
                        f"the offer was accepted twice, or at an offset ({offset}) past the end of the "
                        "file"
                    )
                self._accepted = True
                self._sent = self.acknowledged = offset
            case Decline(has_it):
                self.outcome = Outcome.DONE if has_it else Outcome.DECLINED
            case Acknowledge(offset):
                if not self.acknowledged <= offset <= self._sent:
                    raise TransferError(
                        f"invalid acknowledgment of offset {offset}: {self._sent} bytes were sent"
                    )
                self.acknowledged = offset
            case Done():
                if not self.is_sent:
                    raise TransferError("the receiver confirmed the file before all of it was sent")
                self.outcome = Outcome.DONE
            case Failed(text):
                self.outcome, self.failure = Outcome.FAILED, text

    def next_range(self) -> tuple[int, int] | None:
        """Return the offset and length of the next chunk to send.

        Return None before the offer is accepted, while the window is full, and after the last chunk.
        """
        if not self._accepted or self.outcome is not None:
            return None
        length = min(self.offer.size - self._sent, SNAPSHOT_CHUNK_BYTES_MAX)
        if length == 0 or self._sent + length > self.acknowledged + self._window_bytes:
            return None
        return self._sent, length

    def chunk(self, offset: int, data: bytes) -> Chunk:
        """Return the message for the range from `next_range`, and count it as sent."""
        assert offset == self._sent
        self._sent += len(data)
        return Chunk(offset, zlib.crc32(data), data)


class SnapshotReceiver:
    """The receiver's progress on a snapshot file, kept across attempts."""

    def __init__(self) -> None:
        self.offer: Offer | None = None
        self.offset = 0
        """The offset up to which the runtime has written the file."""
        self._received = 0
        """The offset up to which chunks have arrived. It is ahead of `offset` until they are written."""
        self._has_progressed = False
        """Whether the current transfer has made progress since an older offer was last declined."""

    @property
    def is_complete(self) -> bool:
        """Whether the whole file is written and ready to be verified."""
        return self.offer is not None and self.offset == self.offer.size

    def on_offer(self, offer: Offer, wanted: bool) -> Accept | Decline:
        """Return the reply to an offer.

        wanted: whether the snapshot is newer than this server's state.

        An offer of the same file resumes the transfer. A newer file replaces the current one: the offset is
        then 0, and the runtime must discard the partial file. An older file is declined while the current
        transfer makes progress, but accepted if it stalls, because the newer file's sender may be gone
        permanently.
        """
        if not wanted:
            return Decline(has_snapshot=True)
        is_older = self.offer is not None and offer.meta.index < self.offer.meta.index
        if is_older and self._has_progressed:
            self._has_progressed = False
            return Decline(has_snapshot=False)
        if offer != self.offer:
            self.offer, self.offset = offer, 0
        self._received = self.offset
        self._has_progressed = True
        return Accept(self.offset)

    def on_chunk(self, chunk: Chunk) -> None:
        """Validate a received chunk before the runtime writes it. Raises TransferError."""
        if self.offer is None:
            raise TransferError("received a chunk of a snapshot that was not offered")
        if chunk.offset != self._received or chunk.offset + len(chunk.data) > self.offer.size:
            raise TransferError(
                f"unexpected chunk at offset {chunk.offset}: the next offset is {self._received}"
            )
        if zlib.crc32(chunk.data) != chunk.crc:
            raise TransferError(f"the chunk at {chunk.offset} does not match its checksum")
        self._received += len(chunk.data)

    def on_chunk_written(self, chunk: Chunk) -> Acknowledge:
        """Record that a chunk was written, and return its acknowledgment."""
        assert chunk.offset == self.offset
        self.offset += len(chunk.data)
        self._has_progressed = True
        return Acknowledge(self.offset)

    def reset(self) -> None:
        """Forget the current file, after it was installed or discarded."""
        self.offer = None
        self.offset = self._received = 0


_encoder = msgspec.msgpack.Encoder()
_sender_decoder: msgspec.msgpack.Decoder[SenderMessage] = msgspec.msgpack.Decoder(SenderMessage)
_receiver_decoder: msgspec.msgpack.Decoder[ReceiverMessage] = msgspec.msgpack.Decoder(
    ReceiverMessage
)
