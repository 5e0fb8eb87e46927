"""Native implementations of Redisson's acquire and release scripts for hash-based locks (see `native`).

Pure and deterministic. The holder is a hash field whose value is the reentry count. A release also stores its
result in a string key, the latch, so that a retried release gets the same reply.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Any, Final

from resplock import levels
from resplock.errors import CommandError
from resplock.operations import Evaluate, IncrementField, Number, Publish, Scripted
from resplock.redis.data_types import GRAMMARS as WITH_COLLECTIONS
from resplock.redis.strings import GRAMMARS
from resplock.state import releases
from resplock.state.collections import Collection
from resplock.state.ledger import Ledger, Slot
from resplock.state.records import NO_EXTRA, Element, Lock, Mode, new_hold, plain
from resplock.state.redis import hashes, messages, strings
from resplock.state.redis.native_strings import Native
from resplock.types import LockName, key_of, lock_name

_NIL: Final = Scripted(b"$-1\r\n", b"_\r\n")
_ONE: Final = Scripted(b":1\r\n")
_ZERO: Final = Scripted(b":0\r\n")
_USUAL_BYTES_MAX: Final = 512
"""Arguments up to this length cannot exceed any size limit."""
_PUBLISHES: Final = (b"PUBLISH", b"SPUBLISH", b"publish", b"spublish")
_ANY: Final = lock_name(0, b"any")


def _holds(ledger: Ledger, name: LockName, holder: bytes, index: int) -> bool | None:
    """Return True if `holder` holds the lock, False if another client does, or None if the lock is free.

    Raises CommandError if the key is not a hash.
    """
    releases.settle(ledger, name, index)
    lock = ledger.locks.get(name)
    if lock is None:
        return None
    found = ledger.collections.get(name)
    if lock.mode is not Mode.HASH or found is None:
        raise CommandError("not a hash")
    return holder in found.elements


def _bound(name: LockName, *words: bytes) -> Any:
    """Parse a string command on the key `name` into an operation or query. Raises CommandError."""
    command, *arguments = words
    return GRAMMARS[command].bind([command, key_of(name), *arguments], name[0])


@lru_cache(maxsize=1_000)
def _usual_ttl(word: bytes) -> int:
    """Parse a TTL in milliseconds. Return 0 unless it is positive and valid for both PEXPIRE and SET PX."""
    try:
        expiry, latch = _bound(_ANY, b"PEXPIRE", word), _bound(_ANY, b"SET", b"1", b"PX", word)
    except CommandError:
        return 0
    return latch.ttl_ms if 0 < latch.ttl_ms == expiry.ms else 0


def take(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
    """Increment the holder's reentry count and set the TTL, or return the TTL of another client's lock."""
    names, arguments = operation.names, operation.arguments
    if not names or len(arguments) < 2:
        return None
    name, ttl, holder = names[0], arguments[0], arguments[1]
    if _create(ledger, name, holder, _usual_ttl(ttl), index):
        return _NIL
    try:
        is_mine = _holds(ledger, name, holder, index)
        expiry = _bound(name, b"PEXPIRE", ttl)
    except CommandError:
        return None
    if is_mine is False:
        left = strings.execute(ledger, _bound(name, b"PTTL"), index)
        assert isinstance(left, Number)
        return Scripted(b":%d\r\n" % left.value)
    if not isinstance(hashes.increment(ledger, IncrementField(name, holder, 1), index), Number):
        return None
    strings.execute(ledger, expiry, index)
    return _NIL


def release(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
    """Decrement the holder's reentry count. At 0, delete the lock and publish the unlock message."""
    names, arguments = operation.names, operation.arguments
    if len(names) < 3 or len(arguments) < 5:
        return None
    if _end_last(ledger, operation, index):
        return _ONE
    name, channel, latch = names[0], names[1], names[2]
    message, ttl, holder, publish, latch_ttl, *_ = arguments
    releases.settle(ledger, latch, index)
    if ledger.locks.get(latch) is not None or publish.upper() not in (b"PUBLISH", b"SPUBLISH"):
        return None
    try:
        if not _holds(ledger, name, holder, index):
            return _NIL
        expiry = _bound(name, b"PEXPIRE", ttl)
        told = WITH_COLLECTIONS[publish.upper()].bind(
            [publish, key_of(channel), message], channel[0]
        )
        left = [_bound(latch, b"SET", answer, b"PX", latch_ttl) for answer in (b"0", b"1")]
    except CommandError:
        return None
    assert isinstance(told, Publish)
    count = hashes.increment(ledger, IncrementField(name, holder, -1), index)
    if not isinstance(count, Number):
        return None
    if count.value > 0:
        strings.execute(ledger, expiry, index)
        strings.execute(ledger, left[0], index)
        return _ZERO
    strings.delete_key(ledger, name, index)
    messages.publish(ledger, told)
    strings.execute(ledger, left[1], index)
    return _ONE


# --- fast paths ----------------------------------------------------------------------------------


def _create(ledger: Ledger, name: LockName, holder: bytes, ttl_ms: int, index: int) -> bool:
    """Acquire a free lock, as HINCRBY and PEXPIRE would. Return False if this fast path does not apply.

    ttl_ms: the result of `_usual_ttl`; 0 disables the fast path.
    """
    slot = ledger.locks.writable(name)
    if name in slot or not ttl_ms or len(holder) > _USUAL_BYTES_MAX or ledger.watched:
        return False
    version = ledger.next_version(index)
    hold = new_hold(ledger.now, holder, version, ledger.end_after(ttl_ms), ttl_ms, by=ledger.by)
    ledger.add_plain(slot, name, Lock((hold,), hold.deadline_ms, Mode.HASH, NO_EXTRA))
    collection = Collection(Mode.HASH)
    collection.put(holder, Element(b"1", version, ledger.now.unix_ms, ledger.by))
    ledger.collections.add(name, collection)
    ledger.item_waits.key_created(name)
    ledger.totals.acquisitions += 1
    ledger.totals.renewals += 1
    if ledger.keeps_events:
        ledger.add_event("acquired", name, holder, version)
        ledger.add_event("renewed", name, holder, version)
    return True


def _end_last(ledger: Ledger, operation: Evaluate, index: int) -> bool:
    """Release a lock that has one holder with a count of 1: delete it, publish, and set the latch.

    Return False, without side effects, if this fast path does not apply.
    """
    name, channel, latch = operation.names[0], operation.names[1], operation.names[2]
    message, _, holder, publish, latch_ttl, *_ = operation.arguments
    latch_ms = _usual_ttl(latch_ttl)
    if not latch_ms or publish not in _PUBLISHES or len(message) > _USUAL_BYTES_MAX:
        return False
    free, slot = ledger.locks.writable(latch), ledger.locks.writable(name)
    lock = slot.get(name)
    if latch in free or lock is None or lock.mode is not Mode.HASH or ledger.watched:
        return False
    if 0 < lock.next_deadline_ms <= ledger.clock_ms or lock.extra != NO_EXTRA:
        return False
    found = ledger.collections.get(name)
    assert found is not None, "hash is missing its collection"
    element = found.elements.get(holder)
    if element is None or element.value != b"1" or len(found) > 1:
        return False
    hold = lock.holds[0]
    ledger.drop_plain(slot, name, lock)
    ledger.collections.remove(name)
    ledger.means.observe(name, ledger.clock_ms - hold.acquired_ms)
    ledger.totals.releases += 1
    if ledger.keeps_events:
        ledger.add_event("deleted", name, holder, hold.version)
        messages.publish(ledger, Publish(key_of(channel), message, publish[0] in b"sS"))
    _leave_latch(ledger, free, latch, latch_ms, index)
    return True


def _leave_latch(ledger: Ledger, slot: Slot, latch: LockName, ttl_ms: int, index: int) -> None:
    """Create the latch key as SET with PX would. The key must not exist."""
    version = ledger.next_version(index)
    hold = new_hold(ledger.now, b"1", version, ledger.end_after(ttl_ms), ttl_ms, by=ledger.by)
    ledger.add_plain(slot, latch, plain(hold))
    ledger.totals.acquisitions += 1
    if ledger.keeps_events:
        ledger.add_event("acquired", latch, b"1", version)


def _from_collections(native: Native) -> Native:
    """Wrap a native script so that it defers to the interpreter at feature levels without hashes."""

    def run(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
        if ledger.feature_level < levels.RELEASE_0_3:
            return None
        return native(ledger, operation, index)

    return run


TAKE: Final = """
    if redis.call('exists', KEYS[1]) == 0 or redis.call('hexists', KEYS[1], ARGV[2]) == 1 then
        redis.call('hincrby', KEYS[1], ARGV[2], 1)
        redis.call('pexpire', KEYS[1], ARGV[1])
        return nil
    end
    return redis.call('pttl', KEYS[1])
"""
RELEASE: Final = """
    local answered = redis.call('get', KEYS[3])
    if answered ~= false then
        return tonumber(answered)
    end
    if redis.call('hexists', KEYS[1], ARGV[3]) == 0 then
        return nil
    end
    local count = redis.call('hincrby', KEYS[1], ARGV[3], -1)
    if count > 0 then
        redis.call('pexpire', KEYS[1], ARGV[2])
        redis.call('set', KEYS[3], 0, 'px', ARGV[5])
        return 0
    else
        redis.call('del', KEYS[1])
        redis.call(ARGV[4], KEYS[2], ARGV[1])
        redis.call('set', KEYS[3], 1, 'px', ARGV[5])
        return 1
    end
"""
KNOWN: Final = ((TAKE, _from_collections(take)), (RELEASE, _from_collections(release)))
"""Pairs of Lua source and native implementation."""
