"""Handlers for the string and generic key commands. A key is a lock, and its value is the owner.

Pure and deterministic. These commands and LOCK.* are two views of the same record, so each sees the effects
of the other.

- Setting a new value is a new grant, with a new fencing token. Setting the same value keeps the hold and its
  token, and changes only the expiry.
- As in Redis, SET without NX, INCR and APPEND overwrite any owner's value. The lock's queue is kept.
- SET NX is a try-lock that never jumps the queue. So are the other commands that require a missing key:
  MSETNX, RENAMENX, COPY, MOVE and RESTORE.
- A shared lock or semaphore has no single value, so reading or setting its value yields WrongType.
- RENAME, COPY and MOVE create a new grant on the destination. It gets the source's value and expiry, as with
  SET, but none of its LOCK.ACQUIRE options. The destination's queue is kept. RENAME and MOVE delete the
  source as DEL does, so its next waiter is served.
- DEL revokes the lock from its holders, as does an expiry in the past. DELIFEQ is a release by the owner.
- Every command that reports, compares or keeps a key's expiry uses `Ledger.expiry_ms`.

Scripts call these commands through `execute`, during `apply`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal, DecimalException
from typing import Any, Final, TypeAlias, assert_never

from resplock import levels
from resplock import operations as ops
from resplock.errors import CommandError, LimitReached
from resplock.limits import (
    ARGUMENT_BYTES_MAX,
    INTEGER_MAX,
    KEYS_PER_ENTRY,
    SCRIPT_CHANGE_STEPS,
    VALUES_BYTES_MAX,
)
from resplock.redis.payloads import STRING, TOO_LONG, seal
from resplock.redis.strings import DECIMALS, INFINITE, decimal, integer
from resplock.state import releases
from resplock.state.collections import (
    ELEMENT_BYTES,
    MODES,
    Collection,
    ElementValues,
    dump_elements,
    refusal_of_size,
    size_of,
)
from resplock.state.grants import NO_OPTIONS, is_free_for
from resplock.state.handover import promote, unqueue
from resplock.state.ledger import Ledger, Slot, deadline_at
from resplock.state.records import (
    FREE_LOCK,
    NO_EXTRA,
    Element,
    Hold,
    Lock,
    Mode,
    SpentHold,
    confirmed,
    new_hold,
    renewed,
    with_hold,
)
from resplock.state.redis import fencing_tokens
from resplock.types import LockName

DONE: Final = ops.Done()
NOTHING: Final = ops.Bulk(None)
NO_ITEM: Final = ops.NoItem()
NO: Final = ops.Number(0)
YES: Final = ops.Number(1)
WRONG_TYPE: Final = ops.WrongType()
_NEVER_ENDS: Final = ops.Number(-1)
_NO_KEY: Final = ops.Number(-2)
_BUSY: Final = ops.Busy(f"commands name more than {KEYS_PER_ENTRY} keys at once")
_OVERFLOW: Final = ops.Refused("increment or decrement would overflow")
ELEMENTS_PER_KEY: Final = 4
"""The number of elements that count as one key in a log entry's key budget."""
_NO_SUCH_KEY: Final = ops.Refused("no such key")
_KEY_EXISTS: Final = ops.Refused("Target key name already exists.", "BUSYKEY")
_INFINITE: Final = ops.Refused(INFINITE)

KeyRead: TypeAlias = (
    ops.GetString
    | ops.GetStrings
    | ops.GetLength
    | ops.GetRange
    | ops.GetType
    | ops.GetTtl
    | ops.CountKeys
    | ops.DumpString
)
"""The query types that `read` evaluates."""


def execute(ledger: Ledger, operation: Any, index: int) -> ops.Answer:
    """Execute an operation or query for a script, during `apply`.

    Errors are returned as answers (Refused, WrongType or Busy), except that LimitReached is raised.
    """
    try:
        handler = HANDLERS.get(type(operation))
        if handler is not None:
            return handler(ledger, operation, index)
        for name in ops.names_in(operation):
            releases.settle(ledger, name, index)
        return read(ledger, operation, ledger.clock_ms)
    except LimitReached:
        raise
    except CommandError as error:
        return ops.Refused(error.text)


# --- lookup --------------------------------------------------------------------------------------


def hold_of(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold whose owner is the key's string value, or None if the key does not exist."""
    if lock is None or not lock.holds:
        return None
    return lock.holds[0] if lock.mode is Mode.EXCLUSIVE else WRONG_TYPE


def expiring_hold(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold that carries the expiry of a string or collection key; None if the key is missing."""
    if lock is None or not lock.holds:
        return None
    return lock.holds[0] if lock.mode is Mode.EXCLUSIVE or lock.mode >= Mode.HASH else WRONG_TYPE


def settled(
    ledger: Ledger, name: LockName, index: int
) -> tuple[Lock | None, Hold | ops.WrongType | None]:
    """Process a key's overdue expirations, then return its lock and its `hold_of`."""
    releases.settle(ledger, name, index)
    lock = ledger.locks.get(name)
    return lock, hold_of(lock)


def bulk(hold: Hold | None) -> ops.Bulk:
    return NOTHING if hold is None else ops.Bulk(hold.owner)


# --- setting -------------------------------------------------------------------------------------


def set_string(ledger: Ledger, operation: ops.SetString, index: int) -> ops.Answer:
    """Apply SET, SETNX, SETEX, PSETEX or GETSET."""
    name = operation.name
    lock, hold = settled(ledger, name, index)
    if isinstance(hold, ops.WrongType) and operation.gives_old:
        return hold
    if operation.is_repeatable and lock is not None and isinstance(hold, Hold):
        if hold.owner == operation.value:
            return _set_again(ledger, operation, lock, hold)
    if not _may_be_set(ledger, operation, is_there=hold is not None):
        ledger.totals.refusals += 1
        return _not_set(operation, hold)
    before = expiring_hold(lock)
    if isinstance(before, ops.WrongType):
        return before
    put_value(ledger, name, operation.value, _end(ledger, before, operation), index)
    if operation.gives_old and not isinstance(hold, ops.WrongType):
        return bulk(hold)
    return YES if operation.counts else DONE


def _set_if(ledger: Ledger, operation: ops.SetIf, index: int) -> ops.Answer:
    """Apply SET with IFEQ or IFNE. Setting the current value again renews the hold."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    wanted = ops.SetString(
        operation.name,
        operation.value,
        operation.ttl_ms,
        at_ms=operation.at_ms,
        gives_old=operation.gives_old,
    )
    if (hold is not None and hold.owner == operation.compared) is not operation.is_equal:
        ledger.totals.refusals += 1
        return _not_set(wanted, hold)
    return set_string(ledger, wanted, index)


def _set_again(
    ledger: Ledger, operation: ops.SetString, lock: Lock, hold: Hold
) -> ops.Number | ops.Done | ops.Bulk:
    """Apply a retried SET NX idempotently: keep the hold, repeat the reply, and never shorten the expiry."""
    deadline_ms = _end(ledger, hold, operation)
    if hold.deadline_ms and deadline_ms:
        deadline_ms = max(hold.deadline_ms, deadline_ms)
    else:
        deadline_ms = 0
    set_deadline(ledger, operation.name, lock, hold, deadline_ms)
    if operation.gives_old:
        return NOTHING
    return YES if operation.counts else DONE


def _may_be_set(ledger: Ledger, operation: ops.SetString, *, is_there: bool) -> bool:
    if operation.condition == "NX":
        return not is_there and is_free_for(ledger, operation.name, NO_OPTIONS)
    return is_there or operation.condition != "XX"


def _not_set(operation: ops.SetString, hold: Hold | ops.WrongType | None) -> ops.Answer:
    if operation.counts:
        return NO
    return ops.Bulk(hold.owner) if operation.gives_old and isinstance(hold, Hold) else NOTHING


def _end(
    ledger: Ledger,
    hold: Hold | None,
    operation: ops.SetString | ops.GetExpire | ops.RestoreElements,
) -> int:
    """Return the new deadline on the replicated clock, which may be in the past; 0 means no expiry."""
    if operation.at_ms:
        return deadline_at(operation.at_ms - ledger.unix_offset_ms)
    if operation.ttl_ms == ops.KEEP_TTL:
        return 0 if hold is None else ledger.expiry_ms(hold)
    return ledger.end_after(operation.ttl_ms)


def put_value(ledger: Ledger, name: LockName, value: bytes, deadline_ms: int, index: int) -> None:
    """Set a key's value and deadline. If the deadline is in the past, the key expires immediately."""
    lock = ledger.locks.get(name)
    is_string = lock is not None and lock.mode < Mode.HASH
    if lock is not None and lock.holds and is_string and lock.holds[0].owner == value:
        set_deadline(ledger, name, lock, lock.holds[0], deadline_ms)
        _end_past(ledger, name, deadline_ms, index)
        return
    place = ledger.queues.place_of((name,), value)
    if place is not None:  # the new owner was also waiting in the queue
        unqueue(ledger, place, "replaced", index)
        lock = ledger.locks.get(name)
    if lock is not None and lock.holds:
        left = releases.left_by_lost(ledger, lock, lock.holds)
        lock = take_away(ledger, name, lock, b"replaced", left)
    version, ttl_ms = ledger.next_version(index), _ttl_until(ledger, deadline_ms)
    hold = new_hold(ledger.now, value, version, deadline_ms, ttl_ms, by=ledger.by)
    ledger.add_hold(
        name, ledger.locks.get(name), with_hold(lock or FREE_LOCK, hold, NO_OPTIONS), hold
    )
    if place is not None:
        promote(ledger, place.names, index, ledger.clock_ms + 1)
    _end_past(ledger, name, deadline_ms, index)


def _end_past(ledger: Ledger, name: LockName, deadline_ms: int, index: int) -> None:
    if _is_past(ledger, deadline_ms):
        releases.settle(ledger, name, index)


def _ttl_until(ledger: Ledger, deadline_ms: int) -> int:
    return max(deadline_ms - ledger.clock_ms, 1) if deadline_ms else 0


def _is_past(ledger: Ledger, deadline_ms: int) -> bool:
    return 0 < deadline_ms <= ledger.clock_ms


def set_deadline(ledger: Ledger, name: LockName, lock: Lock, hold: Hold, deadline_ms: int) -> None:
    """Set a hold's deadline (0 for no expiry), keeping its fencing token."""
    ttl_ms, terms = _ttl_until(ledger, deadline_ms), hold.terms and confirmed(hold.terms)
    changed = renewed(hold, ledger.now, deadline_ms, ttl_ms, hold.metadata, terms)
    ledger.put_hold(name, lock, hold, changed)
    ledger.totals.renewals += 1
    ledger.add_event("renewed", name, hold.owner, hold.version)


def _restore(ledger: Ledger, operation: ops.Restore, index: int) -> ops.Answer:
    """Apply RESTORE for a string."""
    condition = "" if operation.replaces else "NX"
    wanted = ops.SetString(
        operation.name, operation.value, operation.ttl_ms, condition, operation.at_ms
    )
    outcome = set_string(ledger, wanted, index)
    return _KEY_EXISTS if outcome == NOTHING else outcome


def _restore_elements(ledger: Ledger, operation: ops.RestoreElements, index: int) -> ops.Answer:
    """Apply RESTORE for a collection."""
    name, words, kind = operation.name, operation.words, operation.kind
    values: ElementValues = dict.fromkeys(words, b"")
    items: list[bytes] = []
    if kind == "hash":
        values = dict(zip(words[::2], words[1::2], strict=False))
    elif kind == "zset":
        values = dict(zip(words, operation.scores, strict=False))
    elif kind == "list":
        values, items = {}, list(words)
    size = size_of(values) + sum(map(len, items)) + ELEMENT_BYTES * len(items)
    if refused := refusal_of_size(len(values) or len(items), size):
        return refused
    refusal = _make_way(ledger, name, index, if_absent=not operation.replaces, for_elements=True)
    if refusal is not None:
        return _KEY_EXISTS if refusal is NO else refusal
    deadline_ms = _end(ledger, None, operation)
    _put_elements(ledger, name, MODES[kind], values, items, deadline_ms, index)
    _end_past(ledger, name, deadline_ms, index)
    return DONE


def _set_all(
    ledger: Ledger, operation: ops.SetAll, index: int
) -> ops.Number | ops.Done | ops.WrongType | ops.Busy:
    """Apply MSET or MSETNX: set all keys or none."""
    names = operation.names
    if not may_touch(ledger, names):
        return _BUSY
    holds = [expiring_hold(settled(ledger, name, index)[0]) for name in names]
    if operation.if_absent:
        if any(holds) or not all(is_free_for(ledger, name, NO_OPTIONS) for name in names):
            ledger.totals.refusals += 1
            return NO
    elif WRONG_TYPE in holds:
        return WRONG_TYPE
    for name, value in zip(names, operation.values, strict=True):
        put_value(ledger, name, value, 0, index)
    return YES if operation.if_absent else DONE


def may_touch(ledger: Ledger, names: Sequence[LockName]) -> bool:
    """Charge the log entry's key budget for these keys. Return False if the budget is exhausted."""
    if ledger.keys_left <= 0:
        return False
    ledger.keys_left -= len(names)
    return True


# --- changing values -----------------------------------------------------------------------------


def _increment(
    ledger: Ledger, operation: ops.Increment, index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Apply INCR, DECR, INCRBY or DECRBY."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    try:
        before = integer(hold.owner) if hold else 0
    except CommandError as error:
        return ops.Refused(error.text)
    total = before + operation.by
    if operation.by == 1 and fencing_tokens.is_token(operation.name):
        if ledger.feature_level >= levels.RELEASE_0_3:
            total = fencing_tokens.following(ledger, operation.name, before, index)
    if not -INTEGER_MAX - 1 <= total <= INTEGER_MAX:
        return _OVERFLOW
    change_value(ledger, operation.name, hold, b"%d" % total, index)
    return ops.Number(total)


def _increment_decimal(
    ledger: Ledger, operation: ops.IncrementDecimal, index: int
) -> ops.Bulk | ops.WrongType | ops.Refused:
    """Apply INCRBYFLOAT."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    try:
        total = DECIMALS.add(decimal(hold.owner if hold else b"0"), decimal(operation.by))
    except CommandError as error:
        return ops.Refused(error.text)
    except DecimalException:
        return _INFINITE
    value = written(total)
    change_value(ledger, operation.name, hold, value, index)
    return ops.Bulk(value)


def written(number: Decimal) -> bytes:
    """Format a number as Redis does: without an exponent, and with at most 17 decimal places."""
    if number.as_tuple().exponent < -_DIGITS_BEHIND_POINT:  # type: ignore[operator]  # it is finite
        number = number.quantize(_LAST_DIGIT, context=DECIMALS)
    text = f"{number:f}"
    if "." in text:
        text = text.rstrip("0").rstrip(".")
    return b"0" if text == "-0" else text.encode()


_DIGITS_BEHIND_POINT: Final = 17
_LAST_DIGIT: Final = Decimal(1).scaleb(-_DIGITS_BEHIND_POINT)


def _append(
    ledger: Ledger, operation: ops.Append, index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Apply APPEND."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    value = (hold.owner if hold else b"") + operation.value
    if len(value) > ARGUMENT_BYTES_MAX:
        return ops.Refused(TOO_LONG)
    change_value(ledger, operation.name, hold, value, index)
    return ops.Number(len(value))


def _overwrite(
    ledger: Ledger, operation: ops.Overwrite, index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Apply SETRANGE."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    value, begin = hold.owner if hold else b"", operation.offset
    if not operation.value:
        return ops.Number(len(value))
    end = begin + len(operation.value)
    if end > ARGUMENT_BYTES_MAX:
        return ops.Refused(TOO_LONG)
    value = value[:begin].ljust(begin, b"\0") + operation.value + value[end:]
    change_value(ledger, operation.name, hold, value, index)
    return ops.Number(len(value))


def change_value(
    ledger: Ledger, name: LockName, hold: Hold | None, value: bytes, index: int
) -> None:
    """Replace a key's value, keeping its expiry. A different value is a new grant.

    The same value changes nothing, but counts as a modification for WATCH, as in Redis.
    """
    if hold is None or hold.owner != value:
        put_value(ledger, name, value, ledger.expiry_ms(hold) if hold else 0, index)
    else:
        ledger.changed(name)


# --- deleting ------------------------------------------------------------------------------------


def delete(ledger: Ledger, operation: ops.Delete, index: int) -> ops.Number:
    """Apply DEL or UNLINK with a single key."""
    return YES if delete_key(ledger, operation.name, index) else NO


def delete_plain(ledger: Ledger, slot: Slot, name: LockName, lock: Lock) -> None:
    """Delete an unexpired plain lock (`Lock.extra` is None) from its hash slot. A fast path for DEL."""
    hold = lock.holds[0]
    ledger.means.observe(name, ledger.clock_ms - hold.acquired_ms)
    ledger.drop_plain(slot, name, lock)
    ledger.totals.releases += 1
    if ledger.keeps_events or ledger.watched:
        ledger.add_event("deleted", name, hold.owner, hold.version)


def _delete_all(ledger: Ledger, operation: ops.DeleteAll, index: int) -> ops.Number | ops.Busy:
    """Apply DEL or UNLINK with multiple keys."""
    if not may_touch(ledger, operation.names):
        return _BUSY
    return ops.Number(sum(delete_key(ledger, name, index) for name in operation.names))


def delete_key(ledger: Ledger, name: LockName, index: int) -> bool:
    """Revoke a key from its holders, and serve the next waiter. Return whether the key existed."""
    lock, hold = settled(ledger, name, index)
    if lock is None or hold is None:
        return False
    take_away(ledger, name, lock, b"", releases.left_by_lost(ledger, lock, lock.holds))
    for gone in lock.holds:
        releases.delay(ledger, name, gone)
    promote(ledger, (name,), index, ledger.clock_ms + 1)
    return True


def take_away(
    ledger: Ledger, name: LockName, lock: Lock, reason: bytes, spent: Sequence[SpentHold] = ()
) -> Lock:
    """Revoke all holds of a lock and return the updated lock. The caller serves the next waiter.

    spent: the lock-delays and minimum hold times that outlast the revoked holds.
    """
    gone = list(lock.holds)
    without = ledger.take_holds(name, lock, gone, spent)
    for hold in gone:
        ledger.means.observe(name, ledger.clock_ms - hold.acquired_ms)
        ledger.totals.releases += 1
        ledger.add_event("deleted", name, hold.owner, hold.version, reason)
    return without


def delete_if(ledger: Ledger, operation: ops.DeleteIf, index: int) -> ops.Answer:
    """Apply DELIFEQ or DELEX. A matching value proves ownership, so that case counts as a release."""
    name = operation.name
    lock, hold = settled(ledger, name, index)
    if lock is None or hold is None:
        return NO
    if isinstance(hold, ops.WrongType):
        return hold
    if (hold.owner == operation.value) is not operation.is_equal:
        return NO
    if not operation.is_equal:
        return YES if delete_key(ledger, name, index) else NO
    ledger.means.observe(name, ledger.clock_ms - hold.acquired_ms)
    releases.give_up(ledger, name, lock, hold, b"", releases.left_by_released(ledger, lock, hold))
    promote(ledger, (name,), index, ledger.clock_ms + 1)
    return YES


def _get_delete(ledger: Ledger, operation: ops.GetDelete, index: int) -> ops.Answer:
    """Apply GETDEL."""
    _, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    if hold is not None:
        delete_key(ledger, operation.name, index)
    return bulk(hold)


# --- RENAME, COPY and MOVE -----------------------------------------------------------------------


def _rename(ledger: Ledger, operation: ops.Rename, index: int) -> ops.Answer:
    """Apply RENAME or RENAMENX."""
    name, to = operation.names
    lock, _ = settled(ledger, name, index)
    hold = expiring_hold(lock)
    if lock is None or hold is None:
        return _NO_SUCH_KEY
    if isinstance(hold, ops.WrongType):
        return hold
    if name == to:
        return NO if operation.if_absent else DONE
    refusal = hand_on(ledger, name, hold, to, index, if_absent=operation.if_absent)
    if refusal is not None:
        return refusal
    delete_key(ledger, name, index)
    return YES if operation.if_absent else DONE


def _copy(ledger: Ledger, operation: ops.Copy, index: int) -> ops.Answer:
    """Apply COPY or MOVE."""
    name, to = operation.names
    lock, _ = settled(ledger, name, index)
    hold = expiring_hold(lock)
    if lock is None or hold is None:
        return NO
    if isinstance(hold, ops.WrongType):
        return hold
    refusal = hand_on(ledger, name, hold, to, index, if_absent=not operation.replaces)
    if refusal is not None:
        return refusal
    if operation.moves:
        delete_key(ledger, name, index)
    return YES


def hand_on(
    ledger: Ledger, name: LockName, hold: Hold, to: LockName, index: int, *, if_absent: bool
) -> ops.Number | ops.WrongType | ops.Busy | None:
    """Copy the value and expiry of `name` to `to` as a new grant. Return None, or the answer on failure."""
    elements = ledger.collections.get(name)
    if elements is not None and not _may_copy(ledger, elements):
        return _BUSY
    refusal = _make_way(ledger, to, index, if_absent=if_absent, for_elements=elements is not None)
    if refusal is not None:
        return refusal
    if elements is None:
        put_value(ledger, to, hold.owner, ledger.expiry_ms(hold), index)
    else:
        values = {element: each.value for element, each in elements.elements.items()}
        _put_elements(
            ledger, to, elements.mode, values, elements.items.copy(), hold.deadline_ms, index
        )
    return None


def _may_copy(ledger: Ledger, elements: Collection) -> bool:
    """Charge the log entry's key budget for copying a collection. Return False if it is exhausted."""
    if ledger.keys_left <= 0:
        return False
    ledger.keys_left -= len(elements) // ELEMENTS_PER_KEY
    return True


def _make_way(
    ledger: Ledger, name: LockName, index: int, *, if_absent: bool, for_elements: bool
) -> ops.Number | ops.WrongType | None:
    """Revoke a destination key so that it can be overwritten. Return None, or the answer on failure."""
    lock, there = settled(ledger, name, index)
    if if_absent and (there is not None or not is_free_for(ledger, name, NO_OPTIONS)):
        ledger.totals.refusals += 1
        return NO
    if isinstance(expiring_hold(lock), ops.WrongType):
        return WRONG_TYPE
    if lock is None:
        return None
    left = releases.left_by_lost(ledger, lock, lock.holds)
    if for_elements and (lock.is_waited_for or lock.reopens_ms or left):
        return WRONG_TYPE  # a collection cannot have waiters or a lock-delay
    if there is not None:
        take_away(ledger, name, lock, b"replaced", left)
    return None


def store_elements(
    ledger: Ledger, name: LockName, kind: ops.CollectionType, values: ElementValues, index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Overwrite a key with the result of a *STORE command. An empty result deletes the key."""
    return _store(ledger, name, MODES[kind], values, [], size_of(values), index)


def store_items(
    ledger: Ledger, name: LockName, items: list[bytes], index: int
) -> ops.Number | ops.WrongType | ops.Refused:
    """Overwrite a key with a list of these items. An empty list deletes the key."""
    size = sum(map(len, items)) + ELEMENT_BYTES * len(items)
    return _store(ledger, name, Mode.LIST, {}, items, size, index)


def _store(
    ledger: Ledger,
    name: LockName,
    mode: Mode,
    values: ElementValues,
    items: list[bytes],
    size: int,
    index: int,
) -> ops.Number | ops.WrongType | ops.Refused:
    count = len(values) or len(items)
    if refused := refusal_of_size(count, size):
        return refused
    refusal = _make_way(ledger, name, index, if_absent=False, for_elements=True)
    if refusal is not None:
        return refusal
    if count:
        _put_elements(ledger, name, mode, values, items, 0, index)
    return ops.Number(count)


def _put_elements(
    ledger: Ledger,
    name: LockName,
    mode: Mode,
    values: ElementValues,
    items: list[bytes],
    deadline_ms: int,
    index: int,
) -> None:
    """Create a new collection key from `values`, each with a new version, or from list `items`."""
    at_ms, by = ledger.now.unix_ms, ledger.by
    elements = {
        element: Element(value, ledger.next_version(index), at_ms, by)
        for element, value in values.items()
    }
    made = Collection.of(mode, elements, items)
    owner, version = made.oldest
    version = version or ledger.next_version(index)
    ttl_ms = _ttl_until(ledger, deadline_ms)
    hold = new_hold(ledger.now, owner, version, deadline_ms, ttl_ms, by=by)
    ledger.collections.add(name, made)
    ledger.change_steps += SCRIPT_CHANGE_STEPS * len(made)
    ledger.put(name, None, Lock((hold,), deadline_ms, mode, NO_EXTRA))
    ledger.item_waits.key_created(name)
    ledger.changed(name)


# --- expiry --------------------------------------------------------------------------------------


def _get_expire(ledger: Ledger, operation: ops.GetExpire, index: int) -> ops.Answer:
    """Apply GETEX."""
    lock, hold = settled(ledger, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None:
        return NOTHING
    if operation.error:
        return ops.Refused(operation.error)
    deadline_ms = _end(ledger, hold, operation)
    if deadline_ms != ledger.expiry_ms(hold):
        _move_end(ledger, operation.name, lock, hold, deadline_ms, index)
    elif operation.at_ms or operation.ttl_ms > 0:
        ledger.changed(operation.name)  # counts as a change for WATCH, as in Redis
    return bulk(hold)


def expire(ledger: Ledger, operation: ops.Expire, index: int) -> ops.Answer:
    """Apply EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT."""
    name = operation.name
    lock, _ = settled(ledger, name, index)
    hold = expiring_hold(lock)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None:
        return NO
    moment_ms = operation.ms + (-ledger.unix_offset_ms if operation.is_unix else ledger.clock_ms)
    if not all(_holds(each, ledger.expiry_ms(hold), moment_ms) for each in operation.conditions):
        return NO
    _move_end(ledger, name, lock, hold, deadline_at(moment_ms), index)
    return YES


def _holds(condition: str, deadline_ms: int, moment_ms: int) -> bool:
    """Return whether EXPIRE's NX, XX, GT or LT option allows replacing `deadline_ms` with `moment_ms`."""
    match condition:
        case "NX":
            return not deadline_ms
        case "XX":
            return deadline_ms > 0
        case "GT":
            return 0 < deadline_ms < moment_ms
        case _:
            return not deadline_ms or moment_ms < deadline_ms


def _move_end(
    ledger: Ledger, name: LockName, lock: Lock, hold: Hold, deadline_ms: int, index: int
) -> None:
    """Set the deadline of a hold. As in Redis, an expiry in the past deletes the key."""
    if _is_past(ledger, deadline_ms):
        delete_key(ledger, name, index)
    else:
        set_deadline(ledger, name, lock, hold, deadline_ms)


def _persist(ledger: Ledger, operation: ops.Persist, index: int) -> ops.Answer:
    """Apply PERSIST."""
    lock, _ = settled(ledger, operation.name, index)
    hold = expiring_hold(lock)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None or not ledger.expiry_ms(hold):
        return NO
    set_deadline(ledger, operation.name, lock, hold, 0)
    return YES


HANDLERS: Final[dict[type[Any], Callable[[Ledger, Any, int], ops.Answer]]] = {
    ops.SetString: set_string,
    ops.SetIf: _set_if,
    ops.SetAll: _set_all,
    ops.Increment: _increment,
    ops.IncrementDecimal: _increment_decimal,
    ops.Append: _append,
    ops.Overwrite: _overwrite,
    ops.Rename: _rename,
    ops.Copy: _copy,
    ops.Restore: _restore,
    ops.RestoreElements: _restore_elements,
    ops.Delete: delete,
    ops.DeleteAll: _delete_all,
    ops.DeleteIf: delete_if,
    ops.GetDelete: _get_delete,
    ops.GetExpire: _get_expire,
    ops.Expire: expire,
    ops.Persist: _persist,
}
"""Handlers by operation type: (ledger, operation, log index) -> answer."""
ON_MANY: Final[frozenset[type[Any]]] = frozenset(
    {ops.SetAll, ops.Rename, ops.Copy, ops.RestoreElements, ops.DeleteAll}
)
"""Operations that may touch many keys or elements."""


# --- reading -------------------------------------------------------------------------------------


def read(ledger: Ledger, query: KeyRead, now_ms: int) -> ops.Answer:
    """Evaluate GET, MGET, STRLEN, GETRANGE, SUBSTR, EXISTS, TOUCH, TYPE, DUMP, or a TTL query (`_ttl`).

    now_ms: the reader's view of the replicated clock, as described in `queries`.

    Raises CommandError.
    """
    if isinstance(query, ops.CountKeys):
        return ops.Number(sum(hold_of(ledger.locks.get(name)) is not None for name in query.names))
    if isinstance(query, ops.GetStrings):
        return _values(ledger, query.names)
    lock = ledger.locks.get(query.name)
    if isinstance(query, ops.GetTtl):
        return _ttl(ledger, lock, query, now_ms)
    hold = hold_of(lock)
    if isinstance(hold, ops.WrongType):
        if isinstance(query, ops.DumpString):
            return _dump_elements(ledger, query.name)
        return _type(lock) if isinstance(query, ops.GetType) else hold
    match query:
        case ops.GetString():
            return bulk(hold)
        case ops.GetLength():
            return ops.Number(0 if hold is None else len(hold.owner))
        case ops.GetRange():
            return ops.Bulk(b"" if hold is None else _part(hold.owner, query.first, query.last))
        case ops.DumpString():
            return NOTHING if hold is None else ops.Bulk(seal(STRING, [hold.owner]))
        case ops.GetType():
            return _type(lock)
        case _:
            assert_never(query)


def _dump_elements(ledger: Ledger, name: LockName) -> ops.Bulk | ops.WrongType:
    """Return the DUMP payload of a collection. Raises CommandError if it is too large for RESTORE."""
    found = ledger.collections.get(name)
    if found is None:
        return WRONG_TYPE
    if found.size - ELEMENT_BYTES * len(found) > ARGUMENT_BYTES_MAX:
        raise CommandError(_TOO_LONG_TO_RESTORE)
    payload = dump_elements(found)
    if len(payload) > ARGUMENT_BYTES_MAX:
        raise CommandError(_TOO_LONG_TO_RESTORE)
    return ops.Bulk(payload)


_TOO_LONG_TO_RESTORE: Final = (
    f"the payload would have more than {ARGUMENT_BYTES_MAX} bytes, which RESTORE does not take"
)

TYPES: Final = {
    Mode.EXCLUSIVE: "string",
    Mode.SHARED: "shared",
    Mode.SEMAPHORE: "semaphore",
    Mode.HASH: "hash",
    Mode.SET: "set",
    Mode.SORTED_SET: "zset",
    Mode.LIST: "list",
}
"""The TYPE reply for each mode. Clients must already expect nonstandard types, because Redis modules add
them.
"""
_STATUSES: Final = {mode: ops.Status(name) for mode, name in TYPES.items()}
_NONE: Final = ops.Status("none")


def _type(lock: Lock | None) -> ops.Status:
    return _NONE if lock is None or not lock.holds else _STATUSES[lock.mode]


def _values(ledger: Ledger, names: Sequence[LockName]) -> ops.Values:
    values: list[bytes | None] = []
    room = VALUES_BYTES_MAX
    for name in names:
        hold = hold_of(ledger.locks.get(name))
        value = hold.owner if isinstance(hold, Hold) else None
        room -= len(value or b"")
        if room < 0:
            raise LimitReached(f"the values are together longer than {VALUES_BYTES_MAX} bytes")
        values.append(value)
    return ops.Values(tuple(values))


def _part(value: bytes, first: int, last: int) -> bytes:
    """Return the GETRANGE substring. Both bounds are inclusive, and negative ones count from the end."""
    if last < first < 0:
        return b""
    size = len(value)
    begin = max(first + size, 0) if first < 0 else first
    end = max(last + size, 0) if last < 0 else last
    return value[begin : end + 1]


def _ttl(ledger: Ledger, lock: Lock | None, query: ops.GetTtl, now_ms: int) -> ops.Number:
    """Evaluate TTL, PTTL, EXPIRETIME or PEXPIRETIME. A key exists until its last hold expires."""
    if lock is None or not lock.holds:
        return _NO_KEY
    last_ms = 0
    for hold in lock.holds:
        expiry_ms = ledger.expiry_ms(hold)
        if not expiry_ms:
            return _NEVER_ENDS
        last_ms = max(last_ms, expiry_ms)
    unix_ms = min(last_ms + ledger.unix_offset_ms, INTEGER_MAX)
    ms = unix_ms if query.is_unix else max(last_ms - now_ms, 0)
    return ops.Number((ms + query.unit_ms // 2) // query.unit_ms)
