"""Updates of a `Lock` record. Each returns a new record, with its cached deadline and permits up to date.

Pure. These functions are separate from `records`, because a module that defines a struct is not compiled.
"""

from array import array
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from resplock import limits
from resplock.operations import AcquireOptions
from resplock.state.components import hold_index
from resplock.state.components.deadlines import earlier_deadline
from resplock.state.components.hold_index import earliest_end_ms
from resplock.state.components.modes import mode_of
from resplock.state.components.records import (
    FREE_LOCK,
    NO_EXTRA,
    CooldownHold,
    CooldownHolds,
    Hold,
    Holds,
    Lock,
    LockExtra,
    Mode,
    SemaphoreSlots,
)


def plain_lock(hold: Hold) -> Lock:
    """Return a plain lock with this hold."""
    # The two share the deadline, which the compiled build would copy as an `int`.
    untyped: Any = hold
    return Lock((hold,), untyped.deadline_ms)


def with_indexes(lock: Lock) -> Lock:
    """Return a lock decoded from a snapshot, with its long tuples converted to indexes and arrays."""
    extra = lock.extra
    if extra is not None and (extra.cooldowns or extra.free_slots):
        cooldowns, free = (
            hold_index.indexed(extra.cooldowns),
            _pack_slots(array("q", extra.free_slots)),
        )
        extra = replace(extra, cooldowns=cooldowns, free_slots=free)
    return Lock(hold_index.indexed(lock.holds), lock.next_deadline_ms, lock.mode, extra)


def with_hold(lock: Lock, hold: Hold, options: AcquireOptions) -> Lock:
    """Return the lock with one more hold, which must be compatible. The first hold sets the mode."""
    extra, holds = lock.extra or NO_EXTRA, lock.holds
    mode = lock.mode if holds else mode_of(options)
    if mode is Mode.SEMAPHORE:
        limit = max(extra.limit, options.limit)  # the limits can differ only with SLOT
        extra = replace(extra, limit=limit, used_permits=extra.used_permits + hold.permits)
    if (terms := hold.terms) is not None and (semaphore_slot := terms.semaphore_slot) is not None:
        extra = _with_slot_taken(extra, semaphore_slot)
    next_ms = earlier_deadline(lock.next_deadline_ms, hold.ends_ms)
    holds = hold_index.appended(holds, (hold,)) if holds else (hold,)
    return _build_lock(holds, next_ms, mode, extra)


def next_free_slot(lock: Lock | None, limit: int) -> int | None:
    """Return the least recently freed semaphore slot below `limit`, or None if none is free.

    Slots that have not been assigned since the lock was last free come first.
    """
    extra = NO_EXTRA if lock is None else lock.extra or NO_EXTRA
    if extra.assigned_slots < limit:
        return extra.assigned_slots
    for semaphore_slot in extra.free_slots:
        if semaphore_slot < limit:
            return semaphore_slot
    return None


def _with_slot_taken(extra: LockExtra, semaphore_slot: int) -> LockExtra:
    if semaphore_slot == extra.assigned_slots:
        return replace(extra, assigned_slots=semaphore_slot + 1)
    free = array("q", extra.free_slots)
    free.remove(semaphore_slot)
    return replace(extra, free_slots=_pack_slots(free))


def _with_slots_freed(extra: LockExtra, slots: Sequence[int | None]) -> LockExtra:
    """Return `extra` with these semaphore slots freed. None values are ignored."""
    freed = [semaphore_slot for semaphore_slot in slots if semaphore_slot is not None]
    if not freed:
        return extra
    free = array("q", extra.free_slots)
    free.extend(freed)
    return replace(extra, free_slots=_pack_slots(free))


def _pack_slots(slots: array[int]) -> SemaphoreSlots:
    """Return free slots in their stored form: a tuple if few, or an array, which copies with one memcpy.

    The choice depends only on the count, so that equal locks compare equal. The array is never modified.
    """
    return tuple(slots) if len(slots) < limits.HOLDS_INDEXED_MIN else slots


def without_holds(
    lock: Lock, removed: Sequence[Hold], cooldowns: Sequence[CooldownHold] = ()
) -> Lock:
    """Return the lock without the holds in `removed`. Removing the last hold resets the mode and the limit.

    cooldowns: the cooldown holds that the removed holds leave behind.
    """
    extra = lock.extra or NO_EXTRA
    holds = hold_index.removed(lock.holds, removed)
    if extra.assigned_slots:
        # A cooldown hold keeps the semaphore slot of its hold.
        kept = {each.semaphore_slot for each in cooldowns}
        slots = [hold.semaphore_slot for hold in removed]
        extra = _with_slots_freed(extra, [each for each in slots if each not in kept])
    if cooldowns:
        extra = replace(extra, cooldowns=hold_index.appended(extra.cooldowns, cooldowns))
    if not holds:
        return _without_holder(extra)
    mode = lock.mode
    if mode is Mode.SEMAPHORE:
        extra = replace(
            extra, used_permits=extra.used_permits - sum(hold.permits for hold in removed)
        )
    next_ms = lock.next_deadline_ms
    # Scan the remaining holds only if the earliest deadline may have changed.
    if cooldowns or (next_ms and earliest_end_ms(removed) == next_ms):
        next_ms = _next_deadline_ms(holds, extra)
    return _build_lock(holds, next_ms, mode, extra)


def _without_holder(extra: LockExtra) -> Lock:
    """Return a lock without holders. Slot numbering restarts once no cooldown hold remains."""
    if extra is NO_EXTRA:
        return FREE_LOCK
    if extra.cooldowns:
        extra = replace(extra, limit=0, used_permits=0)
    else:
        extra = replace(extra, limit=0, used_permits=0, assigned_slots=0, free_slots=())
    return _build_lock((), _next_deadline_ms((), extra), Mode.EXCLUSIVE, extra)


def with_cooldowns(lock: Lock, cooldowns: Sequence[CooldownHold]) -> Lock:
    """Return the lock with `cooldowns`, a possibly modified subset of its cooldown holds.

    The semaphore slots of the dropped cooldown holds are freed.
    """
    kept = {each.version for each in cooldowns}
    removed = [each for each in lock.cooldowns if each.version not in kept]
    return _with_remaining_cooldowns(lock, hold_index.indexed(cooldowns), removed)


def without_due_cooldowns(lock: Lock, until_ms: int) -> Lock:
    """Return the lock without the cooldown holds that end by `until_ms`, and with their slots freed."""
    removed, left = hold_index.split_due(lock.cooldowns, until_ms)
    return _with_remaining_cooldowns(lock, left, removed)


def without_cooldown_delay(lock: Lock, cooldown: CooldownHold, now_ms: int) -> Lock:
    """Return the lock with one cooldown hold's lock-delay ended. Its minimum hold time still applies."""
    if cooldown.min_hold_until_ms <= now_ms:
        return _with_remaining_cooldowns(
            lock, hold_index.removed(lock.cooldowns, [cooldown]), [cooldown]
        )
    changed = replace(cooldown, delayed_until_ms=0)
    return _with_remaining_cooldowns(
        lock, hold_index.replaced(lock.cooldowns, cooldown, changed), []
    )


def _with_remaining_cooldowns(
    lock: Lock, left: CooldownHolds, removed: Sequence[CooldownHold]
) -> Lock:
    """Return the lock with the cooldown holds in `left`, and with the slots of those in `removed` freed."""
    extra = replace(lock.extra or NO_EXTRA, cooldowns=left)
    extra = _with_slots_freed(extra, [each.semaphore_slot for each in removed])
    if not lock.holds:
        return _without_holder(extra)
    return _build_lock(lock.holds, _next_deadline_ms(lock.holds, extra), lock.mode, extra)


def with_replaced_hold(lock: Lock, old: Hold, new: Hold) -> Lock:
    """Return the lock with hold `old` replaced by `new`, which must have the same owner and permits."""
    holds = hold_index.replaced(lock.holds, old, new)
    extra, next_ms = lock.extra or NO_EXTRA, lock.next_deadline_ms
    # Scan all holds only if the old one had the earliest deadline.
    if next_ms and old.ends_ms == next_ms:
        next_ms = _next_deadline_ms(holds, extra)
    else:
        next_ms = earlier_deadline(next_ms, new.ends_ms)
    return _build_lock(holds, next_ms, lock.mode, extra)


def with_reissued_hold(lock: Lock, old: Hold, new: Hold) -> Lock:
    """Like `with_replaced_hold`, for a `new` hold that has the latest fencing token and so comes last."""
    holds = hold_index.appended(hold_index.removed(lock.holds, [old]), (new,))
    extra = lock.extra or NO_EXTRA
    return _build_lock(holds, _next_deadline_ms(holds, extra), lock.mode, extra)


def without_repeatable_release(lock: Lock, owner: bytes) -> Lock:
    """Return the lock with none of this owner's cooldown holds marked as released.

    A new grant supersedes them. If the new hold is lost, its release must not be mistaken for a repeated
    release of an earlier one, and a lost hold may leave no record to tell the two apart.
    """
    extra = lock.extra or NO_EXTRA
    released = lock.cooldowns_of(owner, is_released=True)
    if not released:
        return lock
    if len(released) == 1:
        cooldowns = hold_index.replaced(
            extra.cooldowns, released[0], replace(released[0], is_released=False)
        )
    else:  # Several are possible only if they were released below feature level RELEASE_0_5.
        cooldowns = hold_index.indexed(
            [
                replace(each, is_released=False) if each.owner == owner else each
                for each in extra.cooldowns
            ]
        )
    return replace(lock, extra=replace(extra, cooldowns=cooldowns))


def with_delay(lock: Lock, until_ms: int) -> Lock:
    """Return the lock with a lock-delay that ends at `until_ms`; 0 removes the delay."""
    extra = replace(lock.extra or NO_EXTRA, delayed_until_ms=until_ms)
    return _build_lock(lock.holds, _next_deadline_ms(lock.holds, extra), lock.mode, extra)


def with_waiters_flag(lock: Lock, *, has_waiters: bool) -> Lock:
    """Return the lock with its `has_waiters` flag set or cleared."""
    extra = replace(lock.extra or NO_EXTRA, has_waiters=has_waiters)
    return _build_lock(lock.holds, lock.next_deadline_ms, lock.mode, extra)


def _next_deadline_ms(holds: Holds, extra: LockExtra) -> int:
    """Compute `Lock.next_deadline_ms`."""
    holds_ms = earliest_end_ms(holds)
    return holds_ms if extra is NO_EXTRA else earlier_deadline(holds_ms, extra.cooldown_ends_ms)


def _build_lock(holds: Holds, next_ms: int, mode: Mode, extra: LockExtra) -> Lock:
    """Build a lock, with `extra` set to None if it is plain, so that commands take the fast path."""
    if mode is Mode.EXCLUSIVE and len(holds) == 1 and holds[0].terms is None and extra == NO_EXTRA:
        return plain_lock(holds[0])
    return Lock(holds, next_ms, mode, extra)
