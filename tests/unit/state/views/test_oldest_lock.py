"""The scan for the age of the oldest held lock."""

import pytest

from resplock import operations as ops
from resplock.state.components import sorted_slots
from resplock.state.components.hold_index import HoldIndex
from resplock.state.snapshots import codec
from resplock.state.views.oldest_lock import OldestLockScan
from resplock.types import LockName, lock_name
from tests.unit.state.harness import A, B, State, client, enqueue
from tests.unit.state.large_slots import index_small_slots

pytestmark = pytest.mark.fast

TTL_MS = 60_000
SHARED = ops.AcquireOptions(shared=True)
EXPIRE = ops.Expire(A, TTL_MS)
LATCH = lock_name(0, b"redisson_unlock_latch:{a}:1")


def age_ms(state: State) -> int | None:
    """Run a whole pass, at the state's time."""
    scan = OldestLockScan(3)
    while not scan.step(state.table, state.now):
        assert scan.age_ms is None
    return scan.age_ms


def numbered(tag: bytes, count: int, first: int = 0) -> list[LockName]:
    return [lock_name(0, b"%b%06d" % (tag, number)) for number in range(first, first + count)]


@pytest.mark.parametrize(
    ("acquire", "renew"),
    [
        ([ops.Acquire(A, b"me", TTL_MS)], ops.Renew(A, b"me")),
        ([ops.Acquire(A, b"me", TTL_MS)], ops.Acquire(A, b"me", TTL_MS)),
        ([ops.Acquire(A, b"me", TTL_MS)], ops.KeepAlive(b"me")),
        ([ops.SetString(A, b"me", TTL_MS, "NX")], EXPIRE),
        ([ops.SetString(A, b"me", TTL_MS, "NX")], ops.SetString(A, b"me", TTL_MS, "XX")),
        ([ops.HIncrBy(A, b"me:1", 1), EXPIRE], ops.HIncrBy(A, b"me:1", 1)),
    ],
    ids=["renew", "acquire again", "keepalive", "redis-py", "ShedLock", "Redisson"],
)
def test_renewal_does_not_reset_age(
    state: State, acquire: list[ops.Operation], renew: ops.Operation
) -> None:
    state.run(*acquire)
    state.run(renew, ops.Acquire(B, b"younger", TTL_MS), after=700)
    state.run(after=300)
    assert age_ms(state) == 1_000


@pytest.mark.parametrize(
    ("operations", "is_lock"),
    [
        ([ops.SetString(A, b"cached")], False),
        ([ops.IncrBy(A, 1)], False),
        ([ops.HIncrBy(A, b"visits", 1)], False),
        ([ops.SAdd(A, (b"member",))], False),
        ([ops.HSet(A, (b"name", b"Ada")), EXPIRE], False),
        ([ops.HSet(A, (b"mode", b"read")), EXPIRE], False),
        ([ops.SetString(LATCH, b"1", TTL_MS)], False),
        ([ops.Acquire(A, b"me", 0)], False),
        ([ops.Acquire(A, b"me", 0), enqueue(b"you")], True),
        ([ops.Acquire(A, b"me", 0, metadata=((b"job", b"7"),))], True),
        ([ops.Acquire(A, b"me", 0, options=SHARED)], True),
        ([ops.Acquire(A, b"me", 0, options=ops.AcquireOptions(on_close=True, client=client(1)))], True),
        ([ops.Acquire(A, b"me", 500, options=ops.AcquireOptions(delay_ms=5_000))], False),
    ],
)  # fmt: skip
def test_which_keys_count(state: State, operations: list[ops.Operation], is_lock: bool) -> None:
    state.run(*operations)
    state.run(after=1_000)
    assert len(state.table.locks) == 1
    assert age_ms(state) == (1_000 if is_lock else 0)


def test_age_is_that_of_oldest_remaining_reader(state: State) -> None:
    """Readers that overlap can keep a key forever, although none of them hangs."""
    state.run(ops.Acquire(B, b"first", TTL_MS, options=SHARED))
    state.run(ops.HSet(A, (b"mode", b"read", b"first", b"1")), EXPIRE)
    state.run(ops.Acquire(B, b"second", TTL_MS, options=SHARED), after=600)
    state.run(ops.HIncrBy(A, b"second", 1))
    state.run(ops.Release(B, b"first"), ops.RemoveElements(A, "hash", (b"first",)), after=400)
    assert age_ms(state) == 400


def test_scan_finds_oldest_holder_when_patched_against_iteration(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    state.run(*[ops.Acquire(A, b"%d" % n, TTL_MS, options=SHARED) for n in range(200)])
    state.run(after=50)
    assert isinstance(state.table.locks.get(A).holds, HoldIndex)
    monkeypatch.setattr(HoldIndex, "__iter__", None)
    assert age_ms(state) == 50


def test_next_pass_forgets_released_lock(state: State) -> None:
    scan = OldestLockScan(3)
    state.run(ops.Acquire(A, b"me", TTL_MS))
    assert scan.step(state.table, state.now + 50)
    assert scan.age_ms == 50
    state.run(ops.Release(A, b"me"))
    assert scan.step(state.table, state.now + 60)
    assert scan.age_ms == 0


def test_age_is_zero_if_local_clock_is_behind(state: State) -> None:
    state.run(ops.Acquire(A, b"me", TTL_MS), after=100)
    state.now -= 50
    assert age_ms(state) == 0


@pytest.mark.parametrize("keys_per_step", [1, 7])
@pytest.mark.parametrize("tag", [b"", b"{one slot}"])
def test_pass_finds_any_lock_while_state_changes_and_is_replaced_when_patched(
    keys_per_step: int, tag: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The deletions also shrink the large slot until it loses its index."""
    index_small_slots(monkeypatch)
    names = numbered(tag, 14)
    for oldest in names:
        state, scan = State(), OldestLockScan(keys_per_step)
        others = [name for name in names if name != oldest]
        state.run(ops.Acquire(oldest, b"me", TTL_MS))
        state.run(*[ops.Acquire(name, b"me", TTL_MS) for name in others], after=100)
        while not scan.step(state.table, state.now):
            if others:
                state.run(ops.Release(others.pop(), b"me"))
            if len(others) == 12:
                snapshot = codec.TableSnapshot(state.table)
                state.table = codec.restore(iter(snapshot.next_chunk, None))
        assert scan.age_ms == 100


@pytest.mark.parametrize("tag", [b"", b"{one slot}"])
def test_step_visits_limited_number_of_keys_when_patched(
    state: State, tag: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    index_small_slots(monkeypatch)
    state.run(*[ops.Acquire(name, b"me", TTL_MS) for name in numbered(tag, 300)])
    scan, steps = OldestLockScan(20), 1
    while not scan.step(state.table, state.now):
        steps += 1
    assert 300 // (20 + sorted_slots.LARGE_SLOT_THRESHOLD) <= steps <= 300 // 20 + 1


def test_pass_ends_although_numbered_keys_keep_arriving_when_patched(
    state: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    index_small_slots(monkeypatch)
    scan = OldestLockScan(12)
    for first in range(0, 600, 15):
        state.run(*[ops.Acquire(name, b"me", TTL_MS) for name in numbered(b"{jobs}", 15, first)])
        scan.step(state.table, state.now)
    assert scan.age_ms is not None


@pytest.mark.parametrize(
    "acquire",
    [ops.SetString(A, b"me", 0, "NX"), ops.Acquire(A, b"me", 0), ops.HIncrBy(A, b"me:1", 1)],
    ids=["redis-py", "TTL 0", "hash"],
)
def test_key_without_expiry_has_age_only_for_its_patterns(
    state: State, acquire: ops.Operation
) -> None:
    state.run(acquire)
    state.run(after=1_000)
    scan = OldestLockScan(100, ("*", "other*"))
    assert scan.step(state.table, state.now)
    assert (scan.age_ms, scan.pattern_ages_ms) == (0, {"*": 1_000, "other*": 0})


def test_new_value_resets_age(state: State) -> None:
    state.run(ops.SetString(A, b"me:1", TTL_MS, "NX"))
    state.run(ops.SetString(A, b"me:2", TTL_MS, "XX"), after=700)
    state.run(after=300)
    assert age_ms(state) == 300
