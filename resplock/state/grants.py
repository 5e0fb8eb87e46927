"""Granting a lock: the compatibility rules, the details of a rejection, and the creation of holds.

Pure. One compatibility rule, `fits`, covers all lock types. An acquire never overtakes a waiter of equal or
higher priority, even if the lock is currently free.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    Granted,
    GrantedNumber,
    Held,
    HeldAtHolderLimit,
    Options,
    Refused,
)
from resplock.state.backoff import FREE
from resplock.state.hold_index import permits_by_kind
from resplock.state.ledger import Ledger
from resplock.state.records import (
    FREE_LOCK,
    USUAL_TERMS,
    Extra,
    Hold,
    HoldTerms,
    Lock,
    Mode,
    Place,
    hold_kind,
    mode_of,
    new_hold,
    next_number,
    renewed,
    terms_or_none,
    with_hold,
)
from resplock.types import LockName

NO_OPTIONS = Options()
"""The default options, for an acquire that specifies none."""

_WRONG_TYPE = Refused("Operation against a key holding the wrong kind of value", "WRONGTYPE")

Acquisition = Acquire | AcquireAll


def names_of(operation: Acquisition) -> tuple[LockName, ...]:
    """Return the locks that an operation requests, without duplicates."""
    if isinstance(operation, Acquire):
        return (operation.name,)
    return tuple(dict.fromkeys(operation.names))


# --- compatibility --------------------------------------------------------------------------------


def fits(lock: Lock | None, options: Options) -> bool:
    """Return whether the lock's holds, including spent holds, leave room for a hold with these options."""
    return lock is None or (not _has_max_holders(lock) and _is_compatible(lock, options))


def _has_max_holders(lock: Lock) -> bool:
    """Return whether the lock has reached limits.HOLDERS_PER_LOCK, counting spent holds."""
    extra = lock.extra
    return len(lock.holds) + (0 if extra is None else len(extra.spent)) >= limits.HOLDERS_PER_LOCK


def _is_compatible(lock: Lock, options: Options) -> bool:
    """Return whether the lock's mode, permits and slots allow one more hold with these options."""
    if (extra := lock.extra) is not None and extra.spent:
        return _fits_beside_spent(lock, extra, options)
    if not lock.holds:
        return True
    mode = mode_of(options)
    if mode is Mode.EXCLUSIVE or mode is not lock.mode:
        return False
    if mode is Mode.SHARED:
        return True
    assert extra is not None, "semaphore has no limit"
    if is_numbered(lock) is not options.numbered:
        return False
    if options.numbered:
        return next_number(lock, options.limit) is not None
    return extra.limit == options.limit and extra.used + options.permits <= extra.limit


def _fits_beside_spent(lock: Lock, extra: Extra, options: Options) -> bool:
    """Implement `_is_compatible` for a lock with spent holds, whose kinds may differ from the live holds'."""
    mode = mode_of(options)
    if mode is Mode.EXCLUSIVE or (lock.holds and mode is not lock.mode):
        return False
    spent, kind = permits_by_kind(extra.spent), hold_kind(mode, numbered=options.numbered)
    if len(spent) > 1 or kind not in spent:
        return False
    used = extra.used + spent[kind]
    if mode is Mode.SHARED:
        return True
    if lock.holds and is_numbered(lock) is not options.numbered:
        return False
    if options.numbered:
        return next_number(lock, options.limit) is not None
    return extra.limit in (0, options.limit) and used + options.permits <= options.limit


def is_numbered(lock: Lock) -> bool:
    """Return whether a held lock uses semaphore slots. Either all of its holds have a slot, or none does."""
    return lock.holds[0].number is not None


def is_free_for(ledger: Ledger, name: LockName, options: Options) -> bool:
    """Return whether a new acquire can be granted: it fits, with no lock-delay and no waiter ahead of it."""
    lock = ledger.locks.get(name)
    if lock is None:
        return True
    if lock.delayed_until_ms or not fits(lock, options):
        return False
    if not lock.is_waited_for:
        return True
    front = ledger.queues.front(name)
    return front is None or front.options.priority < options.priority


def can_be_granted(ledger: Ledger, place: Place) -> bool:
    """Return whether a waiter is at the head of all its queues, and each of its locks can be granted."""
    for name in place.names:
        lock = ledger.locks.get(name)
        if lock is None or lock.delayed_until_ms or ledger.queues.front(name) is not place:
            return False
        if not fits(lock, place.options):
            return False
    return True


def contradiction(lock: Lock | None, hold: Hold | None, options: Options) -> Refused | None:
    """Return an error if the options are invalid or contradict the current holds, else None.

    The queue is not considered.
    """
    if lock is not None and lock.mode >= Mode.HASH:
        return _WRONG_TYPE
    if options.limit and options.permits > options.limit:
        return Refused(f"PERMITS is {options.permits}, more than LIMIT, which is {options.limit}")
    if options.numbered and options.limit > limits.HOLDERS_PER_LOCK:
        return Refused(
            f"LIMIT is {options.limit}, and SLOT allows at most {limits.HOLDERS_PER_LOCK}"
        )
    if lock is None or not lock.holds:
        return None
    mode = mode_of(options)
    if hold is not None and mode is not lock.mode:
        return Refused(f"the owner holds the lock, and its hold is {_kind(lock.mode)}")
    if mode is Mode.SEMAPHORE and lock.mode is Mode.SEMAPHORE:
        if is_numbered(lock) is not options.numbered:
            has = "have numbers: ask with SLOT" if is_numbered(lock) else "have no numbers (SLOT)"
            return Refused(f"the holds of this semaphore {has}")
        if not options.numbered and lock.limit != options.limit:
            return Refused(f"LIMIT is {lock.limit} while the lock is held, not {options.limit}")
    if hold is not None and mode is Mode.SEMAPHORE and hold.permits != options.permits:
        return Refused(f"the owner holds {hold.permits} PERMITS, not {options.permits}")
    return None


def _kind(mode: Mode) -> str:
    return {
        Mode.EXCLUSIVE: "exclusive",
        Mode.SHARED: "SHARED",
        Mode.SEMAPHORE: "of a semaphore (LIMIT)",
    }[mode]


# --- rejections -----------------------------------------------------------------------------------


def obstacle(
    ledger: Ledger, names: Sequence[LockName], options: Options, place: Place | None = None
) -> Held:
    """Build the `Held` reply, which reports what blocks these locks and when to retry.

    The reply is for `place` if given, and otherwise for a new acquire with these options. It describes the
    first blocked lock: its oldest hold, else the head of its queue, else its lock-delay or spent hold. A
    waiter that timed out before it could be granted may have no blocker.
    """
    for name in names:
        lock = ledger.locks.get(name)
        if lock is None:
            continue
        if place is not None:
            ahead = ledger.queues.position(name, place)
        else:
            ahead = ledger.queues.ahead_of(name, options.priority)
        if ahead or lock.delayed_until_ms or not fits(lock, options):
            return _obstacle_at(ledger, name, lock, options, ahead)
    return Held(None, 0, 0, waiters_of(ledger, names), FREE)


def _obstacle_at(ledger: Ledger, name: LockName, lock: Lock, options: Options, ahead: int) -> Held:
    now_ms = ledger.clock_ms
    owner, version = None, 0
    if lock.holds and not fits(lock, options):
        hold = lock.holds[0]
        owner, version, left_ms = hold.shown_owner, hold.version, ledger.remaining_ms(hold, now_ms)
    elif ahead and (front := ledger.queues.front(name)) is not None:
        owner, left_ms = front.owner, max(front.ends_ms - now_ms, 1)
    else:
        left_ms = max(lock.reopens_ms - now_ms, 1)
    advice = ledger.means.advice(name, lock, ahead, now_ms, left_ms)
    waiters = ledger.queues.count(name)
    if ledger.feature_level >= levels.RELEASE_0_5 and _has_max_holders(lock):
        if _is_compatible(lock, options):
            return HeldAtHolderLimit(
                owner, version, left_ms, waiters, advice, limits.HOLDERS_PER_LOCK
            )
    return Held(owner, version, left_ms, waiters, advice)


# --- grants --------------------------------------------------------------------------------------


def grant(
    ledger: Ledger,
    names: Sequence[LockName],
    operation: Acquisition | Place,
    index: int,
    *,
    ticket: int = 0,
    claim_ms: int = 0,
) -> Granted:
    """Grant these locks to an acquire or a waiter, all with one fencing token. They must be grantable.

    ticket: the log index of a blocking command, whose client may disconnect before the reply; otherwise 0.
    claim_ms: the deadline by which the owner must claim the hold; 0 for none.
    """
    options = operation.options or NO_OPTIONS
    ttl_ms = operation.ttl_ms
    version = ledger.next_version(index)
    number = next_number(ledger.locks.get(names[0]), options.limit) if options.numbered else None
    terms = _terms(options, ticket, claim_ms, number)
    deadline_ms = ledger.end_after(ttl_ms)
    by = operation.by if isinstance(operation, Place) else ledger.by
    hold = new_hold(
        ledger.now, operation.owner, version, deadline_ms, ttl_ms, operation.metadata, terms, by
    )
    for name in names:
        lock = ledger.locks.get(name)
        ledger.add_hold(name, lock, with_hold(lock or FREE_LOCK, hold, options), hold)
    return _granted(hold, ttl_ms, waiters_of(ledger, names))


def _granted(hold: Hold, ttl_ms: int, waiters: int) -> Granted:
    """Build the success reply for this hold."""
    if (number := hold.number) is not None:
        return GrantedNumber(hold.version, ttl_ms, waiters, number)
    return Granted(hold.version, ttl_ms, waiters)


def waiters_of(ledger: Ledger, names: Sequence[LockName]) -> int:
    """Return the total length of these locks' queues."""
    return sum(ledger.queues.count(name) for name in names)


def _terms(options: Options, ticket: int, claim_ms: int, number: int | None) -> HoldTerms | None:
    return terms_or_none(
        HoldTerms(
            permits=options.permits if options.limit else 1,
            delay_ms=options.delay_ms,
            client=options.client if options.on_close else None,
            is_unconfirmed=ticket > 0,
            claim_ms=claim_ms,
            ticket=ticket,
            at_least_ms=options.at_least_ms,
            number=number,
        )
    )


def extend(
    ledger: Ledger, name: LockName, lock: Lock, hold: Hold, operation: Acquisition, *, counts: bool
) -> Granted:
    """Extend a hold whose owner acquires the lock again. Keep its fencing token, and never shorten it.

    counts: whether to increment the reentrancy count if the acquire is REENTRANT.
    """
    ttl_ms = operation.ttl_ms
    deadline_ms = ledger.end_after(ttl_ms)
    if deadline_ms and (not hold.deadline_ms or deadline_ms < hold.deadline_ms):
        ttl_ms, deadline_ms = hold.ttl_ms, hold.deadline_ms
    metadata = operation.metadata or hold.metadata
    terms = renewed_terms(hold.terms, operation.options or NO_OPTIONS, counts=counts)
    extended = renewed(hold, ledger.now, deadline_ms, ttl_ms, metadata, terms, ledger.by)
    ledger.put_hold(name, lock, hold, extended)
    ledger.add_event("renewed", name, hold.owner, hold.version)
    return _granted(
        hold, ledger.remaining_ms(extended, ledger.clock_ms), waiters_of(ledger, [name])
    )


def claim(ledger: Ledger, name: LockName, hold: Hold, options: Options) -> None:
    """Mark a hold as confirmed, because its owner has sent a command.

    With ONCLOSE RELEASE, the hold is also tied to that command's connection.
    """
    terms, by = renewed_terms(hold.terms, options, counts=False), ledger.by or hold.by
    if terms != hold.terms or by != hold.by:
        lock = ledger.locks.get(name)
        assert lock is not None, "hold belongs to a nonexistent lock"
        ledger.put_hold(name, lock, hold, replace(hold, terms=terms, by=by))


def renewed_terms(terms: HoldTerms | None, options: Options, *, counts: bool) -> HoldTerms | None:
    """Return a hold's terms after its owner acquires it again. Omitted options keep their values."""
    terms = terms or USUAL_TERMS
    return terms_or_none(
        HoldTerms(
            permits=terms.permits,
            holds=terms.holds + (options.reentrant and counts),
            delay_ms=options.delay_ms or terms.delay_ms,
            client=options.client if options.on_close else terms.client,
            at_least_ms=max(options.at_least_ms, terms.at_least_ms),
            number=terms.number,
        )
    )
