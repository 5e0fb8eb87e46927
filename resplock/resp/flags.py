"""Redis command flags, and common combinations of them. Pure data."""

from enum import StrEnum


class Flag(StrEnum):
    """A Redis command flag. The value is the name that COMMAND reports."""

    WRITE = "write"
    DENYOOM = "denyoom"
    READONLY = "readonly"
    ADMIN = "admin"
    NOSCRIPT = "noscript"
    LOADING = "loading"
    STALE = "stale"
    FAST = "fast"
    NO_AUTH = "no_auth"
    NO_MULTI = "no_multi"
    NO_ASYNC_LOADING = "no_async_loading"
    ALLOW_BUSY = "allow_busy"
    BLOCKING = "blocking"
    MOVABLEKEYS = "movablekeys"
    PUBSUB = "pubsub"
    SENTINEL = "sentinel"
    SKIP_MONITOR = "skip_monitor"
    SKIP_SLOWLOG = "skip_slowlog"
    NO_MANDATORY_KEYS = "no_mandatory_keys"


READ = (Flag.READONLY, Flag.FAST)
READ_SLOWLY = (Flag.READONLY,)
WRITE = (Flag.WRITE, Flag.FAST)
WRITE_SLOWLY = (Flag.WRITE,)
ADD = (Flag.WRITE, Flag.DENYOOM, Flag.FAST)
ADD_SLOWLY = (Flag.WRITE, Flag.DENYOOM)
ANYTIME = (Flag.LOADING, Flag.STALE)
ADMIN_ANYTIME = (Flag.ADMIN, Flag.NOSCRIPT, *ANYTIME)
"""The ANYTIME combinations allow a command even while the node is loading or has no leader."""
