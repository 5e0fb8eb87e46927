"""Heuristics for keys that are not locks: the bookkeeping keys of lock libraries, and application data.

Pure. LOCK.GET reports such a key without an owner, and LOCK.LIST omits it. This affects only presentation:
the key's elements still have fencing tokens and events.

A hash counts as a lock if its values are numbers, such as reentrancy counts, and a sorted set if its scores
are timestamps. A string can be a lock regardless of its value.
"""

import re
from itertools import islice
from typing import Final

from resplock.state.components.collections import Collection
from resplock.state.components.records import Lock, Mode
from resplock.state.store import Store
from resplock.types import LockName, key_of

MODE_FIELD: Final = b"mode"
"""The hash field that indicates whether Redisson's read-write lock is exclusive."""
WRITE_MEMBER: Final = b"__write__"
"""The member that marks a Symfony lock as exclusive."""
_LOCK_MODES: Final = (b"read", b"write")

_REDISSON_PREFIXES: Final = (
    b"redisson_lock_queue:",
    b"redisson_lock_timeout:",
    b"redisson_lock_token:",
    b"redisson_unlock_latch:",
)
"""The prefixes of Redisson's bookkeeping keys for fair lock waiters, fencing tokens and releases."""
_READ_TIMEOUT_MARKER: Final = b":rwlock_timeout:"
"""A substring of the key names in which Redisson stores the expiry of each read hold."""
_RATE_LIMITER_SUFFIXES: Final = (b":permits", b":value")
"""The suffixes of a Redisson rate limiter's usage keys. The limiter's name may be in braces."""
_RATE_LIMITER_FIELDS: Final = ({b"rate", b"interval", b"type"}, {b"start", b"end", b"count"})
"""The hash fields that identify a Redisson or Laravel rate limiter, respectively."""

_NUMBER: Final = re.compile(rb"\d+(?:\.\d+)?")
_TIMESTAMP_MIN: Final = 1_000_000_000.0
"""The lowest score that is treated as a Unix timestamp, in seconds or any smaller unit."""
_SAMPLE_SIZE: Final = 10
"""The number of elements to sample. The rest are assumed to be similar."""


def is_plain_data(table: Store, name: LockName, lock: Lock) -> bool:
    """Return whether an existing key holds plain data instead of a lock."""
    key, mode = key_of(name), lock.mode
    # Only LOCK commands create these modes.
    if mode is Mode.SHARED or mode is Mode.SEMAPHORE:
        return False
    if key.startswith(_REDISSON_PREFIXES) or _READ_TIMEOUT_MARKER in key:
        return True
    if mode >= Mode.HASH and not _has_holders(table.collections.get(name)):
        return True
    return _is_rate_limiter_key(table, name, key)


def describe_keys(table: Store) -> str:
    """Return the number of held locks and of any other keys, such as `2 locks and 1 other key`. O(N)."""
    others = sum([is_plain_data(table, name, lock) for name, lock in table.locks if lock.holds])
    locks = sum(table.locks_by_db) - others
    text = f"{locks:,} lock{'s' if locks != 1 else ''}"
    return f"{text} and {others:,} other key{'s' if others != 1 else ''}" if others else text


def _has_holders(collection: Collection | None) -> bool:
    """Return whether the elements can be the holders of a lock."""
    assert collection is not None, "key is missing its collection"
    elements = collection.elements
    sample = islice(collection.oldest_first(), _SAMPLE_SIZE)
    match collection.mode:
        case Mode.HASH:
            if any(elements.keys() >= fields for fields in _RATE_LIMITER_FIELDS):
                return False
            return all(_is_lock_field(field, each.value) for field, each in sample)
        case Mode.SORTED_SET:
            return all(float(each.value) >= _TIMESTAMP_MIN for _, each in sample)
        case _:
            return collection.mode is Mode.SET


def _is_lock_field(field: bytes, value: bytes | float) -> bool:
    """Return whether a hash field looks like a lock holder or the lock's mode."""
    assert isinstance(value, bytes), "hash contains a score"
    return value in _LOCK_MODES if field == MODE_FIELD else bool(_NUMBER.fullmatch(value))


def _is_rate_limiter_key(table: Store, name: LockName, key: bytes) -> bool:
    """Return whether the key stores the usage of a Redisson rate limiter."""
    for part in _RATE_LIMITER_SUFFIXES:
        if part in key:
            limiter = key.partition(part)[0]
            if limiter[:1] == b"{" and limiter[-1:] == b"}":
                limiter = limiter[1:-1]
            # The limiter's settings are in a hash, in the same database (`name[:1]`).
            settings = table.collections.get(LockName(name[:1] + limiter))
            return settings is not None and settings.elements.keys() >= _RATE_LIMITER_FIELDS[0]
    return False
