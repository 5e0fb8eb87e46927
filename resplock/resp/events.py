"""Lock events as subscribers see them: channels, event types and message formats.

Pure. The channels are Redis's keyspace notification channels, plus one more per key:

    channel                    message
    __keyspace@<db>__:<key>    the event type
    __keyevent@<db>__:<kind>   the key
    __lock__:<key>             event=expired db=0 owner=me version=7 reason=

Source: https://redis.io/docs/latest/develop/pubsub/keyspace-notifications
"""

from typing import Final, NamedTuple
from urllib.parse import quote_from_bytes

from resplock.limits import DATABASES
from resplock.operations import LockEvent
from resplock.resp.values import Push
from resplock.types import key_of


class EventType(NamedTuple):
    """The documentation of an event type. `reasons` describes the possible values of its `reason`."""

    name: str
    description: str
    reasons: str = ""


EVENT_TYPES: Final[dict[str, EventType]] = {
    kind.name: kind
    for kind in (
        EventType("acquired", "The lock was granted, either immediately or to the next waiter."),
        EventType(
            "released",
            "The lock was released.",
            "Empty if the owner released it; `disconnected` if its connection closed and ONCLOSE RELEASE "
            "was set; `unclaimed` if the client disconnected or canceled before it learned of the grant.",
        ),
        EventType("expired", "The lock expired."),
        EventType("renewed", "The lock's expiry changed. Its fencing token is unchanged."),
        EventType(
            "broken", "An operator broke the lock with LOCK.BREAK.", "The operator's REASON."
        ),
        EventType(
            "deleted",
            "The lock was revoked by a key command other than the owner's release, such as DEL.",
            "Empty, or `replaced` if SET, INCR or APPEND changed the key's value.",
        ),
        EventType("queued", "An owner joined the queue. The version is 0."),
        EventType(
            "cancelled",
            "An owner left the queue without a grant. The version is 0.",
            "`timeout`, `cancelled` (LOCK.CANCEL), `disconnected`, `unblocked` (CLIENT UNBLOCK), or "
            "`deadlock` if the owner repeated its request and got DEADLOCK.",
        ),
    )
}
"""The types of lock events by name, in the order of the command reference."""
COMMAND_EVENTS: Final = frozenset(
    {
        *("copy_to", "expire", "move_from", "move_to", "persist", "rename_from", "rename_to"),
        *("restore", "sortstore", "append", "incrby", "incrbyfloat", "set", "setrange"),
        *("hdel", "hincrby", "hincrbyfloat", "hset"),
        *("linsert", "lpop", "lpush", "lrem", "lset", "ltrim", "rpop", "rpush"),
        *("sadd", "sdiffstore", "sinterstore", "spop", "srem", "sunionstore"),
        *("zadd", "zdiffstore", "zincr", "zinterstore", "zpopmax", "zpopmin", "zrangestore"),
        *("zrem", "zremrangebylex", "zremrangebyrank", "zremrangebyscore", "zunionstore"),
    }
)
"""Redis's events for commands. Like `del`, they concern no hold, so `__lock__:` omits them."""

KEYSPACE_PREFIXES: Final = tuple(b"__keyspace@%d__:" % db for db in range(DATABASES))
KEYEVENT_PREFIXES: Final = tuple(b"__keyevent@%d__:" % db for db in range(DATABASES))
"""The channel prefixes, indexed by database."""
LOCK_PREFIX: Final = b"__lock__:"

_UNESCAPED = "".join(chr(byte) for byte in range(0x21, 0x7F) if chr(byte) != "%")

LOSS_EVENTS: Final = frozenset({"expired", "broken", "deleted"})
"""The event types that always mean that a hold ended without its owner's request."""


def is_loss(event: LockEvent) -> bool:
    """Return whether the event ended a hold that its owner did not release."""
    return event.kind in LOSS_EVENTS or (event.kind == "released" and event.reason != b"")


def format_event(event: LockEvent) -> bytes:
    """Format the message for the lock's `__lock__:` channel: space-separated `field=value` pairs.

    In values, `%` and bytes outside `!` to `~` are percent-encoded, as in URLs.
    """
    owner = quote_from_bytes(event.owner, _UNESCAPED)
    reason = quote_from_bytes(event.reason, _UNESCAPED)
    return (
        f"event={event.kind} db={event.name[0]} owner={owner} version={event.version} "
        f"reason={reason}"
    ).encode()


def loss_push(event: LockEvent) -> Push:
    """Return the push message for connections that watch the owner of a lost hold (LOCK.WATCH)."""
    kind = event.kind.encode()
    db, key = event.name[0], key_of(event.name)
    return Push((b"lock", kind, db, key, event.owner, event.version, event.reason))
