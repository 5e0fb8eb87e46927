"""Detect that this process was forked, so that a child never uses its parent's threads, holds or mutexes.

`os.register_at_fork` is not enough, because servers that fork in C, such as uWSGI, do not run its hooks.
The PID is not enough either, because a child in a new PID namespace can have the same PID as its parent.
A restore from a process snapshot cannot be detected at all, so no ID may depend on this module.

In a child, leaving an inherited `with` block does nothing, no `on_lost` callback runs, and a call that was
in progress raises LockError. An inherited `lost` flag becomes true at the deadline that it had at the fork.
"""

import os
from collections.abc import Callable, Generator, Hashable
from typing import Any

from redis.exceptions import LockError

_PID_RANGE = 1 << 32
_fork_offset = 0


def process_key() -> int:
    """Return a number that differs between this process and each of its ancestors."""
    return _fork_offset + os.getpid()


def _count_fork() -> None:
    """Move the child's keys to a new range, in case it has the same PID as an ancestor."""
    global _fork_offset
    _fork_offset += _PID_RANGE


if hasattr(os, "register_at_fork"):  # Windows cannot fork
    os.register_at_fork(after_in_child=_count_fork)


class PerProcess[Value]:
    """A value that each process creates on first use. It needs no mutex, which a fork could copy locked."""

    def __init__(
        self, make: Callable[[], Value], key: Callable[[], Hashable] = process_key
    ) -> None:
        """Racing threads may each call `make`, and only one result is kept."""
        self._make = make
        self._key = key
        self._values: dict[Hashable, Value] = {}
        """Includes the ancestors' values, whose finalizers could disturb sockets that they still use."""

    def get(self) -> Value:
        """Return this process's value."""
        key = self._key()
        value = self._values.get(key)
        return self._values.setdefault(key, self._make()) if value is None else value


class ForkedError(LockError):
    """Raised in a forked child by a call that was in progress at the fork."""


def stop_if_forked(steps: Generator[Any, Any, Any], started_in: int) -> None:
    """Close a rule without any cleanup and raise ForkedError, unless it started in this process.

    Greenlets and asyncio tasks survive a fork. If both copies of an `acquire` continued, they would send the
    same owner and request ID, and both would receive the grant.
    """
    if started_in != process_key():
        steps.close()
        raise_if_forked(started_in)


def raise_if_forked(started_in: int) -> None:
    """Raise ForkedError, unless the caller started in this process."""
    if started_in != process_key():
        raise ForkedError("The process was forked during this call, which continues in the parent")
