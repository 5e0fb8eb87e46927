"""A request that arrives late or twice never takes an ONCLOSE RELEASE hold from a live connection."""

from __future__ import annotations

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state import snapshots
from tests.state.test_waiting import A, B, State, client
from tests.state.twin import image

LIVE, DEAD = client(1), client(2, "n2")


@pytest.fixture
def state() -> State:
    made = State()
    made.table.raise_level(levels.RELEASE_0_7)
    return made


def tied(connection: ops.ClientId, request: bytes = b"r1", **more: object) -> ops.Acquire:
    options = ops.AcquireOptions(on_close=True, client=connection, **more)
    return ops.Acquire(A, b"me", 0, request, (), options)


def close(connection: ops.ClientId) -> ops.Disconnect:
    return ops.Disconnect((connection,))


@pytest.mark.parametrize("order", [(LIVE, DEAD), (DEAD, LIVE)], ids=["late-copy", "retry"])
@pytest.mark.parametrize("end", [close(DEAD), ops.NodeGone(DEAD.node)], ids=["close", "node-gone"])
def test_hold_lasts_until_every_copy_of_its_request_has_disconnected(state, order, end):
    first, second = state.run(*map(tied, order))
    assert first == second
    state.table = snapshots.restore(iter(image(state.table)))
    state.run(end)
    assert state.owner() == b"me"
    assert not state.table.must_disconnect(LIVE)
    state.run(close(LIVE))
    assert state.owner() is None


def test_late_copy_takes_tie_below_level_17():
    """Nodes of 0.6.0 apply the entries this way."""
    state = State()
    state.table.raise_level(levels.RELEASE_0_6)
    state.run(tied(LIVE), tied(DEAD), close(DEAD))
    assert state.owner() is None


def test_late_copy_of_macquire_keeps_all_locks(state):
    copies = [
        ops.AcquireAll((A, B), b"me", 0, b"r", (), tied(each).options) for each in (LIVE, DEAD)
    ]
    state.run(*copies, close(DEAD))
    assert (state.owner(A), state.owner(B)) == (b"me", b"me")


@pytest.mark.parametrize("request_id", [b"abandoned", b""])
def test_former_connection_must_close_before_hold_is_released(state, request_id):
    state.run(tied(LIVE), tied(DEAD, request_id))
    assert not state.table.must_disconnect(LIVE)
    state.run(close(DEAD))
    state.table = snapshots.restore(iter(image(state.table)))
    assert state.owner() == b"me"
    assert state.table.must_disconnect(LIVE)
    state.run(close(LIVE))
    assert state.owner() is None
    assert not state.table.must_disconnect(LIVE)


def test_new_acquire_moves_tie(state):
    state.run(tied(DEAD), tied(LIVE, b"r2"), close(DEAD))
    assert state.owner() == b"me"
    state.run(close(LIVE))
    assert state.owner() is None


def test_former_connection_stays_open_once_hold_is_released(state):
    state.run(tied(LIVE), tied(DEAD, b"r2"), close(DEAD), ops.Release(A, b"me"))
    assert not state.table.must_disconnect(LIVE)


@pytest.mark.parametrize("closes_before_grant", [True, False])
def test_late_copy_of_enqueue_keeps_waiter_tied(state, closes_before_grant):
    state.run(ops.Acquire(A, b"holder"), tied(LIVE, blocking=False), tied(DEAD, blocking=False))
    steps = [close(DEAD), ops.Release(A, b"holder")]
    state.run(*(steps if closes_before_grant else reversed(steps)))
    state.run(after=2 * limits.WAITER_GRACE_MS)
    assert state.owner() == b"me"
    state.run(close(LIVE))
    assert state.owner() is None


def test_retry_ties_unclaimed_grant(state):
    state.run(ops.Acquire(A, b"holder"), tied(DEAD, wait_ms=9000), close(DEAD))
    state.run(ops.Release(A, b"holder"), tied(LIVE, wait_ms=9000), close(LIVE))
    assert state.owner() is None


def test_late_copy_does_not_tie_grant_that_renewal_has_claimed(state):
    state.run(ops.Acquire(A, b"holder"), tied(client(3), wait_ms=9000), close(client(3)))
    state.run(ops.Release(A, b"holder"), ops.Renew(A, b"me"), tied(DEAD, wait_ms=9000), close(DEAD))
    assert state.owner() == b"me"


@pytest.mark.parametrize("request_id", [b"r1", b""])
@pytest.mark.parametrize(
    ("shared", "limit"),
    [(False, limits.ONCLOSE_CLIENTS_PER_HOLD), (True, limits.ONCLOSE_CLIENTS_PER_SHARED_HOLD)],
)
def test_connection_beyond_limit_is_rejected(state, request_id, shared, limit):
    connections = [client(serial) for serial in range(limit + 1)]
    *granted, last = state.run(*[tied(each, request_id, shared=shared) for each in connections])
    assert all(isinstance(each, ops.Granted) for each in granted)
    assert isinstance(last, ops.Busy)
    _, again = state.run(close(connections[0]), tied(connections[-1], request_id, shared=shared))
    assert isinstance(again, ops.Granted)


def test_late_copy_does_not_shorten_lock_delay(state):
    first = ops.Acquire(A, b"me", 100, b"r1", (), ops.AcquireOptions(delay_ms=10))
    state.run(
        first, ops.Acquire(A, b"me", 100, b"r2", (), ops.AcquireOptions(delay_ms=9000)), first
    )
    state.run(after=100)
    assert isinstance(state.run(ops.Acquire(A, b"you"), after=1000)[0], ops.Held)


def test_lost_macquire_keeps_remaining_locks_until_it_is_canceled(state):
    """The copy may be a late one, so only the client knows whether it is using the remaining locks."""
    acquire = ops.AcquireAll((A, B), b"me", 0, b"r")
    granted, _, repeated = state.run(acquire, ops.Break(B), acquire)
    assert repeated == ops.Lost(granted.version)
    assert state.owner(A) == b"me"
    assert state.run(ops.Cancel(B, b"me", b"r")) == [ops.Cancelled(1)]
    assert state.owner(A) is None
