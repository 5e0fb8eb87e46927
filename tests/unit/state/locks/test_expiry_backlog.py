"""Commands with several keys, in an entry that cannot process all due expiries."""

from __future__ import annotations

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    Eval,
    Exec,
    ExecResult,
    Granted,
    MSet,
    Number,
    ScriptReply,
    SetString,
    Watch,
)
from resplock.types import lock_name
from tests.unit.state.harness import A, B, C, State, client
from tests.unit.state.string_model import TAKE

D, HELD = lock_name(0, b"d"), lock_name(0, b"held")
OVERDUE_MS = 200
TAKE_A_AND_B = Eval(TAKE, (A, B), (b"script", b"5000"))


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


def test_script_does_not_overwrite_grant_that_its_other_key_triggers():
    state = with_linked_locks(levels.NEWEST)
    assert state.run(TAKE_A_AND_B, after=OVERDUE_MS) == [ScriptReply(b":0\r\n")]
    assert isinstance(state.ends()[-1][1], Granted)
    assert owner_of(state, A) == b"patient"


def test_script_keeps_old_result_below_level_16():
    """Nodes of 0.5.0 apply the entry this way."""
    state = with_linked_locks(levels.RELEASE_0_5)
    assert state.run(TAKE_A_AND_B, after=OVERDUE_MS) == [ScriptReply(b":2\r\n")]
    assert owner_of(state, A) == b"script"


def test_transaction_aborts_if_its_other_key_triggers_grant_of_watched_key():
    state = with_linked_locks(levels.NEWEST)
    [watched] = state.run(Watch((A,)))
    steps = (SetString(B, b"multi", 5000), SetString(A, b"multi", 5000))
    transaction = Exec(steps, ((A, watched.change_numbers[0]),))
    assert state.run(transaction, after=OVERDUE_MS) == [ExecResult(None)]
    assert owner_of(state, A) == b"patient"


def test_msetnx_sees_grant_that_its_other_key_triggers():
    state = with_linked_locks(levels.NEWEST)
    assert state.run(MSet((A, B), (b"x", b"x"), True), after=OVERDUE_MS) == [Number(0)]
    assert owner_of(state, A) == b"patient"


def test_timeout_that_grant_exposes_also_precedes_script():
    """The expiry of B grants A, which moves an overdue waiter to the front. Its timeout grants D."""
    state = State()
    fill_budget(state)
    state.run(
        Acquire(B, b"other", 100),
        waiter(b"first", (A, B), 60_000, 1),
        waiter(b"hasty", (A, C), 150, 2),
        waiter(b"patient", (C, D), 60_000, 3),
    )
    reads_d = Eval(b"return redis.call('exists', KEYS[1])", (D, A, B), ())
    assert state.run(reads_d, after=OVERDUE_MS) == [ScriptReply(b":1\r\n")]
    assert owner_of(state, D) == b"patient"
