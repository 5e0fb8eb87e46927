"""A hold from a backup gets a new fencing token at its owner's next acquire without REENTRANT."""

import pytest

from resplock import operations as ops
from resplock.state import snapshots
from tests.unit.state.harness import A, B, State, client
from tests.unit.state.twin import image

FLOOR = 1_000_000
REENTRANT = ops.AcquireOptions(reentrant=True)


def restored(*operations: ops.Operation) -> State:
    """Return the state that `resplock restore` makes from a backup taken after these operations."""
    state = State()
    state.run(*operations)
    state.table.mark_restored(FLOOR)
    state.table = snapshots.restore(iter(image(state.table)))
    return state


@pytest.mark.parametrize("request_id", [b"", b"new"])
@pytest.mark.parametrize(
    "options", [None, ops.AcquireOptions(shared=True), ops.AcquireOptions(limit=2)]
)
def test_first_new_acquire_gets_new_token(options, request_id):
    state = restored(ops.Acquire(A, b"me", 5000, b"old", (), options))
    first, second = state.run(
        ops.Acquire(A, b"me", 5000, request_id, (), options), ops.Acquire(A, b"me", options=options)
    )
    assert first.version == second.version > FLOOR
    assert isinstance(state.run(ops.Release(A, b"me", 1))[0], ops.Stale)
    assert state.run(ops.Release(A, b"me", first.version)) == [ops.Released()]


def test_surviving_holder_keeps_its_token():
    acquire = ops.Acquire(A, b"me", 5000, b"old", (), REENTRANT)
    state = restored(acquire)
    replies = state.run(acquire, ops.Renew(A, b"me", 1), ops.Acquire(A, b"me", options=REENTRANT))
    assert [each.version for each in replies] == [1, 1, 1]
    assert state.run(ops.Release(A, b"me", 1)) == [ops.Released(holds=1)]
    assert state.run(ops.Acquire(A, b"me"))[0].version > FLOOR


def test_macquire_gets_one_new_token():
    state = restored(ops.AcquireAll((A, B), b"me"))
    [granted] = state.run(ops.AcquireAll((A, B), b"me"))
    assert granted.version > FLOOR
    releases = [ops.Release(name, b"me", granted.version) for name in (A, B)]
    assert state.run(*releases) == [ops.Released()] * 2


def test_new_token_keeps_slot_among_many_holders():
    options = ops.ExtendedOptions(limit=100, wants_slot=True)
    acquires = [ops.AcquireExtended(A, b"%d" % n, options=options) for n in range(50)]
    [granted] = restored(*acquires).run(acquires[7])
    assert (granted.version, granted.semaphore_slot) == (FLOOR + 1, 7)


def test_new_grant_is_not_tied_to_connection_of_old_cluster():
    state = restored(
        ops.Acquire(A, b"me", options=ops.AcquireOptions(on_close=True, client=client(1)))
    )
    state.run(ops.Acquire(A, b"me"), ops.NodeGone(client(1).node))
    assert state.owner() == b"me"


def test_canceling_new_acquire_keeps_hold_that_survivor_may_be_using():
    state = restored(ops.Acquire(A, b"me", request=b"old"))
    state.run(ops.Acquire(A, b"me", request=b"new"), ops.Cancel(A, b"me", b"new"))
    assert state.owner() == b"me"


def test_new_token_is_published_as_release_and_grant():
    state = restored(ops.Acquire(A, b"me"))
    state.table.collects_events = True
    state.run(ops.Acquire(A, b"me"))
    events = [(each.kind, each.version) for each in state.table.take_events()]
    assert events == [("released", 1), ("acquired", FLOOR + 1)]
