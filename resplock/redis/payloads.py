"""The DUMP and RESTORE payload format: an RDB-encoded body, followed by the RDB version and a CRC-64.

Pure. Redis can read the payloads written here, and this module reads all of Redis's string encodings: raw,
LZF-compressed and integer. The `values` module builds the data types from these strings.

No library is used, because RDB libraries read only whole files, and few checksum libraries have Redis's CRC.

Sources: https://rdb.fnordig.de/file_format.html and Redis's `rdb.c`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from resplock.errors import CommandError
from resplock.limits import ARGUMENT_BYTES_MAX, COLLECTION_BYTES_MAX

STRING: Final = 0
"""The RDB type byte of a string value."""
FUNCTIONS: Final = 0xF5
"""The RDB opcode that precedes each function library."""
_VERSION: Final = 10
"""The RDB version of Redis 7.0. Later Redis releases can also read it."""
_VERSION_BYTES = 2
_CHECKSUM_BYTES = 8
DAMAGED: Final = "Bad data format"
"""Redis's error message for a malformed body."""


def seal(kind: int, values: list[bytes]) -> bytes:
    """Build a payload from strings, each preceded by the type byte `kind`."""
    parts = [b"%c\x80%b%b" % (kind, len(value).to_bytes(4, "big"), value) for value in values]
    return sealed(b"".join(parts))


def unseal(kind: int, payload: bytes) -> list[bytes]:
    """Return the strings in a payload, which must all have the type byte `kind`. Raises CommandError."""
    reader = Reader(opened(payload))
    values = []
    while not reader.is_at_end:
        if reader.number(1) != kind:
            raise CommandError("the payload contains an unexpected value type")
        values.append(reader.string())
    return values


def sealed(body: bytes) -> bytes:
    """Append the RDB version and the checksum to a body."""
    body += _VERSION.to_bytes(_VERSION_BYTES, "little")
    return body + checksum_of(body).to_bytes(_CHECKSUM_BYTES, "little")


def opened(payload: bytes) -> bytes:
    """Verify the checksum of a payload and return its body. Raises CommandError on a mismatch."""
    body, checksum = payload[:-_CHECKSUM_BYTES], payload[-_CHECKSUM_BYTES:]
    if len(body) < _VERSION_BYTES or checksum_of(body) != int.from_bytes(checksum, "little"):
        raise CommandError("DUMP payload version or checksum are wrong")
    return body[:-_VERSION_BYTES]


def written(value: bytes) -> bytes:
    """Encode a string with its length prefix."""
    return written_length(len(value)) + value


def written_length(length: int) -> bytes:
    """Encode a length: in one byte if it is below 64, otherwise in the 32-bit encoding."""
    return bytes([length]) if length < 64 else b"\x80" + length.to_bytes(4, "big")


class Reader:
    """A sequential reader for an RDB body. All read methods raise CommandError on malformed input."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._at = 0
        self._room = UNPACKED_BYTES_MAX

    @property
    def is_at_end(self) -> bool:
        return self._at == len(self._body)

    def take(self, count: int) -> bytes:
        """Read `count` bytes."""
        begin, self._at = self._at, self._at + count
        if self._at > len(self._body):
            raise CommandError(DAMAGED)
        return self._body[begin : self._at]

    def number(self, size: int) -> int:
        """Read a big-endian unsigned integer of `size` bytes."""
        return int.from_bytes(self.take(size), "big")

    def string(self, most: int = ARGUMENT_BYTES_MAX) -> bytes:
        """Read a string in any encoding. A compressed string may expand to at most `most` bytes."""
        first = self.number(1)
        if first < _SPECIAL:
            return self.take(self._length_from(first))
        if first - _SPECIAL < _COMPRESSED:  # an integer of 1, 2 or 4 bytes
            size = 1 << (first - _SPECIAL)
            return b"%d" % int.from_bytes(self.take(size), "little", signed=True)
        if first - _SPECIAL > _COMPRESSED:
            raise CommandError(DAMAGED)
        packed, length = self.length(), self.length()
        self._room -= length
        if length > most or self._room < 0:
            raise CommandError(TOO_LONG)
        return _unpacked(self.take(packed), length)

    def length(self) -> int:
        """Read a length in the 6-, 14-, 32- or 64-bit encoding."""
        return self._length_from(self.number(1))

    def _length_from(self, first: int) -> int:
        match first >> 6:
            case 0:
                return first
            case 1:
                return (first & 0x3F) << 8 | self.number(1)
            case _ if first in _LONG:
                return self.number(_LONG[first])
            case _:
                raise CommandError(DAMAGED)


TOO_LONG: Final = "string exceeds maximum allowed size (proto-max-bulk-len)"
UNPACKED_BYTES_MAX: Final = 2 * COLLECTION_BYTES_MAX
"""The limit on the total decompressed size of a body's strings. It exceeds the largest allowed collection."""


_SPECIAL: Final = 0xC0
_COMPRESSED: Final = 3
_LONG: Final = {0x80: 4, 0x81: 8}


def _unpacked(packed: bytes, length: int) -> bytes:
    """Decompress LZF data (literal runs and back-references) to exactly `length` bytes."""
    found = bytearray()
    source = iter(packed)
    try:
        while len(found) < length:
            control = next(source)
            if control < 0x20:
                found += bytes([next(source) for _ in range(control + 1)])
                continue
            count = (control >> 5) + 2
            if count == 9:
                count += next(source)
            back = ((control & 0x1F) << 8) + next(source) + 1
            if back > len(found):
                break
            again = found[-back:]
            found += (again * (count // back + 1))[:count]
    except StopIteration:
        pass
    if len(found) != length:
        raise CommandError(DAMAGED)
    return bytes(found)


# --- checksum ------------------------------------------------------------------------------------

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5  # CRC-64/REDIS, reflected


def _table() -> Iterator[int]:
    for byte in range(256):
        checksum = byte
        for _ in range(8):
            checksum = (checksum >> 1) ^ (_POLYNOMIAL if checksum & 1 else 0)
        yield checksum


_TABLE: Final = tuple(_table())


def checksum_of(body: bytes) -> int:
    """Return the CRC-64 of a body. Takes about 0.1 microseconds per byte."""
    checksum = 0
    for byte in body:
        checksum = _TABLE[(checksum ^ byte) & 0xFF] ^ (checksum >> 8)
    return checksum
