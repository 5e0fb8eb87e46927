"""Rebuilds the state machine after an apply error has left it partially modified.

Pure. `StateRebuild` reconstructs the state from the last snapshot and the entries after it.
"""

from collections.abc import Callable, Generator

from resplock.node.replay import replay
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable
from resplock.types import Index

_PAGE_BYTES = 1 << 20


class StateRebuild:
    """A rebuild of the state up to the node's applied index. The node must apply no entry meanwhile."""

    def __init__(self, core: RaftCore, table: LockTable, index: int) -> None:
        """table: loaded from the node's newest snapshot, which is at `index`."""
        assert index <= core.applied_index, "the snapshot is ahead of the state to rebuild"
        self.table = table
        self.is_obsolete = False
        """Whether the rebuild is obsolete, because the node's state or snapshot has changed meanwhile."""
        self._core = core
        # Copied, because a snapshot that completes meanwhile makes the core drop old skips.
        self._skips = core.skips.copy()
        self._commit_index = core.commit_index  # later entries of the copy may still be truncated
        self._pieces = self._replay_all(index)

    def work(self, is_late: Callable[[], bool]) -> bool:
        """Replay until `is_late` returns True or the rebuild is finished. Return whether it is finished."""
        # Each item of the generator is one piece of work. The next call continues where `all` stopped.
        return self.is_obsolete or all(not is_late() for _ in self._pieces)

    def _replay_all(self, index: int) -> Generator[None]:
        """Apply the entries after `index`. Yield wherever `work` may pause."""
        core = self._core
        while index < core.applied_index:
            page = core.log.entries_from(Index(index + 1), _PAGE_BYTES)
            assert page, "the entries after the snapshot are missing from the log"
            for entry in page:
                if entry.first > core.applied_index:
                    return
                skipped = self._skips.offsets_in(entry, self._commit_index) if self._skips else ()
                yield from replay(self.table, entry, skipped)
                yield
                index = entry.last
