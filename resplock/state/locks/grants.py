"""Granting a lock: the compatibility rules, the details of a rejection, and the creation of holds.

Pure. One compatibility rule, `fits`, covers all lock types. An acquire never overtakes a waiter of equal or
higher priority, even if the lock is currently free.

A hold's terms are its options, such as the lock-delay and the reentrancy count; None means all defaults. A
`limit` is a semaphore's number of permits, and 0 for other locks. Modes from `Mode.HASH` on are collections:
hashes, sets, sorted sets and lists.
"""

from binascii import crc32
from typing import Final

from msgspec.structs import replace

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    Granted,
    GrantedWithSlot,
    Held,
    HeldAtHolderLimit,
    Rejected,
)
from resplock.state.components.backoff import FREE_LOCK_ADVICE
from resplock.state.components.deadlines import longer_time
from resplock.state.components.hold_index import permits_by_kind
from resplock.state.components.hold_updates import confirmed, new_hold, renewed, terms_or_none
from resplock.state.components.lock_updates import next_free_slot, with_hold
from resplock.state.components.modes import hold_kind, mode_of
from resplock.state.components.records import (
    DEFAULT_TERMS,
    FREE_LOCK,
    Hold,
    HoldTerms,
    Lock,
    LockExtra,
    Mode,
    QueueEntry,
    Reacquisition,
)
from resplock.state.legacy import old_locks
from resplock.state.locks import ties
from resplock.state.store import Store
from resplock.types import LockName

NO_OPTIONS: Final = AcquireOptions()
"""The default options, for an acquire that specifies none."""

_WRONG_TYPE = Rejected("Operation against a key holding the wrong kind of value", "WRONGTYPE")

type Acquisition = Acquire | AcquireAll


def names_of(operation: Acquisition) -> tuple[LockName, ...]:
    """Return the locks that an operation requests, without duplicates."""
    if isinstance(operation, Acquire):
        return (operation.name,)
    names = operation.names
    return names if len(set(names)) == len(names) else tuple(dict.fromkeys(names))


# --- compatibility --------------------------------------------------------------------------------


def fits(lock: Lock | None, options: AcquireOptions) -> bool:
    """Return whether the lock's holds leave room for a new hold with these options.

    Cooldown holds (ended holds in their lock-delay or minimum hold time) also take up room.
    """
    return lock is None or (not _has_max_holders(lock) and _is_compatible(lock, options))


def _has_max_holders(lock: Lock) -> bool:
    """Return whether the lock has reached limits.HOLDERS_PER_LOCK, counting cooldown holds."""
    extra = lock.extra
    return (
        len(lock.holds) + (0 if extra is None else len(extra.cooldowns)) >= limits.HOLDERS_PER_LOCK
    )


def _is_compatible(lock: Lock, options: AcquireOptions) -> bool:
    """Return whether the lock's mode, permits and slots allow one more hold with these options."""
    if (extra := lock.extra) is not None and extra.cooldowns:
        return _is_compatible_with_cooldowns(lock, extra, options)
    if not lock.holds:
        return True
    mode = mode_of(options)
    if mode is Mode.EXCLUSIVE or mode is not lock.mode:
        return False
    if mode is Mode.SHARED:
        return True
    assert extra is not None, "semaphore has no limit"
    if uses_slots(lock) is not options.wants_slot:
        return False
    if options.wants_slot:
        return next_free_slot(lock, options.limit) is not None
    return extra.limit == options.limit and extra.used_permits + options.permits <= extra.limit


def _is_compatible_with_cooldowns(lock: Lock, extra: LockExtra, options: AcquireOptions) -> bool:
    """Implement `_is_compatible` for a lock with cooldown holds, whose kinds may differ from the
    live holds'.
    """
    mode = mode_of(options)
    if mode is Mode.EXCLUSIVE or (lock.holds and mode is not lock.mode):
        return False
    cooldowns, kind = (
        permits_by_kind(extra.cooldowns),
        hold_kind(mode, wants_slot=options.wants_slot),
    )
    # A kind is a mode, with or without SLOT. A cooldown hold of any other kind blocks the acquire.
    if len(cooldowns) > 1 or kind not in cooldowns:
        return False
    used = extra.used_permits + cooldowns[kind]
    if mode is Mode.SHARED:
        return True
    if lock.holds and uses_slots(lock) is not options.wants_slot:
        return False
    if options.wants_slot:
        return next_free_slot(lock, options.limit) is not None
    # The lock's limit is 0 if only cooldown holds remain.
    return extra.limit in (0, options.limit) and used + options.permits <= options.limit


def uses_slots(lock: Lock) -> bool:
    """Return whether a held lock uses semaphore slots. Either all of its holds have a slot, or none does."""
    terms = lock.holds[0].terms
    return terms is not None and terms.semaphore_slot is not None


def is_free_for(store: Store, name: LockName, options: AcquireOptions) -> bool:
    """Return whether a new acquire can be granted: it fits, with no lock-delay and no waiter ahead of it."""
    lock = store.locks.get(name)
    if lock is None:
        return True
    # `delayed_until_ms` is the whole-lock delay of `delays_whole_lock`, and is cleared when it expires.
    # `fits` counts the cooldown holds.
    if lock.delayed_until_ms or not fits(lock, options):
        return False
    front = store.queues.front(name)
    return front is None or front.options.priority < options.priority


def can_be_granted(store: Store, waiter: QueueEntry) -> bool:
    """Return whether a waiter is at the head of all its queues, and each of its locks can be granted."""
    for name in waiter.names:
        lock = store.locks.get(name)
        if lock is None or lock.delayed_until_ms or store.queues.front(name) is not waiter:
            return False
        if not fits(lock, waiter.options):
            return False
    return True


def conflicting_options_error(
    lock: Lock | None, hold: Hold | None, options: AcquireOptions
) -> Rejected | None:
    """Return an error if the options are invalid or contradict the current holds, else None.

    The queue is not considered.
    """
    if lock is not None and lock.mode >= Mode.HASH:
        return _WRONG_TYPE
    if options.limit and options.permits > options.limit:
        return Rejected(f"PERMITS is {options.permits}, more than LIMIT, which is {options.limit}")
    if options.wants_slot and options.limit > limits.HOLDERS_PER_LOCK:
        return Rejected(
            f"LIMIT is {options.limit}, and SLOT allows at most {limits.HOLDERS_PER_LOCK}"
        )
    if lock is None or not lock.holds:
        return None
    mode = mode_of(options)
    if hold is not None and mode is not lock.mode:
        return Rejected(f"the owner holds the lock, and its hold is {_mode_label(lock.mode)}")
    if mode is Mode.SEMAPHORE and lock.mode is Mode.SEMAPHORE:
        if uses_slots(lock) is not options.wants_slot:
            has = "have numbers: ask with SLOT" if uses_slots(lock) else "have no numbers (SLOT)"
            return Rejected(f"the holds of this semaphore {has}")
        if not options.wants_slot and lock.limit != options.limit:
            return Rejected(f"LIMIT is {lock.limit} while the lock is held, not {options.limit}")
    if hold is not None and mode is Mode.SEMAPHORE and hold.permits != options.permits:
        return Rejected(f"the owner holds {hold.permits} PERMITS, not {options.permits}")
    return None


def slot_beyond_limit_error(hold: Hold, options: AcquireOptions) -> Rejected | None:
    """Return an error if the owner's slot, which never changes, is not below the LIMIT of its new acquire."""
    slot = hold.semaphore_slot
    if slot is None or slot < options.limit:
        return None
    return Rejected(
        f"the owner holds slot {slot}, so LIMIT must be at least {slot + 1}, not {options.limit}"
    )


def _mode_label(mode: Mode) -> str:
    return {
        Mode.EXCLUSIVE: "exclusive",
        Mode.SHARED: "SHARED",
        Mode.SEMAPHORE: "of a semaphore (LIMIT)",
    }[mode]


# --- rejections -----------------------------------------------------------------------------------


def held_reply(
    store: Store,
    names: tuple[LockName, ...],
    options: AcquireOptions,
    waiter: QueueEntry | None = None,
) -> Held:
    """Build the `Held` reply, which reports what blocks these locks and when to retry.

    The reply is for `waiter` if given, and otherwise for a new acquire with these options. It describes the
    first blocked lock: its oldest hold, else the head of its queue, else its lock-delay or cooldown hold. A
    waiter that timed out before it could be granted may have no blocker.
    """
    for name in names:
        lock = store.locks.get(name)
        if lock is None:
            continue
        if waiter is not None:
            ahead = store.queues.position(name, waiter)
        else:
            ahead = store.queues.count_ahead(name, options.priority)
        if ahead or lock.delayed_until_ms or not fits(lock, options):
            return _held_reply_for_lock(store, name, lock, options, ahead)
    return Held(None, 0, 0, count_waiters(store, names), FREE_LOCK_ADVICE)


def _held_reply_for_lock(
    store: Store, name: LockName, lock: Lock, options: AcquireOptions, ahead: int
) -> Held:
    now_ms = store.clock_ms
    owner, version = None, 0
    if lock.holds and not fits(lock, options):
        hold = lock.holds[0]
        owner, version, left_ms = (
            hold.truncated_owner,
            hold.version,
            store.remaining_ms(hold, now_ms),
        )
    elif ahead and (front := store.queues.front(name)) is not None:
        owner, left_ms = front.owner, max(front.ends_ms - now_ms, 1)
    else:
        left_ms = max(lock.cooldown_ends_ms - now_ms, 1)
    advice = store.hold_times.advice(name, lock, ahead, now_ms, left_ms)
    waiters = store.queues.count(name)
    # Tell the client if only the number of holders is in its way, because the lock looks available.
    if not store.legacy.hides_holder_limit and _has_max_holders(lock):
        if _is_compatible(lock, options):
            return HeldAtHolderLimit(
                owner, version, left_ms, waiters, advice, limits.HOLDERS_PER_LOCK
            )
    return Held(owner, version, left_ms, waiters, advice)


# --- grants --------------------------------------------------------------------------------------


def grant(
    store: Store,
    names: tuple[LockName, ...],
    operation: Acquisition | QueueEntry,
    index: int,
    *,
    ticket: int = 0,
    claim_deadline_ms: int = 0,
) -> Granted:
    """Grant these locks to an acquire or a waiter, all with one fencing token. They must be grantable.

    ticket: the log index of a blocking command, whose client may disconnect before the reply; otherwise 0.
    claim_deadline_ms: the deadline by which the owner must claim the hold; 0 for none.
    """
    options = operation.options or NO_OPTIONS
    ttl_ms = operation.ttl_ms
    version = store.next_version(index)
    semaphore_slot = (
        next_free_slot(store.locks.get(names[0]), options.limit) if options.wants_slot else None
    )
    terms = _new_terms(options, ticket, claim_deadline_ms, semaphore_slot)
    if terms is not None and type(operation) is QueueEntry and operation.copy_clients:
        terms = replace(terms, copy_clients=operation.copy_clients)
    deadline_ms = store.deadline_after(ttl_ms)
    sender = operation.sender if type(operation) is QueueEntry else store.sender
    if terms is not None and terms.client is not None and operation.request:
        if not store.legacy.ties_one_connection:
            terms = replace(terms, request_connection=ties.connection(sender))
    hold = new_hold(
        store.now, operation.owner, version, deadline_ms, ttl_ms, operation.metadata, terms, sender
    )
    for name in names:
        lock = store.locks.get(name)
        store.add_hold(name, lock, with_hold(lock or FREE_LOCK, hold, options), hold)
    return _granted_reply(hold, ttl_ms, count_waiters(store, names))


def _granted_reply(hold: Hold, ttl_ms: int, waiters: int) -> Granted:
    """Build the success reply for this hold."""
    if (terms := hold.terms) is not None and (semaphore_slot := terms.semaphore_slot) is not None:
        return GrantedWithSlot(hold.version, ttl_ms, waiters, semaphore_slot)
    return Granted(hold.version, ttl_ms, waiters)


def count_waiters(store: Store, names: tuple[LockName, ...]) -> int:
    """Return the total length of these locks' queues."""
    return sum(store.queues.count(name) for name in names)


def _new_terms(
    options: AcquireOptions, ticket: int, claim_deadline_ms: int, semaphore_slot: int | None
) -> HoldTerms | None:
    return terms_or_none(
        HoldTerms(
            permits=options.permits if options.limit else 1,
            delay_ms=options.delay_ms,
            client=options.client if options.on_close else None,
            is_unconfirmed=ticket > 0,
            claim_deadline_ms=claim_deadline_ms,
            ticket=ticket,
            at_least_ms=options.at_least_ms,
            semaphore_slot=semaphore_slot,
        )
    )


def extend(
    store: Store, name: LockName, lock: Lock, hold: Hold, operation: Acquisition, index: int
) -> Granted:
    """Extend a hold whose owner acquires the lock again. Keep its fencing token, and never shorten it."""
    options = operation.options or NO_OPTIONS
    extended = _extended(store, hold, operation)
    store.put_hold(name, lock, hold, extended)
    if not options.reentrant:
        if store.legacy.lacks_reacquisitions:
            old_locks.protect_from_cancellation(store, hold)
        else:
            _record_reacquisition(store, name, extended, operation.request, index)
    store.add_hold_event("renewed", name, hold)
    return _granted_reply(
        hold, store.remaining_ms(extended, store.clock_ms), count_waiters(store, (name,))
    )


def _extended(store: Store, hold: Hold, operation: Acquisition) -> Hold:
    """Return a hold with the TTL, metadata and options of its owner's new acquire."""
    ttl_ms, options = operation.ttl_ms, operation.options or NO_OPTIONS
    deadline_ms = store.deadline_after(ttl_ms)
    # Keep the later deadline, where 0 means never.
    if deadline_ms and (not hold.deadline_ms or deadline_ms < hold.deadline_ms):
        ttl_ms, deadline_ms = hold.ttl_ms, hold.deadline_ms
    if operation.request and not store.legacy.request_shortens_stored_ttl:
        # The request may have been abandoned, and the owner's renewals without TTL reuse this value.
        ttl_ms = longer_time(ttl_ms, hold.ttl_ms)
    metadata = operation.metadata or hold.metadata
    terms = hold.terms
    if not store.legacy.latest_acquire_replaces_terms and (terms is not None or options.on_close):
        terms = ties.after_acquire(hold, options, operation.request, store.sender)
        options = replace(options, on_close=False)
        if operation.request:
            options = replace(options, delay_ms=_longest_delay_ms(hold, operation, ttl_ms))
    terms = renewed_terms(terms, options, counts_reentry=True)
    used = ties.used_by_sender(store, hold)
    return renewed(used, store.now, deadline_ms, ttl_ms, metadata, terms, store.sender)


def _longest_delay_ms(hold: Hold, operation: Acquisition, ttl_ms: int) -> int:
    """Return the DELAY that honors both a hold and its owner's new acquire, which may have been abandoned.

    ttl_ms: the hold's TTL after the acquire.
    """
    held_ms, asked_ms = (
        (hold.terms or DEFAULT_TERMS).delay_ms,
        (operation.options or NO_OPTIONS).delay_ms,
    )
    if hold.semaphore_slot is None:
        return max(held_ms, asked_ms)
    longest_ms = max(
        held_ms or slot_delay_ms(hold.ttl_ms), asked_ms or slot_delay_ms(operation.ttl_ms)
    )
    # Without a DELAY, the lock-delay continues to follow the TTL.
    return 0 if not held_ms and not asked_ms and longest_ms == slot_delay_ms(ttl_ms) else longest_ms


def slot_delay_ms(ttl_ms: int) -> int:
    """Return the lock-delay of a semaphore slot without DELAY: its TTL, or the default TTL if it has none."""
    return ttl_ms or limits.TTL_MS_DEFAULT


def needs_new_token(store: Store, hold: Hold, options: AcquireOptions) -> bool:
    """Return whether an acquire of a held lock must `reissue` the hold instead of extending it.

    A hold from a backup may have been released after the backup was taken, and later holders then had higher
    tokens. A reentrant acquire is nested in work that still uses the old token.
    """
    return hold.version <= store.restored_version and not options.reentrant


def reissue(
    store: Store, name: LockName, lock: Lock, hold: Hold, operation: Acquisition, version: int
) -> Granted:
    """Extend a hold from a backup, as a new grant with the fencing token `version`."""
    extended = _extended(store, hold, operation)
    terms = replace(extended.terms or DEFAULT_TERMS, reacquisitions=(), has_finished_work=False)
    # The old cluster's connections are about to be reported closed, which must not end the new grant.
    terms, options = ties.untied(terms), operation.options or NO_OPTIONS
    if options.on_close:
        connection = ties.connection(store.sender) if operation.request else 0
        terms = replace(terms, client=options.client, request_connection=connection)
    new = new_hold(
        store.now,
        hold.owner,
        version,
        extended.deadline_ms,
        extended.ttl_ms,
        extended.metadata,
        terms_or_none(terms),
        extended.sender,
    )
    store.reissue_hold(name, lock, hold, new)
    return _granted_reply(
        new, store.remaining_ms(new, store.clock_ms), count_waiters(store, (name,))
    )


def _record_reacquisition(
    store: Store, name: LockName, hold: Hold, request: bytes, index: int
) -> None:
    """Record that an acquire without REENTRANT relies on a hold; see `cancellation`."""
    if not store.reply_cache.has_owner(hold.owner):
        return  # no earlier acquire can be canceled, so a plain lock stays plain
    terms = hold.terms or DEFAULT_TERMS
    is_ordered = not store.legacy.reacquisitions_are_unordered
    sequence = store.reply_cache.next_sequence(index) if is_ordered else None
    record = Reacquisition(index, crc32(request), terms.reentry_count, sequence)
    records = (*terms.reacquisitions, record)
    if len(records) > limits.REACQUISITIONS_PER_HOLD:
        # A record that has no ID and owns its acquisition absorbs the cancellation of any earlier request.
        records = (replace(records[1], request_crc=0, found_count=0), *records[2:])
    lock = store.locks.get(name)
    assert lock is not None, "hold belongs to a nonexistent lock"
    store.put_hold(name, lock, hold, replace(hold, terms=replace(terms, reacquisitions=records)))


def confirm_hold(store: Store, name: LockName, hold: Hold, options: AcquireOptions) -> None:
    """Mark a hold as confirmed, because its owner has repeated the request that was granted it.

    With ONCLOSE RELEASE, the hold is also tied to that command's connection.
    """
    terms, sender = hold.terms, store.sender or hold.sender
    if store.legacy.latest_acquire_replaces_terms:
        terms = renewed_terms(terms, options, counts_reentry=False)
    elif terms is not None:
        terms = confirmed(ties.after_repeat(terms, options, store.sender))
    after = replace(ties.used_by_sender(store, hold), terms=terms, sender=sender)
    if after != hold:
        lock = store.locks.get(name)
        assert lock is not None, "hold belongs to a nonexistent lock"
        store.put_hold(name, lock, hold, after)


def renewed_terms(
    terms: HoldTerms | None, options: AcquireOptions, *, counts_reentry: bool
) -> HoldTerms | None:
    """Return a hold's terms after its owner acquires it again. Omitted options keep their values."""
    terms = terms or DEFAULT_TERMS
    return terms_or_none(
        HoldTerms(
            permits=terms.permits,
            reentry_count=terms.reentry_count + (options.reentrant and counts_reentry),
            delay_ms=options.delay_ms or terms.delay_ms,
            client=options.client if options.on_close else terms.client,
            at_least_ms=max(options.at_least_ms, terms.at_least_ms),
            semaphore_slot=terms.semaphore_slot,
            copy_clients=terms.copy_clients,
            former_clients=terms.former_clients,
            reacquisitions=terms.reacquisitions,
            has_finished_work=terms.has_finished_work,
            request_connection=terms.request_connection,
            is_kept=terms.is_kept,
            renewal_sequence=terms.renewal_sequence,
        )
    )
