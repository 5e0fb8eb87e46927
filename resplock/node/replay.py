"""Replays log entries on a state machine, without producing results for clients.

Pure. A rebuild and a restore replay entries with `replay`. `Applier` leaves out skipped commands with the
same functions, so that every run of an entry has the same effect.
"""

from collections.abc import Generator, Sequence
from typing import Final

import msgspec

from resplock.operations import Operation, RecordOrigins, Senders, decode_batch_with_senders
from resplock.raft.entries import Entry, EntryKind, SkippedRange, configuration_of, skipped_range_of
from resplock.state.table import LockTable

NO_OP: Final = RecordOrigins()
"""The no-op that replaces a skipped or dropped command. An empty `RecordOrigins` modifies nothing."""


def operations_in(entry: Entry, skipped: Sequence[int]) -> tuple[list[Operation], Senders | None]:
    """Return the commands of an entry and their senders, with no-ops in place of skipped commands.

    skipped: the positions of the skipped commands. Raises `msgspec.DecodeError` if the entry cannot be
    decoded, unless all its commands are skipped.
    """
    # All commands are skipped, possibly because the payload cannot be decoded.
    if len(skipped) > entry.last - entry.first:
        return [NO_OP] * len(skipped), None
    operations, senders = decode_batch_with_senders(entry.payload)
    for position in skipped:
        operations[position] = NO_OP
    return operations, senders


def failing_commands(error: Exception, entry: Entry, table: LockTable) -> SkippedRange | None:
    """Return the commands that caused an error in `replay` or `LockTable.apply`, or None if none did.

    Skipping those commands may let the entry apply.
    """
    if entry.kind is not EntryKind.BATCH:
        return None
    # The state machine records the index of the command that it is executing.
    if entry.first <= table.applying_index <= entry.last:
        return SkippedRange(table.applying_index, table.applying_index)
    if isinstance(error, msgspec.MsgspecError):
        return SkippedRange(entry.first, entry.last)  # the entry cannot be decoded
    return None


def record_skips(table: LockTable, entry: Entry, skipped: Sequence[int]) -> None:
    """Update `table.skipped` for an entry that is being applied. skipped: as for `operations_in`."""
    table.skipped.update([entry.first + position for position in skipped])
    # The set lists a skipped command only until its SKIP entry is applied. A state that gets this far cannot
    # contain the command's effect.
    if entry.kind is EntryKind.SKIP:
        first, last = skipped_range_of(entry)
        table.skipped.difference_update(range(first, last + 1))


def replay(table: LockTable, entry: Entry, skipped: Sequence[int]) -> Generator[None]:
    """Apply an entry to `table`, yielding between pieces. skipped: as for `operations_in`."""
    operations, senders = (
        operations_in(entry, skipped) if entry.kind is EntryKind.BATCH else ([], None)
    )
    record_skips(table, entry, skipped)
    if table.is_expensive(entry.stamp_ms, operations):
        yield from table.apply_incrementally(entry.first, entry.stamp_ms, operations, senders)
    else:
        table.apply(entry.first, entry.stamp_ms, operations, senders)
    if entry.kind is EntryKind.CONFIG:
        table.raise_level(configuration_of(entry).level)
    # Discard them: no client waits for the results of a replay.
    table.take_ended_waits()
