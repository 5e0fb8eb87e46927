"""The properties of a lock, as reported by LOCK.GET and LOCK.LIST.

Pure. Times are reported as Unix time. `now_ms` is the reader's view of the replicated clock, and is used only
to compute remaining TTLs.

Reply sizes are estimates. Their constants (250, 300, 400 and 16 bytes) stand for the field names, numbers and
RESP framing of one item. The holders and the waiters each get half of the allowed size, and at least one of
each is shown.
"""

from bisect import bisect_left
from collections.abc import Iterable
from itertools import islice
from typing import Final

from resplock import limits
from resplock.operations import HoldInfo, LockInfo, Metadata, WaiterInfo
from resplock.state.components.modes import mode_of
from resplock.state.components.records import DEFAULT_TERMS, Hold, Lock, Mode
from resplock.state.redis.keys.key_reads import TYPES
from resplock.state.store import Store
from resplock.state.views.element_info import element_info
from resplock.state.views.holder_client import NO_CLIENT, client_details
from resplock.state.views.plain_data import is_plain_data
from resplock.types import LockName, UnixMs

ITEM_BYTES = 250
"""A holder or a waiter in a reply, without its strings."""
_MODE_NAMES: Final = {mode: mode.name.lower() for mode in Mode}


def lock_info(
    table: Store,
    name: LockName,
    lock: Lock,
    now_ms: int,
    *,
    waiters: bool = False,
    hides_addresses: bool = False,
    bytes_left: int = limits.LIST_BYTES_MAX,
    from_version: int = 0,
) -> LockInfo:
    """Return the properties of a lock, in about `bytes_left` bytes of reply. from_version: see `GetLock`."""
    holds, held_mode = lock.holds, lock.mode
    hold = holds[0] if holds else _NO_HOLD
    if is_plain_data(table, name, lock):
        return _data_info(table, name, lock, hold, now_ms)
    is_counted = not table.legacy.omits_holder_count
    if held_mode >= Mode.HASH:
        collection = table.collections.get(name)
        assert collection is not None, "key is missing its collection"
        return element_info(
            table,
            name,
            collection,
            hold,
            now_ms,
            bytes_left // 2,
            hides_addresses=hides_addresses,
            from_version=from_version,
            is_counted=is_counted,
        )
    # A lock without a holder reports what its first waiter requests.
    front = None if holds else table.queues.front(name)
    mode = held_mode if front is None else mode_of(front.options)
    limit = 1
    if mode is not Mode.EXCLUSIVE:
        limit = lock.limit if front is None else front.options.limit
    has_single_owner = bool(holds) and held_mode is Mode.EXCLUSIVE
    client = NO_CLIENT
    if has_single_owner and (sender := hold.sender):
        client = client_details(sender, hides_addresses=hides_addresses)
    holders: tuple[HoldInfo, ...] = ()
    holder_count = 0
    if held_mode is not Mode.EXCLUSIVE:  # an exclusive lock reports only `owner`
        skipped = 0
        if from_version:  # `bisect` cannot index a compiled `HoldIndex`
            skipped = bisect_left(tuple(holds), from_version, key=_version_of)
        shown = islice(holds, skipped, None)
        holders = _holders(table, shown, now_ms, bytes_left // 2, hides_addresses=hides_addresses)
        holder_count = len(holds) - skipped if is_counted else 0
    return LockInfo(
        name=name,
        owner=hold.listed_owner if has_single_owner else None,
        mode=_MODE_NAMES[mode],
        version=hold.version,
        acquired_at=UnixMs(hold.acquired_at),
        expires_at=_to_unix_ms(table.expiry_ms(hold), table.unix_offset_ms),
        last_modified=UnixMs(hold.modified_at),
        ttl_ms=table.remaining_ms(hold, now_ms),
        limit=limit,
        waiter_count=table.queues.count(name),
        metadata=hold.metadata,
        holders=holders,
        waiters=_waiters(table, name, bytes_left // 2) if waiters else None,
        holds=(hold.terms or DEFAULT_TERMS).reentry_count if has_single_owner else 0,
        user=client.user,
        client_name=client.client_name,
        address=client.address,
        holder_count=holder_count,
    )


def _version_of(hold: Hold) -> int:
    return hold.version


def _data_info(table: Store, name: LockName, lock: Lock, hold: Hold, now_ms: int) -> LockInfo:
    """Describe a key that is not a lock. It has a fencing token and an expiry, but no owner."""
    return LockInfo(
        name=name,
        owner=None,
        mode="data",
        version=hold.version,
        acquired_at=UnixMs(hold.acquired_at),
        expires_at=_to_unix_ms(table.expiry_ms(hold), table.unix_offset_ms),
        last_modified=UnixMs(hold.modified_at),
        ttl_ms=table.remaining_ms(hold, now_ms),
        limit=0,
        waiter_count=table.queues.count(name),
        metadata=(),
        key_type=TYPES.get(lock.mode, "string"),
    )


_NO_HOLD = Hold(b"", 0, 0, 0, 0, 0, 0)
"""Stands in for the hold of a lock that has only waiters, so that its token and times are reported as 0."""


def _to_unix_ms(clock_ms: int, offset_ms: int) -> UnixMs:
    """Convert a deadline on the replicated clock to Unix time. 0 (never) stays 0."""
    return UnixMs(min(clock_ms + offset_ms, limits.INTEGER_MAX) if clock_ms else 0)


def _holders(
    table: Store, holds: Iterable[Hold], now_ms: int, bytes_left: int, *, hides_addresses: bool
) -> tuple[HoldInfo, ...]:
    """Return the first holds that fit in `bytes_left` bytes."""
    shown: list[HoldInfo] = []
    for hold in holds:
        bytes_left -= (
            ITEM_BYTES + len(hold.owner) + len(hold.sender) + metadata_bytes(hold.metadata)
        )
        if bytes_left < 0 and shown:
            break
        terms = hold.terms or DEFAULT_TERMS
        client = client_details(hold.sender, hides_addresses=hides_addresses)
        shown.append(
            HoldInfo(
                owner=hold.owner,
                version=hold.version,
                acquired_at=UnixMs(hold.acquired_at),
                expires_at=_to_unix_ms(table.expiry_ms(hold), table.unix_offset_ms),
                ttl_ms=table.remaining_ms(hold, now_ms),
                permits=terms.permits,
                holds=terms.reentry_count,
                metadata=hold.metadata,
                semaphore_slot=terms.semaphore_slot,
                user=client.user,
                client_name=client.client_name,
                address=client.address,
            )
        )
    return tuple(shown)


def _waiters(table: Store, name: LockName, bytes_left: int) -> tuple[WaiterInfo, ...]:
    """Return the first waiters that fit in `bytes_left` bytes, up to limits.WAITERS_LISTED_MAX."""
    shown: list[WaiterInfo] = []
    for position, waiter in enumerate(table.queues.waiters(name)):
        bytes_left -= ITEM_BYTES + len(waiter.owner)
        if position >= limits.WAITERS_LISTED_MAX or (bytes_left < 0 and shown):
            break
        shown.append(
            WaiterInfo(
                owner=waiter.owner,
                client=waiter.options.client if waiter.ticket else None,
                enqueued_at=UnixMs(waiter.enqueued_at),
                timeout_at=_to_unix_ms(waiter.ends_ms, table.unix_offset_ms),
                priority=waiter.options.priority,
                position=position,
                mode=_MODE_NAMES[mode_of(waiter.options)],
                permits=waiter.options.permits,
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
