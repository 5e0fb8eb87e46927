"""The REQUEST option: a repeated acquire or release gets the same reply, and takes effect only once.

Pure. The final reply to a command is cached under its owner, REQUEST ID and keys. An acquire that is still
queued has none yet; `handoffs` caches it when the wait ends. `cancellation` cancels an acquire by its ID.

The first copy of a command is executed by `LockTable`, without its ID, so that it can take the fast paths.
"""

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from resplock import operations as ops
from resplock.operations import Acquire, Granted, Held, Release
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.state.components.records import CachedReply, Hold
from resplock.state.locks import acquire, cancellation, releases, ties
from resplock.state.locks.grants import (
    NO_OPTIONS,
    confirm_hold,
    conflicting_options_error,
    names_of,
    slot_beyond_limit_error,
)
from resplock.state.store import Store
from resplock.types import LockName

if TYPE_CHECKING:
    from resplock.state.table import LockTable

_REQUEST_OF_OTHER_COMMAND: Final = ops.Rejected(
    "the owner has used this REQUEST for another command: each acquire and release needs its own ID"
)
NOT_FINAL: Final = frozenset({ops.Blocked, ops.Queued, ops.Busy, ops.QueueFull})
"""The answers to an acquire that are not cached for its REQUEST ID."""


def acquire_idempotently(
    table: LockTable, operation: Acquire | ops.AcquireAll, index: int
) -> ops.Answer:
    """Acquire idempotently: a repeated REQUEST ID gets the same reply and takes effect only once.

    Overdue waits end first, because one of them may belong to this ID and determine its reply.
    """
    owner, request, names = operation.owner, operation.request, names_of(operation)
    waiter = acquire.expire_and_find_waiter(table, names, owner, index)
    cached = table.reply_cache.get(owner, request, names)
    if cached is not None:
        return replay_cached_reply(table, cached, operation, index)
    is_own_wait = waiter is not None and waiter.request == request
    if not is_own_wait and table.is_request_queued(owner, request, names):
        return cancellation.REQUEST_REUSED
    sequence = table.reply_cache.next_sequence(index)
    was_held = table.owners.has(owner, names[0])
    if operation.options is None and isinstance(operation, Acquire) and not was_held:
        outcome = table.acquire(replace(operation, request=b""), index)  # cannot queue
    else:
        outcome = acquire.acquire_or_queue(table, operation, index)
    if type(outcome) in NOT_FINAL:
        return outcome
    # A copy without WAIT is rejected, but leaves the waiter, whose outcome is the final reply.
    if table.is_request_queued(owner, request, names) and isinstance(outcome, (Held, ops.Rejected)):
        return outcome
    # Removing a waiter may have granted the owner another lock under the same REQUEST ID.
    has_new_replies = table.reply_cache.next_sequence(index) != sequence
    if not has_new_replies or table.reply_cache.get(owner, request, names) is None:
        # LOCK.CANCEL may undo a request only if it created the hold or raised its reentrancy count.
        is_revocable = isinstance(outcome, Granted) and (
            not was_held or (operation.options or NO_OPTIONS).reentrant
        )
        cache_reply(table, owner, request, names, outcome, index, is_revocable=is_revocable)
    return outcome


def cache_reply(
    store: Store,
    owner: bytes,
    request: bytes,
    names: tuple[LockName, ...],
    outcome: ops.Answer,
    index: int,
    *,
    is_revocable: bool = False,
) -> None:
    """Cache the reply to the current command. is_revocable: whether LOCK.CANCEL may undo the command."""
    store.reply_cache.add(
        owner,
        request,
        names,
        outcome,
        index=index,
        timestamp_ms=store.clock_ms,
        is_revocable=is_revocable and not store.legacy.grants_are_irrevocable,
        connection=store.connection_of(store.sender),
    )


def replay_cached_reply(
    store: Store, cached: CachedReply, operation: Acquire | ops.AcquireAll, index: int
) -> ops.Answer:
    """Return the cached reply to a repeated REQUEST ID.

    If the reply was a grant, claim the hold, or return `Lost` if the hold has ended. An ID that was used
    for only some of these locks, for more, or in another mode is rejected, so that its grant cannot be
    mistaken for this one.

    If only some locks of a LOCK.MACQUIRE are lost, the others stay held: this command may be a late copy,
    and the owner may be using them. A client that gets `Lost` releases them, or cancels the request.
    """
    outcome = cached.outcome
    if outcome == cancellation.CANCELLED and not store.legacy.canceled_request_needs_same_keys:
        return outcome  # LOCK.CANCEL names only one of the locks of a LOCK.MACQUIRE
    if cached.names != names_of(operation):
        return cancellation.REQUEST_REUSED
    if isinstance(outcome, cancellation.RELEASE_ANSWERS):
        return _REQUEST_OF_OTHER_COMMAND
    if not isinstance(outcome, Granted):
        return outcome
    options = operation.options or NO_OPTIONS
    held: list[tuple[LockName, Hold]] = []
    for name in cached.names:
        hold = releases.current_hold(store, name, operation.owner, outcome.version, index)
        if hold is None:
            return ops.Lost(outcome.version)
        lock = store.locks.get(name)
        assert lock is not None, "hold belongs to a nonexistent lock"
        error = conflicting_options_error(lock, hold, options)
        error = error or slot_beyond_limit_error(hold, options)
        if error is not None and not store.legacy.repeated_request_ignores_mode:
            return error
        if hold.terms is not None and ties.exceeds_limit(hold.terms.clients, lock.mode, options):
            return ties.TOO_MANY_TIES
        held.append((name, hold))
    # A separate loop, so that a rejection above changes no hold.
    for name, hold in held:
        confirm_hold(store, name, hold, options)
    return outcome


def release_idempotently(table: LockTable, operation: Release, index: int) -> ops.Answer:
    """Apply LOCK.RELEASE with REQUEST, whose copies get the same reply and take effect only once."""
    name, owner, request = operation.name, operation.owner, operation.request
    cached = table.reply_cache.get(owner, request, (name,))
    if cached is not None:
        is_copy = cached.name == name and isinstance(cached.outcome, cancellation.RELEASE_ANSWERS)
        return cached.outcome if is_copy else _REQUEST_OF_OTHER_COMMAND
    if table.is_request_queued(owner, request, (name,)):
        return _REQUEST_OF_OTHER_COMMAND
    has_room = cancellation.has_room_for_reply(table, name, owner, request)
    if not has_room:
        # A full cluster must be able to free its locks, and VERSION makes a last release safe to repeat.
        lock = releases.expire_overdue(table, name, index)
        hold = lock.hold_of(owner) if lock is not None else None
        if hold is not None and hold.reentry_count > 1:
            has_room = cancellation.has_reserve_for_reply(table, name, owner, request)
            if not has_room:
                return OUT_OF_MEMORY
    outcome = table.release(replace(operation, request=b""), index)
    if has_room and isinstance(outcome, cancellation.RELEASE_ANSWERS):
        # By the time of a copy, the promoted owner may have lost the lock.
        reply = ops.Released(outcome.holds) if isinstance(outcome, ops.Released) else outcome
        cache_reply(table, owner, request, (name,), reply, index)
    return outcome
