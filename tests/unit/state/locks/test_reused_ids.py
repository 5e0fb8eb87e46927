"""For each key, a REQUEST ID belongs to the first command that uses it, also while it waits (I69)."""

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state import snapshots
from resplock.state.locks.cancellation import CANCELLED
from resplock.types import lock_name
from tests.unit.state.harness import A, B, State
from tests.unit.state.twin import image

ENQUEUE = ops.Acquire(A, b"me", 0, b"r", (), ops.AcquireOptions(blocking=False))


def acquire(request: bytes = b"r", owner: bytes = b"me", **options: object) -> ops.Acquire:
    return ops.AcquireExtended(A, owner, 100, request, (), ops.ExtendedOptions(**options))


def test_release_with_id_of_waiter_that_it_would_promote_is_rejected(state: State) -> None:
    [lost] = state.run(acquire(b"", delay_ms=9000))
    _, reply = state.run(ENQUEUE, ops.Release(A, b"me", lost.version, b"r"), after=100)
    assert isinstance(reply, ops.Rejected)
    assert "REQUEST" in reply.text


@pytest.mark.parametrize("is_in_transaction", [False, True])
@pytest.mark.parametrize(
    ("other", "answer"),
    [
        (acquire(), ops.Held),
        (ops.Acquire(A, b"me", 0, b"r"), ops.Held),
        (ops.AcquireAll((A, B), b"me", 0, b"r"), ops.Rejected),
        (ops.Release(A, b"me", request=b"r"), ops.Rejected),
        (ops.Release(B, b"me", request=b"r"), ops.NotHeld),
        (ops.Cancel(B, b"me", b"r"), ops.Cancelled),
    ],
)
def test_waiter_keeps_its_id(
    state: State, other: ops.Operation, answer: type, is_in_transaction: bool
) -> None:
    state.run(ops.Acquire(A, b"holder"), ENQUEUE)
    state.table = snapshots.restore(iter(image(state.table)))
    [reply] = state.run(ops.Exec((other,)))[0].results if is_in_transaction else state.run(other)
    assert isinstance(reply, answer)
    _, repeated, canceled = state.run(
        ops.Release(A, b"holder"), ENQUEUE, ops.Cancel(A, b"me", b"r")
    )
    assert isinstance(repeated, ops.Granted)
    assert canceled == ops.Cancelled(1)
    assert state.owner(A) is state.owner(B) is None


def test_cancellation_leaves_reply_to_release(state: State) -> None:
    release = ops.Release(A, b"me", request=b"r")
    replies = state.run(acquire(b""), release, ops.Cancel(A, b"me", b"r"), release)
    assert replies[1:] == [ops.Released(), ops.Cancelled(0), ops.Released()]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ({"shared": True}, {}),
        ({"limit": 2}, {}),
        ({"limit": 2}, {"limit": 2, "permits": 2}),
        ({"limit": 2, "wants_slot": True}, {"limit": 1, "wants_slot": True}),
    ],
)
def test_grant_is_not_replayed_in_another_mode(state: State, first: dict, second: dict) -> None:
    state.run(acquire(owner=b"you", **first))
    granted, other, repeated = state.run(acquire(**first), acquire(**second), acquire(**first))
    assert isinstance(granted, ops.Granted)
    assert isinstance(other, ops.Rejected)
    assert repeated == granted


@pytest.mark.parametrize("is_in_transaction", [False, True])
@pytest.mark.parametrize("count", [2, 50])
def test_one_id_serves_many_keys(state: State, count: int, is_in_transaction: bool) -> None:
    names = [(lock_name(0, b"x%d" % n), lock_name(0, b"y%d" % n)) for n in range(count)]
    acquires = [ops.AcquireAll(each, b"me", 0, b"r") for each in names]
    cancels = [ops.Cancel(each[1], b"me", b"r") for each in names[1:]]
    commands = (*acquires, *acquires, *cancels)
    replies = (
        state.run(ops.Exec(commands))[0].results if is_in_transaction else state.run(*commands)
    )
    granted = list(replies[:count])
    assert len({each.version for each in granted}) == count
    assert list(replies[count:]) == granted + [ops.Cancelled(1)] * (count - 1)
    state.table = snapshots.restore(iter(image(state.table)))
    assert state.run(*acquires) == [granted[0]] + [CANCELLED] * (count - 1)
    state.table.reply_cache.evict_expired(state.now + limits.REPLY_CACHE_TTL_MS, count - 1)
    cached = [state.table.reply_cache.get(b"me", b"r", each) is not None for each in names]
    assert cached == [False] * (count - 1) + [True]


@pytest.mark.parametrize("is_in_transaction", [False, True])
def test_oldest_reply_decides_for_keys_of_several(state: State, is_in_transaction: bool) -> None:
    commands = (ops.Cancel(B, b"me", b"r"), acquire(), ops.AcquireAll((A, B), b"me", 0, b"r"))
    replies = (
        state.run(ops.Exec(commands))[0].results if is_in_transaction else state.run(*commands)
    )
    assert replies[2] == CANCELLED


def test_retries_are_recognized_after_level_rises() -> None:
    state = State(levels.RELEASE_0_10)
    granted = ops.Acquire(B, b"me", 0, b"first", (), ops.AcquireOptions(reentrant=True))
    _, *before = state.run(ops.Acquire(A, b"holder"), ENQUEUE, granted)
    state.table.raise_level(levels.NEWEST)
    assert state.run(ENQUEUE, granted) == before
    assert state.run(ops.Release(B, b"me"), ops.Cancel(A, b"me", b"r")) == [
        ops.Released(holds=0),
        ops.Cancelled(1),
    ]
