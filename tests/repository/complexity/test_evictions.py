"""The eviction cases reach a full cache, and the mean hold times evict in constant time."""

import pytest

from resplock import limits
from resplock.state.table import LockTable
from resplock.types import lock_name
from tests.repository.complexity.evictions import CACHES, HOLD_TIMES, Cache, evicting_us


@pytest.mark.parametrize("cache", CACHES, ids=lambda cache: cache.name)
def test_case_must_fill_its_cache(cache: Cache) -> None:
    assert evicting_us(cache, 50) > 0
    with pytest.raises(AssertionError, match="not full"):
        evicting_us(cache._replace(add=lambda table, _: None), 50)


def test_hold_time_eviction_does_not_depend_on_capacity() -> None:
    # CPU time, because a dict skips its deleted entries in C, where no work can be counted.
    ratios = (
        evicting_us(HOLD_TIMES, limits.MEAN_HOLD_TIMES_MAX) / evicting_us(HOLD_TIMES, 1_000)
        for _ in range(3)
    )
    assert any(ratio < 3 for ratio in ratios)


def test_restored_hold_times_evict_in_insertion_order(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MEAN_HOLD_TIMES_MAX", 3)
    table = LockTable()
    names = [lock_name(0, b"orders/%d" % number) for number in range(4)]
    table.hold_times.restore((name, 1) for name in names[:3])
    for number in (0, 3):  # an update does not move an entry
        HOLD_TIMES.add(table, number)
    assert list(table.hold_times.by_lock) == names[1:]
