"""Detects a state machine or a snapshot that contains the effect of a skipped command.

Pure. A SKIP entry comes after the command that it skips, so a node can apply the command before it learns of
the decision. Its state is then *tainted*, and so is every snapshot of that state. The log index alone cannot
tell: between a command and its SKIP entry, correct states exist too. So `LockTable.skipped` records which
commands were left out, and from feature level RELEASE_0_5 on, snapshots contain that record.

An older snapshot has no record. It is assumed to leave out the commands whose SKIP entries are in the log
when it is loaded. That holds for a correct snapshot on every node that helped to commit the SKIP entry, so
every quorum has a node that accepts it. It misses a tainted snapshot that is loaded after the SKIP entry has
arrived; only the consistency check (`recovery.consistency_check`) finds that one.

Invariants:

- Once a SKIP entry is committed, a node whose state is tainted by its command applies no further entry. It
  rebuilds the state from its snapshot or, if that is tainted too, resyncs from the leader.
- Once a SKIP entry is in its log, committed or not, a node does not take, send or resync from a tainted
  snapshot. So the node that proposed the entry keeps a correct one.
"""

from typing import final

from resplock import levels
from resplock.raft.core import RaftCore
from resplock.raft.entries import SkippedRange
from resplock.raft.skips import SkipTracker
from resplock.state.table import LockTable


class TaintedStateError(Exception):
    """This node has applied a command that a committed SKIP entry leaves out."""


def find_taint(table: LockTable, index: int, skips: SkipTracker, end: int) -> SkippedRange | None:
    """Return commands that `table` contains although an entry up to `end` skips them, or None.

    table: freshly loaded from the snapshot at `index`.
    """
    _assume_skipped(table, index, skips)
    return skips.find_applied(index, table.skipped, end)


def _assume_skipped(table: LockTable, index: int, skips: SkipTracker) -> None:
    """Fill in `table.skipped` if the snapshot at `index` that it was loaded from has no such record."""
    if table.feature_level < levels.RELEASE_0_5:
        table.skipped.update([skipped.first for skipped in skips.pending_at(index)])


@final
class SnapshotTaint:
    """Tracks which skipped commands the newest snapshot of this node leaves out."""

    __slots__ = ("_core", "_in_progress", "_skipped", "index")

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self.index = 0
        """The index of the newest snapshot."""
        self._skipped: set[int] = set()
        """The commands that it leaves out."""
        self._in_progress: set[int] = set()
        """The commands that the snapshot in progress leaves out."""

    def on_loaded(self, table: LockTable, index: int) -> None:
        """Record that the node starts to use `table`, which was loaded from the snapshot at `index`."""
        _assume_skipped(table, index, self._core.skips)
        self.index, self._skipped = index, set(table.skipped)

    def on_reloaded(self, table: LockTable, index: int) -> bool:
        """Prepare a table that was loaded for a rebuild. Return whether it is from the newest snapshot."""
        if index != self.index:
            return False
        # Not `_assume_skipped`: the log may have gained SKIP entries since the snapshot was first loaded.
        if table.feature_level < levels.RELEASE_0_5:
            table.skipped.update(self._skipped)
        # A resync can replace a tainted snapshot with a correct one at the same index.
        return table.skipped == self._skipped

    def on_snapshot_started(self, table: LockTable) -> None:
        """Record that a snapshot of `table` is in progress."""
        self._in_progress = set(table.skipped)

    def on_snapshot_taken(self, index: int) -> None:
        """Record that the snapshot in progress is durable, and is now the newest one."""
        assert index >= self.index, "an older snapshot must not replace the newest one"
        self.index, self._skipped = index, self._in_progress

    def find(self, end: int) -> SkippedRange | None:
        """Return commands that the snapshot contains although an entry up to `end` skips them, or None."""
        return self._core.skips.find_applied(self.index, self._skipped, end)
