"""The fast path for contended locks: the leader rejects a failing acquire without a log entry.

Pure. A "try" is a command that changes nothing if it finds the lock held, such as LOCK.ACQUIRE or SET NX, or
a script that finds nothing to do. A failing try is really a read, so the leader computes its result with a
dry run on the applied state, provided that:

- The leader has applied every entry whose outcome any client may know (`RaftCore.has_applied_all`).
- None of the try's locks has an overdue deadline by the current replicated time.
- The try is a "leading try": its client has no earlier unresolved command that may modify the state, because
  a client's commands take effect in order. Only a follower knows this about its own clients, so it marks
  their leading tries in `Forward.leading_tries`.
- A quorum confirms the leadership afterward. A batch that is rejected entirely gets its own ReadIndex round.
  For any other batch, the rejections are sent when its entry is applied, which proves the same: a log with an
  entry of this term, appended after the rejection, cannot contain anything that a later leader committed
  before the rejection.

All other tries are proposed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import final

from resplock import limits
from resplock.node.batches import Batch, LeadingTries
from resplock.node.peers import RemoteBatch
from resplock.node.pipeline import Pipeline
from resplock.node.reads import Reads
from resplock.operations import Answer
from resplock.raft.core import RaftCore
from resplock.state.dry_run import TRIES, DryRun, looks_refused
from resplock.state.table import LockTable
from resplock.types import StampMs


@final
class Refusals:
    """Rejects tries on the leader, and counts the rejections that the replicated totals still lack."""

    __slots__ = (
        "_contended_ms",
        "_core",
        "_counted_ms",
        "_dry_run",
        "_pipeline",
        "_reads",
        "_seen",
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
        self._seen = 0
        self._contended_ms = 0
        """The replicated time of the last known rejection, with or without a log entry."""
        self.use(table)

    def use(self, table: LockTable) -> None:
        """Switch to a new state machine."""
        self._table = table
        self._dry_run = DryRun(table)

    def refuse(self, batch: Batch, stamp_ms: StampMs) -> bool:
        """Reject the leading tries of a batch that would change nothing.

        Return whether the whole batch was rejected, so that there is nothing to propose.
        """
        core = self._core
        if not core.has_applied_all or not self._is_worthwhile(batch, stamp_ms):
            return False
        tries = leading_tries_of(batch, self._pipeline, self._table)
        if not tries:
            return False
        batch.refused = refused_tries(batch, tries, self._dry_run, stamp_ms)
        if len(batch.refused) < len(batch.operations):
            return False
        read_id = self._reads.prove(core)
        if not read_id:
            batch.refused = {}
            return False
        self.count()
        self._pipeline.refused_without_entry(batch, core.id, core.term, read_id)
        return True

    def count(self) -> None:
        """Count the last batch's rejections, once it is certain that they will be used."""
        self.uncounted += self._dry_run.totals.refusals

    def take_uncounted(self, stamp_ms: StampMs) -> int:
        """Return the number of rejections to add to the replicated totals now. It is 0 until
        `REFUSALS_TOLD_EVERY_MS` has passed since the last report.

        Rejections that are still unreported when the leader fails are never counted.
        """
        if stamp_ms - self._counted_ms < limits.REFUSALS_TOLD_EVERY_MS:
            return 0
        uncounted, self.uncounted, self._counted_ms = self.uncounted, 0, stamp_ms
        return uncounted

    def _is_worthwhile(self, batch: Batch, stamp_ms: StampMs) -> bool:
        """Return whether searching the batch for tries is likely to pay off: see `limits.SEARCHED_ALWAYS`."""
        refusals = self._table.totals.refusals + self.uncounted
        if refusals != self._seen:
            self._seen, self._contended_ms = refusals, stamp_ms
        if len(batch.operations) <= limits.SEARCHED_ALWAYS:
            return True
        return stamp_ms - self._contended_ms < limits.CONTENDED_MS


def leading_tries_of(batch: Batch, pipeline: Pipeline, table: LockTable) -> LeadingTries:
    """Return the leading tries of a batch, except those that a quick check expects to succeed."""
    looked: list[tuple[int, int, int]] = []  # (share, first operation, count)
    tries: list[tuple[int, int]] = []
    begin = 0
    operations = batch.operations
    for share, (client, count) in enumerate(batch.clients):
        operation = operations[begin]
        if type(client) is RemoteBatch:
            if client.leading_tries:
                tries += _within_share(client.leading_tries, begin, count)
        elif type(operation) in TRIES and looks_refused(table, operation):
            looked.append((share, begin, count))
        begin += count
    if looked:
        tries += first_of_their_clients(batch, pipeline, looked)
    return tuple(tries)


def _within_share(tries: LeadingTries, begin: int, count: int) -> LeadingTries:
    """Convert a peer's leading tries to positions in the whole batch, in which the peer's `count` commands
    start at `begin`.
    """
    return tuple((begin + at, number) for at, number in tries if at + number <= count)


def first_of_their_clients(
    batch: Batch, pipeline: Pipeline, shares: Sequence[tuple[int, int, int]]
) -> LeadingTries:
    """Return (position, count) for each share whose client has no earlier unresolved command."""
    changing = pipeline.changing_clients
    firsts = {client: share for share, (client, _) in reversed(list(enumerate(batch.clients)))}
    return tuple(
        (begin, count)
        for share, begin, count in shares
        if firsts[client := batch.clients[share][0]] == share and client not in changing
    )


def refused_tries(
    batch: Batch, tries: LeadingTries, dry_run: DryRun, stamp_ms: StampMs
) -> Mapping[int, Answer]:
    """Return the results of the leading tries that change nothing, by position in the batch.

    For each client, the dry run stops at the first command that may modify the state.
    """
    dry_run.begin(stamp_ms)
    answers: dict[int, Answer] = {}
    for begin, count in tries:
        for position in range(begin, begin + count):
            try:
                answer = dry_run.answer(batch.operations[position])
            except Exception:  # noqa: BLE001 - the error recurs when the command is applied: see `fitness`
                answer = None
            if answer is None:
                break
            answers[position] = answer
    return answers
