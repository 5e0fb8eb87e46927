"""Compute the figures of one run from its grants. Pure."""

from collections import Counter
from itertools import pairwise
from typing import NamedTuple

from bench.systems.servers import BenchError


class Grant(NamedTuple):
    """One acquire. Times count from the start of the run."""

    waiter: int
    requested_us: int
    granted_us: int


class Metrics(NamedTuple):
    """The figures of one run. The package's docstring defines them."""

    grants_per_s: float
    handoffs_per_s: float
    wait_p99_ms: float
    wait_max_ms: float
    fairness: float


def metrics_of(grants: list[Grant], waiters: int, warmup_s: float, seconds: float) -> Metrics:
    """Summarize the `seconds` after the warm-up. Raises BenchError if they have no grant."""
    start_us, end_us = warmup_s * 1e6, (warmup_s + seconds) * 1e6
    grants = sorted(
        (each for each in grants if each.granted_us >= start_us), key=lambda each: each.granted_us
    )
    holders = [each.waiter for each in grants if each.granted_us < end_us]
    if not holders:
        raise BenchError(f"no lock was granted in {seconds:g} s")
    # A starved waiter gets the lock only once the others have stopped. Its wait counts until the end.
    waits_ms = sorted((min(each.granted_us, end_us) - each.requested_us) / 1000 for each in grants)
    return Metrics(
        grants_per_s=len(holders) / seconds,
        handoffs_per_s=sum(before != after for before, after in pairwise(holders)) / seconds,
        wait_p99_ms=waits_ms[len(waits_ms) * 99 // 100],
        wait_max_ms=waits_ms[-1],
        fairness=len(holders) ** 2 / (waiters * sum(n * n for n in Counter(holders).values())),
    )
