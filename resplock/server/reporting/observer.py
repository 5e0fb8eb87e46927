"""Times this node's work, for SLOWLOG, LATENCY and INFO commandstats.

To add no per-command cost to replicated commands, it measures only two things:

- each local command that is not flagged FAST;
- each engine turn (event loop iteration): its duration, and the highest commit latency among the commands
  that it completed. The slowest command is not identified, so SLOWLOG names one of the turn's commands and
  counts the others.
"""

import time
from collections import Counter
from collections.abc import Sequence
from typing import Any, Protocol

from resplock import limits
from resplock.node.submissions import source_behind
from resplock.server.reporting.histogram import DurationHistogram
from resplock.server.reporting.latency_events import LatencyEvents
from resplock.server.reporting.slowlog import SlowLog

COMMAND, COMMIT, TURN = "command", "commit", "event-loop"
"""The LATENCY event names."""
_NEVER_NS = 2**63


class SlowLogSession(Protocol):
    """The session attributes that SLOWLOG shows."""

    name: bytes

    @property
    def last_command(self) -> str: ...


class SlowLogClient(Protocol):
    """The connection attributes that SLOWLOG shows."""

    address: str

    @property
    def session(self) -> SlowLogSession: ...


class Observer:
    """Records command statistics, SLOWLOG entries and LATENCY samples."""

    __slots__ = (
        "_slower_than_us",
        "_threshold_ms",
        "durations",
        "failures",
        "latency",
        "rejections",
        "slow_log",
        "slow_ns",
    )

    def __init__(self) -> None:
        self.slow_log = SlowLog()
        self.latency = LatencyEvents()
        self.durations: dict[str, DurationHistogram] = {}
        """The durations of individually timed commands, by upper-case name."""
        self.failures: Counter[str] = Counter()
        """The number of failures of each timed command, excluding errors in deferred replies."""
        self.rejections: Counter[str] = Counter()
        """The number of times that each timed command was rejected before it ran."""
        self._slower_than_us = limits.SLOWLOG_SLOWER_THAN_US_DEFAULT
        self._threshold_ms = 0
        self.slow_ns = 0
        """The lower of the SLOWLOG and LATENCY thresholds. Turns that take no longer need not be reported."""
        self._update_threshold()

    # --- settings --------------------------------------------------------------------------------

    @property
    def slower_than_us(self) -> int:
        """SLOWLOG records commands that take longer than this. A negative value disables it."""
        return self._slower_than_us

    @slower_than_us.setter
    def slower_than_us(self, microseconds: int) -> None:
        self._slower_than_us = microseconds
        self._update_threshold()

    @property
    def threshold_ms(self) -> int:
        """LATENCY records events that take at least this long. 0 disables it."""
        return self._threshold_ms

    @threshold_ms.setter
    def threshold_ms(self, milliseconds: int) -> None:
        self._threshold_ms = milliseconds
        self._update_threshold()

    def _update_threshold(self) -> None:
        slower, threshold = self._slower_than_us, self._threshold_ms
        self.slow_ns = min(
            slower * 1000 if slower >= 0 else _NEVER_NS,
            # Minus 1, because LATENCY's threshold is inclusive, and callers compare with `>`.
            threshold * 1_000_000 - 1 if threshold else _NEVER_NS,
        )

    def reset_statistics(self) -> None:
        """Clear the per-command durations and error counts."""
        self.durations.clear()
        self.failures.clear()
        self.rejections.clear()

    # --- measurements ----------------------------------------------------------------------------

    def record_command(
        self, name: str, words: Sequence[bytes], caller: SlowLogClient, duration_ns: int
    ) -> None:
        """Record the execution of a local command."""
        histogram = self.durations.get(name)
        if histogram is None:
            histogram = self.durations[name] = DurationHistogram()
        histogram.record(duration_ns)
        if duration_ns > self.slow_ns:
            self._record_latency(COMMAND, duration_ns)
            self._record_slow(duration_ns, words, caller)

    def record_turn(
        self, turn_ns: int, commit_ns: int, deliveries: Sequence[tuple[Any, Any]]
    ) -> None:
        """Record a turn whose duration or commit latency exceeded `slow_ns`.

        commit_ns: the turn's highest commit latency; 0 if it completed no replicated command.
        deliveries: the turn's (client, results) pairs.
        """
        if commit_ns:
            self._record_latency(COMMIT, commit_ns)
        self._record_latency(TURN, turn_ns)
        # Use hasattr(): isinstance() takes 20 us for a Protocol, and a slow disk makes every turn slow.
        sources = (source_behind(client) for client, _ in deliveries)
        caller: Any = next((source for source in sources if hasattr(source, "session")), None)
        if caller is not None:
            others = sum(len(results) for _, results in deliveries) - 1
            words = [caller.session.last_command.replace("|", " ").upper().encode()]
            if others:
                words.append(b"... (%d more commands in this turn)" % others)
            self._record_slow(max(turn_ns, commit_ns), words, caller)

    def _record_latency(self, event: str, duration_ns: int) -> None:
        duration_ms = duration_ns // 1_000_000
        if self._threshold_ms and duration_ms >= self._threshold_ms:
            self.latency.record(event, int(time.time()), duration_ms)

    def _record_slow(self, duration_ns: int, words: Sequence[bytes], caller: SlowLogClient) -> None:
        duration_us = duration_ns // 1000
        if 0 <= self._slower_than_us < duration_us:
            self.slow_log.record(
                int(time.time()), duration_us, words, caller.address, caller.session.name
            )
