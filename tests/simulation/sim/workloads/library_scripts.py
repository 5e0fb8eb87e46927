"""Lua scripts for Redisson's locks (hashes) and Symfony's locks (sorted sets).

They behave like the libraries' own scripts. Their arguments include a TTL, or a placeholder for it, and an
owner. The last argument is the call number, which no script reads.
"""

from resplock.state.redis import native_hashes
from resplock.types import LockName, key_of, lock_name

# --- Redisson: a hash field is its owner's hold count ---------------------------------------------

TAKE = native_hashes.ACQUIRE_SCRIPT.encode()
RELEASE = native_hashes.RELEASE_SCRIPT.encode()
RENEW = b"""
    if redis.call('hexists', KEYS[1], ARGV[2]) == 1 then
        redis.call('pexpire', KEYS[1], ARGV[1])
        return 1
    end
    return 0
"""
FORCE = b"""
    if redis.call('del', KEYS[1]) == 1 then
        redis.call('publish', KEYS[2], ARGV[1])
        return 1
    end
    return 0
"""
HASH_SCRIPTS = {TAKE: "take", RELEASE: "release", RENEW: "renew", FORCE: "force"}

# --- Symfony: a member's score is its deadline ----------------------------------------------------

WRITER = b"__write__"
_NOW = b"""
    local time = redis.call('time')
    local now = time[1] * 1000 + math.floor(time[2] / 1000)
"""
_PURGE = b"redis.call('zremrangebyscore', KEYS[1], '-inf', now)"
_ADD = b"""
    redis.call('zadd', KEYS[1], now + ARGV[1], ARGV[2])
"""
_ADD_WRITER = b"redis.call('zadd', KEYS[1], now + ARGV[1], '__write__')"
_END = b"""
    local last = redis.call('zrevrange', KEYS[1], 0, 0, 'withscores')[2]
    if last ~= nil then
        redis.call('pexpireat', KEYS[1], last)
    end
    return now
"""
WRITE = b"\n".join(
    [
        *(_NOW, _PURGE),
        b"""
    if redis.call('zscore', KEYS[1], ARGV[2]) then
        if not redis.call('zscore', KEYS[1], '__write__') and redis.call('zcard', KEYS[1]) > 1 then
            return -now
        end
    elseif redis.call('zcount', KEYS[1], '-inf', '+inf') > 0 then
        return -now
    end""",
        *(_ADD, _ADD_WRITER, _END),
    ]
)
READ = b"\n".join(
    [
        *(_NOW, _PURGE),
        b"if redis.call('zscore', KEYS[1], '__write__') then return -now end",
        *(_ADD, _END),
    ]
)
EXTEND = b"\n".join(
    [
        *(_NOW, b"if not redis.call('zscore', KEYS[1], ARGV[2]) then return -now end", _ADD),
        b"if redis.call('zscore', KEYS[1], '__write__') then %b end" % _ADD_WRITER,
        _END,
    ]
)
UNLOCK = b"\n".join(
    [
        *(_NOW, b"if not redis.call('zscore', KEYS[1], ARGV[2]) then return -now end"),
        *(b"redis.call('zrem', KEYS[1], ARGV[2], '__write__')", _END),
    ]
)
SORTED_SET_SCRIPTS = {WRITE: "write", READ: "read", EXTEND: "extend", UNLOCK: "give back"}
"""Each of these scripts returns the TIME that it used, in milliseconds, negated if it was rejected."""

NAMES = HASH_SCRIPTS | SORTED_SET_SCRIPTS
GRANTING = (TAKE, WRITE, READ)


def is_success(script: bytes, answer: int | None) -> bool:
    """Return whether a script's reply indicates success."""
    if script == TAKE:
        return answer is None
    return answer is not None and (answer > 0 or script == RELEASE)


# --- keys -----------------------------------------------------------------------------------------

HASHES = tuple(lock_name(0, b"hash/%d" % number) for number in range(3))
SORTED_SETS = tuple(lock_name(0, b"members/%d" % number) for number in range(2))
_LATCH = lock_name(0, b"latch/")


def latch(number: int) -> LockName:
    """Return the key that stores a release's reply, so that a retry gets the same reply."""
    return LockName(b"%b%d" % (_LATCH, number))


def channel(name: LockName) -> LockName:
    """Return the channel on which a lock's release is published."""
    return LockName(name[:1] + b"released:" + key_of(name))


def is_library_key(name: LockName) -> bool:
    """Return whether a key belongs to the library workload."""
    return name in HASHES or name in SORTED_SETS or name.startswith(_LATCH)
