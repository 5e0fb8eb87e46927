"""Encode and decode the commands of a log entry.

Pure. See the package docstring for the encoding rules.
"""

from typing import Any, Final

import msgspec

from resplock.operations.senders import Senders
from resplock.operations.transactions import Operation

_encode: Final = msgspec.msgpack.Encoder().encode
_decoder: Final = msgspec.msgpack.Decoder(list[Operation | Senders])


def encode_batch(operations: list[Operation], senders: Senders | None = None) -> bytes:
    """Encode an entry's commands. `senders` requires feature level RELEASE_0_4."""
    return _encode(operations if senders is None else [*operations, senders])


def decode_batch(payload: bytes) -> list[Operation]:
    """Decode an entry's commands. Raises msgspec.DecodeError."""
    return decode_batch_with_senders(payload)[0]


def decode_batch_with_senders(payload: bytes) -> tuple[list[Operation], Senders | None]:
    """Decode an entry's commands and their senders, if recorded. Raises msgspec.DecodeError."""
    decoded: list[Any] = _decoder.decode(payload)
    senders = decoded.pop() if decoded and type(decoded[-1]) is Senders else None
    return decoded, senders
