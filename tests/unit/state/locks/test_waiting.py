"""Wait queue rules that the model comparison cannot show, or shows less clearly."""

import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    BackoffAdvice,
    BackoffResult,
    Blocked,
    Break,
    Broken,
    Busy,
    Cancel,
    Cancelled,
    ClientId,
    Deadlock,
    Disconnect,
    Exec,
    ExpireOverdue,
    GetBackoff,
    GetLock,
    GetStats,
    Granted,
    Held,
    HeldAtHolderLimit,
    KeepAlive,
    KeepAliveResult,
    ListLocks,
    LockInfo,
    LockPage,
    NodeGone,
    NotHeld,
    NotWaiting,
    Operation,
    Queued,
    QueueFull,
    Rejected,
    Release,
    Released,
    RevokeUndelivered,
    Stats,
    TimedOut,
    Unblocked,
)
from resplock.state import queries, snapshots
from resplock.types import LockName, NodeId, lock_name
from tests.unit.state.harness import A, B, C, State, client, enqueue, wait
from tests.unit.state.large_slots import index_small_slots
from tests.unit.state.twin import image

# --- queue order ----------------------------------------------------------------------------------


def test_release_hands_off_in_same_entry(state: State) -> None:
    assert state.run(Acquire(A, b"me"), wait(b"w1"), wait(b"w2")) == [
        Granted(1, 30_000),
        Blocked(2),
        Blocked(3),
    ]
    assert state.run(Release(A, b"me")) == [Released(0, b"w1")]
    assert state.ends() == [(2, Granted(4, 5_000, 1))]
    assert state.run(Release(A, b"w1")) == [Released(0, b"w2")]
    assert state.ends() == [(3, Granted(5, 5_000, 0))]


def test_expiry_hands_off_before_first_command_of_entry(state: State) -> None:
    state.run(Acquire(A, b"me", 10), wait(b"w1"))
    assert state.run(Acquire(A, b"late"), after=500)[0] == Held(
        b"w1", 3, 5_000, 0, BackoffAdvice(50, 50, 1000)
    )
    assert state.ends() == [(2, Granted(3, 5_000))]


def test_wait_times_out_on_replicated_clock(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1", wait_ms=100))
    state.run(after=99)
    assert state.ends() == []
    assert state.table.is_expiry_due(state.now + 1)
    state.run(after=1)
    ((ticket, outcome),) = state.ends()
    assert ticket == 2
    assert isinstance(outcome, TimedOut)
    assert (outcome.owner, outcome.version, outcome.waiters) == (b"me", 1, 0)


def test_waiter_is_granted_if_expiry_and_timeout_coincide(state: State) -> None:
    state.run(Acquire(A, b"me", 100), wait(b"w1", wait_ms=100))
    state.run(after=100)
    assert state.ends() == [(2, Granted(3, 5_000))]


def test_waiter_that_timed_out_before_expiry_is_not_granted(state: State) -> None:
    state.run(Acquire(A, b"me", 101), wait(b"w1", wait_ms=100))
    state.run(after=5_000)
    assert isinstance(state.ends()[0][1], TimedOut)
    assert state.owner() is None


def test_enqueue_without_lifetime_lasts_maximum_wait(state: State) -> None:
    state.run(Acquire(A, b"me", 0))
    assert state.run(enqueue(b"w1"), enqueue(b"w2", lifetime_ms=50)) == [
        Queued(0, 50),
        Queued(1, 100),
    ]
    state.run(after=50)
    assert state.table.queues.count(A) == 1
    state.run(after=limits.WAIT_MS_MAX - 51)
    assert state.table.queues.count(A) == 1
    state.run(after=1)
    assert state.table.queues.count(A) == 0
    assert state.ends() == [], "nobody was blocked for them"


def test_cancel_after_grant_returns_not_waiting(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1"))
    assert state.run(Release(A, b"me"), Cancel(A, b"w1")) == [Released(0, b"w1"), NotWaiting(A)]
    assert state.owner() == b"w1"


def test_cancel_before_grant_removes_waiter(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1"))
    assert state.run(Cancel(A, b"w1"), Release(A, b"me")) == [Cancelled(1), Released()]
    assert state.ends() == [(2, Unblocked("cancelled"))]


def test_retry_advice_grows_with_queue_position(state: State) -> None:
    """The single release sets the mean hold time to 11 ms."""
    state.run(Acquire(A, b"me"))
    state.run(Release(A, b"me"), Acquire(A, b"me"), after=10)
    state.run(*(enqueue(b"w%d" % number) for number in range(4)))
    (held,) = state.run(Acquire(A, b"late"))
    assert isinstance(held, Held)
    assert held.waiters == 4
    assert held.advice.retry_after_ms == 11 + 4 * 11
    assert state.run(enqueue(b"w2")) == [Queued(2, 11 + 2 * 11)]
    assert queries.evaluate(state.table, GetBackoff(A), state.now) == BackoffResult(held.advice)


def test_reader_overtakes_waiting_writer_only_with_higher_priority(state: State) -> None:
    state.run(Acquire(A, b"r1", options=AcquireOptions(shared=True)), wait(b"w1"))
    shared = AcquireOptions(shared=True)
    (held,) = state.run(Acquire(A, b"r2", options=shared))
    assert isinstance(held, Held)
    assert (held.owner, held.version) == (b"w1", 0), "the writer in front is in the way"
    assert isinstance(
        state.run(Acquire(A, b"r3", options=AcquireOptions(shared=True, priority=1)))[0], Granted
    )


def test_retry_advice_is_capped_by_deadline_of_blocking_waiter(state: State) -> None:
    """This holds for any queue length, because the waiters in front may give up."""
    state.run(Acquire(A, b"me", 5_000))
    state.run(Release(A, b"me"), after=3_000)  # as holds of this lock usually last
    state.run(Acquire(A, b"a", 60_000, options=AcquireOptions(limit=3, permits=2)))
    state.run(wait(b"w1", wait_ms=400, limit=3, permits=3))
    (held,) = state.run(Acquire(A, b"b", options=AcquireOptions(limit=3)))
    assert isinstance(held, Held)
    assert (held.owner, held.ttl_ms, held.advice.retry_after_ms) == (b"w1", 400, 400)


def test_rejection_during_lock_delay_reports_no_owner(state: State) -> None:
    state.run(Acquire(A, b"me", 10, options=AcquireOptions(delay_ms=300)))
    (held,) = state.run(Acquire(A, b"you"), after=20)
    assert isinstance(held, Held)
    assert (held.owner, held.version, held.ttl_ms) == (None, 0, 300)
    assert held.advice.retry_after_ms == 300
    assert state.owner() is None
    assert isinstance(state.run(Acquire(A, b"you"), after=300)[0], Granted)


def test_break_ends_lock_delay_and_serves_waiter(state: State) -> None:
    state.run(Acquire(A, b"me", 10, options=AcquireOptions(delay_ms=300)))
    state.run(wait(b"you"), after=20)
    assert state.owner() is None
    assert state.run(Break(A, version=3)) == [NotHeld(A)], "no hold has this version"
    assert state.run(Break(A)) == [Broken(b"", 0)]
    assert state.owner() == b"you"


# --- limits ---------------------------------------------------------------------------------------


def test_full_queue_rejects_new_waiters(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "WAITERS_PER_LOCK", 2)
    state.run(Acquire(A, b"me"), wait(b"w1"), enqueue(b"w2"))
    assert state.run(wait(b"w3"), enqueue(b"w4")) == [QueueFull(A, 2), QueueFull(A, 2)]
    macquire = AcquireAll((B, A), b"w5", options=AcquireOptions(wait_ms=10))
    assert state.run(macquire) == [QueueFull(A, 2)]
    assert state.run(wait(b"w1"))[0] == Blocked(7), "who has a place keeps it"


def test_waiter_over_global_limit_gets_busy(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "WAITERS_MAX", 2)
    state.run(Acquire(A, b"me"), Acquire(B, b"me"), wait(b"w1"), wait(b"w2", B))
    (busy,) = state.run(wait(b"w3", request=b"r"))
    assert isinstance(busy, Busy)
    state.run(Release(A, b"me"))
    assert state.run(wait(b"w3", request=b"r")) == [Blocked(7)], "this refusal is not remembered"


def test_reader_over_holder_limit_is_rejected(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "HOLDERS_PER_LOCK", 2)
    reads = [Acquire(A, b"r%d" % n, options=AcquireOptions(shared=True)) for n in range(3)]
    assert [type(outcome) for outcome in state.run(*reads)] == [Granted, Granted, HeldAtHolderLimit]


def test_onclose_hold_over_connection_limit_gets_busy(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "ONCLOSE_HOLDS_PER_CLIENT", 2)
    tied = AcquireOptions(on_close=True, client=client(1))
    outcomes = state.run(*(Acquire(name, b"me", options=tied) for name in (A, B, C)))
    assert [type(outcome) for outcome in outcomes] == [Granted, Granted, Busy]


def test_keepalive_hold_limit_applies_at_first_level_and_in_exec(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    state = State(levels.FIRST)
    monkeypatch.setattr(limits, "KEEPALIVE_HOLDS_MAX", 1)
    state.run(Acquire(A, b"me", 10), Acquire(B, b"me", 10))
    (refused,) = state.run(KeepAlive(b"me", 5_000))
    assert isinstance(refused, Rejected)
    assert "the owner holds 2 locks" in refused.text
    state.table.raise_level(levels.NEWEST)
    assert state.run(KeepAlive(b"me", 5_000)) == [KeepAliveResult(2)]
    (within,) = state.run(Exec((KeepAlive(b"me", 5_000),)))
    assert within.results == (refused,)


def test_wait_timeouts_per_entry_are_limited(state: State, monkeypatch: pytest.MonkeyPatch) -> None:
    """Beyond the limit, a timed-out waiter is left for later entries, but is never granted the lock."""
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 3 * limits.WAITER_REMOVAL_COST)
    state.run(Acquire(A, b"me"), *(wait(b"w%d" % n, wait_ms=10) for n in range(8)))
    state.run(after=10)
    assert len(state.ends()) == 3
    assert state.table.is_expiry_due(state.now)
    assert state.run(Release(A, b"me")) == [Released()]
    assert len(state.ends()) == 5
    assert state.owner() is None


def test_timed_out_waiter_loses_queue_position(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    state.run(Acquire(A, b"me"), wait(b"w1", wait_ms=10), wait(b"w2"))
    (again,) = state.run(wait(b"w1"), after=10)
    assert again == Blocked(4)
    assert [ticket for ticket, _ in state.ends()] == [2]
    assert state.run(Release(A, b"me")) == [Released(0, b"w2")], "it is behind now"


# --- disconnects ----------------------------------------------------------------------------------


def test_retry_within_grace_period_claims_grant(state: State) -> None:
    asked = Acquire(A, b"w1", 60_000, b"r", (), AcquireOptions(wait_ms=60_000, client=client(1)))
    state.run(Acquire(A, b"me"), asked)
    state.run(Disconnect((client(1),)))
    assert state.ends() == [(2, Unblocked("disconnected"))]
    state.run(Release(A, b"me"), after=1_000)
    assert state.ends() == [], "nobody was blocked any more"
    assert state.run(asked, after=limits.WAITER_GRACE_MS - 1_001) == [Granted(4, 60_000)]
    state.run(after=10_000)
    assert state.owner() == b"w1", "it was claimed"


def test_grace_period_starts_at_disconnect(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1", request=b"r"), wait(b"w2"))
    state.run(Disconnect((client(ord("1")),)))
    patient = Release(A, b"me")
    state.run(patient, after=limits.WAITER_GRACE_MS - 10)
    assert state.owner() == b"w1"
    state.run(after=9)
    assert state.owner() == b"w1"
    state.run(after=1)
    assert state.owner() == b"w2"


def test_request_can_queue_again_after_grace_period(state: State) -> None:
    state.run(Acquire(A, b"me", 0), wait(b"w1", request=b"r"))
    state.run(Disconnect((client(ord("1")),)))
    state.run(after=limits.WAITER_GRACE_MS)
    assert state.table.queues.count(A) == 0
    (again,) = state.run(wait(b"w1", request=b"r"))
    assert isinstance(again, Blocked)


def test_undelivered_grant_is_revoked_only_with_matching_version(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1"), wait(b"w2"))
    state.run(Release(A, b"me"))
    state.run(RevokeUndelivered((A,), b"w1", 3))
    assert state.owner() == b"w1", "another version"
    state.run(RevokeUndelivered((A,), b"w1", 4))
    assert state.owner() == b"w2"


def test_grant_is_not_revoked_after_owner_reacquires(state: State) -> None:
    """The client reconnected before its node reported that the first connection had closed."""
    state.run(Acquire(A, b"me"), wait(b"w1"))
    state.run(Release(A, b"me"), Acquire(A, b"w1", 5_000), RevokeUndelivered((A,), b"w1", 3))
    assert state.owner() == b"w1"


def test_undelivered_grant_with_request_id_is_kept_for_retry(state: State) -> None:
    state.run(Acquire(A, b"me"), wait(b"w1", request=b"r"))
    state.run(Release(A, b"me"), RevokeUndelivered((A,), b"w1", 3, b"r"))
    state.run(after=4_000)
    assert state.run(wait(b"w1", request=b"r")) == [Granted(3, 5_000)]


def test_retry_that_triggers_deferred_grant_acquires_once(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    state.run(Acquire(A, b"other", 1_000), wait(b"w1", request=b"r", reentrant=True))
    again = wait(b"w1", request=b"r", reentrant=True, client=client(9))
    assert state.run(again, after=1_000) == [Granted(3, 5_000)]
    assert state.ends() == [(2, Granted(3, 5_000))]
    assert state.run(Release(A, b"w1")) == [Released(0)]
    assert state.owner() is None


def test_retry_after_deferred_timeout_returns_same_timeout(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    asked = Acquire(A, b"w1", 5_000, b"r", (), AcquireOptions(wait_ms=1_000, blocking=False))
    state.run(Acquire(A, b"other", 0), asked)
    (over,) = state.run(asked, after=1_000)
    assert isinstance(over, TimedOut)
    assert state.table.queues.count(A) == 0
    assert state.run(Release(A, b"other"), asked) == [Released(0), over]
    assert state.owner() is None


def test_restored_replica_expires_cached_replies_in_same_order(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    waits = [wait(owner, request=b"r", shared=True) for owner in (b"w1", b"w2")]
    state.run(Acquire(A, b"other", 1_000), *waits)
    state.run(waits[0], after=1_000)  # grants both
    tables = [state.table, snapshots.restore(iter(image(state.table)))]
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 3)  # both holds, and one cached reply
    for table in tables:
        table.apply(state.index, state.now + limits.REPLY_CACHE_TTL_MS, [])
    assert [len(table.reply_cache) for table in tables] == [1, 1]
    assert image(tables[0]) == image(tables[1])


def test_reacquire_moves_onclose_to_new_connection(state: State) -> None:
    tied = [AcquireOptions(on_close=True, client=client(serial)) for serial in (1, 2)]
    state.run(*(Acquire(A, b"me", options=options) for options in tied))
    state.run(Disconnect((client(1),)))
    assert state.owner() == b"me"
    state.run(Disconnect((client(2),)))
    assert state.owner() is None


def test_reacquire_without_onclose_keeps_it(state: State) -> None:
    """ONCLOSE KEEP is the same as omitting the option; see `tests/unit/resp/test_binding.py`."""
    state.run(
        Acquire(A, b"me", options=AcquireOptions(on_close=True, client=client(1))),
        Acquire(A, b"me"),
    )
    state.run(Disconnect((client(1),)))
    assert state.owner() is None


def test_node_gone_releases_onclose_holds_over_several_entries(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 2 * limits.WAITER_REMOVAL_COST)
    names = [lock_name(0, b"k%d" % number) for number in range(5)]
    state.run(
        *(
            Acquire(
                name, b"me", 0, options=AcquireOptions(on_close=True, client=client(number // 3))
            )
            for number, name in enumerate(names)
        )
    )
    assert state.table.attached_incarnations() == [(NodeId("n1"), 1)]
    state.run(NodeGone(NodeId("n1")))
    assert sum(state.table.locks_by_db) == 3
    assert state.table.is_expiry_due(state.now), "the clock is to be carried on"
    state.table = snapshots.restore(iter(image(state.table)))
    state.run(ExpireOverdue(()))
    assert sum(state.table.locks_by_db) == 1
    state.run()
    assert sum(state.table.locks_by_db) == 0
    assert not state.table.is_expiry_due(state.now)
    assert state.table.attached_incarnations() == []


def test_is_waiting_is_true_only_for_queued_ticket(state: State) -> None:
    asked = wait(b"w1")
    state.run(Acquire(A, b"me"), asked)
    assert state.table.is_waiting(asked, 2)
    assert not state.table.is_waiting(asked, 1)
    state.run(Release(A, b"me"))
    assert not state.table.is_waiting(asked, 2)


# --- several locks -------------------------------------------------------------------------------


def macquire(owner: bytes, *names: LockName) -> AcquireAll:
    return AcquireAll(names, owner, 5_000, options=AcquireOptions(wait_ms=60_000))


def test_queued_macquire_grants_all_locks_with_one_version(state: State) -> None:
    state.run(Acquire(B, b"me"), macquire(b"w1", A, B))
    (held,) = state.run(Acquire(A, b"you"))
    assert isinstance(held, Held)
    assert (held.owner, held.version) == (b"w1", 0), "A is free, and w1 comes first"
    state.run(Release(B, b"me"))
    assert state.ends() == [(2, Granted(4, 5_000, 0))]
    assert [state.owner(A), state.owner(B)] == [b"w1", b"w1"]
    assert state.run(macquire(b"w1", A, B))[0] == Granted(4, 5_000), "asked again"
    state.run(Release(A, b"w1"))
    assert isinstance(state.run(macquire(b"w1", A, B))[0], Rejected), "B is held, A is not"


def test_macquire_in_opposite_order_does_not_deadlock(state: State) -> None:
    state.run(Acquire(A, b"me"), Acquire(B, b"you"))
    outcomes = state.run(macquire(b"w1", A, B), macquire(b"w2", B, A))
    assert outcomes == [Blocked(3), Blocked(4)]
    state.run(Release(A, b"me"), Release(B, b"you"))
    state.run(Release(A, b"w1"), Release(B, b"w1"))
    assert [ticket for ticket, _ in state.ends()] == [3, 4]


# --- deadlocks -----------------------------------------------------------------------------------


def test_wait_that_closes_cycle_is_rejected_with_cycle(state: State) -> None:
    state.run(Acquire(A, b"o1"), Acquire(B, b"o2"), Acquire(C, b"o3"))
    state.run(wait(b"o1", B), wait(b"o2", C))
    assert state.run(wait(b"o3", A)) == [Deadlock(((A, b"o1"), (B, b"o2"), (C, b"o3")))]
    assert state.table.queues.count(A) == 0
    assert isinstance(state.run(enqueue(b"o3", A))[0], Queued), "nobody is blocked for it"


def test_cycle_that_grant_closes_ends_with_timeout(state: State) -> None:
    """Only waits are checked. A waiter that overtakes part of the cycle does not create it."""
    state.run(Acquire(B, b"o2"), Acquire(C, b"o3"), wait(b"o1", B, wait_ms=100))
    options = AcquireOptions(wait_ms=60_000, priority=-5, client=client(2))
    state.run(AcquireAll((A, C), b"o2", options=options))
    assert isinstance(state.run(Acquire(A, b"o1"))[0], Granted)
    assert state.run(wait(b"o4", A, priority=7)) == [Blocked(6)]
    state.run(after=101)
    assert [(ticket, type(outcome)) for ticket, outcome in state.ends()] == [(3, TimedOut)]


def set_up_cycle(state: State, first: Operation, *gone: ClientId) -> None:
    """o1 holds A and is queued for B without blocking; o2 holds B and waits for A."""
    state.run(Acquire(A, b"o1"), Acquire(B, b"o2", options=AcquireOptions(shared=True)), first)
    state.run(Disconnect(gone), wait(b"o2", A))
    state.ends()


def test_retry_that_closes_cycle_removes_waiter(state: State) -> None:
    """The client was told that it is not waiting, so it would never learn of the grant."""
    asked = wait(b"o1", B, request=b"r")
    set_up_cycle(state, asked, client(ord("1")))
    cycle = Deadlock(((B, b"o2"), (A, b"o1")))
    assert state.run(asked) == [cycle]
    assert state.table.queues.count(B) == 0
    assert state.ends() == [], "its answer is the only one"
    assert state.run(asked) == [cycle], "the same REQUEST, the same answer"
    assert state.run(Release(B, b"o2"), Acquire(B, b"you")) == [Released(), Granted(9, 30_000)]


def test_deadlock_rejection_removes_enqueued_waiter(state: State) -> None:
    set_up_cycle(state, enqueue(b"o1", B))
    assert isinstance(state.run(wait(b"o1", B))[0], Deadlock)
    assert state.run(Cancel(B, b"o1")) == [NotWaiting(B)]


def test_deadlock_rejection_serves_waiters_behind(state: State) -> None:
    """This includes the rejected waiter's other queues."""
    state.table.collects_events = True
    set_up_cycle(state, AcquireAll((B, C), b"o1", options=AcquireOptions(blocking=False)))
    state.run(wait(b"r1", B, shared=True), wait(b"w1", C))
    assert state.ends() == []
    again = AcquireAll((B, C), b"o1", options=AcquireOptions(wait_ms=60_000, client=client(1)))
    assert isinstance(state.run(again)[0], Deadlock)
    assert state.ends() == [(6, Granted(8, 5_000)), (7, Granted(9, 5_000))]
    given_up = [each for each in state.table.take_events() if each.kind == "cancelled"]
    assert [(each.name, each.reason) for each in given_up] == [(B, b"deadlock"), (C, b"deadlock")]


def test_deadlock_rejection_may_grant_same_request_on_other_lock(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Below level 18, one request ID can wait for two locks; the first outcome is cached."""
    state = State(levels.RELEASE_0_7)
    set_up_cycle(state, enqueue(b"o1", B))
    late = AcquireAll((B, C), b"late", options=AcquireOptions(wait_ms=10, client=client(9)))
    other = Acquire(C, b"o1", 5_000, b"r", (), AcquireOptions(blocking=False))
    state.run(late, other)
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    (refused,) = state.run(wait(b"o1", B, request=b"r"), after=10)
    assert isinstance(refused, Deadlock)
    assert state.owner(C) == b"o1"
    assert state.run(other) == [Granted(8, 5_000)]


def test_semaphore_is_excluded_from_deadlock_detection(state: State) -> None:
    """Any of its holders may free a permit."""
    permits = {"limit": 2, "permits": 2}
    state.run(
        *(
            Acquire(name, b"o%d" % n, options=AcquireOptions(**permits))
            for n, name in ((1, A), (2, B))
        )
    )
    assert state.run(wait(b"o1", B, **permits), wait(b"o2", A, **permits)) == [
        Blocked(3),
        Blocked(4),
    ]


def test_single_permit_semaphore_can_deadlock(state: State) -> None:
    """No other holder could free a permit."""
    one = AcquireOptions(limit=1)
    state.run(
        Acquire(A, b"o1", options=one), Acquire(B, b"o2", options=one), wait(b"o1", B, limit=1)
    )
    assert state.run(wait(b"o2", A, limit=1)) == [Deadlock(((A, b"o1"), (B, b"o2")))]


def test_wait_is_admitted_when_deadlock_search_hits_limit(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "DEADLOCK_STEPS_MAX", 2)
    state.run(Acquire(A, b"o1"), Acquire(B, b"o2"), Acquire(C, b"o3"))
    state.run(wait(b"o1", B), wait(b"o2", C))
    assert state.run(wait(b"o3", A)) == [Blocked(6)]


# --- queries --------------------------------------------------------------------------------------


def test_stats_and_list_report_contested_locks(state: State) -> None:
    state.run(Acquire(A, b"me"), Acquire(B, b"me"), enqueue(b"w1"), enqueue(b"w2"))
    stats = queries.evaluate(state.table, GetStats(), state.now)
    assert isinstance(stats, Stats)
    assert (stats.active_locks, stats.waiters, stats.contested_locks) == (2, 2, 1)

    def listed(**filters: bool) -> list[LockName]:
        page = queries.evaluate(state.table, ListLocks(0, **filters), state.now)  # type: ignore[arg-type]
        assert isinstance(page, LockPage)
        return [info.name for info in page.locks]

    assert listed(contested=True) == [A]
    state.run(
        macquire(b"w3", A, C),
        Break(B),
        Acquire(B, b"me", 1, options=AcquireOptions(delay_ms=10_000)),
    )
    state.run(after=1)
    assert sorted(listed()) == [A, C], "nobody holds C, but somebody waits; B is only delayed"
    assert listed(held=True) == [A]
    assert sorted(listed(contested=True)) == [A, C]


def test_get_truncates_waiters_by_count_and_bytes(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "WAITERS_LISTED_MAX", 3)
    state.run(Acquire(A, b"me"), *(enqueue(b"w%d" % number) for number in range(5)))
    info = queries.evaluate(state.table, GetLock(A, waiters=True), state.now)
    assert isinstance(info, LockInfo)
    assert info.waiters is not None
    assert info.waiter_count == 5
    assert [each.owner for each in info.waiters] == [b"w0", b"w1", b"w2"]
    bulky = [enqueue(b"%d" % number + b"x" * 4000, C) for number in range(200)]
    state.run(Acquire(C, b"me"), *bulky)
    monkeypatch.setattr(limits, "WAITERS_LISTED_MAX", 1_000)
    info = queries.evaluate(state.table, GetLock(C, waiters=True), state.now)
    assert isinstance(info, LockInfo)
    assert info.waiters is not None
    assert sum(len(each.owner) for each in info.waiters) < limits.LIST_BYTES_MAX
    assert 100 < len(info.waiters) < 200


@pytest.mark.parametrize("count", [1, 7, 1000])
def test_list_of_large_slot_returns_stable_locks_once(
    state: State, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    index_small_slots(monkeypatch)
    names = [lock_name(0, b"{t}%03d" % number) for number in range(100)]
    table = state.table
    table.apply(1, 1, [Acquire(name, b"me") for name in [*names, A]])
    index, cursor, listed = 200, b"0", list[LockName]()
    going, coming = names[::10], iter(lock_name(0, b"{t}%03dx" % number) for number in range(999))
    while True:
        page = queries.evaluate(table, ListLocks(0, cursor, count=count), 1)
        assert isinstance(page, LockPage)
        listed += [info.name for info in page.locks]
        cursor = page.cursor
        if cursor == b"0":
            break
        table.apply(index, 1, [Acquire(next(coming), b"you"), *[Release(n, b"me") for n in going]])
        going = []
        index += 20
    assert len(set(listed)) == len(listed)
    assert {*names, A} - set(names[::10]) <= set(listed)


def test_list_is_complete_despite_concurrent_listings(state: State) -> None:
    names = [lock_name(0, b"{t}%04d" % number) for number in range(5_000)]
    state.table.apply(1, 1, [Acquire(name, b"me") for name in names])

    def page(cursor: bytes) -> LockPage:
        found = queries.evaluate(state.table, ListLocks(0, cursor, count=1_000), 1)
        assert isinstance(found, LockPage)
        return found

    first = page(b"0")
    for _ in range(8):
        page(b"0")  # other listings
    listed, cursor = [info.name for info in first.locks], first.cursor
    while cursor != b"0":
        again = page(cursor)
        listed += [info.name for info in again.locks]
        cursor = again.cursor
    assert listed == names


def test_node_gone_keeps_holds_of_current_incarnation(state: State) -> None:
    for life, name in ((1, A), (2, B)):
        options = AcquireOptions(on_close=True, client=client(1, life=life))
        state.run(Acquire(name, b"me", 0, options=options))
    state.run(NodeGone(NodeId("n1"), incarnation=2))
    assert [name for name, _ in state.table.locks] == [B]
