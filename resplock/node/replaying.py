"""Applies entries for what they do to a lock table, without any clients.

Pure. A node that could not apply an entry has a table that is half changed. `Rebuilding` makes it anew, from
the last snapshot and the log behind that.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Final

import msgspec

from resplock.operations import NameOrigins, Operation, Senders, decode_sent
from resplock.raft.core import RaftCore
from resplock.raft.entries import Entry, EntryKind, Skipped, configuration_of, skipped_by
from resplock.state.table import LockTable
from resplock.types import Index

_PAGE_BYTES = 1 << 20
NOTHING: Final = NameOrigins()
"""What takes the place of a command that is left out."""


def operations_in(entry: Entry, skipped: Sequence[int]) -> tuple[list[Operation], Senders | None]:
    """Return the commands of an entry, and who has sent them.

    skipped: the positions of commands that are left out. Raises msgspec.DecodeError if the others cannot be
    read.
    """
    if len(skipped) > entry.last - entry.first:
        return [NOTHING] * len(skipped), None
    operations, senders = decode_sent(entry.payload)
    for position in skipped:
        operations[position] = NOTHING
    return operations, senders


def blamed_for(error: Exception, entry: Entry, table: LockTable) -> Skipped | None:
    """Return the commands without which an entry can perhaps be applied, after an error in `replay` or
    `LockTable.apply`; None if no command is to blame."""
    if entry.kind is not EntryKind.BATCH:
        return None
    if entry.first <= table.applying <= entry.last:
        return Skipped(table.applying, table.applying)
    if isinstance(error, msgspec.MsgspecError):
        return Skipped(entry.first, entry.last)  # its commands cannot be read
    return None


def record_skips(table: LockTable, entry: Entry, skipped: Sequence[int]) -> None:
    """Update `table.skipped` for an entry that is being applied. skipped: as for `operations_in`."""
    table.skipped.update([entry.first + position for position in skipped])
    if entry.kind is EntryKind.SKIP:
        first, last = skipped_by(entry)
        table.skipped.difference_update(range(first, last + 1))


def replay(table: LockTable, entry: Entry, skipped: Sequence[int]) -> Generator[None]:
    """Apply an entry to a table, and yield now and then. skipped: as for `operations_in`."""
    operations, senders = (
        operations_in(entry, skipped) if entry.kind is EntryKind.BATCH else ([], None)
    )
    record_skips(table, entry, skipped)
    if table.may_take_long(operations):
        yield from table.apply_in_pieces(entry.first, entry.stamp_ms, operations, senders)
    else:
        table.apply(entry.first, entry.stamp_ms, operations, senders)
    if entry.kind is EntryKind.CONFIG:
        table.raise_level(configuration_of(entry).level)
    table.take_ended()


class Rebuilding:
    """A table that is being made, up to what its node has applied. No entry may be applied meanwhile."""

    def __init__(self, core: RaftCore, table: LockTable, index: int) -> None:
        """table: that of a snapshot at `index`, which no later one has replaced."""
        self.table = table
        self.is_needless = False
        """Whether the node has got another table meanwhile."""
        self._core = core
        self._skips = (
            core.skips.copy()
        )  # a snapshot that is ready meanwhile lets the core forget some
        self._commit_index = core.commit_index  # later entries of the copy may still be truncated
        self._pieces = self._replay_all(index)

    def work(self, is_late: Callable[[], bool]) -> bool:
        """Go on until `is_late` returns True, or there is nothing left to do. Return whether that is so."""
        return self.is_needless or all(not is_late() for _ in self._pieces)

    def _replay_all(self, index: int) -> Generator[None]:
        core = self._core
        while index < core.applied_index:
            page = core.log.entries_from(Index(index + 1), _PAGE_BYTES)
            assert page, "the log does not go on behind the snapshot"
            for entry in page:
                if entry.first > core.applied_index:
                    return
                skipped = self._skips.within(entry, self._commit_index) if self._skips else ()
                yield from replay(self.table, entry, skipped)
                yield
                index = entry.last
