"""A key that no client knows of. Faults change it in the table of one server.

So whoever has it wrong still does everything else right, and nothing that clients see may differ. In the end
all must have it right again. Every table begins with it.
"""

from __future__ import annotations

from resplock.state.records import Hold, plain
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name

NAME = lock_name(0, b"ballast")
RIGHT, WRONG = b"right", b"wrong"


def put_into(table: LockTable, value: bytes = RIGHT, name: LockName = NAME) -> None:
    """Set a key without changing anything else: no version, counter or event."""
    slot = table.locks.writable(name)
    before = slot.get(name)
    if before is not None:
        table.drop_plain(slot, name, before)
    table.add_plain(slot, name, plain(Hold(value, 0, 0, 0, 0, 0, 0)))


def is_right(table: LockTable) -> bool:
    """Whether the key has its first value."""
    lock = table.locks.get(NAME)
    return lock is not None and lock.holds[0].owner == RIGHT
