"""The wire encoding of Raft messages.

Pure. `decode` returns a message whose integers are in range and whose entries are contiguous, or raises
PeerError. The core can therefore rely on a message's structure, but never on its content: a peer may be
lagging, partitioned, restarted or faulty.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from resplock import limits
from resplock.raft import messages
from resplock.raft.configurations import is_well_formed
from resplock.raft.entries import EntryKind, configuration_of, skipped_range_of
from resplock.raft.messages import AppendRequest, Message, PeerError

_encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final[Callable[[bytes | bytearray], Message]] = msgspec.msgpack.Decoder(Message).decode


def encode(message: Message) -> bytes:
    """Encode a message, without framing."""
    return _encode(message)


def decode(data: bytes | bytearray) -> Message:
    """Decode a message from a peer. Raises PeerError."""
    if len(data) > messages.MESSAGE_BYTES_MAX:
        raise PeerError(
            f"message too large: {len(data)} bytes, at most {messages.MESSAGE_BYTES_MAX} are allowed"
        )
    try:
        message = _decode(data)
        if type(message) is AppendRequest:
            _check_sequence(message)
    # msgspec's errors and UnicodeDecodeError are ValueErrors.
    except (ValueError, RecursionError) as error:
        raise PeerError(f"not a Raft message: {error}") from error
    return message


def _check_sequence(message: AppendRequest) -> None:
    """Raise PeerError if indexes have gaps, terms or timestamps decrease, or an entry is malformed."""
    last, term, stamp_ms = message.prev_index, message.prev_term, 0
    for entry in message.entries:
        if entry.first != last + 1 or entry.last < entry.first:
            raise PeerError(
                f"an entry covers {entry.first}..{entry.last}, but the previous one ends at {last}"
            )
        if entry.last - entry.first >= limits.BATCH_COMMANDS_MAX:
            raise PeerError(f"an entry covers {entry.first}..{entry.last}: too many commands")
        if not max(term, 1) <= entry.term <= message.term:
            raise PeerError(
                f"an entry of term {entry.term} follows one of term {term}, in a message of term "
                f"{message.term}"
            )
        if entry.stamp_ms < stamp_ms:
            raise PeerError(
                f"an entry's timestamp {entry.stamp_ms} is before the previous one, {stamp_ms}"
            )
        if entry.kind is not EntryKind.BATCH and entry.last != entry.first:
            raise PeerError(f"a {entry.kind.name} entry covers several indexes")
        if entry.kind is EntryKind.CONFIG and not is_well_formed(configuration_of(entry)):
            raise PeerError(f"the configuration at index {entry.first} is malformed")
        if entry.kind is EntryKind.SKIP:
            skipped = skipped_range_of(entry)
            if not 0 < skipped.first <= skipped.last < entry.first:
                raise PeerError(
                    f"the entry at index {entry.first} skips an invalid range, "
                    f"{skipped.first}..{skipped.last}"
                )
        last, term, stamp_ms = entry.last, entry.term, entry.stamp_ms
