"""States in which more holds are overdue than one log entry can expire."""

from resplock import limits
from resplock.operations import Acquire, AcquireAll, AcquireOptions
from resplock.types import lock_name
from tests.unit.state.harness import A, B, C, State, client

HELD = lock_name(0, b"held")
OVERDUE_MS = 200
"""After this long, the holds of `fill_budget` and the short wait of `with_linked_locks` are overdue."""


def waiter(owner, names, wait_ms, serial):
    options = AcquireOptions(wait_ms=wait_ms, client=client(serial))
    return AcquireAll(names, owner, options=options)


def fill_budget(state):
    """Make more holds expire within 50 ms than one entry can process."""
    names = (lock_name(0, b"%d" % number) for number in range(limits.EXPIRATIONS_PER_ENTRY))
    state.run(*(Acquire(name, b"other", 50) for name in names))


def with_linked_locks(level):
    """Return a state in which a timeout on the free lock B grants the free lock A to "patient"."""
    state = State(level)
    fill_budget(state)
    state.run(
        Acquire(HELD, b"other", 0),
        waiter(b"hasty", (B, C, HELD), 100, 1),
        waiter(b"patient", (A, C), 60_000, 2),
    )
    return state


def owner_of(state, name):
    return state.table.locks.get(name).holds[0].owner
