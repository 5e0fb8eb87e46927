"""A canary key that no client uses. Faults corrupt it on one replica, to simulate divergence.

A diverged replica therefore still behaves correctly toward clients. By the end of the run, recovery must have
restored the key. In runs with such faults, every state machine starts with the key.
"""

from resplock.state.components.lock_updates import plain_lock
from resplock.state.components.records import Hold
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name

NAME = lock_name(0, b"ballast")
ORIGINAL, CORRUPT = b"right", b"wrong"


def set_key(table: LockTable, value: bytes = ORIGINAL, name: LockName = NAME) -> None:
    """Set a key directly, without affecting fencing tokens, counters or events."""
    slot = table.locks.writable(name)
    before = slot.get(name)
    if before is not None:
        table.remove_plain(slot, name, before, before.holds[0], "deleted")
    table.add_plain(slot, name, plain_lock(Hold(value, 0, 0, 0, 0, 0, 0)))


def is_intact(table: LockTable) -> bool:
    """Return whether the canary key has its original value."""
    lock = table.locks.get(NAME)
    return lock is not None and lock.holds[0].owner == ORIGINAL
