"""Run load on the systems before they are measured, so that the results are those of the steady state."""

import time
from collections import defaultdict
from collections.abc import Callable

from bench.deployed.plan import Setup, is_resplock
from bench.output.report import Point
from bench.output.terminal import bar, progress
from bench.systems.servers import BenchError
from resplock import limits

AGING = "aging"
"""Its name for --skip."""
AGING_POINT = Point(32, 32)
AGING_RUN_S = 5
AGING_CYCLES = limits.REQUESTS_MAX * 11 // 10
"""More than the reply cache holds, so that every measured acquire evicts a reply."""
RECENT_S = limits.REPLY_CACHE_TTL_MS / 1000 - 120
"""How long a cycle's cached reply counts. The margin is for opening the connections of the next run."""
OTHERS_AGING_S_MAX = 10
"""The other systems have no reply cache to fill."""


class Aging:
    """Runs load on a system until it has completed AGING_CYCLES cycles within the last RECENT_S."""

    def __init__(
        self, run: Callable[[Setup], float], clock: Callable[[], float] = time.monotonic
    ) -> None:
        """run: runs some load, and returns the number of cycles."""
        self._run, self._clock = run, clock
        self._runs: dict[str, list[tuple[float, float]]] = defaultdict(list)
        """The start time and the cycles of each system's runs."""

    def top_up(self, setup: Setup) -> None:
        """Replace the cycles that are no longer recent. Another system may stop after OTHERS_AGING_S_MAX."""
        label, start = setup.system, self._clock()
        while (cycles := self._recent_cycles(label)) < AGING_CYCLES:
            now = self._clock()
            if not is_resplock(label) and now - start >= OTHERS_AGING_S_MAX:
                return
            if now - start >= RECENT_S:
                raise BenchError("its cached replies expire before the cache is full")
            progress(f"aging {label}: {bar(cycles, AGING_CYCLES)}")
            self._runs[label].append((now, self._run(setup)))

    def count(self, setup: Setup, start: float, cycles: float) -> None:
        """Count the cycles of a measured run, which also age the system."""
        self._runs[setup.system].append((start, cycles))

    def _recent_cycles(self, label: str) -> float:
        since = self._clock() - RECENT_S
        return sum(cycles for start, cycles in self._runs[label] if start > since)
