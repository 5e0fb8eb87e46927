"""Each hold records the client that acquired it: user, client name and address."""

import pytest

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Expire,
    GetLock,
    HSet,
    KeepAlive,
    LockInfo,
    Operation,
    Release,
    Renew,
    Senders,
    SetString,
    pack_sender,
)
from resplock.state import queries, snapshots
from tests.unit.state.harness import A, State, wait
from tests.unit.state.twin import image

ONE, TWO = pack_sender(b"ops", b"one", "h:1"), pack_sender(b"default", b"", "h:2")
SHOWN = {ONE: (b"ops", b"one", b"h:1"), TWO: (b"default", None, b"h:2"), b"": (b"", b"", b"")}


class Signed(State):
    """A table whose commands have senders."""

    def by(self, sender: bytes, *operations: Operation) -> None:
        senders = Senders((sender,), (len(operations),))
        self.table.apply(self.index, self.now, operations, senders)
        self.index += len(operations)

    def shown(self, *, hides_addresses: bool = False) -> tuple[bytes | None, ...]:
        """Return what LOCK.GET shows about the client of each hold."""
        query = GetLock(A, hides_addresses=hides_addresses)
        info = queries.evaluate(self.table, query, self.now)
        assert isinstance(info, LockInfo)
        holds = info.holders or (info,)
        return tuple(
            [part for each in holds for part in (each.user, each.client_name, each.address)]
        )


@pytest.fixture
def state() -> Signed:
    return Signed()


@pytest.mark.parametrize(
    "taken",
    [
        Acquire(A, b"me"),
        SetString(A, b"me", 1_000, "NX"),
        HSet(A, (b"me", b"1")),
    ],
)
def test_hold_records_acquiring_client(state: Signed, taken: Operation) -> None:
    state.by(ONE, taken)
    assert state.shown() == SHOWN[ONE]
    state.by(TWO, Expire(A, 5_000))
    assert state.shown() == SHOWN[ONE], "anybody may do that"


@pytest.mark.parametrize(
    "again", [Acquire(A, b"me"), Renew(A, b"me"), KeepAlive(b"me"), KeepAlive(b"me", 9_000)]
)
def test_renewal_by_owner_updates_client(state: Signed, again: Operation) -> None:
    state.by(ONE, Acquire(A, b"me", 5_000))
    state.by(TWO, again)
    assert state.shown() == SHOWN[TWO]


def test_handoff_records_waiter_not_releaser(state: Signed) -> None:
    state.by(ONE, Acquire(A, b"me"))
    state.by(TWO, wait(b"you1"))
    state.by(ONE, Release(A, b"me"))
    assert state.shown() == SHOWN[TWO]


def test_each_shared_hold_records_own_client(state: Signed) -> None:
    state.by(ONE, Acquire(A, b"me", options=AcquireOptions(shared=True)))
    state.by(TWO, Acquire(A, b"you", options=AcquireOptions(shared=True)))
    assert state.shown() == SHOWN[ONE] + SHOWN[TWO]


def test_lock_get_can_hide_client_address(state: Signed) -> None:
    state.by(ONE, Acquire(A, b"me"))
    assert state.shown(hides_addresses=True) == (b"ops", b"one", None)


def test_command_without_sender_records_no_client(state: Signed) -> None:
    state.run(Acquire(A, b"me"))
    assert state.shown() == SHOWN[b""]


def test_snapshot_preserves_clients_of_holds_and_waiters(state: Signed) -> None:
    state.by(ONE, Acquire(A, b"me"))
    state.by(TWO, wait(b"you1"))
    state.table = snapshots.restore(iter(image(state.table)))
    assert state.shown() == SHOWN[ONE]
    state.by(ONE, Release(A, b"me"))
    assert state.shown() == SHOWN[TWO]


def test_holds_of_one_client_share_sender_object(state: Signed) -> None:
    """Otherwise a million locks would use about 33% more memory."""
    for _ in range(2):
        state.by(pack_sender(b"ops", b"one", "h:1"), Acquire(A, b"me"), Release(A, b"me"))
        state.by(pack_sender(b"ops", b"one", "h:1"), Acquire(A, b"me"))
    first = state.table.locks.get(A)
    state.by(pack_sender(b"ops", b"one", "h:1"), Release(A, b"me"), Acquire(A, b"me"))
    second = state.table.locks.get(A)
    assert first is not None
    assert second is not None
    assert first.holds[0].sender is second.holds[0].sender


def test_long_user_and_client_names_are_truncated(state: Signed) -> None:
    long = b"x" * 1_000
    state.by(pack_sender(long, long, "h:1"), Acquire(A, b"me"))
    cut = long[: limits.SENDER_FIELD_BYTES_MAX]
    assert state.shown() == (cut, cut, b"h:1")
