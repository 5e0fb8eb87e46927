"""LOCK.CANCEL with REQUEST: canceling one acquire whose outcome its client does not know.

Pure. The acquire may be queued, may have been granted, or may still be on its way through a stalled node.
The cancellation removes its waiter, undoes its grant, and replaces its cached reply with `CANCELLED`.

Undoing a grant gives the hold the reentrancy count that it would have had without the request. An acquire
without REENTRANT of a held lock adds nothing to the count, but would have created the hold if the acquires
before it had never arrived. The hold therefore records it (`Reacquisition`), and it inherits the last of
their acquisitions when they are canceled.

Invariants:

- While its ID is cached, every later copy of a canceled request gets `CANCELLED`, and has no effect.
- A cancellation removes only the acquisition that its request added or inherited, so it never ends a hold
  that another acquire of the same owner was granted. `grants.extend` upholds this.
- From feature level RELEASE_0_7 on, a hold ends once each of its acquires is canceled or released, in any
  order, within limits.REACQUISITIONS_PER_HOLD.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier.
"""

from binascii import crc32
from typing import Final

from msgspec.structs import replace

from resplock import limits
from resplock import operations as ops
from resplock.state.components.hold_updates import confirmed, terms_or_none
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.state.components.records import DEFAULT_TERMS, CachedReply, HoldTerms, Reacquisition
from resplock.state.locks import releases
from resplock.state.locks.acquire import expire_and_find_waiter
from resplock.state.locks.handoffs import promote, unqueue_and_promote
from resplock.state.store import Store
from resplock.types import LockName

CANCELLED: Final = ops.Unblocked("cancelled")
"""The reply to a canceled request."""
REQUEST_REUSED: Final = ops.Rejected(
    "this REQUEST was for another lock: each attempt needs an id of its own"
)
RELEASE_ANSWERS: Final = (ops.Released, ops.NotHeld, ops.NotOwner, ops.Stale)
"""The answers that are cached for a release. No acquire gets one of them."""


def cancel_request(store: Store, operation: ops.Cancel, index: int) -> ops.Cancelled | ops.Rejected:
    """Cancel a request. The count is 1 if that removed a waiter or undid a grant, and otherwise 0."""
    name, owner, request = operation.name, operation.owner, operation.request
    waiter = expire_and_find_waiter(store, (name,), owner, index)
    if waiter is not None and waiter.request == request:
        unqueue_and_promote(store, waiter, CANCELLED.reason, index)  # this caches the reply
        return ops.Cancelled(1)
    cached = store.reply_cache.get(owner, request, (name,))
    if cached is None:
        if store.is_request_queued(owner, request, (name,)):
            return REQUEST_REUSED
        return _reject_in_advance(store, operation, index)
    if name not in cached.names:
        return REQUEST_REUSED
    is_release = isinstance(cached.outcome, RELEASE_ANSWERS)
    if is_release and not store.legacy.cancellation_overwrites_release:
        return ops.Cancelled(0)  # a release cannot be undone, and its copies need its reply
    store.reply_cache.update(replace(cached, outcome=CANCELLED, is_revocable=False))
    granted = cached.outcome
    if store.legacy.lacks_reacquisitions and not cached.is_revocable:
        return ops.Cancelled(0)
    if not isinstance(granted, ops.Granted):
        return ops.Cancelled(0)
    # A revocable request created the hold or raised its count. Any other request may have inherited an
    # acquisition, and its `Reacquisition` must be removed.
    undone = [_undo_grant(store, each, cached, granted.version, index) for each in cached.names]
    return ops.Cancelled(int(any(undone)))


def _reject_in_advance(
    store: Store, operation: ops.Cancel, index: int
) -> ops.Cancelled | ops.Rejected:
    """Cache the rejection of a request that has not arrived.

    This is the only case that adds data.
    """
    name, owner, request = operation.name, operation.owner, operation.request
    if not has_room_for_reply(store, name, owner, request):
        return OUT_OF_MEMORY
    store.reply_cache.add(
        owner,
        request,
        (name,),
        CANCELLED,
        index=index,
        timestamp_ms=store.clock_ms,
        connection=store.connection_of(store.sender),
    )
    return ops.Cancelled(0)


def has_room_for_reply(store: Store, name: LockName, owner: bytes, request: bytes) -> bool:
    """Return whether a cancellation or a release may cache its reply.

    The reply may exceed the memory limit, but not use the release reserve.
    """
    size = _reply_growth_bytes(store, name, owner, request)
    return not size or store.memory.has_room_to_continue(size)


def has_reserve_for_reply(store: Store, name: LockName, owner: bytes, request: bytes) -> bool:
    """Return whether the release reserve has room for the reply to the inner release of a reentrant lock."""
    if store.legacy.inner_release_lacks_reserve:
        return False
    size, memory = _reply_growth_bytes(store, name, owner, request), store.memory
    return size <= min(limits.RELEASE_GROWTH_BYTES_MAX, memory.settle_ceiling() - memory.used_bytes)


def _reply_growth_bytes(store: Store, name: LockName, owner: bytes, request: bytes) -> int:
    return store.reply_cache.growth_bytes([CachedReply(owner, request, 0, 0, name, CANCELLED)])


def _undo_grant(
    store: Store, name: LockName, cached: CachedReply, version: int, index: int
) -> bool:
    """Remove a request from the hold with this fencing token. Return whether that lowered its count."""
    lock = releases.expire_overdue(store, name, index)
    hold = lock.hold_of(cached.owner) if lock is not None else None
    if lock is None or hold is None or hold.version != version:
        return False
    terms = _without_request(hold.terms or DEFAULT_TERMS, cached)
    if not terms.reentry_count:
        cooldowns = releases.cooldowns_after_cancellation(store, lock, hold)
        releases.end_as_released(store, name, lock, hold, b"unclaimed", cooldowns)
        promote(store, (name,), index, store.clock_ms + 1)
        return True
    is_undone = terms.reentry_count < hold.reentry_count
    after = confirmed(terms) if is_undone else terms_or_none(terms)
    store.put_hold(name, lock, hold, replace(hold, terms=after))
    return is_undone


def _precedes(record: Reacquisition, cached: CachedReply) -> bool:
    """Return whether an acquire came before another request. The steps of a transaction share one index."""
    if record.index != cached.index or record.sequence is None:
        return record.index < cached.index
    return record.sequence <= cached.sequence


def _without_request(terms: HoldTerms, cached: CachedReply) -> HoldTerms:
    """Return the terms that a hold would have without a request. Their count is 0 if it would have ended."""
    # A record's `found_count` is the reentrancy count that its acquire found, less later cancellations. At 0,
    # the record owns an inherited acquisition.
    records, owns_acquisition = list(terms.reacquisitions), cached.is_revocable
    first_later = len([each for each in records if _precedes(each, cached)])
    for position, each in enumerate(records):
        if each.index == cached.index and each.request_crc == crc32(cached.request):
            first_later, owns_acquisition = position, not records.pop(position).found_count
            break
    if not owns_acquisition:
        return replace(terms, reacquisitions=tuple(records))
    for position in range(first_later, len(records)):
        found_count = max(records[position].found_count - 1, 0)
        records[position] = replace(records[position], found_count=found_count)
        if not found_count:  # this acquire inherits the acquisition
            return replace(terms, reacquisitions=tuple(records))
    return replace(terms, reacquisitions=tuple(records), reentry_count=terms.reentry_count - 1)
