"""A script, a transaction or a multi-key command grants no lock to a waiter until it ends."""

import pytest

from resplock import levels, limits
from resplock import operations as ops
from tests.unit.state.harness import A, B, State, client
from tests.unit.state.locks.expiry_backlog import OVERDUE_MS, owner_of, waiter, with_linked_locks

REPLACE_VALUE = b"""
if redis.call('get', KEYS[1]) ~= 'me' then return 0 end
redis.call('del', KEYS[1])
redis.call('set', KEYS[1], 'successor')
return 1
"""
MOVE_TO_FREE_KEY = b"""
if redis.call('exists', KEYS[2]) == 1 then return 0 end
redis.call('del', KEYS[1])
redis.call('set', KEYS[2], 'me')
return 1
"""
LIBRARY = (
    b"#!lua name=locks\nredis.register_function('replace', function(KEYS) %b end)" % REPLACE_VALUE
)
ONE = ops.ScriptReply(b":1\r\n")


def with_waiter(*names, level=levels.NEWEST):
    """Return a state in which "me" holds A, and "waiter" waits for these locks."""
    state = State(level)
    options = ops.AcquireOptions(wait_ms=60_000, client=client(1))
    waits = (
        waiter(b"waiter", names, 60_000, 1)
        if names[1:]
        else ops.Acquire(A, b"waiter", options=options)
    )
    state.run(ops.FunctionLoad(LIBRARY), ops.SetString(A, b"me", 5000), waits)
    return state


def granted(state):
    return [outcome for _, outcome in state.ends() if isinstance(outcome, ops.Granted)]


@pytest.mark.parametrize(
    "command",
    [
        ops.Eval(REPLACE_VALUE, (A,), ()),
        ops.FCall(b"replace", (A,), ()),
        ops.Exec((ops.Del(A), ops.SetString(A, b"successor"))),
        ops.Exec((ops.Eval(REPLACE_VALUE, (A,), ()),)),
    ],
    ids=["script", "function", "transaction", "script-in-transaction"],
)
def test_waiter_keeps_waiting_if_key_is_deleted_and_set_again(command):
    state = with_waiter(A)
    state.run(command)
    assert state.ends() == []
    assert owner_of(state, A) == b"successor"
    state.run(ops.Del(A))
    assert owner_of(state, A) == b"waiter"


def test_script_overwrites_grant_below_level_16():
    """Nodes of 0.5.0 apply the entry this way."""
    state = with_waiter(A, level=levels.RELEASE_0_5)
    state.run(ops.Eval(REPLACE_VALUE, (A,), ()))
    assert len(granted(state)) == 1
    assert owner_of(state, A) == b"successor"


def test_freeing_one_key_does_not_grant_another_key_that_script_takes():
    state = with_waiter(A, B)
    assert state.run(ops.Eval(MOVE_TO_FREE_KEY, (A, B), ())) == [ONE]
    assert state.ends() == []
    assert owner_of(state, B) == b"me"


def test_waiter_is_granted_lock_when_script_ends():
    state = with_waiter(A)
    source = b"redis.call('del', KEYS[1]) return redis.call('exists', KEYS[1])"
    assert state.run(ops.Eval(source, (A,), ())) == [ops.ScriptReply(b":0\r\n")]
    assert len(granted(state)) == 1
    assert owner_of(state, A) == b"waiter"


def test_waiter_is_granted_lock_if_script_fails_after_release():
    state = with_waiter(A)
    [reply] = state.run(ops.Eval(b"redis.call('del', KEYS[1]) error('failed')", (A,), ()))
    assert reply.resp2.startswith(b"-ERR")
    assert owner_of(state, A) == b"waiter"


def test_rolled_back_release_grants_nothing():
    state = with_waiter(A)
    state.run(ops.Eval(b"redis.call('del', KEYS[1]) while true do end", (A,), ()))
    assert state.ends() == []
    assert owner_of(state, A) == b"me"


def test_set_nx_after_release_does_not_overtake_waiter():
    state = with_waiter(A)
    steps = (ops.Del(A), ops.SetString(A, b"me", 5000, "NX"))
    assert state.run(ops.Exec(steps)) == [ops.ExecResult((ops.Number(1), ops.Bulk(None)))]
    assert owner_of(state, A) == b"waiter"


def test_del_of_several_keys_does_not_delete_grant_that_it_triggers():
    state = with_waiter(A, B)
    assert state.run(ops.DelMany((A, B))) == [ops.Number(1)]
    assert (owner_of(state, A), owner_of(state, B)) == (b"waiter", b"waiter")


def test_lock_release_in_transaction_reports_its_handoff():
    state = with_waiter(A)
    [result] = state.run(ops.Exec((ops.Release(A, b"me"),)))
    assert result.results == (ops.Released(promoted=b"waiter"),)


@pytest.mark.parametrize(
    "steps",
    [
        (ops.Del(A), ops.Renew(B, b"me"), ops.SetString(A, b"me", 60_000)),
        (ops.Release(A, b"me"), ops.SetString(A, b"me", 60_000)),
    ],
    ids=["other-key", "release"],
)
def test_lock_command_in_transaction_grants_nothing_that_set_overwrites(steps):
    state = with_waiter(A)
    [result] = state.run(ops.Exec(steps))
    assert state.ends() == []
    assert owner_of(state, A) == b"me"
    assert ops.Released(promoted=b"waiter") not in result.results


def test_del_after_lock_release_in_transaction_does_not_delete_grant():
    state = with_waiter(A)
    [result] = state.run(ops.Exec((ops.Release(A, b"me"), ops.Del(A))))
    assert result.results == (ops.Released(promoted=b"waiter"), ops.Number(0))
    assert len(granted(state)) == 1
    assert owner_of(state, A) == b"waiter"


def test_each_release_in_transaction_names_another_new_holder():
    state = State()
    options = ops.AcquireOptions(limit=3, blocking=False)
    state.run(*[ops.Acquire(A, owner, options=options) for owner in b"a b c x y".split()])
    [result] = state.run(ops.Exec(tuple(ops.Release(A, owner) for owner in b"a b c".split())))
    assert [each.promoted for each in result.results] == [b"x", b"y", None]


def test_acquire_after_release_in_transaction_does_not_overtake_waiter():
    state = with_waiter(A)
    [result] = state.run(ops.Exec((ops.Release(A, b"me"), ops.Acquire(A, b"me"))))
    assert isinstance(result.results[1], ops.Held)
    assert owner_of(state, A) == b"waiter"


def test_lock_command_in_transaction_performs_handoffs_below_level_17():
    """Nodes of 0.6.0 apply the entry this way."""
    state = with_waiter(A, level=levels.RELEASE_0_6)
    state.run(ops.Exec((ops.Release(A, b"me"), ops.Del(A))))
    assert len(granted(state)) == 1
    assert state.table.locks.get(A) is None


def test_rejection_in_transaction_names_waiter_of_pending_handoff():
    state = with_waiter(A)
    [result] = state.run(ops.Exec((ops.Del(A), ops.Acquire(A, b"me"))))
    assert result.results[1].owner == b"waiter"


def test_overdue_timeout_on_undeclared_key_does_not_grant_key_that_script_takes():
    state = with_linked_locks(levels.NEWEST)
    source = b"""
    if redis.call('exists', KEYS[1]) + redis.call('exists', ARGV[1]) > 0 then return 0 end
    redis.call('set', KEYS[1], 'script')
    return 1
    """
    assert state.run(ops.Eval(source, (A,), (B[1:],)), after=OVERDUE_MS) == [ONE]
    assert granted(state) == []
    assert owner_of(state, A) == b"script"


def test_overdue_handoff_of_declared_key_precedes_script(monkeypatch):
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    state = with_waiter(A)
    read = ops.Eval(b"return redis.call('get', KEYS[1])", (A,), ())
    assert state.run(read, after=5000) == [ops.ScriptReply(b"$6\r\nwaiter\r\n")]


def test_lock_query_in_transaction_shows_pending_handoff():
    state = with_waiter(A)
    [result] = state.run(ops.Exec((ops.Del(A), ops.LoggedQuery(ops.GetLock(A)))))
    assert (result.results[1].owner, result.results[1].waiter_count) == (None, 1)
