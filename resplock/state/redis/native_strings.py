"""Native implementations of the common release and extend scripts for string-based locks (see `native`).

Pure and deterministic.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final, TypeAlias

from resplock.errors import CommandError
from resplock.operations import Delete, Evaluate, Expire, GetTtl, Number, Scripted
from resplock.redis.strings import GRAMMARS
from resplock.script.values import number_in_17_digits, to_number
from resplock.state import releases
from resplock.state.ledger import Ledger
from resplock.state.records import Mode
from resplock.state.redis import strings
from resplock.types import LockName, key_of

Native: TypeAlias = Callable[[Ledger, Evaluate, int], "Scripted | None"]
"""(ledger, operation, log index) -> reply, or None, without side effects, to fall back to the interpreter."""
Expiring: TypeAlias = Callable[[Ledger, Evaluate, bytes, int], "Scripted | None"]
"""Sets a TTL: (ledger, operation, unparsed TTL, log index) -> the same result as `Native`."""

_ONE: Final = Scripted(b":1\r\n")
_ZERO: Final = Scripted(b":0\r\n")
_MINUS_ONE: Final = Scripted(b":-1\r\n")
_PEXPIRE: Final = GRAMMARS[b"PEXPIRE"]


def _is_mine(
    ledger: Ledger, operation: Evaluate, index: int, arguments: int, absent: Scripted
) -> Scripted | None:
    """Return _ONE if the value of KEYS[1] is ARGV[1], `absent` if the key does not exist, else _ZERO.

    Return None if the key is not a string, or if the script has no keys or too few arguments.
    """
    if not operation.names or len(operation.arguments) < arguments:
        return None
    name = operation.names[0]
    releases.settle(ledger, name, index)
    lock = ledger.locks.get(name)
    if lock is None or not lock.holds:
        return absent
    if lock.mode is not Mode.EXCLUSIVE:
        return None
    return _ONE if lock.holds[0].owner == operation.arguments[0] else _ZERO


def releasing(absent: Scripted) -> Native:
    def release(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
        names, arguments = operation.names, operation.arguments
        if names and arguments:
            slot = ledger.locks.writable(names[0])
            lock = slot.get(names[0])
            if lock is None:
                return absent
            if lock.extra is None and not 0 < lock.next_deadline_ms <= ledger.clock_ms:
                if lock.holds[0].owner != arguments[0]:
                    return _ZERO
                strings.delete_plain(ledger, slot, names[0], lock)
                return _ONE
        reply = _is_mine(ledger, operation, index, 1, absent)
        if reply is _ONE:
            strings.delete(ledger, Delete(operation.names[0]), index)
        return reply

    return release


def renewing(expire: Expiring) -> Native:
    def renew(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
        reply = _is_mine(ledger, operation, index, 2, _ZERO)
        return expire(ledger, operation, operation.arguments[1], index) if reply is _ONE else reply

    return renew


def extending(expire: Expiring) -> Native:
    """Return redis-py's extend script: add ARGV[2] to the TTL if ARGV[3] is "0", else replace the TTL."""

    def extend(ledger: Ledger, operation: Evaluate, index: int) -> Scripted | None:
        reply = _is_mine(ledger, operation, index, 3, _ZERO)
        if reply is not _ONE:
            return reply
        left = strings.read(ledger, GetTtl(operation.names[0], unit_ms=1), ledger.clock_ms)
        assert isinstance(left, Number)
        if left.value < 0:
            return _ZERO
        _, ttl, replaces, *_ = operation.arguments
        if replaces != b"0":
            return expire(ledger, operation, ttl, index)
        added = to_number(ttl)
        if added is None:
            return None
        return expire(ledger, operation, number_in_17_digits(added + left.value), index)

    return extend


def pexpire(ledger: Ledger, operation: Evaluate, ttl: bytes, index: int) -> Scripted | None:
    name: LockName = operation.names[0]
    try:
        bound = _PEXPIRE.bind([b"PEXPIRE", key_of(name), ttl], name[0])
    except CommandError:
        return None
    assert isinstance(bound, Expire)
    strings.HANDLERS[Expire](ledger, bound, index)
    return _ONE


def pexpire_later(ledger: Ledger, operation: Evaluate, ttl: bytes, index: int) -> Scripted | None:
    """Apply `pexpire` if the TTL is positive. Otherwise, report success without changing the key."""
    number = to_number(ttl)
    if number is None:
        return None
    return pexpire(ledger, operation, ttl, index) if number > 0 else _ONE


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
_UNLESS_OVER: Final = "if tonumber(ttl) <= 0 then return 1 end "
_DEL, _PEXPIRE_2 = "'del', KEYS[1]", "'pexpire', KEYS[1], ARGV[2]"
KNOWN: Final[tuple[tuple[str, Native], ...]] = (
    (_REDLOCK.format(_DEL), releasing(_ZERO)),
    (_REDLOCK_WITHOUT_ELSE.format(_DEL), releasing(_ZERO)),
    (_REDIS_PY.format(_DEL), releasing(_ZERO)),
    (_REDSYNC, releasing(_MINUS_ONE)),
    (_REDLOCK.format(_PEXPIRE_2), renewing(pexpire)),
    (_REDLOCK_WITHOUT_ELSE.format(_PEXPIRE_2), renewing(pexpire)),
    (_REDIS_PY.format(_PEXPIRE_2), renewing(pexpire)),
    (_REDIS_PY_8_2, renewing(pexpire_later)),
    (_REDIS_PY_EXTEND.format(""), extending(pexpire)),
    (_REDIS_PY_EXTEND.format(_UNLESS_OVER), extending(pexpire_later)),
)
"""Pairs of Lua source and native implementation."""
