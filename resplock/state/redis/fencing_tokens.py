"""Real fencing tokens for Redisson's RFencedLock.

Pure and deterministic. On each acquisition, Redisson's script first increments `redisson_lock_token:{NAME}`,
and returns the result to the application. In Redis, that key is a plain counter, which restarts at 1 if it is
deleted. Here, INCR on the key returns the fencing token (version) that the lock NAME is about to get, or its
current token on reentry.

A `LockName` is one byte for the database number, followed by the client's key.
"""

from __future__ import annotations

from typing import Final

from resplock.state.components.records import Mode
from resplock.state.locks import releases
from resplock.state.store import Store
from resplock.types import LockName

_PREFIX: Final = b"redisson_lock_token:"


def is_token_key(name: LockName) -> bool:
    """Return whether `name` is a Redisson token key."""
    return name.startswith(_PREFIX, 1)


def is_short_token_key(name: LockName) -> bool:
    """Return whether `name` is a token key with at most one byte after the prefix.

    INCR on such a key can crash the compiled build of release 0.3.0.
    """
    return is_token_key(name) and len(name) <= 1 + len(_PREFIX) + 1


def next_token(store: Store, name: LockName, token: int, index: int) -> int:
    """Return the result of INCR on a token key whose current value is `token`."""
    version = _token_for_lock(store, name, index)
    # A counter that was migrated from Redis may be ahead of this cluster's fencing tokens.
    return version if version >= token else token + 1


def _token_for_lock(store: Store, name: LockName, index: int) -> int:
    # Redisson wraps the lock name in braces, unless the name already contains them.
    given = name[1 + len(_PREFIX) :]
    for key in (given[1:-1], given):
        guarded = LockName(name[:1] + key)
        releases.expire_overdue(store, guarded, index)
        lock = store.locks.get(guarded)
        if lock is not None and lock.holds and lock.mode is Mode.HASH:
            return lock.holds[0].version
    # The lock is free. The next fencing token goes to the token key's new value, and the one after it to the
    # lock.
    version_of_token = max(store.last_version + 1, index)
    return version_of_token + 1
