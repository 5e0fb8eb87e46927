"""Transactions on the lock table: atomic execution, WATCH, and limits."""

import msgspec
import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Append,
    Bulk,
    Busy,
    Del,
    Done,
    Eval,
    Exec,
    ExecResult,
    Exists,
    GetEx,
    GetLock,
    GetStats,
    GetString,
    GetTtl,
    IncrBy,
    IncrByFloat,
    KeepAlive,
    ListLocks,
    LockInfo,
    LoggedQuery,
    Number,
    Operation,
    Rejected,
    Release,
    SetRange,
    SetString,
    Watch,
)
from resplock.state.redis import transactions
from resplock.types import lock_name
from tests.unit.state.transactions import (
    Run,
    compare_with_single_steps,
    see_what_the_cap_has_left,
    watch_at_random,
)

A, B = lock_name(0, b"a"), lock_name(0, b"b")
ENDS_MS = 10**12


@pytest.mark.parametrize("seed", range(40))
@pytest.mark.parametrize("level", [levels.FIRST, levels.NEWEST])
def test_transaction_matches_steps_run_one_by_one(seed: int, level: int) -> None:
    compare_with_single_steps(seed, level)


@pytest.mark.parametrize("seed", range(30))
def test_exec_aborts_iff_watched_key_changed(seed: int) -> None:
    watch_at_random(seed)


def test_partial_reentrant_release_does_not_trigger_watch() -> None:
    run = Run()
    again = Acquire(A, b"me", options=AcquireOptions(reentrant=True))
    run.apply(again, again)
    watched = run.watch(A)
    run.apply(Release(A, b"me"))
    assert run.execute(watched, LoggedQuery(GetString(A))) == ExecResult((Bulk(b"me"),))
    watched = run.watch(A)
    run.apply(Release(A, b"me"))
    assert run.execute(watched, LoggedQuery(GetString(A))) == ExecResult(None)


def test_transaction_never_sees_overdue_holds() -> None:
    see_what_the_cap_has_left()


def test_all_steps_see_same_time() -> None:
    run = Run()
    run.apply(SetString(A, b"v", 10))
    steps = (
        LoggedQuery(GetString(A)),
        LoggedQuery(GetTtl(A, 1)),
        SetString(B, b"w", 5),
        LoggedQuery(GetTtl(B, 1)),
    )
    [executed] = run.apply(Exec(steps), at_ms=run.stamp_ms + 9)
    assert executed == ExecResult((Bulk(b"v"), Number(1), Done(), Number(5)))
    [executed] = run.apply(Exec(steps), at_ms=run.stamp_ms + 1)
    assert executed == ExecResult((Bulk(None), Number(-2), Done(), Number(5)))


def test_failed_step_does_not_stop_transaction() -> None:
    run = Run()
    wrong = Eval(b"return redis.call('INCR', KEYS[1])", (A,))
    [executed] = run.apply(Exec((SetString(A, b"v"), wrong, SetString(B, b"w"))))
    assert executed.results[1].resp2.startswith(b"-")
    assert run.apply(LoggedQuery(Exists((A, B)))) == [Number(2)]


def test_watch_detects_change_that_was_reverted() -> None:
    run = Run()
    run.apply(SetString(A, b"v"))
    numbers = run.watch(A, B)
    run.apply(Del(A), SetString(A, b"v"))
    assert run.execute(numbers, SetString(B, b"w")) == ExecResult(None)
    assert run.table.locks.get(B) is None
    numbers = run.watch(A, B)
    run.apply(SetString(B, b"v"), Del(B))
    assert run.execute(numbers) == ExecResult(None), "it was absent, and is absent again"


@pytest.mark.parametrize(
    ("command", "has_changed"),
    [
        (IncrBy(A, 0), True),
        (IncrByFloat(A, b"0"), True),
        (Append(A, b""), True),
        (SetRange(A, 0, b"7"), True),
        (SetRange(A, 0, b""), False),
        (GetEx(A, 0, at_ms=ENDS_MS), True),
        (GetEx(A), False),
        (Eval(b"return redis.call('INCRBY', KEYS[1], 0)", (A,)), True),
        (Eval(b"return redis.call('GET', KEYS[1])", (A,)), False),
    ],
)
def test_write_of_same_value_triggers_watch(command: Operation, has_changed: bool) -> None:
    run = Run()
    run.apply(SetString(A, b"7", at_ms=ENDS_MS))
    hold = run.table.locks.get(A)
    numbers = run.watch(A)
    run.apply(command)
    assert run.table.locks.get(A) == hold, "it is the same grant"
    assert run.execute(numbers) == ExecResult(None if has_changed else ())


def test_expiry_triggers_watch() -> None:
    run = Run()
    run.apply(SetString(A, b"v", 10))
    numbers = run.watch(A)
    assert run.execute(numbers, at_ms=run.stamp_ms + 9) == ExecResult(())
    assert run.execute(numbers, at_ms=run.stamp_ms + 1) == ExecResult(None)


def test_expiry_before_watch_does_not_trigger_it() -> None:
    run = Run()
    run.apply(
        *(SetString(lock_name(0, b"%d" % n), b"v", 5) for n in range(2000)), SetString(A, b"v", 5)
    )
    run.stamp_ms += 5
    numbers = run.watch(A)
    assert run.table.locks.get(A) is None
    assert run.execute(numbers) == ExecResult(())


def test_write_in_same_entry_triggers_watch() -> None:
    run = Run()
    watched, *_ = run.apply(Watch((A,)), SetString(A, b"v"))
    assert run.execute(((A, watched.change_numbers[0]),)) == ExecResult(None)


def test_transaction_triggers_watch_of_other_client() -> None:
    run = Run()
    numbers = run.watch(A)
    one, other = run.apply(
        Exec((SetString(A, b"1"),), numbers), Exec((SetString(A, b"2"),), numbers)
    )
    assert one == ExecResult((Done(),))
    assert other == ExecResult(None)


def test_enqueue_does_not_trigger_watch() -> None:
    run = Run()
    run.apply(Acquire(A, b"me"))
    numbers = run.watch(A)
    run.enqueue(A, b"you")
    assert run.execute(numbers) == ExecResult(())
    run.apply(Release(A, b"me"))
    assert run.execute(numbers) == ExecResult(None)


def test_watch_limit_evicts_oldest_key_and_aborts_its_exec(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "WATCHED_MAX", 3)
    run = Run()
    first = run.watch(A)
    second = run.watch(B)
    for other in b"cd":
        run.watch(lock_name(0, bytes([other])))
    assert run.execute(first) == ExecResult(None)
    assert run.execute(second) == ExecResult(())
    run.watch(B)
    run.watch(A)
    assert run.execute(first) == ExecResult(None), "it has another number now"
    assert run.execute(second) == ExecResult(()), "who is watched again stays"


def test_watches_survive_snapshot_restore() -> None:
    run = Run()
    numbers = run.watch(A, B)
    run.apply(SetString(A, b"v"))
    run.restore()
    assert run.execute(numbers) == ExecResult(None)
    assert run.execute(run.watch(A, B)) == ExecResult(())


def test_queries_in_transaction_see_earlier_steps() -> None:
    run = Run()
    looks = [GetLock(A), GetStats(), ListLocks(0), ListLocks(0, b"nonsense"), Exists((A, A))]
    info, stats, page, refused, count = run.execute(
        (), SetString(A, b"v"), *map(LoggedQuery, looks)
    ).results[1:]
    assert isinstance(info, LockInfo)
    assert info.owner == b"v"
    assert stats.active_locks == 1
    assert [lock.name for lock in page.locks] == [A]
    assert isinstance(refused, Rejected)
    assert count == Number(2)


# --- limits ---------------------------------------------------------------------------------------


def test_steps_after_reply_byte_limit_are_not_run_at_first_level() -> None:
    run = Run(levels.FIRST)
    run.apply(SetString(A, b"x" * 65_536))
    results = run.execute((), *[LoggedQuery(GetString(A))] * 80).results
    answered = [result for result in results if isinstance(result, Bulk)]
    assert len(answered) * 65_536 <= limits.TRANSACTION_REPLY_BYTES_MAX
    assert results[len(answered) :] == (results[-1],) * (80 - len(answered))
    assert "not run" in results[-1].text


def test_steps_after_work_limit_are_rejected_at_first_level() -> None:
    run = Run(levels.FIRST)
    run.apply(*(Acquire(lock_name(1, b"%d" % n), b"me") for n in range(2000)))
    results = run.execute((), *[KeepAlive(b"me")] * 12, SetString(A, b"v")).results
    kept = sum(not isinstance(result, Rejected) for result in results)
    assert kept == 1 + limits.TRANSACTION_STEPS_PER_ENTRY // 2001
    assert "steps" in results[-1].text


def test_transactions_over_entry_budget_return_busy() -> None:
    run = Run()
    one = Exec((LoggedQuery(Exists((A,) * 4096)), SetString(A, b"v")))
    outcomes = run.apply(*[one] * 6)
    assert [isinstance(outcome, ExecResult) for outcome in outcomes] == [True] * 4 + [False] * 2
    assert isinstance(outcomes[-1], Busy)
    assert isinstance(run.apply(one)[0], ExecResult)


def test_reply_size_ignores_fields_added_after_0_2_0() -> None:
    """A transaction's budget must be the same on every replica, also during a rolling upgrade."""
    run = Run()
    run.apply(Acquire(A, b"me", metadata=((b"host", b"a"),)))
    query = LoggedQuery(GetLock(A))
    [info] = run.apply(query)
    assert info.holds == 1
    fields_of_0_2_0 = msgspec.to_builtins(info, builtin_types=(bytes,))[:15]
    assert transactions._reply_size(query, info) == len(msgspec.msgpack.encode(fields_of_0_2_0))


def test_only_long_query_replies_count_against_entry_limit() -> None:
    run = Run()
    run.apply(SetString(A, b"x" * 65_536), SetString(B, b"x" * limits.OWNER_BYTES_MAX))
    long = run.apply(*[LoggedQuery(GetString(A))] * 80)
    answered = sum(isinstance(answer, Bulk) for answer in long)
    assert answered == 1 + limits.ANSWER_BYTES_PER_ENTRY // (65_536 - limits.OWNER_BYTES_MAX)
    assert isinstance(long[-1], Busy)
    short = run.apply(*[LoggedQuery(GetString(B))] * limits.BATCH_COMMANDS_MAX)
    assert set(short) == {Bulk(b"x" * limits.OWNER_BYTES_MAX)}


def test_queries_over_entry_key_limit_return_busy() -> None:
    run = Run()
    answers = run.apply(*[LoggedQuery(Exists((A,) * 4096))] * 6)
    assert [isinstance(answer, Busy) for answer in answers] == [False] * 4 + [True] * 2
