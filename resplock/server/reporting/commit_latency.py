"""Commit latency: the time from proposing or forwarding a command until its reply.

Pure. Commands complete in the order in which they were added, so running totals identify the commands that an
event loop iteration has completed. One timestamp for each iteration that added commands is enough.
"""

from typing import final

from resplock.server.reporting.histogram import DurationHistogram


@final
class CommitLatency:
    """The average, maximum and histogram of commit latency since startup."""

    def __init__(self) -> None:
        self._checkpoints: list[tuple[int, int]] = []  # (total commands added, time in ns)
        self._added = 0
        self._resolved = 0
        self._total_ns = 0
        self._max_ns = 0
        self.slowest_per_turn = DurationHistogram()
        """A histogram of the highest latency in each event loop iteration that completed commands."""

    def record_started(self, added: int, timestamp_ns: int) -> None:
        """Record the total number of commands added as of the monotonic time `timestamp_ns`."""
        if added != self._added:
            self._added = added
            self._checkpoints.append((added, timestamp_ns))

    def record_completed(self, resolved: int, timestamp_ns: int) -> int:
        """Record the total number of completed commands. Return the highest new latency in ns, or 0."""
        longest_ns = completed = 0
        for added, since_ns in self._checkpoints:
            if added > resolved:
                break
            completed += 1
            duration_ns = timestamp_ns - since_ns
            longest_ns = max(longest_ns, duration_ns)
            self._total_ns += duration_ns * (added - self._resolved)
            self._resolved = added
        if not completed:
            return 0
        del self._checkpoints[:completed]
        self._max_ns = max(self._max_ns, longest_ns)
        self.slowest_per_turn.record(longest_ns)
        return longest_ns

    @property
    def average_ms(self) -> float:
        """The average latency of all commands, or 0 if there were none."""
        return round(self._total_ns / max(self._resolved, 1) / 1e6, 3)

    @property
    def max_ms(self) -> float:
        """The highest latency of any command."""
        return round(self._max_ns / 1e6, 3)
