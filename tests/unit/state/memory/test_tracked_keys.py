"""Watched keys and mean hold times are not data, but their size still follows the memory limit."""

from collections.abc import Callable

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state.snapshots.codec import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.types import LockName, NodeId, lock_name
from tests.unit.state.transactions import Run

MIB = 1 << 20
type Flood = Callable[[Run, range], None]


def long_key(number: int) -> LockName:
    return lock_name(15, b"%0*d" % (limits.KEY_BYTES_MAX, number))


def limited(level: int, limit_bytes: int) -> Run:
    run = Run(level)
    run.apply(ops.SetMemoryLimits((ops.NodeMemoryLimit(NodeId("n1"), limit_bytes),)))
    return run


def chunks_of(table: LockTable) -> list[bytes]:
    return list(iter(TableSnapshot(table).next_chunk, None))


def watch(run: Run, numbers: range) -> None:
    run.watch(*map(long_key, numbers))


def hold_for_unusual_times(run: Run, numbers: range) -> None:
    """Hold each key for a minute, while short holds keep the overall mean low."""
    short, names = lock_name(0, b"short"), [long_key(number) for number in numbers]
    run.apply(*[ops.Acquire(name, b"me", 0) for name in names])
    cycle = [ops.Acquire(short, b"me", 0), ops.Release(short, b"me")]
    releases = [each for name in names for each in (*cycle, *cycle, ops.Release(name, b"me"))]
    run.apply(*releases, at_ms=run.stamp_ms + 60_000)


@pytest.mark.standard
@pytest.mark.parametrize("flood", [watch, hold_for_unusual_times])
@pytest.mark.parametrize(
    ("level", "limit_mib", "snapshot_mib"),
    [
        (levels.RELEASE_0_7, 8, 1.25),
        (levels.RELEASE_0_7, 32, 2),
        (levels.RELEASE_0_7, 1024, 3),
        (levels.RELEASE_0_6, 8, 3),
    ],
)
def test_flood_of_long_keys_is_bounded_by_memory_limit(
    flood: Flood, level: int, limit_mib: int, snapshot_mib: float
) -> None:
    run = limited(level, limit_mib * MIB)
    flood(run, range(1024))
    flood(run, range(1024, 2048))
    restored = Run()
    restored.table = restore(iter(chunks_of(run.table)))
    restored.index, restored.stamp_ms = run.index, run.stamp_ms
    for each in (run, restored):
        flood(each, range(2048, 3072))
    assert sum(map(len, chunks_of(run.table))) / MIB == pytest.approx(snapshot_mib, rel=0.05)
    assert list(restored.table.watched) == list(run.table.watched)
    assert restored.table.hold_times.by_lock == run.table.hold_times.by_lock


def test_largest_watch_fits_smallest_limit_and_aborts_older_ones() -> None:
    run = limited(levels.RELEASE_0_7, 1)
    count = limits.WATCHED_PER_CONNECTION
    older = run.watch(*map(long_key, range(count)))
    newer = run.watch(*map(long_key, range(count, 2 * count)))
    assert run.execute(newer) == ops.ExecResult(())
    assert run.execute(older) == ops.ExecResult(None)
