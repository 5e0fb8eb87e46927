"""`LogWrite`: the changes to the log that one sync makes durable, and the order of their steps.

I/O layer. The event loop collects the changes. `run` may then execute in another thread.
"""

from time import monotonic_ns
from typing import final

from resplock.compiled import mypyc_attr
from resplock.raft.entries import HardState
from resplock.server.disk.rocks import Rocks, new_batch
from resplock.server.disk.vote_and_mark import MarkFile, VoteFile


@final
@mypyc_attr(acyclic=True)
class LogWrite:
    """One atomic RocksDB batch, and the writes to the vote and mark files that must precede it."""

    __slots__ = ("changes", "end", "hard_state", "rewind", "sync_ns")

    def __init__(self) -> None:
        self.changes: list[tuple[bytes, bytes, bool]] = []
        """In order, (key, value, False) for a put, and (start, end, True) for the deletion of a range."""
        self.hard_state: HardState | None = None
        """The new term and vote, if `changes` has them."""
        self.rewind: tuple[int, int] | None = None
        """The term and index to which the mark must move back, because `changes` deletes later entries."""
        self.end = (0, 0)
        """The term and index of the log's last entry after this write."""
        self.sync_ns = 0
        """The mean duration of the syncs of `run`, of which there are up to three."""

    def put(self, key: bytes, value: bytes) -> None:
        self.changes.append((key, value, False))

    def delete_range(self, start: bytes, end: bytes) -> None:
        self.changes.append((start, end, True))

    def run(self, rocks: Rocks, mark: MarkFile, vote: VoteFile) -> None:
        """Make the changes durable. Raises StorageError."""
        start_ns, syncs = monotonic_ns(), 1
        if self.rewind is not None:
            mark.write_durably(self.rewind[0], self.rewind[1])
            syncs += 1
        if self.hard_state is not None:
            vote.write(self.hard_state)
            syncs += 1
        key, value, is_deletion = self.changes[0]
        if len(self.changes) == 1 and not is_deletion:  # the usual write needs no batch
            rocks.put(key, value)
        else:
            batch = new_batch()
            for key, value, is_deletion in self.changes:
                if is_deletion:
                    batch.delete_range(key, value)
                else:
                    batch.put(key, value)
            rocks.write(batch)
        self.sync_ns = (monotonic_ns() - start_ns) // syncs
