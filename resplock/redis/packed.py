"""Decoders for Redis's compact encodings of small collections: listpack, ziplist and intset.

Pure. Each decoder returns the entries in order, with integers as decimal strings, and raises CommandError for
malformed input. The length fields for backward traversal (after each listpack entry, before each ziplist
entry) are skipped without validation.

Source: the comments in Redis's `listpack.c`, `ziplist.c` and `intset.c`.
"""

from typing import Final

from resplock.errors import CommandError
from resplock.redis.payloads import BAD_FORMAT_ERROR, RdbReader


class _PackedReader(RdbReader):
    """A `RdbReader` with the little-endian integers of the compact encodings."""

    def signed(self, size: int) -> bytes:
        """Read a signed integer of `size` bytes, and return it as a decimal string."""
        return b"%d" % int.from_bytes(self.take(size), "little", signed=True)

    def unsigned(self, size: int) -> int:
        return int.from_bytes(self.take(size), "little")


_END: Final = 0xFF


def decode_listpack(packed: bytes) -> list[bytes]:
    """Decode a listpack. Layout: total bytes, entry count, entries, terminator."""
    reader, entries = _PackedReader(packed), []
    if reader.unsigned(4) != len(packed):
        raise CommandError(BAD_FORMAT_ERROR)
    # Skip the entry count: the terminator ends the loop.
    reader.take(2)
    while (first := reader.number(1)) != _END:
        entries.append(_listpack_entry(reader, first))
    return _check_consumed(reader, entries)


def _listpack_entry(reader: _PackedReader, first: int) -> bytes:
    """Read the entry whose encoding byte is `first`, and skip its trailing length field."""
    size = 1
    if first < 0x80:
        entry = b"%d" % first
    elif first < 0xC0:
        entry = reader.take(first & 0x3F)
        size += len(entry)
    elif first < 0xE0:  # 13 bits, signed
        number = (first & 0x1F) << 8 | reader.number(1)
        entry = b"%d" % (number - 0x2000 if number >= 0x1000 else number)
        size += 1
    elif first in _LISTPACK_INTEGERS:
        entry = reader.signed(_LISTPACK_INTEGERS[first])
        size += _LISTPACK_INTEGERS[first]
    elif first <= 0xF0:
        long = first == 0xF0
        entry = reader.take(reader.unsigned(4) if long else (first & 0x0F) << 8 | reader.number(1))
        size += (4 if long else 1) + len(entry)
    else:
        raise CommandError(BAD_FORMAT_ERROR)
    # The trailing field holds `size` in 7 bits per byte. The thresholds are those of `lpEncodeBacklen`.
    reader.take(1 + (size > 127) + (size >= 2**14 - 1) + (size >= 2**21 - 1))
    return entry


_LISTPACK_INTEGERS: Final = {0xF1: 2, 0xF2: 3, 0xF3: 4, 0xF4: 8}


def decode_ziplist(packed: bytes) -> list[bytes]:
    """Decode a ziplist. Layout: total bytes, offset of the last entry, entry count, entries, terminator."""
    reader, entries = _PackedReader(packed), []
    if reader.unsigned(4) != len(packed):
        raise CommandError(BAD_FORMAT_ERROR)
    # Skip the offset of the last entry and the entry count: the terminator ends the loop.
    reader.take(6)
    while (previous_length := reader.number(1)) != _END:
        # 0xFE means that the previous entry's length follows in four bytes.
        if previous_length == 0xFE:
            reader.take(4)
        entries.append(_ziplist_entry(reader, reader.number(1)))
    return _check_consumed(reader, entries)


def _ziplist_entry(reader: _PackedReader, first: int) -> bytes:
    """Read the entry whose encoding byte is `first`."""
    if first < 0x40:
        return reader.take(first)
    if first < 0x80:
        return reader.take((first & 0x3F) << 8 | reader.number(1))
    if first == 0x80:
        return reader.take(reader.number(4))
    if first in _ZIPLIST_INTEGERS:
        return reader.signed(_ZIPLIST_INTEGERS[first])
    # The integers 0 to 12 are stored in the encoding byte itself.
    if 0xF1 <= first <= 0xFD:
        return b"%d" % (first - 0xF1)
    raise CommandError(BAD_FORMAT_ERROR)


_ZIPLIST_INTEGERS: Final = {0xC0: 2, 0xD0: 4, 0xE0: 8, 0xF0: 3, 0xFE: 1}


def decode_intset(packed: bytes) -> list[bytes]:
    """Decode an intset. Layout: bytes per integer, count, integers."""
    reader = _PackedReader(packed)
    size, count = reader.unsigned(4), reader.unsigned(4)
    if size not in (2, 4, 8) or len(packed) != 8 + size * count:
        raise CommandError(BAD_FORMAT_ERROR)
    return [reader.signed(size) for _ in range(count)]


def _check_consumed(reader: RdbReader, entries: list[bytes]) -> list[bytes]:
    if not reader.is_at_end:
        raise CommandError(BAD_FORMAT_ERROR)
    return entries
