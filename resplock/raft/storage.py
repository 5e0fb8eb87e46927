"""The Raft core's read-only view of stable storage, implemented by the server and the simulator.

Pure. The core never writes. Instead, it returns a `Ready` that specifies what to persist before which
messages may be sent.
"""

from typing import Protocol

from resplock.raft.entries import Entry, HardState, SnapshotMeta
from resplock.types import Index, Term


class LogReader(Protocol):
    """Read access to the written part of the log. At startup, all of its content is durable."""

    @property
    def hard_state(self) -> HardState:
        """The last durable hard state; `HardState()` for an empty data directory."""

    @property
    def snapshot(self) -> SnapshotMeta:
        """The metadata of the latest durable snapshot; `SnapshotMeta()` if there is none."""

    @property
    def first_index(self) -> Index:
        """The first index of the oldest retained entry."""

    @property
    def last_index(self) -> Index:
        """The last index of the newest entry, or the snapshot's index if there are no entries."""

    def entry_at(self, index: Index) -> Entry | None:
        """Return the entry that covers `index`; None if it was compacted or does not exist yet."""

    def term_at(self, index: Index) -> Term | None:
        """Return the term of the entry that covers `index`, or of the snapshot that ends there; otherwise
        None."""

    def entries(self, first: Index, limit_bytes: int) -> list[Entry]:
        """Return up to about `limit_bytes` of entries, at least one, starting with the entry at `first`.

        `first` must be the first index of a retained entry, or past the last index, which gives an empty
        list.
        """
