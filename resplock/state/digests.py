"""Digests of the state machine, which nodes compare to detect divergence.

Pure. A digest covers the logical state, not its encoding. A later release may append a field to a record, so
trailing fields with default values are omitted. Counters and mean hold times are omitted because only advice
depends on them, and client descriptions (`by`) because nothing depends on them.

Each key has its own digest. Keys are hashed into BUCKETS buckets, and a bucket's digest is the XOR of its
keys' digests. To identify diverged keys, nodes need to list only the buckets that differ.

Invariant: replicas that have applied the same entries have the same digests, whether or not they were
restored from a snapshot.
"""

from __future__ import annotations

from array import array
from binascii import crc32
from collections.abc import Iterable, Iterator, Sequence
from hashlib import blake2b
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from resplock import limits
from resplock.operations import Advice
from resplock.state.chunks import TITLES, AnswersChunk, MeansChunk, ScriptClockChunk, UsersChunk
from resplock.state.collections import Collection
from resplock.state.frozen_table import FrozenTable
from resplock.state.hold_index import HoldIndex
from resplock.state.records import Hold, Lock, Place
from resplock.state.table import LockTable
from resplock.types import LockName

VERSION: Final = 1
"""The digest version. Increment it if the same state gets a new digest. Only equal versions are compared."""
BUCKETS: Final = 4096
DIGEST_BYTES: Final = 7
"""The digest size. Seven bytes fit in an unboxed integer in the compiled build."""

_encode = msgspec.msgpack.Encoder().encode
_PIECE: Final = 256
"""The number of records to hash per step, about 0.5 ms of work."""


class TableDigest:
    """Incrementally computes the digests of the state at construction time. Call `step` until it is done."""

    __slots__ = ("_content", "_listed_bytes", "_steps", "buckets", "keys", "others")

    def __init__(self, table: LockTable, listed: Sequence[int] = ()) -> None:
        """Freeze the state. listed: the buckets for which to collect per-key digests in `keys`."""
        self.buckets = [0] * BUCKETS
        self.others: dict[str, bytes] = {}
        """The digests of the state other than keys, by title (see `chunks.TITLES`)."""
        self.keys: dict[int, dict[LockName, int]] = {bucket: {} for bucket in listed}
        """The per-key digests of the listed buckets. Buckets are dropped above
        limits.COMPARED_KEYS_BYTES_MAX.
        """
        self._listed_bytes = 0
        self._content = FrozenTable(table)
        self._steps = self._digested(self._content)

    def step(self) -> bool:
        """Hash the next piece, and return whether more work remains."""
        return next(self._steps, False)

    def close(self) -> None:
        """Abort the computation, and release the frozen state."""
        self._content.close()

    def _digested(self, content: FrozenTable) -> Iterator[bool]:
        while (locks := content.locks.next_slot()) is not None:
            count = 0
            for name, lock in locks:
                holds = 1 if lock.extra is None else max(len(lock.holds) + len(lock.spent), 1)
                if holds > _PIECE:
                    yield from self._add_in_pieces(name, lock)
                else:
                    self._add(name, _of_lock(name, lock))
                count += holds
                if count >= _PIECE:
                    count = 0
                    yield True
            yield True
        while (collections := content.collections.next_slot()) is not None:
            for name, collection in collections:
                digest = blake2b(_encode((name, collection.mode)), digest_size=DIGEST_BYTES)
                for piece in _pieces_of(collection):
                    digest.update(_encode(piece))
                    yield True
                self._add(name, digest.digest())
        others: dict[str, list[Any]] = {
            "versions and times": [
                (content.feature_level, content.clock_ms, content.unix_offset_ms),
                content.last_version,
            ],
            TITLES[ScriptClockChunk]: [content.script_clock],
            TITLES[UsersChunk]: [content.users_changed_at, *content.users],
        }
        for kind, records in content.lists.items():
            if kind is not MeansChunk:
                others[TITLES[kind]] = records
        for title, records in others.items():
            digest = blake2b(digest_size=DIGEST_BYTES)
            for count, record in enumerate(records, 1):
                digest.update(_encode(meaning(record)))
                if count % _PIECE == 0:
                    yield True
            self.others[title] = digest.digest()
        digest = blake2b(digest_size=DIGEST_BYTES)
        while (answers := content.answers.next_slot()) is not None:
            for _, answer in answers:
                digest.update(_encode(meaning(answer)))
            yield True
        self.others[TITLES[AnswersChunk]] = digest.digest()

    def _add_in_pieces(self, name: LockName, lock: Lock) -> Iterator[bool]:
        """Add the same digest as `_of_lock`, but incrementally, for a lock with many holds."""
        holds: list[msgspec.Raw] = []
        spent: list[msgspec.Raw] = []
        yield from _encode_in_pieces(lock.holds, holds)
        yield from _encode_in_pieces(lock.spent, spent)
        extra = lock.extra and replace(lock.extra, spent=_joined(spent))
        self._add(name, _of_lock(name, replace(lock, holds=_joined(holds), extra=extra)))

    def _add(self, name: LockName, digest: bytes) -> None:
        """XOR the digest of a key's lock or elements into its bucket."""
        bucket, number = crc32(name) % BUCKETS, int.from_bytes(digest, "big")
        self.buckets[bucket] ^= number
        listed = self.keys.get(bucket)
        if listed is None:
            return
        if name not in listed:
            self._listed_bytes += len(name) + DIGEST_BYTES
        listed[name] = listed.get(name, 0) ^ number
        while self._listed_bytes > limits.COMPARED_KEYS_BYTES_MAX:
            _, dropped = self.keys.popitem()
            self._listed_bytes -= sum(map(len, dropped)) + DIGEST_BYTES * len(dropped)


def _of_lock(name: LockName, lock: Lock) -> bytes:
    """Return the digest of a lock, with a fast path for plain locks."""
    if lock.extra is None:
        hold = lock.holds[0]
        encoded = _encode(
            (
                name,
                hold.owner,
                hold.version,
                hold.deadline_ms,
                hold.ttl_ms,
                hold.acquired_ms,
                hold.acquired_at,
                hold.modified_at,
                hold.metadata,
            )
        )
    else:
        encoded = _encode((name, meaning(lock)))
    return blake2b(encoded, digest_size=DIGEST_BYTES).digest()


def _encode_in_pieces(records: Iterable[Any], encoded: list[msgspec.Raw]) -> Iterator[bool]:
    """Append the encoded `meaning` of each record to `encoded`, and yield after each piece."""
    for record in records:
        encoded.append(msgspec.Raw(_encode(meaning(record))))
        if len(encoded) % _PIECE == 0:
            yield True


def _joined(encoded: list[msgspec.Raw]) -> Any:
    """Join encoded records into one array that `meaning` passes through, or return the default `()`."""
    return msgspec.Raw(_encode(encoded)) if encoded else ()


def _pieces_of(collection: Collection) -> Iterator[Iterable[Any]]:
    """Yield a collection's items or elements in batches."""
    items, elements = collection.items, list(collection.elements.items())
    for begin in range(0, len(items), _PIECE):
        yield items[begin : begin + _PIECE]
    for begin in range(0, len(elements), _PIECE):
        yield [
            (name, each.value, each.version, each.acquired_at)
            for name, each in elements[begin : begin + _PIECE]
        ]


def meaning(value: Any) -> Any:
    """Return a record's canonical form: plain values, without trailing defaults, advice or `by`."""
    if isinstance(value, msgspec.Struct):
        if isinstance(value, Advice):
            return None
        if isinstance(value, Hold | Place) and value.by:
            value = replace(value, by=b"")
        fields, defaults = value.__struct_fields__, value.__struct_defaults__
        values = [getattr(value, field) for field in fields]
        needed = len(fields) - len(defaults)
        while len(values) > needed and values[-1] == defaults[len(values) - needed - 1]:
            values.pop()
        return [value.__struct_config__.tag, *map(meaning, values)]
    if isinstance(value, tuple | list) or type(value) is HoldIndex:
        return [*map(meaning, value)]
    if type(value) is array:
        return list(value)
    return value
