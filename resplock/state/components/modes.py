"""The modes of a lock.

Pure. This is a module of its own so that it is compiled. Compiled code then loads a member such as
`Mode.HASH` directly, instead of looking it up in the class for each use.
"""

import enum

from resplock.operations import AcquireOptions


class Mode(enum.IntEnum):
    """The type of a lock's current holds, or the data type of a collection key."""

    EXCLUSIVE = 0
    SHARED = 1
    SEMAPHORE = 2
    HASH = 3
    """This and all later modes are collections; see `resplock.state.components.collections`."""
    SET = 4
    SORTED_SET = 5
    LIST = 6


def mode_of(options: AcquireOptions) -> Mode:
    """Return the lock mode that these options request."""
    if options.shared:
        return Mode.SHARED
    return Mode.SEMAPHORE if options.limit else Mode.EXCLUSIVE


def hold_kind(mode: Mode, *, wants_slot: bool) -> int:
    """Return an integer that identifies the combination of a mode and the use of SLOT."""
    return 2 * mode + wants_slot
