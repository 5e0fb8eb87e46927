"""Native implementations of Redisson's acquire and release scripts for hash-based locks (see `native`).

Pure and deterministic. The holder is a hash field whose value is the reentry count. A release also stores its
result in a string key, the latch, so that a retried release gets the same reply.

A native script returns None to leave the call to the interpreter, which also produces any error reply. The
fast paths do not update WATCH change numbers, so they apply only while no key is watched.
"""

from typing import Any, Final

from resplock.errors import CommandError
from resplock.operations import Eval, HIncrBy, Number, Publish, ScriptReply
from resplock.redis.data_types import GRAMMARS as WITH_COLLECTIONS
from resplock.redis.strings import GRAMMARS, parse_expiry_ms
from resplock.state.components.collections import Collection
from resplock.state.components.hold_updates import new_hold
from resplock.state.components.lock_updates import plain_lock
from resplock.state.components.records import NO_EXTRA, Element, Lock, Mode
from resplock.state.locks import releases
from resplock.state.redis import hashes, pubsub
from resplock.state.redis.keys import key_commands, key_deletion
from resplock.state.redis.native_strings import NativeScript
from resplock.state.store import Slot, Store
from resplock.types import LockName, key_of

_NIL: Final = ScriptReply(b"$-1\r\n", b"_\r\n")
_ONE: Final = ScriptReply(b":1\r\n")
_ZERO: Final = ScriptReply(b":0\r\n")
_FAST_PATH_BYTES_MAX: Final = 512
"""Arguments up to this length cannot exceed any size limit."""
_PUBLISH_COMMANDS: Final = (b"PUBLISH", b"SPUBLISH", b"publish", b"spublish")


def _is_holder(store: Store, name: LockName, holder: bytes, index: int) -> bool | None:
    """Return True if `holder` holds the lock, False if another client does, or None if the lock is free.

    Raises CommandError if the key is not a hash.
    """
    lock = releases.expire_overdue(store, name, index)
    if lock is None:
        return None
    found = store.collections.get(name)
    if lock.mode is not Mode.HASH or found is None:
        raise CommandError("not a hash")
    return holder in found.elements


def _parse_command(name: LockName, *words: bytes) -> Any:
    """Parse a string command on the key `name` into an operation or query. Raises CommandError."""
    command, *arguments = words
    return GRAMMARS[command].bind([command, key_of(name), *arguments], name[0])


def _parse_ttl_ms(word: bytes) -> int:
    """Parse a TTL in milliseconds. Return 0 unless it is valid for SET PX, and so also for PEXPIRE."""
    try:
        return parse_expiry_ms(b"SET", word, 1)
    except CommandError:
        return 0


def acquire(store: Store, operation: Eval, index: int) -> ScriptReply | None:
    """Increment the holder's reentry count and set the TTL, or return the TTL of another client's lock."""
    names, arguments = operation.names, operation.arguments
    if not names or len(arguments) < 2:
        return None
    name, ttl, holder = names[0], arguments[0], arguments[1]
    if _acquire_free_lock(store, name, holder, _parse_ttl_ms(ttl), index):
        return _NIL
    try:
        is_mine = _is_holder(store, name, holder, index)
        expiry = _parse_command(name, b"PEXPIRE", ttl)
    except CommandError:
        return None
    # Another client holds the lock. None would mean that it is free.
    if is_mine is False:
        if not store.legacy.hash_lock_rejections_are_uncounted:
            store.totals.refusals += 1
        store.record_rejection(name, holder)
        pttl = key_commands.execute(store, _parse_command(name, b"PTTL"), index)
        assert isinstance(pttl, Number)
        return ScriptReply(b":%d\r\n" % pttl.value)
    if not isinstance(hashes.hincrby(store, HIncrBy(name, holder, 1), index), Number):
        return None
    key_commands.execute(store, expiry, index)
    return _NIL


def release(store: Store, operation: Eval, index: int) -> ScriptReply | None:
    """Decrement the holder's reentry count. At 0, delete the lock and publish the unlock message."""
    names, arguments = operation.names, operation.arguments
    if len(names) < 3 or len(arguments) < 5:
        return None
    if _release_last_hold(store, operation, index):
        return _ONE
    name, channel, latch = names[0], names[1], names[2]
    message, ttl, holder, publish, latch_ttl, *_ = arguments
    answered = releases.expire_overdue(store, latch, index)
    # An existing latch means a retry, which is rare enough to leave to the interpreter.
    if answered is not None or publish.upper() not in (b"PUBLISH", b"SPUBLISH"):
        return None
    try:
        if not _is_holder(store, name, holder, index):
            return _NIL
        expiry = _parse_command(name, b"PEXPIRE", ttl)
        notification = WITH_COLLECTIONS[publish.upper()].bind(
            [publish, key_of(channel), message], channel[0]
        )
        # Parse both possible results now: after the first write, the interpreter can no longer take over.
        set_latch = [
            _parse_command(latch, b"SET", answer, b"PX", latch_ttl) for answer in (b"0", b"1")
        ]
    except CommandError:
        return None
    assert isinstance(notification, Publish)
    count = hashes.hincrby(store, HIncrBy(name, holder, -1), index)
    if not isinstance(count, Number):
        return None
    if count.value > 0:
        key_commands.execute(store, expiry, index)
        key_commands.execute(store, set_latch[0], index)
        return _ZERO
    key_deletion.delete_key(store, name, index)
    pubsub.publish(store, notification)
    key_commands.execute(store, set_latch[1], index)
    return _ONE


# --- fast paths ----------------------------------------------------------------------------------


def _acquire_free_lock(
    store: Store, name: LockName, holder: bytes, ttl_ms: int, index: int
) -> bool:
    """Acquire a free lock, as HINCRBY and PEXPIRE would. Return False if this fast path does not apply.

    ttl_ms: the result of `_parse_ttl_ms`; 0 disables the fast path.
    """
    slot = store.locks.writable(name)
    if name in slot or not ttl_ms or len(holder) > _FAST_PATH_BYTES_MAX or store.watched:
        return False
    version = store.next_version(index)
    hold = new_hold(
        store.now, holder, version, store.deadline_after(ttl_ms), ttl_ms, sender=store.sender
    )
    store.add_plain(slot, name, Lock((hold,), hold.deadline_ms, Mode.HASH, NO_EXTRA))
    collection = Collection(Mode.HASH)
    collection.put(holder, Element(b"1", version, store.now.unix_ms, store.sender))
    store.collections.add(name, collection)
    store.blocked_pops.key_created(name)
    store.totals.acquisitions += 1
    store.totals.renewals += 1  # for the script's PEXPIRE
    if store.collects_events:
        store.add_event("acquired", name, holder, version)
        store.notify("hincrby", name)
        store.notify("expire", name)
        store.add_event("renewed", name, holder, version)
    return True


def _release_last_hold(store: Store, operation: Eval, index: int) -> bool:
    """Release a lock that has one holder with a count of 1: delete it, publish, and set the latch.

    Return False, without side effects, if this fast path does not apply.
    """
    names, arguments = operation.names, operation.arguments
    name, channel, latch = names[0], names[1], names[2]
    message, holder, publish = arguments[0], arguments[2], arguments[3]
    latch_ms = _parse_ttl_ms(arguments[4])
    if not latch_ms or publish not in _PUBLISH_COMMANDS or len(message) > _FAST_PATH_BYTES_MAX:
        return False
    latch_slot, slot = store.locks.writable(latch), store.locks.writable(name)
    lock = slot.get(name)
    if latch in latch_slot or lock is None or lock.mode is not Mode.HASH or store.watched:
        return False
    if 0 < lock.next_deadline_ms <= store.clock_ms or lock.extra != NO_EXTRA:
        return False
    found = store.collections.get(name)
    assert found is not None, "hash is missing its collection"
    element = found.elements.get(holder)
    if element is None or element.value != b"1" or len(found) > 1:
        return False
    hold = lock.holds[0]
    store.remove_plain(slot, name, lock, hold, "released")
    store.collections.remove(name)
    store.hold_times.observe(name, store.clock_ms - hold.acquired_ms)
    store.totals.releases += 1
    if store.collects_events:
        store.notify("hincrby", name)
        store.add_event("deleted", name, holder, hold.version)
        pubsub.publish(
            store, Publish(key_of(channel), message, publish[0] in b"sS")
        )  # sharded if SPUBLISH
    _set_latch(store, latch_slot, latch, latch_ms, index)
    return True


def _set_latch(store: Store, slot: Slot, latch: LockName, ttl_ms: int, index: int) -> None:
    """Create the latch key as SET with PX would. The key must not exist."""
    version = store.next_version(index)
    hold = new_hold(
        store.now, b"1", version, store.deadline_after(ttl_ms), ttl_ms, sender=store.sender
    )
    store.add_plain(slot, latch, plain_lock(hold))
    store.totals.acquisitions += 1
    if store.collects_events:
        store.notify_set(latch, True)
        store.add_event("acquired", latch, b"1", version)


def _require_collections(native: NativeScript) -> NativeScript:
    """Wrap a native script so that it defers to the interpreter at feature levels without hashes."""

    def run(store: Store, operation: Eval, index: int) -> ScriptReply | None:
        if store.legacy.lacks_collections:
            return None
        return native(store, operation, index)

    return run


ACQUIRE_SCRIPT: Final = """
    if redis.call('exists', KEYS[1]) == 0 or redis.call('hexists', KEYS[1], ARGV[2]) == 1 then
        redis.call('hincrby', KEYS[1], ARGV[2], 1)
        redis.call('pexpire', KEYS[1], ARGV[1])
        return nil
    end
    return redis.call('pttl', KEYS[1])
"""
RELEASE_SCRIPT: Final = """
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
NATIVE_SCRIPTS: Final = (
    (ACQUIRE_SCRIPT, _require_collections(acquire)),
    (RELEASE_SCRIPT, _require_collections(release)),
)
"""Pairs of Lua source and native implementation."""
COMMANDS: Final = frozenset(
    b"GET SET DEL EXISTS PTTL PEXPIRE HEXISTS HINCRBY PUBLISH SPUBLISH".split()
)
"""The commands whose effects those implementations can have, all on declared keys."""
