"""LOCK.CANCEL with REQUEST, for each stage that the canceled acquire may have reached."""

from itertools import permutations, product

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.operations import Acquire, AcquireAll, AcquireOptions, Cancel, Cancelled, Granted
from resplock.state import large_writes, snapshots
from resplock.state.components.memory import OUT_OF_MEMORY
from resplock.state.locks.cancellation import CANCELLED
from resplock.types import NodeId
from tests.unit.state.harness import A, B, State, wait
from tests.unit.state.twin import image

REENTRANT = AcquireOptions(reentrant=True)
ACQUIRE = Acquire(A, b"me", 600_000, b"r")
CANCEL = Cancel(A, b"me", b"r")


@pytest.mark.parametrize("acquire", [ACQUIRE, AcquireAll((B, A), b"me", 5, b"r")])
def test_request_that_arrives_after_its_cancellation_is_rejected(
    state: State, acquire: ops.Operation
) -> None:
    assert state.run(CANCEL, acquire, acquire) == [Cancelled(0), CANCELLED, CANCELLED]
    assert state.owner() is None


def test_cancel_undoes_grant_and_rejects_retry(state: State) -> None:
    state.run(ACQUIRE, wait(b"w1"))
    assert state.run(CANCEL, ACQUIRE, CANCEL) == [Cancelled(1), CANCELLED, Cancelled(0)]
    assert state.owner() == b"w1"


def test_cancel_removes_waiter_of_that_request_only(state: State) -> None:
    state.run(Acquire(A, b"holder"), wait(b"me", request=b"r"))
    assert state.run(Cancel(A, b"me", b"earlier")) == [Cancelled(0)]
    assert state.ends() == []
    assert state.run(CANCEL, wait(b"me", request=b"r")) == [Cancelled(1), CANCELLED]
    assert state.ends() == [(2, CANCELLED)]


def test_cancel_undoes_grant_from_queue(state: State) -> None:
    state.run(Acquire(A, b"holder"), wait(b"me", request=b"r"), ops.Release(A, b"holder"))
    assert state.run(CANCEL) == [Cancelled(1)]
    assert state.owner() is None


def test_cancel_undoes_all_locks_of_macquire(state: State) -> None:
    state.run(AcquireAll((B, A), b"me", 5_000, b"r"))
    assert state.run(CANCEL) == [Cancelled(1)]
    assert (state.owner(A), state.owner(B)) == (None, None)


def test_undone_grant_leaves_no_cooldown(state: State) -> None:
    options = ops.ExtendedOptions(delay_ms=9_000, at_least_ms=9_000)
    state.run(ops.AcquireExtended(A, b"me", 5_000, b"r", (), options), CANCEL)
    assert isinstance(state.run(Acquire(A, b"you"))[0], Granted)


@pytest.mark.parametrize("other_request", [b"", b"other"])
@pytest.mark.parametrize("is_other_first", [True, False])
def test_cancel_keeps_hold_that_another_acquire_of_owner_relies_on(
    state: State, other_request: bytes, is_other_first: bool
) -> None:
    other = Acquire(A, b"me", 5_000, other_request)
    state.run(*((other, ACQUIRE) if is_other_first else (ACQUIRE, other)))
    assert state.run(CANCEL, ACQUIRE) == [Cancelled(0), CANCELLED]
    assert state.owner() == b"me"


def test_cancel_keeps_later_hold_of_owner(state: State) -> None:
    state.run(ACQUIRE, ops.Release(A, b"me"), Acquire(A, b"me"))
    assert state.run(CANCEL) == [Cancelled(0)]
    assert state.owner() == b"me"


def test_cancel_of_reentrant_acquire_decrements_count_once(state: State) -> None:
    again = Acquire(A, b"me", options=REENTRANT)
    state.run(again, Acquire(A, b"me", 5_000, b"r", (), REENTRANT), again)
    assert state.run(CANCEL, CANCEL) == [Cancelled(1), Cancelled(0)]
    assert state.run(ops.Release(A, b"me")) == [ops.Released(holds=1)]


def test_cancel_with_request_of_another_lock_leaves_that_lock(state: State) -> None:
    state.run(ACQUIRE)
    assert state.run(Cancel(B, b"me", b"r")) == [Cancelled(0)]
    assert state.owner() == b"me"


def test_grant_from_before_level_16_is_not_undone() -> None:
    """Its cached reply does not record whether the request created the hold."""
    state = State(levels.RELEASE_0_5)
    state.run(Acquire(A, b"me"), ACQUIRE)
    state.table.raise_level(levels.RELEASE_0_6)
    assert state.run(CANCEL, ACQUIRE) == [Cancelled(0), CANCELLED]
    assert state.owner() == b"me"


def test_grant_can_be_undone_after_snapshot_restore(state: State) -> None:
    state.run(ACQUIRE)
    state.table = snapshots.restore(iter(image(state.table)))
    assert state.run(CANCEL) == [Cancelled(1)]


def test_cancel_in_transaction_undoes_grant_of_same_transaction(state: State) -> None:
    [result] = state.run(ops.Exec((ACQUIRE, CANCEL, ACQUIRE)))
    assert result.results[1:] == (Cancelled(1), CANCELLED)
    assert state.run(ACQUIRE) == [CANCELLED]


def fill_memory(state: State) -> None:
    limit = ops.NodeMemoryLimit(NodeId("n1"), state.table.memory.used_bytes)
    state.run(ops.SetMemoryLimits((limit,)))
    assert state.run(Acquire(B, b"you")) == [OUT_OF_MEMORY]


def test_rolled_back_transaction_restores_cached_reply(state: State) -> None:
    [granted] = state.run(ACQUIRE)
    fill_memory(state)
    too_large = ops.SetString(B, b"x" * 100_000)
    assert state.run(ops.Exec((Cancel(A, b"me", b"new"), too_large))) == [large_writes.REJECTED]
    protecting = Acquire(A, b"me")
    assert state.run(ops.Exec((protecting, too_large))) == [large_writes.REJECTED]
    assert state.run(ACQUIRE, CANCEL) == [granted, Cancelled(1)]


def test_cancellations_at_memory_limit_never_use_release_reserve(state: State) -> None:
    state.run(ACQUIRE)
    fill_memory(state)
    memory = state.table.memory
    count = (2 * memory.limit_bytes + limits.MEMORY_RESERVE_BYTES_MIN) // 146
    outcomes = state.run(*[Cancel(A, b"%d" % number, b"r") for number in range(count)])
    assert (outcomes[0], outcomes[-1]) == (Cancelled(0), OUT_OF_MEMORY)
    assert memory.used_bytes <= memory.limits.ceiling_bytes - memory.release_reserve_bytes
    assert state.run(CANCEL) == [Cancelled(1)]


@pytest.mark.parametrize("kinds", list(product([None, REENTRANT], repeat=3)))
@pytest.mark.parametrize("order", list(permutations(range(3))))
def test_cancellations_leave_count_of_remaining_acquires(
    state: State, kinds: tuple[AcquireOptions | None, ...], order: tuple[int, ...]
) -> None:
    acquires = {n: Acquire(A, b"me", 5_000, b"%d" % n, (), kind) for n, kind in enumerate(kinds)}
    state.run(*acquires.values())
    for number in order:
        state.table = snapshots.restore(iter(image(state.table)))
        state.run(Cancel(A, b"me", acquires.pop(number).request))
        control = State()
        control.run(*acquires.values())
        assert hold_count(state) == hold_count(control)
    assert state.owner() is None


def hold_count(state: State) -> int:
    lock = state.table.locks.get(A)
    return 0 if lock is None else lock.holds[0].reentry_count


def test_cancel_keeps_hold_of_acquire_that_is_no_longer_recorded(state: State) -> None:
    requests = [b"%d" % number for number in range(limits.REACQUISITIONS_PER_HOLD)]
    state.run(ACQUIRE, Acquire(A, b"me"), *[Acquire(A, b"me", 5_000, each) for each in requests])
    state.run(CANCEL, *[Cancel(A, b"me", each) for each in requests])
    assert state.owner() == b"me"


def test_minimum_hold_time_applies_if_cancel_follows_release(state: State) -> None:
    options = ops.ExtendedOptions(reentrant=True, at_least_ms=9_000)
    acquires = [ops.AcquireExtended(A, b"me", 5_000, each, (), options) for each in (b"done", b"r")]
    state.run(*acquires, ops.Release(A, b"me"), CANCEL)
    assert state.owner() is None
    assert isinstance(state.run(Acquire(A, b"you"), after=8_999)[0], ops.Held)
    assert isinstance(state.run(Acquire(A, b"you"), after=1)[0], Granted)


@pytest.mark.parametrize("options", list(product([None, REENTRANT], repeat=3)))
def test_acquires_of_transaction_are_canceled_like_single_ones(options: tuple) -> None:
    acquires = [Acquire(A, b"me", 0, b"r%d" % at, (), each) for at, each in enumerate(options)]
    for order in permutations(acquires):
        cancels = [Cancel(A, b"me", each.request) for each in order]
        expected = State().run(*acquires, *cancels)[3:]
        [together] = State().run(ops.Exec((*acquires, *cancels)))
        assert list(together.results[3:]) == expected
        state = State()
        state.run(ops.Exec(tuple(acquires)))
        state.table = snapshots.restore(iter(image(state.table)))
        assert state.run(*cancels) == expected
        assert state.owner() is None
