"""Native implementations of the common release and extend scripts for string-based locks (see `native`).

Pure and deterministic.
"""

from collections.abc import Callable
from typing import Final

from resplock.errors import CommandError
from resplock.operations import Del, Eval, Expire, GetTtl, Number, ScriptReply
from resplock.redis.strings import GRAMMARS
from resplock.script.values import format_17_digits, to_number
from resplock.state.components.records import Mode
from resplock.state.locks import releases
from resplock.state.redis.keys import key_commands, key_deletion, key_reads
from resplock.state.store import Store
from resplock.types import LockName, key_of

type NativeScript = Callable[[Store, Eval, int], ScriptReply | None]
"""(store, operation, log index) -> reply, or None, without side effects, to fall back to the interpreter."""
type SetExpiry = Callable[[Store, Eval, bytes, int], ScriptReply | None]
"""Sets a TTL: (store, operation, unparsed TTL, log index) -> the same result as `NativeScript`."""

_ONE: Final = ScriptReply(b":1\r\n")
_ZERO: Final = ScriptReply(b":0\r\n")
_MINUS_ONE: Final = ScriptReply(b":-1\r\n")
_PEXPIRE: Final = GRAMMARS[b"PEXPIRE"]


def _check_owner(
    store: Store, operation: Eval, index: int, arguments: int, absent: ScriptReply
) -> ScriptReply | None:
    """Return _ONE if the value of KEYS[1] is ARGV[1], `absent` if the key does not exist, else _ZERO.

    Return None if the key is not a string, or if the script has no keys or too few arguments.
    """
    if not operation.names or len(operation.arguments) < arguments:
        return None
    name = operation.names[0]
    lock = releases.expire_overdue(store, name, index)
    if lock is None or not lock.holds:
        return absent
    if lock.mode is not Mode.EXCLUSIVE:
        return None
    return _ONE if lock.holds[0].owner == operation.arguments[0] else _ZERO


def make_release(absent: ScriptReply) -> NativeScript:
    """Return a compare-and-delete script. absent: its reply if the key does not exist."""

    def release(store: Store, operation: Eval, index: int) -> ScriptReply | None:
        names, arguments = operation.names, operation.arguments
        # The fast path: a missing key, or an unexpired lock without options or waiters.
        if names and arguments:
            slot = store.locks.writable(names[0])
            lock = slot.get(names[0])
            if lock is None:
                return absent
            if lock.extra is None and not 0 < lock.next_deadline_ms <= store.clock_ms:
                if lock.holds[0].owner != arguments[0]:
                    return _ZERO
                key_deletion.delete_plain(store, slot, names[0], lock)
                return _ONE
        reply = _check_owner(store, operation, index, 1, absent)
        if reply is _ONE:
            key_deletion.delete(store, Del(operation.names[0]), index)
        return reply

    return release


def make_renew(expire: SetExpiry) -> NativeScript:
    """Return a script that sets the TTL to ARGV[2] if the key's value is ARGV[1]."""

    def renew(store: Store, operation: Eval, index: int) -> ScriptReply | None:
        reply = _check_owner(store, operation, index, 2, _ZERO)
        return expire(store, operation, operation.arguments[1], index) if reply is _ONE else reply

    return renew


def make_extend(expire: SetExpiry) -> NativeScript:
    """Return redis-py's extend script: add ARGV[2] to the TTL if ARGV[3] is "0", else replace the TTL."""

    def extend(store: Store, operation: Eval, index: int) -> ScriptReply | None:
        reply = _check_owner(store, operation, index, 3, _ZERO)
        if reply is not _ONE:
            return reply
        left = key_reads.read(store, GetTtl(operation.names[0], unit_ms=1), store.clock_ms)
        assert isinstance(left, Number)
        if left.value < 0:  # the key has no expiry
            return _ZERO
        _, ttl, replaces, *_ = operation.arguments
        if replaces != b"0":
            return expire(store, operation, ttl, index)
        added = to_number(ttl)
        if added is None:
            return None
        # Format the sum as Redis does when a script passes a number to a command.
        return expire(store, operation, format_17_digits(added + left.value), index)

    return extend


def pexpire(store: Store, operation: Eval, ttl: bytes, index: int) -> ScriptReply | None:
    """Apply PEXPIRE to KEYS[1]. Return None if the TTL is invalid, so that the interpreter reports it."""
    name: LockName = operation.names[0]
    try:
        bound = _PEXPIRE.bind([b"PEXPIRE", key_of(name), ttl], name[0])
    except CommandError:
        return None
    assert isinstance(bound, Expire)
    key_commands.HANDLERS[Expire](store, bound, index)
    return _ONE


def pexpire_if_positive(
    store: Store, operation: Eval, ttl: bytes, index: int
) -> ScriptReply | None:
    """Apply `pexpire` if the TTL is positive. Otherwise, report success without changing the key."""
    number = to_number(ttl)
    if number is None:
        return None
    return pexpire(store, operation, ttl, index) if number > 0 else _ONE


_REDLOCK: Final = """
    if redis.call('get', KEYS[1]) == ARGV[1] then
        return redis.call({})
    else
        return 0
    end
"""
_REDLOCK_WITHOUT_ELSE: Final = """
    if redis.call('get', KEYS[1]) == ARGV[1] then
        return redis.call({})
    end
    return 0
"""
_REDSYNC: Final = """
    local value = redis.call('get', KEYS[1])
    if value == ARGV[1] then
        return redis.call('del', KEYS[1])
    elseif value == false then
        return -1
    else
        return 0
    end
"""
_REDIS_PY: Final = """
    local value = redis.call('get', KEYS[1])
    if not value or value ~= ARGV[1] then
        return 0
    end
    redis.call({})
    return 1
"""
_REDIS_PY_8_2: Final = """
    local value = redis.call('get', KEYS[1])
    if not value or value ~= ARGV[1] then
        return 0
    end
    if tonumber(ARGV[2]) > 0 then
        redis.call('pexpire', KEYS[1], ARGV[2])
    end
    return 1
"""
_REDIS_PY_EXTEND: Final = """
    local value = redis.call('get', KEYS[1])
    if not value or value ~= ARGV[1] then
        return 0
    end
    local left = redis.call('pttl', KEYS[1])
    if not left then
        left = 0
    end
    if left < 0 then
        return 0
    end
    local ttl = ARGV[2]
    if ARGV[3] == '0' then
        ttl = ARGV[2] + left
    end
    {}redis.call('pexpire', KEYS[1], ttl)
    return 1
"""
_SKIP_IF_NOT_POSITIVE: Final = "if tonumber(ttl) <= 0 then return 1 end "
_DEL_ARGUMENTS, _PEXPIRE_ARGUMENTS = "'del', KEYS[1]", "'pexpire', KEYS[1], ARGV[2]"
NATIVE_SCRIPTS: Final[tuple[tuple[str, NativeScript], ...]] = (
    (_REDLOCK.format(_DEL_ARGUMENTS), make_release(_ZERO)),
    (_REDLOCK_WITHOUT_ELSE.format(_DEL_ARGUMENTS), make_release(_ZERO)),
    (_REDIS_PY.format(_DEL_ARGUMENTS), make_release(_ZERO)),
    (_REDSYNC, make_release(_MINUS_ONE)),
    (_REDLOCK.format(_PEXPIRE_ARGUMENTS), make_renew(pexpire)),
    (_REDLOCK_WITHOUT_ELSE.format(_PEXPIRE_ARGUMENTS), make_renew(pexpire)),
    (_REDIS_PY.format(_PEXPIRE_ARGUMENTS), make_renew(pexpire)),
    (_REDIS_PY_8_2, make_renew(pexpire_if_positive)),
    (_REDIS_PY_EXTEND.format(""), make_extend(pexpire)),
    (_REDIS_PY_EXTEND.format(_SKIP_IF_NOT_POSITIVE), make_extend(pexpire_if_positive)),
)
"""Pairs of Lua source and native implementation."""
COMMANDS: Final = frozenset({b"GET", b"PTTL", b"PEXPIRE", b"DEL"})
"""The commands whose effects those implementations can have, all on declared keys."""
