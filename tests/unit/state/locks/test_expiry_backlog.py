"""Commands with several keys, in an entry that cannot process all due expiries."""

from resplock import levels
from resplock.operations import (
    Acquire,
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
from tests.unit.state.harness import A, B, C, State
from tests.unit.state.locks.expiry_backlog import (
    OVERDUE_MS,
    fill_budget,
    owner_of,
    waiter,
    with_linked_locks,
)
from tests.unit.state.string_model import TAKE

D = lock_name(0, b"d")
TAKE_A_AND_B = Eval(TAKE, (A, B), (b"script", b"5000"))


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
