"""Redis commands that resplock deliberately does not support, with the reasons.

Pure. The error reply gives the reason and points to the command reference. It starts with Redis's own
"unknown command" text, because libraries match that text to detect a server's capabilities.

The errors returned to scripts are part of the result of `apply`, so their text must never change between
releases.
"""

from typing import Final

import msgspec

REFERENCE_PATH: Final = "docs/reference.md"


class UnsupportedGroup(msgspec.Struct, frozen=True):
    """A group of commands that are unsupported for the same reason. `why` completes "resplock ..."."""

    why: str
    names: tuple[str, ...]


def _group(why: str, names: str, container: str = "") -> UnsupportedGroup:
    return UnsupportedGroup(why, tuple(f"{container} {name}".strip() for name in names.split()))


UNSUPPORTED_GROUPS: Final = (
    _group(
        "has no expiry for the fields of a hash",
        "HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HPERSIST HEXPIRETIME HPEXPIRETIME HGETDEL "
        "HGETEX HSETEX",
    ),
    _group(
        "has no geospatial indexes",
        "GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO GEORADIUS_RO "
        "GEOSEARCH GEOSEARCHSTORE",
    ),
    _group(
        "has no streams",
        "XACK XADD XAUTOCLAIM XCLAIM XDEL XGROUP XINFO XLEN XPENDING XRANGE XREAD XREADGROUP XREVRANGE "
        "XSETID XTRIM XACKDEL XDELEX",
    ),
    _group(
        "has no bitmaps and no HyperLogLogs",
        "BITCOUNT BITFIELD BITFIELD_RO BITOP BITPOS GETBIT SETBIT PFADD PFCOUNT PFDEBUG PFMERGE "
        "PFSELFTEST",
    ),
    _group(
        "does not move locks to another server, nor whole databases",
        "MIGRATE RESTORE-ASKING SWAPDB",
    ),
    _group("has no modules", "LOAD LOADEX UNLOAD", "MODULE"),
    _group(
        "replicates through Raft, see RAFT.ADD and RAFT.TRANSFER",
        "FAILOVER PSYNC REPLCONF REPLICAOF SLAVEOF SYNC",
    ),
    _group(
        "has a single shard, whose membership is managed with RAFT.ADD and RAFT.REMOVE",
        "ADDSLOTS ADDSLOTSRANGE BUMPEPOCH COUNT-FAILURE-REPORTS DELSLOTS DELSLOTSRANGE FAILOVER "
        "FLUSHSLOTS FORGET MEET REPLICAS REPLICATE RESET SAVECONFIG SET-CONFIG-EPOCH SETSLOT SLAVES",
        "CLUSTER",
    ),
    _group(
        "reloads its --users-file automatically, and immediately on SIGHUP, if the file's revision is higher",
        "LOAD",
        "ACL",
    ),
    _group("stores every change to its users in the Raft log immediately", "SAVE", "ACL"),
    _group("aborts scripts automatically at a step limit", "DEBUG KILL", "SCRIPT"),
    _group("aborts functions automatically at a step limit", "KILL", "FUNCTION"),
)

WHY: Final = {name.encode(): kind.why for kind in UNSUPPORTED_GROUPS for name in kind.names}
"""Reasons by upper-case command name. A subcommand's key includes its container: "MODULE LOAD"."""


NOT_ALLOWED_IN_SCRIPTS: Final = b"This Redis command is not allowed from script"
IN_SCRIPTS_SINCE_0_5: Final = (b"SELECT", b"DBSIZE", b"ECHO", b"LCS", b"MOVE", b"PING")
"""Commands that scripts can call only from feature level RELEASE_0_5 on."""

_SCRIPT_REASONS: Final = (
    WHY
    | {b"WAITAOF": WHY[b"SYNC"]}
    | dict.fromkeys((b"SORT", b"SORT_RO"), "does not sort the elements of a key")
    | dict.fromkeys(
        b"BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH BZMPOP BZPOPMAX BZPOPMIN".split(),
        "does not wait for the elements of lists or sorted sets",
    )
)
"""`WHY`, plus the reasons that earlier releases gave to scripts. Some of these commands are supported now."""
_SCRIPT_REASONS_0_1: Final = {
    name: why
    for why, names in (
        (
            "has no hashes",
            (
                b"HDEL HEXISTS HGET HGETALL HINCRBY HINCRBYFLOAT HKEYS HLEN HMGET HMSET HRANDFIELD HSCAN "
                b"HSET HSETNX HSTRLEN HVALS HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HTTL HPTTL HPERSIST "
                b"HEXPIRETIME HPEXPIRETIME HGETDEL HGETEX HSETEX"
            ),
        ),
        (
            "has no lists",
            (
                b"BLMOVE BLMPOP BLPOP BRPOP BRPOPLPUSH LINDEX LINSERT LLEN LMOVE LMPOP LPOP LPOS "
                b"LPUSH LPUSHX LRANGE LREM LSET LTRIM RPOP RPOPLPUSH RPUSH RPUSHX"
            ),
        ),
        (
            "has no sorted sets",
            (
                b"BZMPOP BZPOPMAX BZPOPMIN ZADD ZCARD ZCOUNT ZDIFF ZDIFFSTORE ZINCRBY ZINTER ZINTERCARD "
                b"ZINTERSTORE ZLEXCOUNT ZMPOP ZMSCORE ZPOPMAX ZPOPMIN ZRANDMEMBER ZRANGE ZRANGEBYLEX "
                b"ZRANGEBYSCORE ZRANGESTORE ZRANK ZREM ZREMRANGEBYLEX ZREMRANGEBYRANK ZREMRANGEBYSCORE "
                b"ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK ZSCAN ZSCORE ZUNION ZUNIONSTORE SORT "
                b"SORT_RO GEOADD GEODIST GEOHASH GEOPOS GEORADIUS GEORADIUSBYMEMBER GEORADIUSBYMEMBER_RO "
                b"GEORADIUS_RO GEOSEARCH GEOSEARCHSTORE"
            ),
        ),
        (
            "has no sets",
            (
                b"SADD SCARD SDIFF SDIFFSTORE SINTER SINTERCARD SINTERSTORE SISMEMBER SMEMBERS SMISMEMBER "
                b"SMOVE SPOP SRANDMEMBER SREM SSCAN SUNION SUNIONSTORE"
            ),
        ),
    )
    for name in names.split()
} | dict.fromkeys((b"PUBLISH", b"SPUBLISH"), "publishes what happens to locks, and nothing else")
"""Overrides of `_SCRIPT_REASONS` for the feature level of release 0.1.0, which has no collections."""


def explanation(command: bytes, subcommand: bytes = b"") -> str:
    """Return the reason, in parentheses, why a command is unsupported; empty if it is not listed in `WHY`."""
    # A single word with a space, such as "MODULE LOAD", must not match a subcommand's entry.
    if b" " in command:
        return ""
    why = WHY.get((b"%b %b" % (command, subcommand) if subcommand else command).upper())
    return f"(resplock {why}, see {REFERENCE_PATH})" if why else ""


def script_rejection(command: bytes, *, as_in_0_1: bool = False) -> str | None:
    """Return why a script cannot call a command, or None if no reason is listed."""
    name = command.upper()
    why = _SCRIPT_REASONS.get(name)
    if as_in_0_1:
        why = _SCRIPT_REASONS_0_1.get(name, why)
    # A single word with a space must not match a subcommand's entry.
    if why is None or b" " in name:
        return None
    return f"resplock {why}: no {name.decode()}, see {REFERENCE_PATH}"
