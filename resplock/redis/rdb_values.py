"""The RDB encoding of each data type, for DUMP and RESTORE.

Pure. DUMP writes only the plain encodings, which Redis 4.0 and later can read and convert to compact ones.
RESTORE reads every plain or compact encoding of these types that Redis has written since 3.2.

Source: `rdbLoadObject` in Redis's `rdb.c`.
"""

import math
import struct
from collections.abc import Callable, Iterable
from typing import Final, Literal, NamedTuple

from resplock.errors import CommandError
from resplock.limits import ARGUMENT_BYTES_MAX, ELEMENTS_MAX
from resplock.operations import CollectionType
from resplock.redis.packed import decode_intset, decode_listpack, decode_ziplist
from resplock.redis.payloads import (
    BAD_FORMAT_ERROR,
    DECOMPRESSED_BYTES_MAX,
    STRING,
    STRING_TOO_LONG_ERROR,
    RdbReader,
    append_footer,
    encode_length,
    encode_string,
    strip_footer,
)


class RdbValue(NamedTuple):
    """A decoded value. `words` is a single string, or the elements as in `RestoreCollection.words`."""

    kind: CollectionType | Literal["string"]
    words: tuple[bytes, ...]
    scores: tuple[float, ...] = ()


_LIST, _SET, _OLD_SORTED_SET, _HASH, _SORTED_SET = 1, 2, 3, 4, 5
_QUICKLIST, _QUICKLIST_2 = 14, 18
_PLAIN, _PACKED = 1, 2
"""The container types of a quicklist node."""
_COMPACT_ENCODINGS: Final[dict[int, tuple[CollectionType, Callable[[bytes], list[bytes]]]]] = {
    10: ("list", decode_ziplist),
    11: ("set", decode_intset),
    12: ("zset", decode_ziplist),
    13: ("hash", decode_ziplist),
    16: ("hash", decode_listpack),
    17: ("zset", decode_listpack),
    20: ("set", decode_listpack),
}
_RDB_TYPES: Final[dict[CollectionType, int]] = {"list": _LIST, "set": _SET, "hash": _HASH}

type ScoredMembers = Iterable[tuple[bytes, float]]


def dump_words(kind: CollectionType, words: Iterable[bytes], count: int) -> bytes:
    """Return the DUMP payload of a list, set or hash with `count` elements."""
    head = bytes([_RDB_TYPES[kind]]) + encode_length(count)
    return append_footer(head + b"".join(map(encode_string, words)))


def dump_sorted_set(pairs: ScoredMembers, count: int) -> bytes:
    """Return the DUMP payload of a sorted set with `count` members."""
    head = bytes([_SORTED_SET]) + encode_length(count)
    parts = [encode_string(member) + struct.pack("<d", score) for member, score in pairs]
    return append_footer(head + b"".join(parts))


def decode_value(payload: bytes) -> RdbValue:
    """Decode and validate a RESTORE payload. Raises CommandError."""
    reader = RdbReader(strip_footer(payload))
    value = _read_value(reader, reader.number(1))
    # An empty collection cannot exist as a key.
    if not reader.is_at_end or not value.words:
        raise CommandError(BAD_FORMAT_ERROR)
    if max(map(len, value.words)) > ARGUMENT_BYTES_MAX:
        raise CommandError(STRING_TOO_LONG_ERROR)
    # Only a list may contain duplicates. In a hash, the field names must be unique.
    names = value.words[::2] if value.kind == "hash" else value.words
    if value.kind != "list" and len(set(names)) < len(names):
        raise CommandError(BAD_FORMAT_ERROR)
    return value


def _read_value(reader: RdbReader, rdb_type: int) -> RdbValue:
    if rdb_type == STRING:
        return RdbValue("string", (reader.string(),))
    if rdb_type in _COMPACT_ENCODINGS:
        kind, decode = _COMPACT_ENCODINGS[rdb_type]
        return _from_entries(kind, decode(reader.string(DECOMPRESSED_BYTES_MAX)))
    if rdb_type in (_QUICKLIST, _QUICKLIST_2):
        return RdbValue("list", tuple(_read_quicklist(reader, rdb_type)))
    if not _LIST <= rdb_type <= _SORTED_SET:
        raise CommandError(BAD_FORMAT_ERROR)  # a stream or a module type
    count = reader.length()
    if count > ELEMENTS_MAX:
        raise CommandError(f"a key has at most {ELEMENTS_MAX} elements")
    if rdb_type in (_SORTED_SET, _OLD_SORTED_SET):
        read = _read_binary_score if rdb_type == _SORTED_SET else _read_text_score
        pairs = [(reader.string(), read(reader)) for _ in range(count)]
        return _sorted_set_value([member for member, _ in pairs], [score for _, score in pairs])
    words = tuple([reader.string() for _ in range(count * (2 if rdb_type == _HASH else 1))])
    return RdbValue("hash" if rdb_type == _HASH else "set" if rdb_type == _SET else "list", words)


def _read_quicklist(reader: RdbReader, rdb_type: int) -> list[bytes]:
    """Read a quicklist. Each node is a ziplist or, in version 2, a listpack or a single plain item."""
    items: list[bytes] = []
    for _ in range(reader.length()):
        container = reader.length() if rdb_type == _QUICKLIST_2 else _PACKED
        if container not in (_PLAIN, _PACKED):
            raise CommandError(BAD_FORMAT_ERROR)
        part = reader.string(DECOMPRESSED_BYTES_MAX)
        if container == _PLAIN:
            items.append(part)
        else:
            items += decode_listpack(part) if rdb_type == _QUICKLIST_2 else decode_ziplist(part)
    return items


def _from_entries(kind: CollectionType, words: list[bytes]) -> RdbValue:
    """Build a value from the entries of a compact encoding, in which scores are strings too."""
    if kind in ("list", "set"):
        return RdbValue(kind, tuple(words))
    if len(words) % 2:
        raise CommandError(BAD_FORMAT_ERROR)
    if kind == "hash":
        return RdbValue(kind, tuple(words))
    try:
        return _sorted_set_value(words[::2], [float(word) for word in words[1::2]])
    except ValueError:
        raise CommandError(BAD_FORMAT_ERROR) from None


def _read_binary_score(reader: RdbReader) -> float:
    score: float = struct.unpack("<d", reader.take(8))[0]
    return score


def _read_text_score(reader: RdbReader) -> float:
    length = reader.number(1)
    if length in _SPECIAL_SCORES:
        return _SPECIAL_SCORES[length]
    try:
        return float(reader.take(length))
    except ValueError:
        raise CommandError(BAD_FORMAT_ERROR) from None


_SPECIAL_SCORES: Final = {253: math.nan, 254: math.inf, 255: -math.inf}
"""The length bytes that stand for a score themselves, with no text after them."""


def _sorted_set_value(members: list[bytes], scores: list[float]) -> RdbValue:
    if any(map(math.isnan, scores)):
        raise CommandError(BAD_FORMAT_ERROR)
    return RdbValue("zset", tuple(members), tuple(scores))
