"""Keys as a migration sees them, and comparisons between two readings. Pure, except for `now_ms`.

Expiry times are on this process's monotonic clock, so the wall clocks of the servers do not matter.
"""

import math
import time
from itertools import chain
from typing import Any, Literal, NamedTuple

from resplock.operations import CollectionType
from resplock.redis import rdb_values

_DRIFT_MS = 50
"""How far an unchanged expiry may seem to move between two readings, because clock rates differ."""


class Key(NamedTuple):
    """A key's value, and bounds on its expiry. Both bounds are infinite if it has no TTL."""

    type: CollectionType | Literal["string"]
    value: Any
    """Bytes, a list, a set, or a dict of fields to values or of members to scores."""
    earliest_ms: float
    """The time at which PTTL was sent, plus its result."""
    latest_ms: float
    """The time at which the reply arrived, plus that result."""

    @property
    def has_ttl(self) -> bool:
        return self.latest_ms != math.inf

    def is_like(self, other: Key) -> bool:
        """Return whether two keys differ at most in the length of their TTLs."""
        return (self.type, self.value, self.has_ttl) == (other.type, other.value, other.has_ttl)

    def payload(self) -> bytes:
        """Return the argument for SET or RESTORE.

        The source's own DUMP would not do, because new releases of Redis and Valkey change its format.
        """
        if self.type == "string":
            return bytes(self.value)
        if self.type == "zset":
            return rdb_values.dump_sorted_set(self.value.items(), len(self.value))
        words = chain.from_iterable(self.value.items()) if self.type == "hash" else self.value
        return rdb_values.dump_words(self.type, words, len(self.value))


type Keys = dict[bytes, Key]
type Problems = dict[bytes, str]
"""What is wrong with each of some keys."""


def now_ms() -> float:
    return time.monotonic() * 1000


def conflicts(source: Keys, target: Keys) -> Problems:
    """Return the target's keys that are not copies of the source's."""
    problems = {}
    for name, copy in target.items():
        if name not in source:
            problems[name] = "exists only in the target"
        elif not copy.is_like(source[name]):
            problems[name] = "differs in the target"
    return problems


def omissions(source: Keys, target: Keys) -> Problems:
    """Return the source's keys that outlast their copies. The target must have been read first."""
    problems = {}
    for name, key in source.items():
        if name not in target:
            problems[name] = "missing in the target"
        elif target[name].latest_ms < key.earliest_ms:
            problems[name] = "expires earlier in the target"
    return problems


def changes(before: Keys, after: Keys, ended_ms: float) -> Problems:
    """Return the differences between two readings of a server that expiry by `ended_ms` does not explain."""
    problems = dict.fromkeys(after.keys() - before.keys(), "created")
    for name, old in before.items():
        new = after.get(name)
        if new is None:
            if outlasts(old, ended_ms):
                problems[name] = "deleted"
        elif not new.is_like(old):
            problems[name] = "modified"
        elif outlasts(new, old.latest_ms) or outlasts(old, new.latest_ms):
            problems[name] = "TTL changed"
    return problems


def outlasts(key: Key, time_ms: float) -> bool:
    """Return whether a key certainly expires after this time."""
    return key.earliest_ms > time_ms + _DRIFT_MS
