"""The figures of the contention benchmark."""

import pytest

from bench.contention.metrics import Grant, Metrics, metrics_of
from bench.systems.servers import BenchError


def test_alternating_waiters_are_fair() -> None:
    grants = [Grant(n % 2, n * 100_000 - 2000, n * 100_000) for n in range(1, 20)]
    by_waiter = sorted(grants)  # the order in which the drivers print them
    assert metrics_of(by_waiter, 2, warmup_s=1, seconds=1) == Metrics(10, 9, 2, 2, 1)


def test_starved_waiter_counts_until_end_of_run() -> None:
    grants = [*(Grant(0, n * 1000, n * 1000 + 500) for n in range(1000)), Grant(1, 0, 1_400_000)]
    assert metrics_of(grants, 2, warmup_s=0, seconds=1) == Metrics(1000, 0, 0.5, 1000, 0.5)


def test_run_without_grants_fails() -> None:
    with pytest.raises(BenchError, match="no lock was granted"):
        metrics_of([Grant(0, 0, 10)], 1, warmup_s=1, seconds=1)
