"""The fast path for contended locks: the leader rejects a failing acquire without a log entry.

Pure. A "try" is a command that changes nothing if it finds the lock held, such as LOCK.ACQUIRE or SET NX, or
a script that finds nothing to do. A failing try is really a read, so the leader computes its result with a
dry run on the applied state, provided that:

- The leader has applied every entry whose outcome any client may know (`RaftCore.has_applied_committed`).
- None of the try's locks has an overdue deadline by the current replicated time.
- The try is a "leading try": its client has no earlier unresolved command that may modify the state, because
  a client's commands take effect in order. Only a follower knows this about its own clients, so it marks
  their leading tries in `ForwardCommands.fast_path_ranges`.
- A quorum confirms the leadership afterward. A batch that is rejected entirely gets its own ReadIndex round.
  For any other batch, the rejections are sent when its entry is applied, which proves the same: a log with an
  entry of this term, appended after the rejection, cannot contain anything that a later leader committed
  before the rejection.

All other tries are proposed.

A *share* is one client's consecutive commands in a batch, and is identified by its position in
`Batch.clients`. A batch that a peer forwarded is a single share.
"""

from collections.abc import Mapping, Sequence
from typing import final

from resplock import limits
from resplock.node.batches import Batch, FastPathRanges
from resplock.node.cluster.peers import RemoteBatch
from resplock.node.requests.pipeline import Pipeline
from resplock.node.requests.reads import Reads
from resplock.node.submissions import source_of
from resplock.operations import Answer
from resplock.raft.core import RaftCore
from resplock.state.dry_run import DryRun, is_likely_rejected
from resplock.state.table import LockTable
from resplock.types import TimestampMs


@final
class ContendedFastPath:
    """Rejects tries on the leader, and counts the rejections that the replicated totals still lack."""

    __slots__ = (
        "_contended_until_ms",
        "_core",
        "_counted_ms",
        "_dry_run",
        "_last_total",
        "_pipeline",
        "_reads",
        "_table",
        "uncounted",
    )

    def __init__(self, core: RaftCore, pipeline: Pipeline, reads: Reads, table: LockTable) -> None:
        self._core = core
        self._pipeline = pipeline
        self._reads = reads
        self.uncounted = 0
        """The number of tries rejected since the last `take_uncounted`."""
        self._counted_ms = 0
        """The replicated time at which `take_uncounted` last reported."""
        self._last_total = 0
        """The total number of rejections at the last check. A change shows that locks are contended."""
        self._contended_until_ms = 0
        """The replicated time until which the last known rejection, logged or not, counts as recent."""
        self._table = table
        self._dry_run = DryRun(table)

    def set_table(self, table: LockTable) -> None:
        """Switch to a new state machine."""
        # Otherwise, reference cycles would keep the old state machine in memory until a garbage collection.
        self._dry_run.break_cycles()
        self._table = table
        self._dry_run = DryRun(table)

    def reject(self, batch: Batch, stamp_ms: TimestampMs) -> bool:
        """Reject the leading tries of a batch that would change nothing.

        Return whether the whole batch was rejected, so that there is nothing to propose.
        """
        core = self._core
        if not core.has_applied_committed or not self._is_worthwhile(batch, stamp_ms):
            return False
        ranges = fast_path_ranges_of(batch, self._pipeline, self._table)
        if not ranges:
            return False
        batch.rejections = dry_run_rejections(
            batch, ranges, self._dry_run, stamp_ms, self._reads.errors
        )
        if len(batch.rejections) < len(batch.operations):
            return False
        read_id = self._reads.confirm_leadership(core)
        # No round can start, so nothing would confirm the rejections. Propose the commands instead.
        if not read_id:
            batch.rejections = {}
            return False
        self.count_rejections()
        self._pipeline.add_fast_rejected(batch, core.id, core.term, read_id)
        return True

    def count_rejections(self) -> None:
        """Count the last batch's rejections, once it is certain that they will be used."""
        self.uncounted += self._dry_run.totals.refusals

    def take_uncounted(self, stamp_ms: TimestampMs) -> int:
        """Return the number of rejections to add to the replicated totals now. It is 0 until
        `REJECTIONS_LOG_INTERVAL_MS` has passed since the last report.

        Rejections that are still unreported when the leader fails are never counted.
        """
        if stamp_ms - self._counted_ms < limits.REJECTIONS_LOG_INTERVAL_MS:
            return 0
        uncounted, self.uncounted, self._counted_ms = self.uncounted, 0, stamp_ms
        return uncounted

    def _is_worthwhile(self, batch: Batch, stamp_ms: TimestampMs) -> bool:
        """Return whether a search for tries is likely to pay off: the batch is small, so that the search is
        cheap, or a try was rejected recently.
        """
        rejections = self._table.totals.refusals + self.uncounted
        if rejections != self._last_total:
            self._last_total, self._contended_until_ms = rejections, stamp_ms + limits.CONTENDED_MS
        if len(batch.operations) <= limits.DRY_RUN_ALWAYS_BATCH_MAX:
            return True
        return stamp_ms < self._contended_until_ms


def fast_path_ranges_of(batch: Batch, pipeline: Pipeline, table: LockTable) -> FastPathRanges:
    """Return the leading tries of a batch, except those that a quick check expects to succeed."""
    candidates: list[tuple[int, int, int]] = []  # (share, first operation, count)
    ranges: list[tuple[int, int]] = []
    start = 0
    operations = batch.operations
    for share, (client, count) in enumerate(batch.clients):
        # Only the forwarding node knows its clients' earlier commands, so it has marked the leading tries.
        if type(client) is RemoteBatch:
            if client.fast_path_ranges:
                ranges += _within_share(client.fast_path_ranges, start, count)
        elif is_likely_rejected(table, operations[start]):
            candidates.append((share, start, count))
        start += count
    if candidates:
        ranges += without_earlier_writes(batch, pipeline, candidates)
    return tuple(ranges)


def _within_share(ranges: FastPathRanges, start: int, count: int) -> FastPathRanges:
    """Convert a peer's `ranges` to positions in the batch, where its `count` commands begin at `start`."""
    # A range that exceeds the share is invalid, and would cover another client's commands.
    return tuple((start + at, number) for at, number in ranges if at + number <= count)


def without_earlier_writes(
    batch: Batch, pipeline: Pipeline, shares: Sequence[tuple[int, int, int]]
) -> FastPathRanges:
    """Return (position, count) for each share whose client has no earlier unresolved command.

    shares: for each candidate, its position in `batch.clients`, the position of its first operation, and its
    number of operations.
    """
    writing = pipeline.writing_clients
    sources = [source_of(client) for client, _ in batch.clients]
    # Each client's first share in this batch. In reverse order, the earliest one is written last.
    firsts = {source: share for share, source in reversed(list(enumerate(sources)))}
    return tuple(
        (start, count)
        for share, start, count in shares
        if firsts[sources[share]] == share and sources[share] not in writing
    )


def _senders_by_position(batch: Batch) -> list[bytes]:
    """Return the sender of each operation, so that the lock history can name a client that polls."""
    senders: list[bytes] = []
    for client, count in batch.clients:
        if type(client) is RemoteBatch and client.senders is not None:
            senders += client.senders.per_operation()
        elif count == 1:
            senders.append(b"" if client is None else client.sender)
        else:
            senders += [b"" if client is None else client.sender] * count
    return senders


def dry_run_rejections(
    batch: Batch,
    ranges: FastPathRanges,
    dry_run: DryRun,
    stamp_ms: TimestampMs,
    errors: list[Exception],
) -> Mapping[int, Answer]:
    """Return the results of the leading tries that change nothing, by position in the batch.

    For each client, the dry run stops at the first command that may modify the state, or that raises an
    internal error. Such an error is added to `errors`. If it recurs in `apply`, see `recovery.state_health`.
    """
    dry_run.start_entry(stamp_ms)
    answers: dict[int, Answer] = {}
    senders = _senders_by_position(batch)
    for start, count in ranges:
        for position in range(start, start + count):
            dry_run.sender = senders[position]
            try:
                answer = dry_run.try_apply(batch.operations[position])
            except Exception as error:  # noqa: BLE001 - the runtime logs it
                errors.append(error)
                answer = None
            if answer is None:
                break
            answers[position] = answer
    return answers
