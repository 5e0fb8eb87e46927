"""Measures how long after its commit a follower applies an entry.

Pure. A follower tells its waiters and subscribers about a grant only when it applies the entry. If its disk,
link or CPU cannot keep up, they learn of locks that have already expired, so it should get no new clients.

One entry at a time is timed, from when the leader reports it as committed.
"""

from typing import final

from resplock.raft.core import RaftCore


@final
class ApplyDelay:
    """The apply delay of one node."""

    __slots__ = ("_core", "_index", "_since_ms", "delay_ms")

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self._index = 0
        """The index that is being timed since `_since_ms`; 0 for none."""
        self._since_ms = 0
        self.delay_ms = 0
        """The delay of the last timed entry, or of the current one if that is longer. Always 0 on a leader,
        whose backlog slows down the writers instead.
        """

    def tick(self, now_ms: int) -> None:
        """Update `delay_ms`."""
        core = self._core
        committed = max(core.commit_index, core.leader_commit_index)
        if core.is_leader or core.applied_index >= committed:
            self._index = self.delay_ms = 0
        elif core.applied_index < self._index:
            self.delay_ms = max(self.delay_ms, now_ms - self._since_ms)
        else:
            self.delay_ms = now_ms - self._since_ms if self._index else 0
            self._index, self._since_ms = committed, now_ms
