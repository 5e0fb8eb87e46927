"""A rejection names the limit on holders exactly when that limit is the reason."""

import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireExtended,
    ExtendedOptions,
    Granted,
    Held,
    HeldAtHolderLimit,
    Release,
    TimedOut,
    TimedOutAtHolderLimit,
)
from resplock.state import snapshots
from resplock.state.dry_run import DryRun
from resplock.types import TimestampMs
from tests.unit.state.harness import A, B, State, wait
from tests.unit.state.twin import image

MAX_HOLDERS = 3
KINDS = pytest.mark.parametrize("kind", [{"shared": True}, {"limit": 10_000}], ids=str)


@pytest.fixture(autouse=True)
def low_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "HOLDERS_PER_LOCK", MAX_HOLDERS)


def acquire(owner: bytes, request: bytes = b"", **options: int) -> AcquireExtended:
    return AcquireExtended(A, owner, 10_000, request, options=ExtendedOptions(**options))


def lock_at_holder_limit(level: int = levels.NEWEST, **options: int) -> State:
    state = State(level)
    outcomes = state.run(*[acquire(b"h%d" % number, **options) for number in range(MAX_HOLDERS)])
    assert all(isinstance(each, Granted) for each in outcomes)
    return state


@KINDS
def test_rejection_at_holder_limit_reports_limit(kind: dict[str, int]) -> None:
    state = lock_at_holder_limit(**kind)
    dry_run = DryRun(state.table)
    dry_run.start_entry(TimestampMs(state.now))
    (held,) = state.run(acquire(b"me", b"r", **kind))
    assert held == HeldAtHolderLimit(b"h0", 1, 10_000, 0, held.advice, MAX_HOLDERS)
    assert dry_run.try_apply(acquire(b"me", **kind)) == held
    state.table = snapshots.restore(iter(image(state.table)))
    assert state.run(acquire(b"me", b"r", **kind)) == [held]


@KINDS
def test_waiter_at_holder_limit_is_granted_or_times_out(
    kind: dict[str, int],
) -> None:
    state = lock_at_holder_limit(**kind)
    state.run(wait(b"w1", **kind), wait(b"w2", wait_ms=100, **kind), Release(A, b"h0"))
    state.run(after=100)
    (_, granted), (_, timed_out) = state.ends()
    assert isinstance(granted, Granted)
    assert isinstance(timed_out, TimedOutAtHolderLimit)
    assert timed_out.max_holders == MAX_HOLDERS


@KINDS
def test_cooldown_holds_count_toward_holder_limit(kind: dict[str, int]) -> None:
    state = lock_at_holder_limit(at_least_ms=500, **kind)
    state.run(*[Release(A, b"h%d" % number) for number in range(MAX_HOLDERS)])
    assert isinstance(state.run(acquire(b"me", **kind))[0], HeldAtHolderLimit)


@KINDS
def test_exclusive_acquire_is_rejected_without_naming_limit(kind: dict[str, int]) -> None:
    outcomes = lock_at_holder_limit(**kind).run(Acquire(A, b"me"), AcquireAll((B, A), b"me"))
    assert [type(each) for each in outcomes] == [Held, Held]


@pytest.mark.parametrize("numbered", [False, True])
def test_full_semaphore_rejects_without_naming_holder_limit(numbered: bool) -> None:
    kind = {"limit": MAX_HOLDERS, "wants_slot": numbered}
    assert type(lock_at_holder_limit(**kind).run(acquire(b"me", **kind))[0]) is Held


@KINDS
def test_rejection_at_level_14_omits_holder_limit(kind: dict[str, int]) -> None:
    state = lock_at_holder_limit(levels.RELEASE_0_4, **kind)
    held, _ = state.run(acquire(b"me", **kind), wait(b"w1", wait_ms=100, **kind))
    state.run(after=100)
    assert [type(held), type(state.ends()[0][1])] == [Held, TimedOut]
