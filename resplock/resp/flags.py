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


READ_FAST = (Flag.READONLY, Flag.FAST)
READ_SLOW = (Flag.READONLY,)
WRITE_FAST = (Flag.WRITE, Flag.FAST)
WRITE_SLOW = (Flag.WRITE,)
WRITE_DENYOOM_FAST = (Flag.WRITE, Flag.DENYOOM, Flag.FAST)
WRITE_DENYOOM_SLOW = (Flag.WRITE, Flag.DENYOOM)
LOADING_STALE = (Flag.LOADING, Flag.STALE)
ADMIN_LOADING_STALE = (Flag.ADMIN, Flag.NOSCRIPT, *LOADING_STALE)
"""The ANYTIME combinations allow a command even while the node is loading or has no leader."""
