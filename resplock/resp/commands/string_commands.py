"""Declarations of the string and key commands. Each key is a lock, and its value is the owner.

Pure data. `resplock.redis.strings` parses the arguments, for both clients and scripts.
"""

from functools import partial

from resplock import operations as ops
from resplock.limits import (
    ARGUMENT_BYTES_MAX,
    DATABASES,
    EXPIRY_MS_MAX,
    INTEGER_MAX,
    LCS_CELLS_MAX,
    VALUES_BYTES_MAX,
)
from resplock.resp.arguments import ANY_INTEGER, Decimal, Integer, Key
from resplock.resp.command import Group, command
from resplock.resp.flags import (
    READ_FAST,
    READ_SLOW,
    WRITE_DENYOOM_FAST,
    WRITE_DENYOOM_SLOW,
    WRITE_FAST,
    WRITE_SLOW,
)
from resplock.resp.page_parser import Glossary

_NEW_GRANT_NOTE = (
    "Changing the value counts as a new grant, with a new fencing token. The expiry is preserved."
)
_DESTINATION_NOTE = (
    "The destination always counts as a new grant, with a new fencing token. It gets the source's value "
    "and expiry, as if set by `SET`, but not its metadata, `ONCLOSE` or `DELAY`. The destination's waiters "
    "stay in the queue."
)
_ATOMIC_NOTE = "Either all keys are set or none. They have no expiry."
_DELETE_NOTE = "The next waiter is granted the lock. The event is `deleted`, not `released`."
_PAST_EXPIRY_NOTE = "An expiry in the past deletes the key."


def _expiry(unit: str, *, absolute: bool = False, allow_past: bool = False) -> Integer:
    """Return an expiry argument: a TTL, or a Unix time if `absolute`.

    With `allow_past`, the value may be zero or negative.
    """
    most = EXPIRY_MS_MAX // 1000 if unit == "seconds" else EXPIRY_MS_MAX
    return Integer(minimum=-most if allow_past else 1, maximum=most, unit=unit, unix_time=absolute)


_GLOSSARY = Glossary(
    """
    * key: The lock.
    * key ...: The locks.
    * key1: The first lock.
    * key2: The second lock.
    * value: The owner, or any other value. It may fill the whole command.
    * IFEQ: Only if the key has this value.
    * EX: The time until the key expires.
    * PX: The time until the key expires.
    * EXAT: The time at which the key expires.
    * PXAT: The time at which the key expires.
    * IDLETIME (default 0): Accepted for compatibility with Redis, but has no effect.
    * FREQ (default 0): Accepted for compatibility with Redis, but has no effect.
    """,
    {
        "key": Key(),
        "key ...": Key(),
        "key1": Key(),
        "key2": Key(),
        "EX": _expiry("seconds"),
        "PX": _expiry("milliseconds"),
        "EXAT": _expiry("seconds", absolute=True),
        "PXAT": _expiry("milliseconds", absolute=True),
        "increment": ANY_INTEGER,
        "decrement": Integer(minimum=-INTEGER_MAX),
        "offset": Integer(maximum=ARGUMENT_BYTES_MAX),
        "start": ANY_INTEGER,
        "end": ANY_INTEGER,
        "MINMATCHLEN": Integer(),
        "db": Integer(maximum=DATABASES - 1),
        "DB": Integer(maximum=DATABASES - 1),
        "ttl": Integer(maximum=EXPIRY_MS_MAX, unit="milliseconds"),
        "IDLETIME": Integer(),
        "FREQ": Integer(maximum=255),
    },
)
_EXPIRE_GLOSSARY = _GLOSSARY.extended(
    """
    * NX | XX | GT | LT as condition (default always): When to set the expiry.
    * NX: Only if the key has no expiry.
    * XX: Only if the key has an expiry.
    * GT: Only if the new expiry is later than the current one.
    * LT: Only if the new expiry is earlier than the current one.
    """,
    {
        "seconds": _expiry("seconds", allow_past=True),
        "milliseconds": _expiry("milliseconds", allow_past=True),
        "unix-time-seconds": _expiry("seconds", absolute=True, allow_past=True),
        "unix-time-milliseconds": _expiry("milliseconds", absolute=True, allow_past=True),
    },
)

_command = partial(command, group=Group.STRING, errors=("WRONGTYPE",), glossary=_GLOSSARY)
_write = partial(
    command, group=Group.STRING, errors=("WRONGTYPE",), glossary=_GLOSSARY, batchable=True
)
_key = partial(command, group=Group.GENERIC, errors=("WRONGTYPE",), glossary=_GLOSSARY)
_write_key = partial(
    command, group=Group.GENERIC, errors=("WRONGTYPE",), glossary=_GLOSSARY, batchable=True
)

COMMANDS = (
    _write(ops.SetString, WRITE_DENYOOM_SLOW, "RW access update variable_flags")("""
        SET key value [NX | XX | IFEQ equal | IFNE unequal] [GET]
            [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | KEEPTTL]
        Sets a key to a string value, which acquires the lock with that value as its owner.

        Setting a different value counts as a new grant, with a new fencing token that `LOCK.GET` returns.
        Setting the same value keeps the fencing token, and only updates the expiry. An expiry in the past
        deletes the key.

        With NX, SET attempts to acquire the lock: it never overtakes a waiter, and it fails if the key
        exists, even with the same value. Without NX, it takes the lock from the current holder, and any
        waiters stay in the queue.

        An owner can renew its lock with IFEQ and its own value, which never takes the lock from another
        owner.

        For keys that start with `--retry-safe-prefix`, NX with the key's current value is treated as a retry:
        it gets the same reply as the original request, and never shortens the TTL. This also applies to
        `SETNX` and between MULTI and EXEC, but not in scripts.
        * NX | XX | IFEQ | IFNE as condition (default always)
        * NX: Only if the key doesn't exist, which makes it an attempt to acquire the lock.
        * XX: Only if the key exists.
        * IFNE: Only if the key has a different value, or doesn't exist.
        * GET: Return the previous value.
        * EX | PX | EXAT | PXAT | KEEPTTL as expiration (default no expiry)
        * KEEPTTL: Keep the current expiry.
        -> simple string: OK.
        -> nil: The condition was not met.
        -> bulk string: With GET, the previous value, whether or not the key was set.
        O(1); O(M) to replace a key with M elements
    """),
    _write(ops.SetString, WRITE_DENYOOM_FAST, "OW insert", errors=())("""
        SETNX key value
        Sets a key to a string value, unless the key already exists.
        -> integer: 1 if the key was set, otherwise 0.
    """),
    _write(
        ops.SetString, WRITE_DENYOOM_SLOW, "OW update", where={"seconds": _expiry("seconds")}
    )("""
        SETEX key seconds value
        Sets a key to a string value with a TTL in seconds.
        -> simple string: OK.
    """),
    _write(
        ops.SetString,
        WRITE_DENYOOM_SLOW,
        "OW update",
        where={"milliseconds": _expiry("milliseconds")},
    )("""
        PSETEX key milliseconds value
        Sets a key to a string value with a TTL in milliseconds.
        -> simple string: OK.
    """),
    _write(ops.SetString, WRITE_DENYOOM_FAST)("""
        GETSET key value
        Replaces a key's string value, and returns the old value.
        -> bulk string: The previous value.
        -> nil: The key doesn't exist.
    """),
    _command(ops.MSet, WRITE_DENYOOM_SLOW, "OW update", batchable=False, notes=(_ATOMIC_NOTE,))("""
        MSET key value [key value ...]
        Sets several keys to string values atomically.
        * value: The owner.
        -> simple string: OK.
        O(N) where N is the number of keys
        Tips: request_policy:multi_shard response_policy:all_succeeded
    """),
    _command(
        ops.MSet, WRITE_DENYOOM_SLOW, "OW insert", batchable=False, notes=(_ATOMIC_NOTE,), errors=()
    )("""
        MSETNX key value [key value ...]
        Sets several keys to string values atomically, unless any of them already exists.
        * value: The owner.
        -> integer: 1 if the keys were set, or 0 if one of them exists or has waiters.
        O(N) where N is the number of keys
        Tips: request_policy:multi_shard response_policy:agg_min
    """),
    _write(ops.IncrBy, WRITE_DENYOOM_FAST, notes=(_NEW_GRANT_NOTE,))("""
        INCR key
        Adds 1 to the integer stored at a key.
        -> integer: The value after the operation.
    """),
    _write(ops.IncrBy, WRITE_DENYOOM_FAST, notes=(_NEW_GRANT_NOTE,))("""
        DECR key
        Subtracts 1 from the integer stored at a key.
        -> integer: The value after the operation.
    """),
    _write(ops.IncrBy, WRITE_DENYOOM_FAST, notes=(_NEW_GRANT_NOTE,))("""
        INCRBY key increment
        Adds an amount to the integer stored at a key.
        -> integer: The value after the operation.
    """),
    _write(ops.IncrBy, WRITE_DENYOOM_FAST, notes=(_NEW_GRANT_NOTE,))("""
        DECRBY key decrement
        Subtracts an amount from the integer stored at a key.
        -> integer: The value after the operation.
    """),
    _write(ops.IncrByFloat, WRITE_DENYOOM_FAST, where={"increment": Decimal()})(f"""
        INCRBYFLOAT key increment
        Adds an amount to the decimal number stored at a key.

        {_NEW_GRANT_NOTE}

        The arithmetic is exact. Redis uses floating point, where 1000.1 becomes 1000.09999999999999998.
        * increment: The number to add, such as `0.1`, `-7` or `3e2`.
        -> bulk string: The value after the operation, with at most 17 decimal places.
    """),
    _write(ops.Append, WRITE_DENYOOM_FAST, "RW insert", notes=(_NEW_GRANT_NOTE,))("""
        APPEND key value
        Adds bytes to the end of a string value.
        -> integer: The length of the new value, in bytes.
        O(N) where N is the length of the value
    """),
    _write(ops.SetRange, WRITE_DENYOOM_SLOW, "RW update", notes=(_NEW_GRANT_NOTE,))("""
        SETRANGE key offset value
        Overwrites a part of a string value, starting at an offset.
        * offset: The position of the first byte to overwrite.
        -> integer: The length of the new value, in bytes.
        O(N) where N is the length of the value
    """),
    _command(ops.GetString, READ_FAST)("""
        GET key
        Returns the string value of a key, which is the owner of the lock.
        -> bulk string: The value.
        -> nil: The key doesn't exist.
    """),
    _command(ops.MGet, READ_FAST, batchable=False, errors=())(f"""
        MGET key [key ...]
        Returns the string values of one or more keys atomically.
        -> array: The value of each key, or nil if it doesn't exist or is a shared lock or a semaphore. If the
           values have more than {VALUES_BYTES_MAX} bytes in total, the reply is an error.
        O(N) where N is the number of keys
        Tips: request_policy:multi_shard
    """),
    _command(ops.GetRange, READ_SLOW)("""
        GETRANGE key start end
        Gets a byte range of a string value.
        * end: Both offsets are inclusive. A negative offset counts from the end of the value.
        -> bulk string: The substring, or an empty string if the range is empty.
        O(N) where N is the length of the returned string
    """),
    _command(ops.GetRange, READ_SLOW)("""
        SUBSTR key start end
        Gets a byte range of a string value. This is the old name of GETRANGE.
        * end: Both offsets are inclusive. A negative offset counts from the end of the value.
        -> bulk string: The substring, or an empty string if the range is empty.
        O(N) where N is the length of the returned string
    """),
    _command(ops.Lcs, READ_SLOW)(f"""
        LCS key1 key2 [LEN] [IDX] [MINMATCHLEN min-match-len] [WITHMATCHLEN]
        Finds the longest common subsequence of two string values.

        The product of the two lengths can be at most {LCS_CELLS_MAX}.
        * LEN: Return only the length of the subsequence.
        * IDX: Return the positions of the subsequence in both values.
        * MINMATCHLEN (default 0): With IDX, omit matches that are shorter than this.
        * WITHMATCHLEN: With IDX, also return the length of each match.
        -> bulk string: The subsequence, which is empty if the values have nothing in common.
        -> integer: With LEN, the length of the subsequence.
        -> map: With IDX, a map of `matches`, an array of the matching ranges from last to first, each with
           its first and last position in both values, and `len`, the length of the subsequence.
        O(N*M) where N and M are the lengths of the values
    """),
    _write(ops.GetDel, WRITE_FAST, "RW access delete")("""
        GETDEL key
        Deletes a key, and returns the string value that it had.
        -> bulk string: The value.
        -> nil: The key doesn't exist.
    """),
    _write(ops.GetEx, WRITE_FAST)("""
        GETEX key
            [EX seconds | PX milliseconds | EXAT unix-time-seconds | PXAT unix-time-milliseconds | PERSIST]
        Gets a key's string value, and optionally changes its expiry.
        * EX | PX | EXAT | PXAT | PERSIST as expiration (default keep the current expiry)
        * PERSIST: Remove the expiry.
        -> bulk string: The value.
        -> nil: The key doesn't exist.
    """),
    _command(ops.StrLen, READ_FAST, "RO")("""
        STRLEN key
        Gets the size of a string value in bytes.
        -> integer: The length in bytes, or 0 if the key doesn't exist.
    """),
    _write(ops.DelEx, WRITE_FAST, "RW access delete")("""
        DELIFEQ key value
        Deletes a key if it has the given value, which is how its owner releases the lock.
        -> integer: 1 if the key was deleted, otherwise 0.
    """),
    _write(ops.DelEx, WRITE_FAST, "RW access delete")("""
        DELEX key [IFEQ equal | IFNE unequal]
        Deletes a key, optionally only if its value does or does not match.

        An owner can release its lock with IFEQ and its own value.
        * IFEQ | IFNE as condition (default always)
        * IFNE: Only if the key has a different value.
        -> integer: 1 if the key was deleted, otherwise 0.
    """),
    _write_key(ops.Del, WRITE_SLOW, "RM delete", notes=(_DELETE_NOTE,), errors=())("""
        DEL key [key ...]
        Deletes keys, which revokes the locks from their holders.
        -> integer: The number of keys that were deleted.
        O(N+M) where N is the number of keys and M the number of their elements or holders
        Tips: request_policy:multi_shard response_policy:agg_sum
    """),
    _write_key(ops.Del, WRITE_FAST, "RM delete", notes=(_DELETE_NOTE,), errors=())("""
        UNLINK key [key ...]
        Deletes keys, like DEL.
        -> integer: The number of keys that were deleted.
        O(N+M) where N is the number of keys and M the number of their elements or holders
        Tips: request_policy:multi_shard response_policy:agg_sum
    """),
    _key(
        ops.Rename,
        WRITE_SLOW,
        "RW access delete",
        batchable=False,
        where={"newkey": Key(key_flags="OW update")},
    )(f"""
        RENAME key newkey
        Renames a key, replacing any existing key with the new name.

        {_DESTINATION_NOTE}

        The old key is granted to its next waiter, as after `DEL`.
        * newkey: The new key.
        -> simple string: OK.
        O(1) for a string; O(N) for a hash, set, sorted set or list, where N is the number of elements
    """),
    _key(
        ops.Rename,
        WRITE_FAST,
        "RW access delete",
        batchable=False,
        where={"newkey": Key(key_flags="OW insert")},
    )(f"""
        RENAMENX key newkey
        Renames a key, unless a key with the new name already exists.

        {_DESTINATION_NOTE}

        The old key is granted to its next waiter, as after `DEL`.
        * newkey: The new key.
        -> integer: 1 if the key was renamed, or 0 if the new key exists or has waiters.
        O(1) for a string; O(N) for a hash, set, sorted set or list, where N is the number of elements
    """),
    _key(
        ops.Copy,
        WRITE_DENYOOM_SLOW,
        "RO access",
        batchable=False,
        where={"destination": Key(key_flags="OW update")},
    )(f"""
        COPY key destination [DB destination-db] [REPLACE]
        Copies the value and the expiry of a key to another key.

        {_DESTINATION_NOTE}
        * destination: The key to copy to.
        * DB (default the selected database): The database of the destination.
        * REPLACE: Overwrite the destination if it exists.
        -> integer: 1 on success, or 0 if the source doesn't exist or the destination exists or has waiters.
        O(1) for a string; O(N) for a hash, set, sorted set or list, where N is the number of elements
    """),
    _key(ops.Copy, WRITE_FAST, batchable=False)(f"""
        MOVE key db
        Transfers a key from the selected database to another one.

        {_DESTINATION_NOTE}
        * db: The database to move the key to.
        -> integer: 1 on success, or 0 if the source doesn't exist or the destination exists or has waiters.
        O(1) for a string; O(N) for a hash, set, sorted set or list, where N is the number of elements
    """),
    _key(ops.Dump, READ_SLOW)("""
        DUMP key
        Serializes a key's value, for `RESTORE` in resplock or in Redis.

        The payload contains only the value, not the expiry. Scripts cannot call it.
        -> bulk string: The serialized value, with a checksum.
        -> nil: The key doesn't exist.
        O(N) where N is the length of the value
        Tips: nondeterministic_output
    """),
    _key(
        ops.Restore,
        WRITE_DENYOOM_SLOW,
        "OW update",
        errors=("WRONGTYPE", "BUSYKEY"),
        categories=("dangerous",),
        batchable=False,
    )("""
        RESTORE key ttl serialized-value [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency]
        Creates a key from a payload that DUMP serialized.

        It works like `SET`, or without REPLACE like `SET` with NX. The payload may contain a string,
        a hash, a set, a sorted set or a list.

        Scripts cannot call it.
        * ttl: The time until the key expires, or 0 for no expiry.
        * serialized-value: The payload that `DUMP` returned.
        * REPLACE: Overwrite the key if it exists.
        * ABSTTL: `ttl` is the time at which the key expires, as a Unix timestamp in milliseconds.
        -> simple string: OK.
        O(N) where N is the length of the value
    """),
    _key(ops.Exists, READ_FAST, "RO", errors=())("""
        EXISTS key [key ...]
        Counts how many of the given keys exist.
        -> integer: The number of keys that exist. A key that is given twice counts twice.
        O(N) where N is the number of keys
        Tips: request_policy:multi_shard response_policy:agg_sum
    """),
    _key(ops.Exists, READ_FAST, "RO", errors=())("""
        TOUCH key [key ...]
        Counts how many of the given keys exist, like EXISTS.
        -> integer: The number of keys that exist. A key that is given twice counts twice.
        O(N) where N is the number of keys
        Tips: request_policy:multi_shard response_policy:agg_sum
    """),
    _key(ops.GetType, READ_FAST, "RO", errors=())("""
        TYPE key
        Returns a key's type.
        -> simple string: `string`, `hash`, `set`, `zset` or `list`; `shared` or `semaphore` for a lock that
           can have several holders; or `none` if the key doesn't exist.
    """),
    _write_key(
        ops.Expire, WRITE_FAST, "RW update", glossary=_EXPIRE_GLOSSARY, notes=(_PAST_EXPIRY_NOTE,)
    )("""
        EXPIRE key seconds [NX | XX | GT | LT]
        Sets a key's TTL in seconds.
        -> integer: 1 if the expiry was set, or 0 if the key doesn't exist or the condition was not met.
    """),
    _write_key(
        ops.Expire, WRITE_FAST, "RW update", glossary=_EXPIRE_GLOSSARY, notes=(_PAST_EXPIRY_NOTE,)
    )("""
        PEXPIRE key milliseconds [NX | XX | GT | LT]
        Sets a key's TTL in milliseconds.
        -> integer: 1 if the expiry was set, or 0 if the key doesn't exist or the condition was not met.
    """),
    _write_key(
        ops.Expire, WRITE_FAST, "RW update", glossary=_EXPIRE_GLOSSARY, notes=(_PAST_EXPIRY_NOTE,)
    )("""
        EXPIREAT key unix-time-seconds [NX | XX | GT | LT]
        Sets a key to expire at a Unix timestamp in seconds.
        -> integer: 1 if the expiry was set, or 0 if the key doesn't exist or the condition was not met.
    """),
    _write_key(
        ops.Expire, WRITE_FAST, "RW update", glossary=_EXPIRE_GLOSSARY, notes=(_PAST_EXPIRY_NOTE,)
    )("""
        PEXPIREAT key unix-time-milliseconds [NX | XX | GT | LT]
        Sets a key to expire at a Unix timestamp in milliseconds.
        -> integer: 1 if the expiry was set, or 0 if the key doesn't exist or the condition was not met.
    """),
    _write_key(ops.Persist, WRITE_FAST, "RW update")("""
        PERSIST key
        Removes the expiry of a key.
        -> integer: 1 if the expiry was removed, or 0 if the key doesn't exist or has no expiry.
    """),
    _key(ops.GetTtl, READ_FAST, errors=())("""
        TTL key
        Returns the time until a key expires, in seconds.
        -> integer: The time, or -1 if the key has no expiry, or -2 if the key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
        Tips: nondeterministic_output
    """),
    _key(ops.GetTtl, READ_FAST, errors=())("""
        PTTL key
        Returns the time until a key expires, in milliseconds.
        -> integer: The time, or -1 if the key has no expiry, or -2 if the key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
        Tips: nondeterministic_output
    """),
    _key(ops.GetTtl, READ_FAST, errors=())("""
        EXPIRETIME key
        Returns the time at which a key expires, as a Unix timestamp in seconds.
        -> integer: The time, or -1 if the key has no expiry, or -2 if the key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
    """),
    _key(ops.GetTtl, READ_FAST, errors=())("""
        PEXPIRETIME key
        Returns the time at which a key expires, as a Unix timestamp in milliseconds.
        -> integer: The time, or -1 if the key has no expiry, or -2 if the key doesn't exist.
        O(1); O(N) for a shared lock or a semaphore, where N is the number of holders
    """),
)
