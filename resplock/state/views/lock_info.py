"""The properties of a lock, as reported by LOCK.GET and LOCK.LIST.

Pure. Times are reported as Unix time. `now_ms` is the reader's view of the replicated clock, and is used only
to compute remaining TTLs.
"""

from __future__ import annotations

from resplock import limits
from resplock.operations import HoldInfo, LockInfo, Metadata, WaiterInfo
from resplock.state.ledger import Ledger
from resplock.state.records import USUAL_TERMS, Hold, Lock, Mode, mode_of
from resplock.state.redis.strings import TYPES
from resplock.state.views.element_info import element_info
from resplock.state.views.holding_client import NOBODY, shown_client
from resplock.state.views.plain_data import is_plain_data
from resplock.types import LockName, UnixMs


def lock_info(
    table: Ledger,
    name: LockName,
    lock: Lock,
    now_ms: int,
    *,
    waiters: bool = False,
    hides_addresses: bool = False,
    room: int = limits.LIST_BYTES_MAX,
) -> LockInfo:
    """Return the properties of a lock, in about `room` bytes of reply."""
    hold = lock.holds[0] if lock.holds else _NO_HOLD
    if is_plain_data(table, name, lock):
        return _data_info(table, name, lock, hold, now_ms)
    if lock.mode >= Mode.HASH:
        collection = table.collections.get(name)
        assert collection is not None, "key is missing its collection"
        return element_info(
            table, name, collection, hold, now_ms, room // 2, hides_addresses=hides_addresses
        )
    mode, limit = _kind(table, name, lock)
    is_one = bool(lock.holds) and lock.mode is Mode.EXCLUSIVE
    client = NOBODY
    if is_one and hold.by:
        client = shown_client(hold.by, hides_addresses=hides_addresses)
    return LockInfo(
        name=name,
        owner=hold.owner if is_one else None,
        mode=mode.name.lower(),
        version=hold.version,
        acquired_at=UnixMs(hold.acquired_at),
        expires_at=_unix(table.expiry_ms(hold), table.unix_offset_ms),
        last_modified=UnixMs(hold.modified_at),
        ttl_ms=table.remaining_ms(hold, now_ms),
        limit=limit,
        waiter_count=table.queues.count(name),
        metadata=hold.metadata,
        holders=_holders(table, lock, now_ms, room // 2, hides_addresses=hides_addresses),
        waiters=_waiters(table, name, room // 2) if waiters else None,
        holds=(hold.terms or USUAL_TERMS).holds if is_one else 0,
        user=client.user,
        client_name=client.client_name,
        address=client.address,
    )


def _data_info(table: Ledger, name: LockName, lock: Lock, hold: Hold, now_ms: int) -> LockInfo:
    """Describe a key that is not a lock. It has a fencing token and an expiry, but no owner."""
    return LockInfo(
        name=name,
        owner=None,
        mode="data",
        version=hold.version,
        acquired_at=UnixMs(hold.acquired_at),
        expires_at=_unix(table.expiry_ms(hold), table.unix_offset_ms),
        last_modified=UnixMs(hold.modified_at),
        ttl_ms=table.remaining_ms(hold, now_ms),
        limit=0,
        waiter_count=table.queues.count(name),
        metadata=(),
        key_type=TYPES.get(lock.mode, "string"),
    )


_NO_HOLD = Hold(b"", 0, 0, 0, 0, 0, 0)


def _kind(table: Ledger, name: LockName, lock: Lock) -> tuple[Mode, int]:
    """Return a lock's mode and permit limit. If it has no holder, return what the first waiter requests."""
    mode, limit = lock.mode, lock.limit
    if not lock.holds and (front := table.queues.front(name)) is not None:
        mode, limit = mode_of(front.options), front.options.limit
    return mode, 1 if mode is Mode.EXCLUSIVE else limit


def _unix(moment_ms: int, offset_ms: int) -> UnixMs:
    return UnixMs(min(moment_ms + offset_ms, limits.INTEGER_MAX) if moment_ms else 0)


def _holders(
    table: Ledger, lock: Lock, now_ms: int, room: int, *, hides_addresses: bool
) -> tuple[HoldInfo, ...]:
    """Return the oldest holds that fit in `room` bytes. An exclusive lock reports only `owner` instead."""
    shown: list[HoldInfo] = []
    if lock.mode is Mode.EXCLUSIVE:
        return ()
    for hold in lock.holds:
        room -= 250 + len(hold.owner) + len(hold.by) + metadata_bytes(hold.metadata)
        if room < 0 and shown:
            break
        terms = hold.terms or USUAL_TERMS
        client = shown_client(hold.by, hides_addresses=hides_addresses)
        shown.append(
            HoldInfo(
                owner=hold.owner,
                version=hold.version,
                acquired_at=UnixMs(hold.acquired_at),
                expires_at=_unix(table.expiry_ms(hold), table.unix_offset_ms),
                ttl_ms=table.remaining_ms(hold, now_ms),
                permits=terms.permits,
                holds=terms.holds,
                metadata=hold.metadata,
                number=terms.number,
                user=client.user,
                client_name=client.client_name,
                address=client.address,
            )
        )
    return tuple(shown)


def _waiters(table: Ledger, name: LockName, room: int) -> tuple[WaiterInfo, ...]:
    """Return the first waiters that fit in `room` bytes, up to limits.WAITERS_LISTED_MAX."""
    shown: list[WaiterInfo] = []
    for position, place in enumerate(table.queues.waiters(name)):
        room -= 250 + len(place.owner)
        if position >= limits.WAITERS_LISTED_MAX or (room < 0 and shown):
            break
        shown.append(
            WaiterInfo(
                owner=place.owner,
                client=place.options.client if place.ticket else None,
                enqueued_at=UnixMs(place.enqueued_at),
                timeout_at=_unix(place.ends_ms, table.unix_offset_ms),
                priority=place.options.priority,
                position=position,
                mode=mode_of(place.options).name.lower(),
                permits=place.options.permits,
            )
        )
    return tuple(shown)


def reply_bytes(info: LockInfo) -> int:
    """Return the approximate length of one lock in the reply."""
    texts = len(info.name) + len(info.owner or b"")
    holders = sum(300 + len(each.owner) + metadata_bytes(each.metadata) for each in info.holders)
    return 400 + texts + metadata_bytes(info.metadata) + holders


def metadata_bytes(metadata: Metadata) -> int:
    """Return the approximate length of metadata in the reply."""
    return sum(len(field) + len(value) + 16 for field, value in metadata)
