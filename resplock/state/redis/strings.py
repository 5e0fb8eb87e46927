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
- Every command that reports, compares or keeps a key's expiry uses `Store.expiry_ms`.

Scripts call these commands through `execute`, during `apply`.

`promote` grants a lock to its next waiters. Its last argument is an exclusive bound, so `clock_ms + 1` first
times out every waiter whose deadline is now or earlier. Modes from `Mode.HASH` on are collections: hashes,
sets, sorted sets and lists. A deadline of 0 means never. `Store.record_use` lets the lock history note a
command that refers to a lost hold; with a fencing token of 0, the hold is identified by its owner.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from decimal import Decimal, DecimalException
from typing import Any, Final, TypeAlias, assert_never

from resplock import levels
from resplock import operations as ops
from resplock.errors import CommandError, LimitExceeded
from resplock.limits import (
    ARGUMENT_BYTES_MAX,
    INTEGER_MAX,
    KEYS_PER_ENTRY,
    SCRIPT_CHANGE_STEPS,
    VALUES_BYTES_MAX,
)
from resplock.redis.payloads import STRING, STRING_TOO_LONG_ERROR, encode_payload
from resplock.redis.strings import DECIMAL_CONTEXT, NOT_FINITE_ERROR, parse_decimal, parse_int64
from resplock.state.components.collections import (
    ELEMENT_BYTES,
    LIST_TOO_LONG,
    MODES,
    Collection,
    ElementValues,
    dump_collection,
    size_error,
    size_of,
)
from resplock.state.components.records import (
    FREE_LOCK,
    NO_EXTRA,
    CooldownHold,
    Element,
    Hold,
    Lock,
    Mode,
    confirmed,
    new_hold,
    renewed,
    with_hold,
)
from resplock.state.locks import releases
from resplock.state.locks.grants import NO_OPTIONS, is_free_for
from resplock.state.locks.handoffs import promote, unqueue
from resplock.state.redis import fencing_tokens
from resplock.state.store import Slot, Store, clamp_deadline
from resplock.types import LockName

DONE: Final = ops.Done()
NULL_BULK: Final = ops.Bulk(None)
NULL_ARRAY: Final = ops.NullArray()
ZERO: Final = ops.Number(0)
ONE: Final = ops.Number(1)
WRONG_TYPE: Final = ops.WrongType()
_NO_TTL: Final = ops.Number(-1)
_NO_KEY: Final = ops.Number(-2)
_BUSY: Final = ops.Busy(f"commands name more than {KEYS_PER_ENTRY} keys at once")
_OVERFLOW: Final = ops.Rejected("increment or decrement would overflow")
ELEMENTS_PER_KEY: Final = 4
"""The number of elements that count as one key in a log entry's key budget."""
_NO_SUCH_KEY: Final = ops.Rejected("no such key")
_KEY_EXISTS: Final = ops.Rejected("Target key name already exists.", "BUSYKEY")
_INFINITE: Final = ops.Rejected(NOT_FINITE_ERROR)

KeyRead: TypeAlias = (
    ops.GetString
    | ops.MGet
    | ops.StrLen
    | ops.GetRange
    | ops.GetType
    | ops.GetTtl
    | ops.Exists
    | ops.Dump
)
"""The query types that `read` evaluates."""


def execute(store: Store, operation: Any, index: int) -> ops.Answer:
    """Execute an operation or query for a script, during `apply`.

    Errors are returned as answers (Rejected, WrongType or Busy), except that LimitExceeded is raised.
    """
    try:
        handler = HANDLERS.get(type(operation))
        if handler is not None:
            return handler(store, operation, index)
        for name in ops.keys_read_by(operation):
            releases.expire_overdue(store, name, index)
        return read(store, operation, store.clock_ms)
    except LimitExceeded:
        raise
    except CommandError as error:
        return ops.Rejected(error.text)


# --- lookup --------------------------------------------------------------------------------------


def string_hold(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold whose owner is the key's string value, or None if the key does not exist."""
    if lock is None or not lock.holds:
        return None
    return lock.holds[0] if lock.mode is Mode.EXCLUSIVE else WRONG_TYPE


def expiring_hold(lock: Lock | None) -> Hold | ops.WrongType | None:
    """Return the hold that carries the expiry of a string or collection key; None if the key is missing."""
    if lock is None or not lock.holds:
        return None
    return lock.holds[0] if lock.mode is Mode.EXCLUSIVE or lock.mode >= Mode.HASH else WRONG_TYPE


def expire_and_lookup(
    store: Store, name: LockName, index: int
) -> tuple[Lock | None, Hold | ops.WrongType | None]:
    """Process a key's overdue expirations, then return its lock and its `string_hold`."""
    releases.expire_overdue(store, name, index)
    lock = store.locks.get(name)
    return lock, string_hold(lock)


def bulk(hold: Hold | None) -> ops.Bulk:
    return NULL_BULK if hold is None else ops.Bulk(hold.owner)


# --- setting -------------------------------------------------------------------------------------


def set_string(store: Store, operation: ops.SetString, index: int) -> ops.Answer:
    """Apply SET, SETNX, SETEX, PSETEX or GETSET."""
    name = operation.name
    lock, hold = expire_and_lookup(store, name, index)
    # As in Redis, SET overwrites a collection, unless it has to return the old value.
    if isinstance(hold, ops.WrongType) and operation.returns_old_value:
        return hold
    # Under --retry-safe-prefix, SET NX with the current value is a retry after a lost reply.
    if operation.is_retry_safe and lock is not None and isinstance(hold, Hold):
        if hold.owner == operation.value:
            return _retry_set_nx(store, operation, lock, hold)
    if operation.condition == "XX":  # how ShedLock renews, even if another client holds the key
        store.record_use(name, operation.value, 0, "renew", store.now.unix_ms)
    if not _condition_is_met(store, operation, exists=hold is not None):
        store.totals.refusals += 1
        if operation.condition == "NX":
            store.record_rejection(name, operation.value)
        return _condition_failed_reply(operation, hold)
    before = expiring_hold(lock)
    if isinstance(before, ops.WrongType):
        return before
    put_value(store, name, operation.value, _new_deadline(store, before, operation), index)
    if operation.returns_old_value and not isinstance(hold, ops.WrongType):
        return bulk(hold)
    return ONE if operation.returns_count else DONE


def _set_if(store: Store, operation: ops.SetIf, index: int) -> ops.Answer:
    """Apply SET with IFEQ or IFNE. Setting the current value again renews the hold."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    as_set = ops.SetString(
        operation.name,
        operation.value,
        operation.ttl_ms,
        at_ms=operation.at_ms,
        returns_old_value=operation.returns_old_value,
    )
    if (hold is not None and hold.owner == operation.comparison_value) is not operation.is_equal:
        store.totals.refusals += 1
        if operation.is_equal:
            store.record_use(
                operation.name, operation.comparison_value, 0, "renew", store.now.unix_ms
            )
        return _condition_failed_reply(as_set, hold)
    return set_string(store, as_set, index)


def _retry_set_nx(
    store: Store, operation: ops.SetString, lock: Lock, hold: Hold
) -> ops.Number | ops.Done | ops.Bulk:
    """Apply a retried SET NX idempotently: keep the hold, repeat the reply, and never shorten the expiry."""
    deadline_ms = _new_deadline(store, hold, operation)
    if hold.deadline_ms and deadline_ms:
        deadline_ms = max(hold.deadline_ms, deadline_ms)
    else:
        deadline_ms = 0
    set_deadline(store, operation.name, lock, hold, deadline_ms)
    if operation.returns_old_value:
        return NULL_BULK  # the first attempt found no key
    return ONE if operation.returns_count else DONE


def _condition_is_met(store: Store, operation: ops.SetString, *, exists: bool) -> bool:
    if operation.condition == "NX":
        return not exists and is_free_for(store, operation.name, NO_OPTIONS)
    return exists or operation.condition != "XX"


def _condition_failed_reply(
    operation: ops.SetString, hold: Hold | ops.WrongType | None
) -> ops.Answer:
    if operation.returns_count:
        return ZERO
    return (
        ops.Bulk(hold.owner)
        if operation.returns_old_value and isinstance(hold, Hold)
        else NULL_BULK
    )


def _new_deadline(
    store: Store,
    hold: Hold | None,
    operation: ops.SetString | ops.GetEx | ops.RestoreCollection,
) -> int:
    """Return the new deadline on the replicated clock, which may be in the past; 0 means no expiry."""
    if operation.at_ms:
        return clamp_deadline(operation.at_ms - store.unix_offset_ms)
    if operation.ttl_ms == ops.KEEP_TTL:
        return 0 if hold is None else store.expiry_ms(hold)
    return store.deadline_after(operation.ttl_ms)


def put_value(store: Store, name: LockName, value: bytes, deadline_ms: int, index: int) -> None:
    """Set a key's value and deadline. If the deadline is in the past, the key expires immediately."""
    lock = store.locks.get(name)
    is_string = lock is not None and lock.mode < Mode.HASH
    if lock is not None and lock.holds and is_string and lock.holds[0].owner == value:
        set_deadline(store, name, lock, lock.holds[0], deadline_ms)
        _expire_if_past(store, name, deadline_ms, index)
        return
    waiter = store.queues.find_waiter((name,), value)
    if waiter is not None:  # the new owner was also waiting in the queue
        unqueue(store, waiter, "replaced", index)
        lock = store.locks.get(name)
    if lock is not None and lock.holds:
        cooldowns = releases.cooldowns_after_loss(store, lock, lock.holds)
        lock = revoke_all(store, name, lock, b"replaced", cooldowns)
    version, ttl_ms = store.next_version(index), _ttl_until(store, deadline_ms)
    hold = new_hold(store.now, value, version, deadline_ms, ttl_ms, sender=store.sender)
    store.add_hold(
        name, store.locks.get(name), with_hold(lock or FREE_LOCK, hold, NO_OPTIONS), hold
    )
    # Only now that the key is taken, so that the next waiter cannot be granted it first.
    if waiter is not None:
        promote(store, waiter.names, index, store.clock_ms + 1)
    _expire_if_past(store, name, deadline_ms, index)


def _expire_if_past(store: Store, name: LockName, deadline_ms: int, index: int) -> None:
    if _is_past(store, deadline_ms):
        releases.expire_overdue(store, name, index)


def _ttl_until(store: Store, deadline_ms: int) -> int:
    """Return the TTL for a deadline: 0 for no expiry, and otherwise at least 1, even if it has passed."""
    return max(deadline_ms - store.clock_ms, 1) if deadline_ms else 0


def _is_past(store: Store, deadline_ms: int) -> bool:
    return 0 < deadline_ms <= store.clock_ms


def set_deadline(store: Store, name: LockName, lock: Lock, hold: Hold, deadline_ms: int) -> None:
    """Set a hold's deadline (0 for no expiry), keeping its fencing token."""
    ttl_ms, terms = _ttl_until(store, deadline_ms), hold.terms and confirmed(hold.terms)
    changed = renewed(hold, store.now, deadline_ms, ttl_ms, hold.metadata, terms)
    store.put_hold(name, lock, hold, changed)
    if store.journal is not None and 0 < deadline_ms < hold.deadline_ms:
        store.journal.ttl_shortened(changed)
    store.totals.renewals += 1
    store.add_event("renewed", name, hold.owner, hold.version)


def _restore(store: Store, operation: ops.Restore, index: int) -> ops.Answer:
    """Apply RESTORE for a string."""
    condition = "" if operation.replaces else "NX"
    as_set = ops.SetString(
        operation.name, operation.value, operation.ttl_ms, condition, operation.at_ms
    )
    outcome = set_string(store, as_set, index)
    return _KEY_EXISTS if outcome == NULL_BULK else outcome


def _restore_collection(store: Store, operation: ops.RestoreCollection, index: int) -> ops.Answer:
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
    if refused := size_error(len(values) or len(items), size):
        return refused
    rejection = _clear_destination(
        store, name, index, if_absent=not operation.replaces, for_collection=True
    )
    if rejection is not None:
        # ZERO means that the key is in use.
        return _KEY_EXISTS if rejection is ZERO else rejection
    deadline_ms = _new_deadline(store, None, operation)
    _create_collection(store, name, MODES[kind], values, items, deadline_ms, index)
    _expire_if_past(store, name, deadline_ms, index)
    return DONE


def _mset(
    store: Store, operation: ops.MSet, index: int
) -> ops.Number | ops.Done | ops.WrongType | ops.Busy:
    """Apply MSET or MSETNX: set all keys or none."""
    names = operation.names
    if not charge_keys(store, names):
        return _BUSY
    holds = [expiring_hold(expire_and_lookup(store, name, index)[0]) for name in names]
    if operation.if_absent:
        if any(holds) or not all(is_free_for(store, name, NO_OPTIONS) for name in names):
            store.totals.refusals += 1
            return ZERO
    elif WRONG_TYPE in holds:
        return WRONG_TYPE
    for name, value in zip(names, operation.values, strict=True):
        put_value(store, name, value, 0, index)
    return ONE if operation.if_absent else DONE


def charge_keys(store: Store, names: Sequence[LockName]) -> bool:
    """Charge the log entry's key budget for these keys. Return False if the budget is exhausted."""
    if store.keys_left <= 0:
        return False
    store.keys_left -= len(names)
    return True


# --- changing values -----------------------------------------------------------------------------


def _incrby(
    store: Store, operation: ops.IncrBy, index: int
) -> ops.Number | ops.WrongType | ops.Rejected:
    """Apply INCR, DECR, INCRBY or DECRBY."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    try:
        before = parse_int64(hold.owner) if hold else 0
    except CommandError as error:
        return ops.Rejected(error.text)
    total = before + operation.by
    # Redisson's fenced lock takes its token from INCR on such a key, so return a fencing token instead.
    if operation.by == 1 and fencing_tokens.is_token_key(operation.name):
        if store.feature_level >= levels.RELEASE_0_3:
            total = fencing_tokens.next_token(store, operation.name, before, index)
    if not -INTEGER_MAX - 1 <= total <= INTEGER_MAX:
        return _OVERFLOW
    change_value(store, operation.name, hold, b"%d" % total, index)
    return ops.Number(total)


def _incrbyfloat(
    store: Store, operation: ops.IncrByFloat, index: int
) -> ops.Bulk | ops.WrongType | ops.Rejected:
    """Apply INCRBYFLOAT."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    try:
        total = DECIMAL_CONTEXT.add(
            parse_decimal(hold.owner if hold else b"0"), parse_decimal(operation.by)
        )
    except CommandError as error:
        return ops.Rejected(error.text)
    except DecimalException:
        return _INFINITE
    value = format_decimal(total)
    change_value(store, operation.name, hold, value, index)
    return ops.Bulk(value)


def format_decimal(number: Decimal) -> bytes:
    """Format a number as Redis does: without an exponent, and with at most 17 decimal places."""
    if number.as_tuple().exponent < -_DECIMAL_PLACES:  # type: ignore[operator]  # it is finite
        number = number.quantize(_LAST_DIGIT, context=DECIMAL_CONTEXT)
    text = f"{number:f}"
    if "." in text:
        text = text.rstrip("0").rstrip(".")
    return b"0" if text == "-0" else text.encode()


_DECIMAL_PLACES: Final = 17
_LAST_DIGIT: Final = Decimal(1).scaleb(-_DECIMAL_PLACES)


def _append(
    store: Store, operation: ops.Append, index: int
) -> ops.Number | ops.WrongType | ops.Rejected:
    """Apply APPEND."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    value = (hold.owner if hold else b"") + operation.value
    if len(value) > ARGUMENT_BYTES_MAX:
        return ops.Rejected(STRING_TOO_LONG_ERROR)
    change_value(store, operation.name, hold, value, index)
    return ops.Number(len(value))


def _setrange(
    store: Store, operation: ops.SetRange, index: int
) -> ops.Number | ops.WrongType | ops.Rejected:
    """Apply SETRANGE."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    value, start = hold.owner if hold else b"", operation.offset
    if not operation.value:
        return ops.Number(len(value))
    end = start + len(operation.value)
    if end > ARGUMENT_BYTES_MAX:
        return ops.Rejected(STRING_TOO_LONG_ERROR)
    value = value[:start].ljust(start, b"\0") + operation.value + value[end:]
    change_value(store, operation.name, hold, value, index)
    return ops.Number(len(value))


def change_value(store: Store, name: LockName, hold: Hold | None, value: bytes, index: int) -> None:
    """Replace a key's value, keeping its expiry. A different value is a new grant.

    The same value changes nothing, but counts as a modification for WATCH, as in Redis.
    """
    if hold is None or hold.owner != value:
        put_value(store, name, value, store.expiry_ms(hold) if hold else 0, index)
    else:
        store.touch_watched(name)


# --- deleting ------------------------------------------------------------------------------------


def delete(store: Store, operation: ops.Del, index: int) -> ops.Number:
    """Apply DEL or UNLINK with a single key."""
    return ONE if delete_key(store, operation.name, index) else ZERO


def delete_plain(store: Store, slot: Slot, name: LockName, lock: Lock) -> None:
    """Delete an unexpired plain lock (`Lock.extra` is None) from its hash slot. A fast path for DEL."""
    hold = lock.holds[0]
    store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
    store.remove_plain(slot, name, lock, "deleted")
    store.totals.releases += 1
    if store.collects_events or store.watched:
        store.add_event("deleted", name, hold.owner, hold.version)


def _delete_many(store: Store, operation: ops.DelMany, index: int) -> ops.Number | ops.Busy:
    """Apply DEL or UNLINK with multiple keys."""
    if not charge_keys(store, operation.names):
        return _BUSY
    return ops.Number(sum(delete_key(store, name, index) for name in operation.names))


def delete_key(store: Store, name: LockName, index: int) -> bool:
    """Revoke a key from its holders, and serve the next waiter. Return whether the key existed."""
    lock, hold = expire_and_lookup(store, name, index)
    if lock is None or hold is None:
        if store.journal is not None:
            store.journal.deletion_missed(store, name)
        return False
    revoke_all(store, name, lock, b"", releases.cooldowns_after_loss(store, lock, lock.holds))
    for removed in lock.holds:
        releases.start_lock_delay(store, name, removed)
    promote(store, (name,), index, store.clock_ms + 1)
    return True


def revoke_all(
    store: Store, name: LockName, lock: Lock, reason: bytes, cooldowns: Sequence[CooldownHold] = ()
) -> Lock:
    """Revoke all holds of a lock and return the updated lock. The caller serves the next waiter.

    cooldowns: the lock-delays and minimum hold times that outlast the revoked holds.
    """
    removed = list(lock.holds)
    without = store.remove_holds(name, lock, removed, cooldowns, "deleted", reason)
    for hold in removed:
        store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
        store.totals.releases += 1
        store.add_event("deleted", name, hold.owner, hold.version, reason)
    return without


def delex(store: Store, operation: ops.DelEx, index: int) -> ops.Answer:
    """Apply DELIFEQ or DELEX. A matching value proves ownership, so that case counts as a release."""
    name = operation.name
    lock, hold = expire_and_lookup(store, name, index)
    if operation.is_equal:
        store.record_use(name, operation.value, 0, "release", store.now.unix_ms)
    if lock is None or hold is None:
        return ZERO
    if isinstance(hold, ops.WrongType):
        return hold
    if (hold.owner == operation.value) is not operation.is_equal:
        return ZERO
    if not operation.is_equal:
        return ONE if delete_key(store, name, index) else ZERO
    store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
    releases.end_as_released(
        store, name, lock, hold, b"", releases.cooldowns_after_release(store, lock, hold)
    )
    promote(store, (name,), index, store.clock_ms + 1)
    return ONE


def _getdel(store: Store, operation: ops.GetDel, index: int) -> ops.Answer:
    """Apply GETDEL."""
    _, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    if hold is not None:
        delete_key(store, operation.name, index)
    elif store.journal is not None:
        store.journal.deletion_missed(store, operation.name)
    return bulk(hold)


# --- RENAME, COPY and MOVE -----------------------------------------------------------------------


def _rename(store: Store, operation: ops.Rename, index: int) -> ops.Answer:
    """Apply RENAME or RENAMENX."""
    name, destination = operation.names
    lock, _ = expire_and_lookup(store, name, index)
    hold = expiring_hold(lock)
    if lock is None or hold is None:
        return _NO_SUCH_KEY
    if isinstance(hold, ops.WrongType):
        return hold
    if name == destination:
        return ZERO if operation.if_absent else DONE
    rejection = copy_key(store, name, hold, destination, index, if_absent=operation.if_absent)
    if rejection is not None:
        return rejection
    delete_key(store, name, index)
    return ONE if operation.if_absent else DONE


def _copy(store: Store, operation: ops.Copy, index: int) -> ops.Answer:
    """Apply COPY or MOVE."""
    name, destination = operation.names
    lock, _ = expire_and_lookup(store, name, index)
    hold = expiring_hold(lock)
    if lock is None or hold is None:
        return ZERO
    if isinstance(hold, ops.WrongType):
        return hold
    rejection = copy_key(store, name, hold, destination, index, if_absent=not operation.replaces)
    if rejection is not None:
        return rejection
    if operation.moves:
        delete_key(store, name, index)
    return ONE


def copy_key(
    store: Store, name: LockName, hold: Hold, destination: LockName, index: int, *, if_absent: bool
) -> ops.Number | ops.WrongType | ops.Busy | ops.Rejected | None:
    """Copy the value and expiry of `name` to `destination` as a new grant. Return None, or the answer on
    failure.
    """
    elements = store.collections.get(name)
    if elements is not None and elements.is_long:
        return LIST_TOO_LONG
    if elements is not None and not _charge_copy(store, elements):
        return _BUSY
    rejection = _clear_destination(
        store, destination, index, if_absent=if_absent, for_collection=elements is not None
    )
    if rejection is not None:
        return rejection
    if elements is None:
        put_value(store, destination, hold.owner, store.expiry_ms(hold), index)
    else:
        values = {element: each.value for element, each in elements.elements.items()}
        _create_collection(
            store,
            destination,
            elements.mode,
            values,
            elements.items.copy(),
            hold.deadline_ms,
            index,
        )
    return None


def _charge_copy(store: Store, elements: Collection) -> bool:
    """Charge the log entry's key budget for copying a collection. Return False if it is exhausted."""
    if store.keys_left <= 0:
        return False
    store.keys_left -= len(elements) // ELEMENTS_PER_KEY
    return True


def _clear_destination(
    store: Store, name: LockName, index: int, *, if_absent: bool, for_collection: bool
) -> ops.Number | ops.WrongType | None:
    """Revoke a destination key so that it can be overwritten. Return None, or the answer on failure.

    The answer is ZERO if `if_absent` is set and the key is in use.
    """
    lock, existing = expire_and_lookup(store, name, index)
    if if_absent and (existing is not None or not is_free_for(store, name, NO_OPTIONS)):
        store.totals.refusals += 1
        return ZERO
    if isinstance(expiring_hold(lock), ops.WrongType):
        return WRONG_TYPE
    if lock is None:
        return None
    cooldowns = releases.cooldowns_after_loss(store, lock, lock.holds)
    if for_collection and (lock.has_waiters or lock.cooldown_ends_ms or cooldowns):
        return WRONG_TYPE  # a collection cannot have waiters or a lock-delay
    if existing is not None:
        revoke_all(store, name, lock, b"replaced", cooldowns)
    return None


def store_elements(
    store: Store, name: LockName, kind: ops.CollectionType, values: ElementValues, index: int
) -> ops.Number | ops.WrongType | ops.Rejected:
    """Overwrite a key with the result of a *STORE command. An empty result deletes the key."""
    return _store(store, name, MODES[kind], values, [], size_of(values), index)


def store_items(
    store: Store, name: LockName, items: list[bytes], index: int
) -> ops.Number | ops.WrongType | ops.Rejected:
    """Overwrite a key with a list of these items. An empty list deletes the key."""
    size = sum(map(len, items)) + ELEMENT_BYTES * len(items)
    return _store(store, name, Mode.LIST, {}, items, size, index)


def _store(
    store: Store,
    name: LockName,
    mode: Mode,
    values: ElementValues,
    items: list[bytes],
    size: int,
    index: int,
) -> ops.Number | ops.WrongType | ops.Rejected:
    count = len(values) or len(items)
    if refused := size_error(count, size):
        return refused
    rejection = _clear_destination(store, name, index, if_absent=False, for_collection=True)
    if rejection is not None:
        return rejection
    if count:
        _create_collection(store, name, mode, values, items, 0, index)
    return ops.Number(count)


def _create_collection(
    store: Store,
    name: LockName,
    mode: Mode,
    values: ElementValues,
    items: list[bytes],
    deadline_ms: int,
    index: int,
) -> None:
    """Create a new collection key from `values`, each with a new version, or from list `items`."""
    at_ms, sender = store.now.unix_ms, store.sender
    elements = {
        element: Element(value, store.next_version(index), at_ms, sender)
        for element, value in values.items()
    }
    created = Collection.from_contents(mode, elements, items)
    owner, version = created.oldest
    # List items have no fencing tokens (`version` is 0), so a list gets one of its own.
    version = version or store.next_version(index)
    ttl_ms = _ttl_until(store, deadline_ms)
    hold = new_hold(store.now, owner, version, deadline_ms, ttl_ms, sender=sender)
    store.collections.add(name, created)
    store.uncharged_steps += SCRIPT_CHANGE_STEPS * len(created)
    store.put(name, None, Lock((hold,), deadline_ms, mode, NO_EXTRA))
    store.blocked_pops.key_created(name)
    store.touch_watched(name)


# --- expiry --------------------------------------------------------------------------------------


def _getex(store: Store, operation: ops.GetEx, index: int) -> ops.Answer:
    """Apply GETEX."""
    lock, hold = expire_and_lookup(store, operation.name, index)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None:
        return NULL_BULK
    # As in Redis, an invalid expiry is reported only if the key exists.
    if operation.error:
        return ops.Rejected(operation.error)
    deadline_ms = _new_deadline(store, hold, operation)
    if deadline_ms != store.expiry_ms(hold):
        _set_deadline_or_delete(store, operation.name, lock, hold, deadline_ms, index)
    elif operation.at_ms or operation.ttl_ms > 0:
        store.touch_watched(operation.name)  # counts as a change for WATCH, as in Redis
    return bulk(hold)


def expire(store: Store, operation: ops.Expire, index: int) -> ops.Answer:
    """Apply EXPIRE, PEXPIRE, EXPIREAT or PEXPIREAT."""
    name = operation.name
    lock, _ = expire_and_lookup(store, name, index)
    hold = expiring_hold(lock)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None:
        return ZERO
    new_deadline_ms = operation.ms + (
        -store.unix_offset_ms if operation.is_unix else store.clock_ms
    )
    if not all(
        _expire_condition_is_met(each, store.expiry_ms(hold), new_deadline_ms)
        for each in operation.conditions
    ):
        return ZERO
    _set_deadline_or_delete(store, name, lock, hold, clamp_deadline(new_deadline_ms), index)
    return ONE


def _expire_condition_is_met(condition: str, deadline_ms: int, new_deadline_ms: int) -> bool:
    """Return whether EXPIRE's NX, XX, GT or LT option allows replacing `deadline_ms` with
    `new_deadline_ms`.
    """
    match condition:
        case "NX":
            return not deadline_ms
        case "XX":
            return deadline_ms > 0
        case "GT":
            return 0 < deadline_ms < new_deadline_ms
        case _:
            return not deadline_ms or new_deadline_ms < deadline_ms


def _set_deadline_or_delete(
    store: Store, name: LockName, lock: Lock, hold: Hold, deadline_ms: int, index: int
) -> None:
    """Set the deadline of a hold. As in Redis, an expiry in the past deletes the key."""
    if _is_past(store, deadline_ms):
        delete_key(store, name, index)
    else:
        set_deadline(store, name, lock, hold, deadline_ms)


def _persist(store: Store, operation: ops.Persist, index: int) -> ops.Answer:
    """Apply PERSIST."""
    lock, _ = expire_and_lookup(store, operation.name, index)
    hold = expiring_hold(lock)
    if isinstance(hold, ops.WrongType):
        return hold
    if lock is None or hold is None or not store.expiry_ms(hold):
        return ZERO
    set_deadline(store, operation.name, lock, hold, 0)
    return ONE


HANDLERS: Final[dict[type[Any], Callable[[Store, Any, int], ops.Answer]]] = {
    ops.SetString: set_string,
    ops.SetIf: _set_if,
    ops.MSet: _mset,
    ops.IncrBy: _incrby,
    ops.IncrByFloat: _incrbyfloat,
    ops.Append: _append,
    ops.SetRange: _setrange,
    ops.Rename: _rename,
    ops.Copy: _copy,
    ops.Restore: _restore,
    ops.RestoreCollection: _restore_collection,
    ops.Del: delete,
    ops.DelMany: _delete_many,
    ops.DelEx: delex,
    ops.GetDel: _getdel,
    ops.GetEx: _getex,
    ops.Expire: expire,
    ops.Persist: _persist,
}
"""Handlers by operation type: (store, operation, log index) -> answer."""
MULTI_KEY_OPERATIONS: Final[frozenset[type[Any]]] = frozenset(
    {ops.MSet, ops.Rename, ops.Copy, ops.RestoreCollection, ops.DelMany}
)
"""Operations that may touch many keys or elements."""


# --- reading -------------------------------------------------------------------------------------


def read(store: Store, query: KeyRead, now_ms: int) -> ops.Answer:
    """Evaluate GET, MGET, STRLEN, GETRANGE, SUBSTR, EXISTS, TOUCH, TYPE, DUMP, or a TTL query (`_ttl`).

    now_ms: the reader's view of the replicated clock, as described in `queries`.

    Raises CommandError.
    """
    if isinstance(query, ops.Exists):
        return ops.Number(
            sum(string_hold(store.locks.get(name)) is not None for name in query.names)
        )
    if isinstance(query, ops.MGet):
        return _mget(store, query.names)
    lock = store.locks.get(query.name)
    if isinstance(query, ops.GetTtl):
        return _ttl(store, lock, query, now_ms)
    hold = string_hold(lock)
    if isinstance(hold, ops.WrongType):
        if isinstance(query, ops.Dump):
            return _dump_collection(store, query.name)
        return _type(lock) if isinstance(query, ops.GetType) else hold
    match query:
        case ops.GetString():
            return bulk(hold)
        case ops.StrLen():
            return ops.Number(0 if hold is None else len(hold.owner))
        case ops.GetRange():
            return ops.Bulk(b"" if hold is None else _getrange(hold.owner, query.first, query.last))
        case ops.Dump():
            return NULL_BULK if hold is None else ops.Bulk(encode_payload(STRING, [hold.owner]))
        case ops.GetType():
            return _type(lock)
        case _:
            assert_never(query)


def _dump_collection(store: Store, name: LockName) -> ops.Bulk | ops.WrongType:
    """Return the DUMP payload of a collection. Raises CommandError if it is too large for RESTORE."""
    found = store.collections.get(name)
    if found is None:
        return WRONG_TYPE
    if found.is_long:
        raise CommandError(LIST_TOO_LONG.text)
    # A lower bound on the payload's length, which avoids serializing a key that is far too large.
    if found.size_bytes - ELEMENT_BYTES * len(found) > ARGUMENT_BYTES_MAX:
        raise CommandError(_TOO_LONG_TO_RESTORE)
    payload = dump_collection(found)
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


def _mget(store: Store, names: Sequence[LockName]) -> ops.Values:
    values: list[bytes | None] = []
    bytes_left = VALUES_BYTES_MAX
    for name in names:
        hold = string_hold(store.locks.get(name))
        value = hold.owner if isinstance(hold, Hold) else None
        bytes_left -= len(value or b"")
        if bytes_left < 0:
            raise LimitExceeded(f"the values are together longer than {VALUES_BYTES_MAX} bytes")
        values.append(value)
    return ops.Values(tuple(values))


def _getrange(value: bytes, first: int, last: int) -> bytes:
    """Return the GETRANGE substring. Both bounds are inclusive, and negative ones count from the end."""
    # As in Redis, this is checked first, because clamping could make the range nonempty.
    if last < first < 0:
        return b""
    size = len(value)
    start = max(first + size, 0) if first < 0 else first
    end = max(last + size, 0) if last < 0 else last
    return value[start : end + 1]


def _ttl(store: Store, lock: Lock | None, query: ops.GetTtl, now_ms: int) -> ops.Number:
    """Evaluate TTL, PTTL, EXPIRETIME or PEXPIRETIME. A key exists until its last hold expires."""
    if lock is None or not lock.holds:
        return _NO_KEY
    last_ms = 0
    for hold in lock.holds:
        expiry_ms = store.expiry_ms(hold)
        if not expiry_ms:
            return _NO_TTL
        last_ms = max(last_ms, expiry_ms)
    unix_ms = min(last_ms + store.unix_offset_ms, INTEGER_MAX)
    ms = unix_ms if query.is_unix else max(last_ms - now_ms, 0)
    # Round to the nearest unit, as Redis does.
    return ops.Number((ms + query.unit_ms // 2) // query.unit_ms)
