"""The format of the log's keys and values in RocksDB.

Pure. This is a durable format, and every value contains its format version. A release that changes the body
must use a new version, and must still read the old ones.

    key of an entry        b"e" + its LAST index, 8 bytes, big endian
    key of the hard state  b"h"
    value                  format, 1 byte | CRC32, 4 bytes, big endian | body
                           The CRC covers the key, the format byte and the body.
    body of an entry       format 2: salt, 8 bytes | msgpack [term of the previous entry, Entry], scrambled
                           format 1: the same, without salt and scrambling
    body of the hard state format 1: msgpack HardState

An entry is keyed by its last index, so one seek finds the entry that covers an index: it has the first key at
or after that index. The previous entry's term chains the records. By Raft's Log Matching Property, (index,
term) identifies an entry, so a record with the right previous index and term follows the right entry, and a
batch missing from the middle is always detected.

Clients control most of an entry's bytes, which must never appear verbatim in RocksDB's write-ahead log (WAL).
WAL files are recycled (see `rocks`), so old bytes can follow the end of the WAL, and after a crash a value
that looks like a WAL record would be replayed as one. Entries are therefore scrambled with a byte
substitution that is derived from a secret random salt (`Scrambler`).
"""

import hashlib
import struct
from functools import lru_cache
from typing import Final, NamedTuple, final
from zlib import crc32

import msgspec

from resplock.errors import CorruptLog, UnsupportedFormat
from resplock.raft.entries import Entry, HardState
from resplock.types import Natural

FORMAT = 2
"""The newest format."""
SALT_BYTES = 8
HARD_STATE_KEY = b"h"
ENTRIES_START = b"e"
ENTRIES_END = b"f"
"""The exclusive upper bound of entry keys: ENTRIES_START <= key < ENTRIES_END."""

_HEADER_BYTES = 5
_CRC_BYTES: Final = 4
_FORMAT_1: Final = b"\1"
_FORMAT_2: Final = b"\2"
_ALL_BYTES = bytes(range(256))
_SALT_CACHE_SIZE = 64
"""The number of cached salts. A log has one salt per process that has written to it."""


class Record(NamedTuple):
    """A stored entry. `previous_term` is 0 for the first entry of a log."""

    previous_term: int
    entry: Entry


_encode: Final = msgspec.msgpack.Encoder().encode
_pack_entry_header: Final = struct.Struct(f">cI{SALT_BYTES}s").pack
_record_decoder = msgspec.msgpack.Decoder(tuple[Natural, Entry])
_hard_state_decoder = msgspec.msgpack.Decoder(HardState)


def entry_key(last: int) -> bytes:
    """Return the key of the entry that ends at `last`. A seek to it finds the entry that covers `last`."""
    return b"e" + last.to_bytes(8, "big")


@final
class Scrambler:
    """The byte substitution that scrambles the entries written by one process."""

    __slots__ = ("head", "salt", "table")

    def __init__(self, salt: bytes) -> None:
        """Derive the substitution from `salt`, which must be SALT_BYTES random bytes."""
        assert len(salt) == SALT_BYTES
        self.salt = salt
        self.head = _FORMAT_2 + salt
        """The format byte and salt, which the checksum covers along with the key and the scrambled body."""
        self.table = _permutation(salt)


def _permutation(salt: bytes) -> bytes:
    """Return all 256 byte values in an order derived from the salt."""
    return bytes(sorted(_ALL_BYTES, key=lambda byte: hashlib.sha256(salt + bytes([byte])).digest()))


@lru_cache(maxsize=_SALT_CACHE_SIZE)
def _inverse_permutation(salt: bytes) -> bytes:
    return bytes.maketrans(_permutation(salt), _ALL_BYTES)


def _add_checksum(key: bytes, format_byte: bytes, body: bytes) -> bytes:
    crc = crc32(body, crc32(key + format_byte))
    return b"".join((format_byte, crc.to_bytes(_CRC_BYTES, "big"), body))


def _verify_checksum(key: bytes, value: bytes, what: str) -> memoryview:
    """Check a value's checksum and format, and return its body. what: names the record in errors."""
    view = memoryview(value)
    body = view[_HEADER_BYTES:]
    crc = crc32(body, crc32(key + value[:1]))
    if len(value) < _HEADER_BYTES or crc.to_bytes(_CRC_BYTES, "big") != view[1:5]:
        raise CorruptLog(f"{what} does not match its checksum")
    if value[0] > FORMAT:
        raise UnsupportedFormat(
            f"{what} has format {value[0]}, but this release supports only formats up to {FORMAT}"
        )
    return body


def encode_entry(entry: Entry, previous_term: int, scrambler: Scrambler) -> tuple[bytes, bytes]:
    """Return the key and the value of an entry."""
    key = entry_key(entry.last)
    body = _encode((previous_term, entry)).translate(scrambler.table)
    crc = crc32(key + scrambler.head + body)  # the copy costs less than a second call
    return key, _pack_entry_header(_FORMAT_2, crc, scrambler.salt) + body


def decode_entry(key: bytes, value: bytes) -> Record:
    """Decode the record under `key`.

    Raises CorruptLog or UnsupportedFormat, to which the caller adds the path.
    """
    what = f"the record of the entry that ends at index {int.from_bytes(key[1:], 'big')}"
    body = _verify_checksum(key, value, what)
    if value[0] > 1:  # format 1 is not scrambled
        salt = bytes(body[:SALT_BYTES])
        body = memoryview(bytes(body[SALT_BYTES:]).translate(_inverse_permutation(salt)))
    try:
        record = Record(*_record_decoder.decode(body))
    except msgspec.MsgspecError as error:
        raise CorruptLog(f"{what} cannot be decoded: {error}") from error
    entry = record.entry
    if key != entry_key(entry.last) or entry.first > entry.last:
        raise CorruptLog(f"{what} has the wrong key, {key.hex()}")
    return record


def encode_hard_state(hard_state: HardState) -> bytes:
    """Return the value under HARD_STATE_KEY."""
    return _add_checksum(HARD_STATE_KEY, _FORMAT_1, _encode(hard_state))


def decode_hard_state(value: bytes) -> HardState:
    """Decode the hard state. Raises CorruptLog or UnsupportedFormat, to which the caller adds the path."""
    what = "the term and vote record"
    try:
        return _hard_state_decoder.decode(_verify_checksum(HARD_STATE_KEY, value, what))
    except msgspec.MsgspecError as error:
        raise CorruptLog(f"{what} cannot be decoded: {error}") from error
