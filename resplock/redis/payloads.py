"""The DUMP and RESTORE payload format: an RDB-encoded body, followed by the RDB version and a CRC-64.

Pure. Redis can read the payloads written here, and this module reads all of Redis's string encodings: raw,
LZF-compressed and integer. The `rdb_values` module builds the data types from these strings.

No library is used, because RDB libraries read only whole files, and few checksum libraries have Redis's CRC.

Sources: https://rdb.fnordig.de/file_format.html and Redis's `rdb.c`.
"""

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
BAD_FORMAT_ERROR: Final = "Bad data format"
"""Redis's error message for a malformed body."""


def encode_payload(kind: int, values: list[bytes]) -> bytes:
    """Build a payload from strings, each preceded by the type byte `kind`."""
    # 0x80 introduces a 32-bit length.
    parts = [b"%c\x80%b%b" % (kind, len(value).to_bytes(4, "big"), value) for value in values]
    return append_footer(b"".join(parts))


def decode_payload(kind: int, payload: bytes) -> list[bytes]:
    """Return the strings in a payload, which must all have the type byte `kind`. Raises CommandError."""
    reader = RdbReader(strip_footer(payload))
    values = []
    while not reader.is_at_end:
        if reader.number(1) != kind:
            raise CommandError("the payload contains an unexpected value type")
        values.append(reader.string())
    return values


def append_footer(body: bytes) -> bytes:
    """Append the RDB version and the checksum to a body."""
    body += _VERSION.to_bytes(_VERSION_BYTES, "little")
    return body + crc64(body).to_bytes(_CHECKSUM_BYTES, "little")


def strip_footer(payload: bytes) -> bytes:
    """Verify the checksum of a payload and return its body. Raises CommandError on a mismatch."""
    body, checksum = payload[:-_CHECKSUM_BYTES], payload[-_CHECKSUM_BYTES:]
    if len(body) < _VERSION_BYTES or crc64(body) != int.from_bytes(checksum, "little"):
        raise CommandError("DUMP payload version or checksum are wrong")
    return body[:-_VERSION_BYTES]


def encode_string(value: bytes) -> bytes:
    """Encode a string with its length prefix."""
    return encode_length(len(value)) + value


def encode_length(length: int) -> bytes:
    """Encode a length: in one byte if it is below 64, otherwise in the 32-bit encoding."""
    return bytes([length]) if length < 64 else b"\x80" + length.to_bytes(4, "big")


class RdbReader:
    """A sequential reader for an RDB body. All read methods raise CommandError on malformed input."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self._pos = 0
        self._decompress_bytes_left = DECOMPRESSED_BYTES_MAX

    @property
    def is_at_end(self) -> bool:
        return self._pos == len(self._body)

    def take(self, count: int) -> bytes:
        """Read `count` bytes."""
        start, self._pos = self._pos, self._pos + count
        if self._pos > len(self._body):
            raise CommandError(BAD_FORMAT_ERROR)
        return self._body[start : self._pos]

    def number(self, size: int) -> int:
        """Read a big-endian unsigned integer of `size` bytes."""
        return int.from_bytes(self.take(size), "big")

    def string(self, bytes_max: int = ARGUMENT_BYTES_MAX) -> bytes:
        """Read a string in any encoding. A compressed string may expand to at most `bytes_max` bytes."""
        first = self.number(1)
        if first < _SPECIAL_ENCODING:
            return self.take(self._length_from(first))
        if first - _SPECIAL_ENCODING < _LZF_ENCODING:  # an integer of 1, 2 or 4 bytes
            size = 1 << (first - _SPECIAL_ENCODING)
            return b"%d" % int.from_bytes(self.take(size), "little", signed=True)
        if first - _SPECIAL_ENCODING > _LZF_ENCODING:
            raise CommandError(BAD_FORMAT_ERROR)
        packed, length = self.length(), self.length()
        self._decompress_bytes_left -= length
        if length > bytes_max or self._decompress_bytes_left < 0:
            raise CommandError(STRING_TOO_LONG_ERROR)
        return _lzf_decompress(self.take(packed), length)

    def length(self) -> int:
        """Read a length in the 6-, 14-, 32- or 64-bit encoding."""
        return self._length_from(self.number(1))

    def _length_from(self, first: int) -> int:
        match first >> 6:
            case 0:
                return first
            case 1:
                return (first & 0x3F) << 8 | self.number(1)
            case _ if first in _LONG_LENGTH_BYTES:
                return self.number(_LONG_LENGTH_BYTES[first])
            case _:
                raise CommandError(BAD_FORMAT_ERROR)


STRING_TOO_LONG_ERROR: Final = "string exceeds maximum allowed size (proto-max-bulk-len)"
DECOMPRESSED_BYTES_MAX: Final = 2 * COLLECTION_BYTES_MAX
"""The limit on the total decompressed size of a body's strings. It exceeds the largest allowed collection."""


_SPECIAL_ENCODING: Final = 0xC0
_LZF_ENCODING: Final = 3
_LONG_LENGTH_BYTES: Final = {0x80: 4, 0x81: 8}


def _lzf_decompress(packed: bytes, length: int) -> bytes:
    """Decompress LZF data (literal runs and back-references) to exactly `length` bytes."""
    output = bytearray()
    source = iter(packed)
    try:
        while len(output) < length:
            control = next(source)
            # A control byte below 0x20 starts a literal run. Otherwise, its top three bits are a
            # back-reference's length minus 2, where 7 means that another length byte follows.
            if control < 0x20:
                output += bytes([next(source) for _ in range(control + 1)])
                continue
            count = (control >> 5) + 2
            if count == 9:
                count += next(source)
            distance = ((control & 0x1F) << 8) + next(source) + 1
            if distance > len(output):
                break
            # A reference can overlap its own output, which repeats the window.
            window = output[-distance:]
            output += (window * (count // distance + 1))[:count]
    except StopIteration:
        pass  # truncated input, which the length check rejects
    if len(output) != length:
        raise CommandError(BAD_FORMAT_ERROR)
    return bytes(output)


# --- checksum ------------------------------------------------------------------------------------

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5  # CRC-64/REDIS, reflected


def _build_crc_table() -> Iterator[int]:
    for byte in range(256):
        checksum = byte
        for _ in range(8):
            checksum = (checksum >> 1) ^ (_POLYNOMIAL if checksum & 1 else 0)
        yield checksum


_CRC_TABLE: Final = tuple(_build_crc_table())


def crc64(body: bytes) -> int:
    """Return the CRC-64 of a body. Takes about 0.1 microseconds per byte."""
    checksum = 0
    for byte in body:
        checksum = _CRC_TABLE[(checksum ^ byte) & 0xFF] ^ (checksum >> 8)
    return checksum
