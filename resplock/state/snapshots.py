"""Snapshots: encoding the state machine as chunks of bytes, and restoring it from them.

Pure. Entries continue to be applied during a snapshot: `TableSnapshot` freezes the state, and `next_chunk`
encodes it incrementally. Chunks are msgpack: a `Head`, followed by any number of `Chunk` structs.

Increment FORMAT when an older release could not read what a newer one writes. Below feature level
RELEASE_0_4, snapshots are byte-identical to those of release 0.3, and at that level to those of release 0.4.
"""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Iterator
from typing import Any, TypeVar

import msgspec
from msgspec.structs import astuple

from resplock import levels
from resplock.errors import DamagedSnapshot, NewerFormat
from resplock.script import Library, script_sha1
from resplock.state.chunks import (
    AnswersChunk,
    Chunk,
    CollectionsChunk,
    DeliveriesChunk,
    DepartingChunk,
    ItemWaitsChunk,
    LibrariesChunk,
    LocksChunk,
    MeansChunk,
    PlacesChunk,
    ScriptClockChunk,
    ScriptsChunk,
    SkippedChunk,
    UsersChunk,
    WatchedChunk,
    chunk_decoder,
    head_decoder,
)
from resplock.state.collections import Collection, record_of, restored
from resplock.state.frozen_table import FrozenTable
from resplock.state.hold_index import HoldIndex
from resplock.state.records import CollectionRecord, Head, Hold, Lock, Remembered
from resplock.state.sharing import Shared
from resplock.state.slotmap import Frozen
from resplock.state.table import LockTable
from resplock.types import LockName

FORMAT = 4
_FORMAT_0_4 = 3
_FORMAT_0_3 = 2
_CHUNK_BYTES = 32 * 1024
"""The target chunk size, which takes less than 1 ms to encode. A chunk ends with the record that reaches this
size, so only a single large record can make it much longer.
"""
_HOLD_0_3 = 9
_TERMS_0_3 = 7
_EXTRA_0_3 = 4
_ELEMENT_0_3 = 3
_PLACE_0_3 = 11
"""The five constants above are the field counts of the records in release 0.3."""
_SHARED_MAX = 65_536
"""The maximum number of interned values while a snapshot is being restored."""


Record = TypeVar("Record")


def _as_tuple(value: Any) -> object:
    """Convert a `HoldIndex` or an array of free semaphore slots to a tuple, as snapshots store them."""
    if type(value) is not HoldIndex and type(value) is not array:
        raise NotImplementedError(f"cannot encode {type(value).__name__}")
    return tuple(value)


_encoder = msgspec.msgpack.Encoder(enc_hook=_as_tuple)


class TableSnapshot:
    """Encodes the state at construction time, one chunk at a time."""

    def __init__(self, table: LockTable) -> None:
        self._content = FrozenTable(table)
        self._chunks = self._encoded(self._content)

    def next_chunk(self) -> bytes | None:
        """Return the next chunk; None after the last one."""
        return next(self._chunks, None)

    def close(self) -> None:
        """Abort the snapshot, and release the frozen state."""
        self._content.close()

    def _encoded(self, content: FrozenTable) -> Iterator[bytes]:
        is_former = content.feature_level < levels.RELEASE_0_4
        yield _encoder.encode(
            Head(
                format=_format_at(content.feature_level),
                feature_level=content.feature_level,
                clock_ms=content.clock_ms,
                unix_offset_ms=content.unix_offset_ms,
                last_version=content.last_version,
                totals=content.totals,
            )
        )
        if content.skipped and content.feature_level >= levels.RELEASE_0_5:
            yield _encoder.encode(SkippedChunk(content.skipped))
        if content.script_clock is not None:
            yield _encoder.encode(ScriptClockChunk(content.script_clock))
        if content.users_changed_at:
            yield _encoder.encode(UsersChunk([], content.users_changed_at))
            yield from _chunks(UsersChunk, content.users)
        locks: Iterable[object] = _records(content.locks)
        yield from _chunks(LocksChunk, map(_lock_in_0_3, locks) if is_former else locks)
        yield from _chunks(AnswersChunk, _records(content.answers))
        collections: Iterable[object] = _collection_records(content.collections)
        yield from _chunks(
            CollectionsChunk, map(_collection_in_0_3, collections) if is_former else collections
        )
        for kind, records in content.lists.items():
            is_shorter = is_former and kind is PlacesChunk
            yield from _chunks(kind, map(_place_in_0_3, records) if is_shorter else records)


def _format_at(level: int) -> int:
    """Return the snapshot format version for a feature level."""
    if level >= levels.RELEASE_0_5:
        return FORMAT
    return _FORMAT_0_4 if level >= levels.RELEASE_0_4 else _FORMAT_0_3


# --- release 0.3 encodings: omit the fields added in 0.4, which have default values ---------------


def _place_in_0_3(place: Any) -> object:
    return astuple(place)[:_PLACE_0_3]


def _collection_in_0_3(record: Any) -> object:
    elements = [(name, astuple(each)[:_ELEMENT_0_3]) for name, each in record.elements]
    return record.name, record.mode, elements, record.items


def _lock_in_0_3(record: Any) -> object:
    name, lock = record
    holds = [
        (*astuple(hold)[: _HOLD_0_3 - 1], hold.terms and astuple(hold.terms)[:_TERMS_0_3])
        for hold in lock.holds
    ]
    extra = lock.extra and astuple(lock.extra)[:_EXTRA_0_3]
    return name, (holds, lock.next_deadline_ms, lock.mode, extra)


def restore(chunks: Iterator[bytes]) -> LockTable:
    """Build a state machine from the chunks of a snapshot.

    Raises NewerFormat if the format or feature level is unsupported, and DamagedSnapshot if a chunk is
    corrupt.
    """
    table = LockTable()
    answers: list[Remembered] = []
    shared = Shared(_SHARED_MAX)
    try:
        head = head_decoder.decode(next(chunks, b""))
        if head.format > FORMAT:
            raise NewerFormat(
                f"the snapshot has format {head.format}; this release reads up to {FORMAT}"
            )
        if why := levels.why_unknown(head.feature_level):
            raise NewerFormat(f"the snapshot has {why}")
        table.adopt_head(head)
        for encoded in chunks:
            _adopt(table, chunk_decoder.decode(encoded), answers, shared)
    except msgspec.DecodeError as error:
        raise DamagedSnapshot(f"the snapshot cannot be read: {error}") from error
    table.changes = max(table.watched.values(), default=0)
    for answer in sorted(answers, key=lambda answer: (answer.index, answer.nth)):
        table.requests.restore(answer)
    return table


def _adopt(table: LockTable, chunk: Chunk, answers: list[Remembered], shared: Shared) -> None:
    """Restore one chunk. Cached replies are collected in `answers`, for the caller to sort and restore."""
    match chunk:
        case LocksChunk():
            for name, lock in chunk.items:
                table.adopt_lock(name, sharing(lock, shared))
        case CollectionsChunk():
            for record in chunk.items:
                table.collections.add(record.name, restored(record))
        case AnswersChunk():
            answers.extend(answer for _, answer in chunk.items)
        case PlacesChunk() | ItemWaitsChunk() | DeliveriesChunk() | DepartingChunk():
            _adopt_clients(table, chunk)
        case _:
            _adopt_rest(table, chunk)


def _adopt_rest(table: LockTable, chunk: Chunk) -> None:
    """Restore a chunk that contains no keys, cached replies or client state."""
    match chunk:
        case ScriptsChunk():
            for source in chunk.sources:
                table.scripts.restore(script_sha1(source), source)
        case MeansChunk():
            table.means.means.update(chunk.items)
        case LibrariesChunk():
            table.libraries.add(map(Library, chunk.sources), replaces=False)
        case UsersChunk():
            table.users.restore(chunk.items, chunk.changed_at)
        case ScriptClockChunk():
            table.script_clock = chunk.clock
        case WatchedChunk():
            table.watched.update(chunk.items)
        case SkippedChunk():
            table.skipped.update(chunk.items)


def _adopt_clients(
    table: LockTable, chunk: PlacesChunk | ItemWaitsChunk | DeliveriesChunk | DepartingChunk
) -> None:
    """Restore a chunk of waiters, deliveries or disconnected clients."""
    match chunk:
        case PlacesChunk():
            for place in chunk.items:
                table.queues.add(place.as_made())
        case ItemWaitsChunk():
            for wait in chunk.items:
                table.item_waits.add(wait)
        case DeliveriesChunk():
            for delivery in chunk.items:
                table.item_waits.put_delivery(delivery)
        case DepartingChunk():
            table.add_departing(chunk.items)


def sharing(lock: Any, shared: Shared) -> Lock:
    """Return an equal lock with its integers and owners interned, as `apply` would have created it.

    Without interning, a million decoded locks would use 25% more memory. The `Any` annotations preserve
    object identity: the compiled build allocates a new object for each value that is typed as an integer.
    """
    if lock.extra is None:
        hold = _shared(lock.holds[0], shared)
        return Lock((hold,), hold.deadline_ms)
    holds = tuple([_shared(hold, shared) for hold in lock.holds])
    return Lock(holds, lock.next_deadline_ms, lock.mode, lock.extra)


def _shared(hold: Any, shared: Shared) -> Any:
    return Hold(
        shared.one(hold.owner),
        hold.version,
        hold.deadline_ms,
        shared.one(hold.ttl_ms),
        shared.one(hold.acquired_ms),
        shared.one(hold.acquired_at),
        shared.one(hold.modified_at),
        hold.metadata,
        hold.terms,
        shared.one(hold.by),
    )


def _records(view: Frozen[Record]) -> Iterator[tuple[LockName, Record]]:
    """Yield the records of the view, slot by slot."""
    while (slot := view.next_slot()) is not None:
        yield from slot


def _collection_records(view: Frozen[Collection]) -> Iterator[CollectionRecord]:
    """Yield the snapshot records of the view's collections.

    Records are built lazily, because each shares its collection's item list, which the state machine may
    modify once the view has moved past that slot.
    """
    for name, collection in _records(view):
        yield record_of(name, collection)


def _chunks(kind: Callable[[list[Any]], Chunk], records: Iterable[object]) -> Iterator[bytes]:
    """Yield the records in chunks of about _CHUNK_BYTES."""
    encode = _encoder.encode
    encoded: list[msgspec.Raw] = []
    length = 0
    for record in records:
        encoded.append(msgspec.Raw(encode(record)))
        length += len(encoded[-1])
        if length >= _CHUNK_BYTES:
            yield encode(kind(encoded))
            encoded, length = [], 0
    if encoded:
        yield encode(kind(encoded))
