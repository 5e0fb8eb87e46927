"""An in-memory `LogReader` in which exactly the synced writes survive a crash."""

from bisect import bisect_left

from resplock.raft.entries import Configuration, Entry, HardState, SnapshotMeta
from resplock.raft.log import entry_bytes
from resplock.raft.ready import Ready
from resplock.types import Index, Term

type _Image = tuple[HardState, tuple[Entry, ...]]


class MemoryLog:
    """A server's persistent state: term, vote, snapshot metadata and log."""

    def __init__(self, configuration: Configuration | None = None) -> None:
        self.hard_state = HardState()
        self.snapshot = SnapshotMeta(configuration=configuration or Configuration())
        self.kept: list[Entry] = []
        self._synced_image: _Image | None = None
        """What a crash restores; None if all writes are durable."""
        self._syncing_image: _Image | None = None
        """What the pending sync makes durable."""
        self.reads = 0
        """The number of times that the core has read entries."""

    # --- LogReader -------------------------------------------------------------------------------

    @property
    def first_index(self) -> Index:
        return Index(self.kept[0].first if self.kept else self.snapshot.index + 1)

    @property
    def last_index(self) -> Index:
        return Index(self.kept[-1].last if self.kept else self.snapshot.index)

    def entry_at(self, index: Index) -> Entry | None:
        self.reads += 1
        return self._find(index)

    def term_at(self, index: Index) -> Term | None:
        self.reads += 1
        if index == self.snapshot.index:
            return Term(self.snapshot.term)
        entry = self._find(index)
        return None if entry is None else Term(entry.term)

    def entries(self, first: Index, limit_bytes: int) -> list[Entry]:
        self.reads += 1
        if first > self.last_index:
            return []
        at = self._position(first)
        assert self.kept[at].first == first, "not the first index of an entry that is kept"
        page: list[Entry] = []
        size = 0
        for entry in self.kept[at:]:
            size += entry_bytes(entry)
            if page and size > limit_bytes:
                break
            page.append(entry)
        return page

    # --- writes ----------------------------------------------------------------------------------

    def persist(self, ready: Ready) -> None:
        """Write one batch, and sync it if the `Ready` requires that."""
        self.buffer(ready)
        if ready.sync:
            self.sync()

    def buffer(self, ready: Ready) -> None:
        """Write one batch without a sync. A snapshot is durable before it is installed."""
        if self._synced_image is None and (ready.installed or ready.hard_state or ready.entries):
            self._synced_image = self._image()
        if ready.installed is not None:
            self.snapshot = ready.installed
            self.kept.clear()
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        if ready.entries:
            self.cut(Index(ready.entries[0].first))
            assert ready.entries[0].first == self.last_index + 1, "the log has a gap"
            self.kept.extend(ready.entries)

    def sync(self) -> None:
        """Make all writes durable."""
        self._synced_image = self._syncing_image = None

    def start_sync(self) -> None:
        """Start a sync, which does not cover later writes."""
        self._syncing_image = self._image()

    def finish_sync(self) -> None:
        self._synced_image = None if self._syncing_image == self._image() else self._syncing_image
        self._syncing_image = None

    def crash(self) -> None:
        """Lose the unsynced writes. As at startup, a snapshot replaces a log that it does not match."""
        if self._synced_image is not None:
            self.hard_state, entries = self._synced_image
            self.kept = list(entries)
            meta = self.snapshot
            if entries and entries[0].first <= meta.index:
                last = self._find(Index(meta.index))
                if last is None or last.term != meta.term:
                    self.kept = []
        self.sync()

    def cut(self, first: Index) -> None:
        """Drop the entries from `first` on."""
        if self.kept and first <= self.last_index:
            at = self._position(first)
            assert self.kept[at].first == first, "an entry was partially overwritten"
            del self.kept[at:]

    def compact(self, meta: SnapshotMeta, keep: int = 0) -> None:
        """Compact the log after a durable snapshot, keeping about `keep` indexes before it."""
        self.snapshot = meta
        self.kept = [entry for entry in self.kept if entry.last > meta.index - keep]

    def _image(self) -> _Image:
        return self.hard_state, tuple(self.kept)

    def _position(self, index: Index) -> int:
        return bisect_left(self.kept, index, key=lambda entry: entry.last)

    def _find(self, index: Index) -> Entry | None:
        if not self.first_index <= index <= self.last_index or not self.kept:
            return None
        return self.kept[self._position(index)]
