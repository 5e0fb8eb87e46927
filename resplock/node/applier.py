"""`Applier`: applies committed entries to the state machine, and routes the outcomes to their clients.

Pure. `Node.advance` decides how many entries a turn applies. An expensive entry is applied in pieces,
possibly over several turns. An internal error stops the applier until `Recovery` has repaired the state.
"""

from collections.abc import Callable, Generator, Sequence
from typing import NamedTuple, final

from resplock.errors import CommandError
from resplock.node.batches import Batch
from resplock.node.forwarder import Forwarder
from resplock.node.leader import Leader
from resplock.node.recovery import Recovery, TaintedStateError
from resplock.node.replay import failing_commands, operations_in, record_skips
from resplock.node.requests.client_requests import ClientRequests
from resplock.operations import (
    InDoubt,
    LockEvent,
    Operation,
    PublishedMessage,
    RecordOrigins,
    Result,
    decode_batch_with_senders,
)
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    SkippedRange,
    SnapshotMeta,
    configuration_of,
)
from resplock.state.table import LockTable


class _LongEntry(NamedTuple):
    """An expensive entry that is applied incrementally, possibly over several turns."""

    first: int
    batch: Batch | None
    operations: Sequence[Operation]
    skipped: Sequence[int]
    pieces: Generator[None, None, Sequence[Result]]


type _Applied = tuple[Batch | None, Sequence[Operation], Sequence[Result]]
"""An applied entry: its batch if this node proposed it, its operations, and their outcomes. A plain tuple,
because one is created per entry and a named tuple is slower.
"""
_SKIPPED_ERROR = CommandError(
    "the command had no effect: it caused an internal error on every node, so it was skipped"
)


@final
class Applier:
    """Applies entries in log order, and tracks what has been applied."""

    def __init__(
        self,
        core: RaftCore,
        table: LockTable,
        applied_term: int,
        requests: ClientRequests,
        recovery: Recovery,
        leader: Leader,
        forwarder: Forwarder,
    ) -> None:
        self.core = core
        self.table = table
        self._incarnation = requests.incarnation
        self._pipeline = requests.pipeline
        self._waiters = requests.waiters
        self._connection_lease = requests.connection_lease
        self._recovery = recovery
        self._leader = leader
        self._forwarder = forwarder
        self.applied_term = applied_term
        """The term of the last applied entry."""
        # The history starts with the snapshot's configuration, and `table` starts at that snapshot.
        self.applied_configuration: Configuration = core.membership.history[0][1]
        """The configuration as of the last applied entry."""
        self.applied_bytes = 0
        """The total payload size of the entries that this process has applied."""
        self._long_entry: _LongEntry | None = None
        """The next entry, if it is partially applied."""
        self._events: list[LockEvent | PublishedMessage] = []

    def resume_after(self, meta: SnapshotMeta) -> None:
        """Continue after a peer's snapshot, and abandon a partially applied entry."""
        self._long_entry = None
        self.applied_term, self.applied_configuration = meta.term, meta.configuration

    @property
    def has_long_entry(self) -> bool:
        """Whether the next entry is partially applied, with the rest left for later turns."""
        return self._long_entry is not None

    def apply(self, entry: Entry, is_late: Callable[[], bool]) -> bool:
        """Apply a committed entry, and queue the results for its local and forwarded commands.

        Return False if the entry is not fully applied. The next call must then pass the same entry.
        """
        health = self._recovery.health
        assert health.is_intact, "the state is partially modified, and must be rebuilt first"
        assert health.failure is None, "a stuck node applies no entries"
        if self._long_entry is not None:
            assert self._long_entry.first == entry.first, "another entry is partially applied"
        # `batch` is set if this node proposed the entry. A partially applied entry has already taken its own.
        batch = self._pipeline.take(entry) if self._pipeline and self._long_entry is None else None
        try:
            applied = self._apply_to_table(entry, batch, is_late)
        except Exception as error:  # noqa: BLE001 - the error may be specific to this node: see `recovery`
            self._on_apply_error(entry, error)
            return False
        if applied is None:
            return False
        # Nonzero after an apply error: it records an entry as never applied, which may now be untrue.
        if health.unapplied_from:
            health.on_applied(entry)
        if entry.kind is not EntryKind.BATCH:
            self._after_internal_entry(entry)
        elif self._pipeline:
            self._route_outcomes(applied)
        if self._connection_lease.holders:
            self._connection_lease.on_applied(applied[1])
        if ends := self.table.take_ended_waits():
            if self._waiters.on_waits_ended(ends, self._forwarder.last_pending_serial):
                # Another node's client was woken. That node replies to it as soon as it learns of the commit.
                self.core.announce_commit()
        if self.table.collects_events:
            self._events += self.table.take_events()
        self.applied_term = entry.term
        self.applied_bytes += len(entry.payload)
        return True

    def _apply_to_table(
        self, entry: Entry, batch: Batch | None, is_late: Callable[[], bool]
    ) -> _Applied | None:
        """Apply an entry to the state machine, in pieces if it may be slow. Return None if pieces remain.

        Any exception may be raised, and leaves the state partially modified.

        batch: the entry's commands with their clients, if this node proposed it.
        """
        skipped: Sequence[int] = ()
        if self.core.skips:
            if (taint := self._taint_before(entry)) is not None:
                raise TaintedStateError(
                    f"it has applied the skipped command at log index {taint.first}"
                )
            # A partially applied entry looked up its skipped commands when it was started.
            if self._long_entry is None:
                skipped = self.core.skips.offsets_in(entry, self.core.commit_index)
                record_skips(self.table, entry, skipped)
        if entry.kind is not EntryKind.BATCH and self._long_entry is None:
            self._long_entry = _LongEntry(entry.first, None, (), (), self._apply_internal(entry))
        if self._long_entry is not None:
            return self._apply_pieces(self._long_entry, is_late)
        operations: Sequence[Operation]
        if skipped:
            operations, senders = operations_in(entry, skipped)
        elif batch is None:
            operations, senders = decode_batch_with_senders(entry.payload)
        else:
            operations, senders = batch.logged, batch.senders
        if self.table.is_expensive(entry.stamp_ms, operations):
            pieces = self.table.apply_incrementally(
                entry.first, entry.stamp_ms, operations, senders
            )
            self._long_entry = _LongEntry(entry.first, batch, operations, skipped, pieces)
            return self._apply_pieces(self._long_entry, is_late)
        outcomes: Sequence[Result] = self.table.apply(
            entry.first, entry.stamp_ms, operations, senders
        )
        if skipped:
            outcomes = _with_skip_errors(outcomes, skipped)
        return batch, operations, outcomes

    def _apply_pieces(self, entry: _LongEntry, is_late: Callable[[], bool]) -> _Applied | None:
        """Apply the next pieces of an expensive entry. Return None if pieces remain."""
        while True:
            try:
                next(entry.pieces)
            except StopIteration as done:
                self._long_entry = None
                outcomes = (
                    _with_skip_errors(done.value, entry.skipped) if entry.skipped else done.value
                )
                return entry.batch, entry.operations, outcomes
            if self.table.collects_events:
                self._events += self.table.take_events()
            if is_late():
                return None

    def _apply_internal(self, entry: Entry) -> Generator[None, None, Sequence[Result]]:
        """Apply an entry without commands: a configuration, a clock, a skip, or a term's first entry."""
        # Even without commands, the timestamp advances the clock and expires holds and waits.
        yield from self.table.apply_incrementally(entry.first, entry.stamp_ms, ())
        if entry.kind is EntryKind.CONFIG:
            self.table.raise_level(configuration_of(entry).level)
        return ()

    def _after_internal_entry(self, entry: Entry) -> None:
        """Update the node after an entry without commands has been applied."""
        if entry.kind is EntryKind.CONFIG:
            self.applied_configuration = configuration_of(entry)
            self._leader.membership_manager.is_due = True
        elif entry.kind is EntryKind.CLOCK:
            self._leader.on_clock_applied()

    def _route_outcomes(self, applied: _Applied) -> None:
        """Pass the outcomes of an applied entry to the batches that await them."""
        batch, operations, outcomes = applied
        if self.core.is_degraded:  # the outcomes may be wrong
            if batch is not None and batch.is_pending:
                batch.mark_failed(InDoubt())
                self._pipeline.flush_resolved()
        elif batch is not None:
            self._leader.pacing.on_applied(self.table.clock_ms)
            self._pipeline.on_applied(batch, batch.merge_rejections(outcomes))
        # Another node proposed the entry. Its last operation lists the forwarded batches that it contains.
        elif isinstance(origins := operations[-1], RecordOrigins):
            for origin in origins.origins:
                if (origin.node, origin.incarnation) == (self.core.id, self._incarnation):
                    self._pipeline.on_origin_applied(origin, outcomes)

    def _taint_before(self, entry: Entry) -> SkippedRange | None:
        """Return commands that the state contains although a committed entry skips them, or None.

        entry: the next one to apply. If it is partially applied, its own commands count too.
        """
        index = entry.first - 1 if self._long_entry is None else entry.last
        return self.core.skips.find_applied(index, self.table.skipped, self.core.commit_index)

    def _on_apply_error(self, entry: Entry, error: Exception) -> None:
        """Stop applying entries after an internal error. The state may be partially modified."""
        skipped = failing_commands(error, entry, self.table)
        # The commands to blame are then the skipped ones that the state already contains.
        if isinstance(error, TaintedStateError):
            skipped = self._taint_before(entry)
        self._long_entry = None
        self._recovery.on_apply_error(entry, skipped, error)

    def take_events(self) -> list[LockEvent | PublishedMessage]:
        """Return the events that were collected since the last call, in log order."""
        events, self._events = self._events, []
        return events


def _with_skip_errors(outcomes: Sequence[Result], skipped: Sequence[int]) -> Sequence[Result]:
    """Return an entry's outcomes, with an error at each position in `skipped`."""
    return [
        _SKIPPED_ERROR if position in skipped else each for position, each in enumerate(outcomes)
    ]
