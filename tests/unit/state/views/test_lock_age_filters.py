"""Which locks the scan for the oldest lock reports: by key pattern, and without the markers of --once."""

import pytest

from resplock import operations as ops
from resplock.state.views.oldest_lock import OldestLockScan
from resplock.types import lock_name
from tests.unit.state.harness import A, State

pytestmark = pytest.mark.fast

TTL_MS = 60_000
MARKER = lock_name(0, b"a:once:b")


def finish_pass(scan: OldestLockScan, state: State) -> int:
    """Run a whole pass, and return its number of steps."""
    steps = 1
    while not scan.step(state.table, state.now):
        steps += 1
    return steps


@pytest.mark.parametrize(
    ("first", "later", "is_lock"),
    [
        (ops.SetString(MARKER, b"1", TTL_MS, "NX"), [], False),
        (ops.SetString(MARKER, b"1", TTL_MS), [], False),
        (ops.SetString(MARKER, b"1", TTL_MS, "NX"), [ops.SetString(MARKER, b"1", TTL_MS, "NX")], False),
        (ops.Acquire(MARKER, b"vm:14918:123f", TTL_MS), [], True),
        (ops.SetString(MARKER, b"123f316b890ea55c", TTL_MS, "NX"), [], True),
        (ops.SetString(MARKER, b"14918", TTL_MS, "NX"), [], True),
        (ops.SetString(MARKER, b"1" * 5000, TTL_MS, "NX"), [], True),
        (ops.SetString(MARKER, b"1", TTL_MS, "NX"), [ops.Expire(MARKER, TTL_MS)], True),
        (ops.Acquire(MARKER, b"1", TTL_MS), [ops.Renew(MARKER, b"1")], True),
        (ops.Acquire(MARKER, b"1", TTL_MS, options=ops.AcquireOptions(shared=True)), [], True),
        (ops.SetString(lock_name(0, b"a:b"), b"1", TTL_MS, "NX"), [], True),
    ],
    ids=[
        *("marker", "marker without NX", "retried marker", "official client", "redis-py", "PID"),
        *("long number", "extended", "renewed", "shared", "another name"),
    ],
)  # fmt: skip
def test_once_marker_has_no_age_but_lock_with_its_name_has(
    state: State, first: ops.Operation, later: list[ops.Operation], is_lock: bool
) -> None:
    state.run(ops.Acquire(A, b"job", TTL_MS), first, ops.Release(A, b"job"))
    state.run(*later, after=1_000)
    scan = OldestLockScan(3)
    finish_pass(scan, state)
    assert scan.age_ms == (1_000 if is_lock else 0)


def test_each_pattern_has_age_of_its_oldest_lock(state: State) -> None:
    scan = OldestLockScan(1, ("jobs/*", "*/[bc]", "jobs", "idle/*", "*"))
    state.run(ops.Acquire(lock_name(0, b"leader"), b"me", TTL_MS))
    state.run(ops.SetString(lock_name(0, b"jobs/a:once:1"), b"1", TTL_MS, "NX"))
    state.run(ops.IncrBy(lock_name(0, b"idle/counter"), 1))
    state.run(ops.Acquire(lock_name(3, b"jobs/a"), b"me", TTL_MS), after=100)
    state.run(ops.HIncrBy(lock_name(0, b"jobs/b"), b"me:1", 1), after=200)
    state.run(ops.Expire(lock_name(0, b"jobs/b"), TTL_MS))
    state.run(after=400)
    assert not scan.step(state.table, state.now)
    assert scan.pattern_ages_ms == {}
    finish_pass(scan, state)
    assert scan.pattern_ages_ms == {
        "jobs/*": 600,
        "*/[bc]": 400,
        "jobs": 0,
        "idle/*": 700,
        "*": 700,
    }
    assert scan.age_ms == 700
    state.run(ops.Release(lock_name(3, b"jobs/a"), b"me"))
    finish_pass(scan, state)
    assert scan.pattern_ages_ms["jobs/*"] == 400


@pytest.mark.parametrize(("pattern", "is_costly"), [("a%d*", False), ("*[a-z]?%d", True)])
def test_costly_patterns_lengthen_pass_instead_of_step(
    state: State, pattern: str, is_costly: bool
) -> None:
    """One key of 1,000 bytes and 32 costly patterns take more than a step's budget."""
    state.run(*[ops.Acquire(lock_name(0, b"%01000d" % n), b"me", TTL_MS) for n in range(20)])
    state.run(after=50)
    scan = OldestLockScan(250, tuple(pattern % n for n in range(32)))
    assert finish_pass(scan, state) == (21 if is_costly else 1)
