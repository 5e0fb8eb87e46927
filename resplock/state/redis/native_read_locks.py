"""The native implementation of Redisson's read lock release script (see `native`).

Pure and deterministic. The lock is a hash that maps each reader to its reentry count. Every acquisition also
has its own timeout key with a TTL, and the lock expires with the last of these keys. A release therefore
checks the timeout keys of all readers, which would take the interpreter 30 microseconds per key.

A long hash has too many readers for that check, and the script's HKEYS would fail. Its release keeps the
lock's TTL instead, which already covers every timeout key, because an acquisition extends both.

The latch is a key that stores the result of a release, so that a retry gets the same reply. Returning None
leaves the call to the interpreter, which handles retries, unusual data and errors.
"""

from collections.abc import Iterable
from typing import Final

from resplock import limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.redis.pubsub import GRAMMARS as PUBLISHING
from resplock.redis.strings import GRAMMARS
from resplock.state.components.records import Mode
from resplock.state.locks import releases
from resplock.state.redis import elements, hashes, pubsub
from resplock.state.redis.keys import key_commands
from resplock.state.store import Store
from resplock.types import LockName, key_of

KEYS: Final = 5
"""The number of keys that the script declares."""
COMMANDS: Final = frozenset(
    b"GET SET DEL PTTL PEXPIRE HGET HEXISTS HINCRBY HDEL HLEN HKEYS PUBLISH SPUBLISH".split()
)
"""The commands whose effects `release` can have, on declared keys and under `timeout_key_prefixes`."""
_ZERO: Final = ops.ScriptReply(b":0\r\n")
_ONE: Final = ops.ScriptReply(b":1\r\n")
_TIMEOUT_KEY_STEPS: Final = 6
"""The cost, in script steps, of checking one timeout key."""


def release(store: Store, operation: ops.Eval, index: int) -> ops.ScriptReply | None:
    """Decrement the reader's count. After the last reader, delete the lock and publish the unlock message."""
    if len(operation.names) < KEYS or len(operation.arguments) < 4:
        return None
    if store.legacy.lacks_collections:
        return None
    name, channel, own_timeout_prefix, timeout_prefix, latch, *_ = operation.names
    message, reader, publish, latch_ttl, *_ = operation.arguments
    if releases.expire_overdue(store, latch, index) is not None:
        return None
    counts = _counts_after_release(store, name, reader, index)
    if counts is None or not _timeout_keys_fit(own_timeout_prefix, timeout_prefix, counts):
        return None
    # The timeout key of the acquisition that ends. It must not be the lock, which is updated below.
    released = LockName(b"%b:%d" % (own_timeout_prefix, counts[reader] + 1))
    if released == name or publish.upper() not in PUBLISHING:
        return None
    try:
        notification = PUBLISHING[publish.upper()].bind(
            [publish, key_of(channel), message], name[0]
        )
        zero, one = [
            GRAMMARS[b"SET"].bind([b"SET", key_of(latch), each, b"PX", latch_ttl], name[0])
            for each in (b"0", b"1")
        ]
    except CommandError:
        return None
    assert isinstance(notification, ops.Publish)
    found = store.collections.get(name)
    is_long = found is not None and found.is_long
    store.script_steps_left -= _TIMEOUT_KEY_STEPS * sum(counts.values())
    hashes.hincrby(store, ops.HIncrBy(name, reader, -1), index)
    if not counts[reader]:
        elements.remove_elements(store, ops.RemoveElements(name, "hash", (reader,)), index)
    key_commands.execute(store, ops.Del(released), index)
    if is_long:
        key_commands.execute(store, zero, index)
        return _ZERO
    ttl_ms = _longest_ttl_ms(store, timeout_prefix, counts, index)
    if ttl_ms > 0:
        key_commands.execute(store, ops.Expire(name, ttl_ms), index)
        key_commands.execute(store, zero, index)
        return _ZERO
    key_commands.execute(store, ops.Del(name), index)
    pubsub.publish(store, notification)
    key_commands.execute(store, one, index)
    return _ONE


def timeout_key_prefixes(keys: list[bytes]) -> list[bytes]:
    """Return prefixes that cover all undeclared keys of `release`, given its declared ones."""
    return [key + b":" for key in keys[2:4]]


def _counts_after_release(
    store: Store, name: LockName, reader: bytes, index: int
) -> dict[bytes, int] | None:
    """Return each reader's reentry count after this release, or None to fall back to the interpreter.

    Of a long hash, return only this reader's count.
    """
    lock = releases.expire_overdue(store, name, index)
    found = store.collections.get(name)
    if lock is None or lock.mode is not Mode.HASH or found is None:
        return None
    by_name = found.elements
    fields: Iterable[bytes] = (b"mode", reader) if found.is_long else by_name
    values = {field: by_name[field].value for field in fields if field in by_name}
    if values.pop(b"mode", b"") != b"read" or reader not in values:
        return None
    counts: dict[bytes, int] = {}
    for field, value in values.items():
        # Accept only positive integers without leading zeros, of at most three digits.
        if not isinstance(value, bytes) or not value.isdigit() or value.startswith(b"0"):
            return None
        if len(value) > 3:
            return None
        counts[field] = int(value)
    # The script would access too many undeclared keys, and the interpreter must report that.
    if sum(counts.values()) > limits.SCRIPT_OTHER_KEYS_MAX:
        return None
    counts[reader] -= 1
    return counts


def _timeout_keys_fit(
    own_timeout_prefix: LockName, timeout_prefix: LockName, readers: Iterable[bytes]
) -> bool:
    """Return whether the names of all timeout keys fit within the key length limit."""
    longest = len(timeout_prefix) + max(map(len, readers)) + len(b"::rwlock_timeout:")
    # 1 for the colon, and 3 for the digits of a count.
    return max(len(own_timeout_prefix) + 1, longest) + 3 <= limits.KEY_BYTES_MAX


def _longest_ttl_ms(
    store: Store, timeout_prefix: LockName, counts: dict[bytes, int], index: int
) -> int:
    """Return the longest TTL among the readers' timeout keys, or a negative number if there is none."""
    longest_ms = -1
    for reader, count in counts.items():
        for number in range(count, 0, -1):
            key = LockName(b"%b:%b:rwlock_timeout:%d" % (timeout_prefix, reader, number))
            # PTTL: the unit is 1 ms.
            answer = key_commands.execute(store, ops.GetTtl(key, 1), index)
            assert isinstance(answer, ops.Number)
            longest_ms = max(longest_ms, answer.value)
    return longest_ms


RELEASE_SCRIPT: Final = """
    local answered = redis.call('get', KEYS[5])
    if answered ~= false then
        return tonumber(answered)
    end
    local mode = redis.call('hget', KEYS[1], 'mode')
    if mode == false then
        redis.call(ARGV[3], KEYS[2], ARGV[1])
        redis.call('set', KEYS[5], 1, 'px', ARGV[4])
        return nil
    end
    local is_reader = redis.call('hexists', KEYS[1], ARGV[2])
    if is_reader == 0 then
        return nil
    end
    local times = redis.call('hincrby', KEYS[1], ARGV[2], -1)
    if times == 0 then
        redis.call('hdel', KEYS[1], ARGV[2])
    end
    redis.call('del', KEYS[3] .. ':' .. (times + 1))
    if redis.call('hlen', KEYS[1]) > 1 then
        local longest = -3
        local fields = redis.call('hkeys', KEYS[1])
        for _, field in ipairs(fields) do
            times = tonumber(redis.call('hget', KEYS[1], field))
            if type(times) == 'number' then
                for number = times, 1, -1 do
                    local left = redis.call('pttl', KEYS[4] .. ':' .. field .. ':rwlock_timeout:' .. number)
                    longest = math.max(left, longest)
                end
            end
        end
        if longest > 0 then
            redis.call('pexpire', KEYS[1], longest)
            redis.call('set', KEYS[5], 0, 'px', ARGV[4])
            return 0
        end
        if mode == 'write' then
            redis.call('set', KEYS[5], 0, 'px', ARGV[4])
            return 0
        end
    end
    redis.call('del', KEYS[1])
    redis.call(ARGV[3], KEYS[2], ARGV[1])
    redis.call('set', KEYS[5], 1, 'px', ARGV[4])
    return 1
"""
NATIVE_SCRIPTS: Final = ((RELEASE_SCRIPT, release),)
"""Pairs of Lua source and native implementation."""
