"""LOCK.CANCEL with REQUEST: canceling one acquire whose outcome its client does not know.

Pure. The acquire may be queued, may have been granted, or may still be on its way through a stalled node.
The cancellation removes its waiter, undoes its grant, and replaces its cached reply with `CANCELLED`.

Invariants:

- While its ID is cached, every later copy of a canceled request gets `CANCELLED`, and has no effect.
- A cancellation removes only the acquisition that its request added (`CachedReply.is_revocable`), so it never
  ends a hold that another acquire of the same owner was granted. `grants.extend` upholds this.
"""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from resplock import operations as ops
from resplock.state.components.memory import OUT_OF_MEMORY, reply_bytes
from resplock.state.components.records import CachedReply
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


def cancel_request(store: Store, operation: ops.Cancel, index: int) -> ops.Cancelled | ops.Rejected:
    """Cancel a request. The count is 1 if that removed a waiter or undid a grant, and otherwise 0."""
    name, owner, request = operation.name, operation.owner, operation.request
    waiter = expire_and_find_waiter(store, (name,), owner, index)
    if waiter is not None and waiter.request == request:
        unqueue_and_promote(store, waiter, CANCELLED.reason, index)  # this caches the reply
        return ops.Cancelled(1)
    cached = store.reply_cache.get(owner, request)
    if cached is None:
        return _reject_in_advance(store, operation, index)
    if name not in cached.names:
        return REQUEST_REUSED
    store.reply_cache.update(replace(cached, outcome=CANCELLED, is_revocable=False))
    granted = cached.outcome
    if not cached.is_revocable or not isinstance(granted, ops.Granted):
        return ops.Cancelled(0)
    undone = [_undo_grant(store, each, owner, granted.version, index) for each in cached.names]
    return ops.Cancelled(int(any(undone)))


def _reject_in_advance(
    store: Store, operation: ops.Cancel, index: int
) -> ops.Cancelled | ops.Rejected:
    """Cache the rejection of a request that has not arrived.

    This is the only case that adds data. It may exceed the memory limit, but not use the release reserve.
    """
    name, owner, request = operation.name, operation.owner, operation.request
    memory = store.memory
    size = reply_bytes(CachedReply(owner, request, index, 0, name, CANCELLED))
    if memory.is_full:
        if memory.used_bytes + size > memory.settle_ceiling() - memory.release_reserve_bytes:
            return OUT_OF_MEMORY
    store.reply_cache.add(
        owner, request, (name,), CANCELLED, index=index, timestamp_ms=store.clock_ms
    )
    return ops.Cancelled(0)


def _undo_grant(store: Store, name: LockName, owner: bytes, version: int, index: int) -> bool:
    """Remove one acquisition from the hold with this fencing token. Return False if the hold has ended."""
    releases.expire_overdue(store, name, index)
    lock = store.locks.get(name)
    hold = lock.hold_of(owner) if lock is not None else None
    if lock is None or hold is None or hold.version != version:
        return False
    if hold.reentry_count > 1:
        releases.release(store, name, lock, hold, index)
    else:
        # The owner has done no work under the lock, so neither DELAY nor ATLEAST applies.
        releases.end_as_released(store, name, lock, hold, b"unclaimed")
        promote(store, (name,), index, store.clock_ms + 1)
    return True
