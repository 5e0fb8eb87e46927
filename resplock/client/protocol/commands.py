"""Build the LOCK.* commands for one key or several, and parse their replies. Pure."""

from typing import Any, NamedTuple

from redis.exceptions import ConnectionError

from resplock.client.protocol.effects import Args

type Name = str | bytes
type Fields = dict[str, Any]


class Target(NamedTuple):
    """The keys to lock atomically, with one fencing token.

    options: additional arguments of the acquire, such as SHARED or LIMIT.
    is_shared: whether other owners may hold the lock concurrently.
    is_multi: whether to use LOCK.MACQUIRE, as several keys require.
    """

    names: tuple[Name, ...]
    options: Args = ()
    is_shared: bool = False
    is_multi: bool = False

    @property
    def title(self) -> str:
        """The keys as text, for messages."""
        return ", ".join(map(text, self.names))

    def acquire(self, arguments: Args) -> Args:
        """Return the LOCK.ACQUIRE or LOCK.MACQUIRE command."""
        command = ("LOCK.MACQUIRE", len(self.names)) if self.is_multi else ("LOCK.ACQUIRE",)
        return (*command, *self.names, *arguments, *self.options)


def renew(name: Name, token: bytes, version: int, ttl_ms: int) -> Args:
    """Return the LOCK.RENEW command that sets the TTL of a hold on one key."""
    return ("LOCK.RENEW", name, token, "VERSION", version, "TTL", ttl_ms)


def release(name: Name, token: bytes, version: int) -> Args:
    """Return the LOCK.RELEASE command for one key."""
    return ("LOCK.RELEASE", name, token, "VERSION", version)


def fields(reply: Any) -> Fields:
    """Convert a map reply to a dict with str keys, regardless of redis-py's settings.

    RESP3 yields a dict and RESP2 a flat list, with field names as bytes or str. Of the values, only `status`
    is decoded; owners are left unchanged.
    """
    pairs = reply.items() if type(reply) is dict else zip(reply[::2], reply[1::2], strict=False)
    found = {
        name.decode("utf-8", "replace") if type(name) is bytes else name: value
        for name, value in pairs
    }
    if type(status := found.get("status")) is bytes:
        found["status"] = status.decode()
    return found


def parse_acquire(reply: Any) -> Fields:
    """Convert the reply to an acquire. Raises ConnectionError (an unknown outcome) if it is malformed."""
    found = _fields_or_empty(reply)
    status, version = found.get("status"), found.get("version")
    has_token = type(version) is int and version > 0
    if status == "granted" and has_token and type(found.get("waiters")) is int:
        return found
    if status in ("held", "timeout") or (status == "lost" and type(version) is int):
        return found
    raise ConnectionError(f"unexpected reply to LOCK.ACQUIRE: {reply!r:.100}")


def renewal_error(reply: Any, version: int) -> ConnectionError | None:
    """Return a ConnectionError (an unknown outcome) unless the reply confirms this fencing token."""
    found = _fields_or_empty(reply)
    if found.get("version") != version or type(found.get("ttl_ms")) is not int:
        return ConnectionError(f"unexpected reply to LOCK.RENEW: {reply!r:.100}")
    return None


def _fields_or_empty(reply: Any) -> Fields:
    try:
        return fields(reply)
    except TypeError, ValueError:
        return {}


def parse_lock_info(reply: Any) -> Fields:
    """Convert a LOCK.GET reply like `fields`, including its nested holders and metadata."""
    found = fields(reply)
    found["metadata"] = fields(found["metadata"])
    if "holders" in found:
        found["holders"] = [parse_lock_info(holder) for holder in found["holders"]]
    return found


def text(word: Any) -> str:
    """Convert a reply value to str."""
    return word.decode(errors="replace") if isinstance(word, bytes) else str(word)
