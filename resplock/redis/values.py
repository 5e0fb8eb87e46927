"""The RDB encoding of each data type, for DUMP and RESTORE.

Pure. DUMP writes only the plain encodings, which Redis 4.0 and later can read and convert to compact ones.
RESTORE reads every plain or compact encoding of these types that Redis has written since 3.2.

Source: `rdbLoadObject` in Redis's `rdb.c`.
"""

from __future__ import annotations

import math
import struct
from collections.abc import Callable, Iterable
from typing import Final, Literal, NamedTuple, TypeAlias

from resplock.errors import CommandError
from resplock.limits import ARGUMENT_BYTES_MAX, ELEMENTS_MAX
from resplock.operations import CollectionType
from resplock.redis.packed import in_intset, in_listpack, in_ziplist
from resplock.redis.payloads import (
    DAMAGED,
    STRING,
    TOO_LONG,
    UNPACKED_BYTES_MAX,
    Reader,
    opened,
    sealed,
    written,
    written_length,
)


class Value(NamedTuple):
    """A decoded value. `words` is a single string, or the elements as in `RestoreElements.words`."""

    kind: CollectionType | Literal["string"]
    words: tuple[bytes, ...]
    scores: tuple[float, ...] = ()


_LIST, _SET, _OLD_SORTED_SET, _HASH, _SORTED_SET = 1, 2, 3, 4, 5
_QUICKLIST, _QUICKLIST_2 = 14, 18
_PLAIN, _PACKED = 1, 2
"""The container types of a quicklist node."""
_PACKED_FORMS: Final[dict[int, tuple[CollectionType, Callable[[bytes], list[bytes]]]]] = {
    10: ("list", in_ziplist),
    11: ("set", in_intset),
    12: ("zset", in_ziplist),
    13: ("hash", in_ziplist),
    16: ("hash", in_listpack),
    17: ("zset", in_listpack),
    20: ("set", in_listpack),
}
_WRITTEN_AS: Final[dict[CollectionType, int]] = {"list": _LIST, "set": _SET, "hash": _HASH}

Scored: TypeAlias = Iterable[tuple[bytes, float]]


def dump_words(kind: CollectionType, words: Iterable[bytes], count: int) -> bytes:
    """Return the DUMP payload of a list, set or hash with `count` elements."""
    head = bytes([_WRITTEN_AS[kind]]) + written_length(count)
    return sealed(head + b"".join(map(written, words)))


def dump_scores(pairs: Scored, count: int) -> bytes:
    """Return the DUMP payload of a sorted set with `count` members."""
    head = bytes([_SORTED_SET]) + written_length(count)
    parts = [written(member) + struct.pack("<d", score) for member, score in pairs]
    return sealed(head + b"".join(parts))


def value_in(payload: bytes) -> Value:
    """Decode and validate a RESTORE payload. Raises CommandError."""
    reader = Reader(opened(payload))
    value = _value(reader, reader.number(1))
    if not reader.is_at_end or not value.words:
        raise CommandError(DAMAGED)
    if max(map(len, value.words)) > ARGUMENT_BYTES_MAX:
        raise CommandError(TOO_LONG)
    names = value.words[::2] if value.kind == "hash" else value.words
    if value.kind != "list" and len(set(names)) < len(names):
        raise CommandError(DAMAGED)
    return value


def _value(reader: Reader, form: int) -> Value:
    if form == STRING:
        return Value("string", (reader.string(),))
    if form in _PACKED_FORMS:
        kind, words_in = _PACKED_FORMS[form]
        return _paired(kind, words_in(reader.string(UNPACKED_BYTES_MAX)))
    if form in (_QUICKLIST, _QUICKLIST_2):
        return Value("list", tuple(_quicklist(reader, form)))
    if not _LIST <= form <= _SORTED_SET:
        raise CommandError(DAMAGED)  # a stream or a module type
    count = reader.length()
    if count > ELEMENTS_MAX:
        raise CommandError(f"a key has at most {ELEMENTS_MAX} elements")
    if form in (_SORTED_SET, _OLD_SORTED_SET):
        read = _binary_score if form == _SORTED_SET else _written_score
        pairs = [(reader.string(), read(reader)) for _ in range(count)]
        return _scored([member for member, _ in pairs], [score for _, score in pairs])
    words = tuple([reader.string() for _ in range(count * (2 if form == _HASH else 1))])
    return Value("hash" if form == _HASH else "set" if form == _SET else "list", words)


def _quicklist(reader: Reader, form: int) -> list[bytes]:
    """Read a quicklist. Each node is a ziplist or, in version 2, a listpack or a single plain item."""
    items: list[bytes] = []
    for _ in range(reader.length()):
        shape = reader.length() if form == _QUICKLIST_2 else _PACKED
        if shape not in (_PLAIN, _PACKED):
            raise CommandError(DAMAGED)
        part = reader.string(UNPACKED_BYTES_MAX)
        if shape == _PLAIN:
            items.append(part)
        else:
            items += in_listpack(part) if form == _QUICKLIST_2 else in_ziplist(part)
    return items


def _paired(kind: CollectionType, words: list[bytes]) -> Value:
    """Build a value from the entries of a compact encoding, in which scores are strings too."""
    if kind in ("list", "set"):
        return Value(kind, tuple(words))
    if len(words) % 2:
        raise CommandError(DAMAGED)
    if kind == "hash":
        return Value(kind, tuple(words))
    try:
        return _scored(words[::2], [float(word) for word in words[1::2]])
    except ValueError:
        raise CommandError(DAMAGED) from None


def _binary_score(reader: Reader) -> float:
    score: float = struct.unpack("<d", reader.take(8))[0]
    return score


def _written_score(reader: Reader) -> float:
    length = reader.number(1)
    if length in _SPECIAL_SCORES:
        return _SPECIAL_SCORES[length]
    try:
        return float(reader.take(length))
    except ValueError:
        raise CommandError(DAMAGED) from None


_SPECIAL_SCORES: Final = {253: math.nan, 254: math.inf, 255: -math.inf}


def _scored(members: list[bytes], scores: list[float]) -> Value:
    if any(map(math.isnan, scores)):
        raise CommandError(DAMAGED)
    return Value("zset", tuple(members), tuple(scores))
