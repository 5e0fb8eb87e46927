"""Tracks in-flight batches, proposed or forwarded, until their outcome is known.

Pure. A batch is resolved when its entry is applied or when the leader replies. A forwarded batch without a
reply is resolved from the local log (`forwarded_outcomes`). If none of this happens in time, its result is
`InDoubt`. To "return" a batch is to hand it back to the `Backlog` for resubmission.

Invariants:

- Results are delivered in the order in which the batches were added.
- All batches belong to one view, which is a leader and its term. Until they are resolved, nothing is proposed
  or forwarded in another view, so a client's commands cannot overtake each other.
- A batch that was rejected entirely has no entry. Its rejections are confirmed by a ReadIndex round, or by
  applying any entry that was proposed later (see `resplock.node.requests.contended_fast_path`).
- A batch is returned only if it certainly never takes effect: its entry was overwritten, or its leader
  reports that it was not proposed.
- In that case, no later batch of the view takes effect either: the later entries cannot be in the log, and a
  deposed leader accepts no more batches. So all later batches are returned too, and each client's commands
  are resubmitted in order. Only after a broken link can later messages reach a leader that earlier ones did
  not; `forwarded_outcomes` preserves the order in that case.
"""

from collections.abc import Iterable, Sequence
from itertools import islice, takewhile
from typing import Final, final

from resplock.node.batches import Batch, BatchState, Replies
from resplock.node.blocking.waiters import Waiters
from resplock.node.requests.forwarded_outcomes import outcomes_of, resolve
from resplock.node.requests.proposal_counters import ProposalCounters
from resplock.node.submissions import source_of
from resplock.operations import BatchOrigin, InDoubt, Result
from resplock.raft.entries import Entry
from resplock.types import Index, NodeId, Term

_NOT_FOUND: Final = -1


@final
class Pipeline:
    """The unresolved batches of one node."""

    __slots__ = (
        "_replies",
        "_waiters",
        "batches",
        "commands",
        "counters",
        "is_returning",
        "returned",
    )

    def __init__(self, replies: Replies, waiters: Waiters) -> None:
        """replies: receives all results except those of commands that block, which go to `waiters`."""
        self.batches: list[Batch] = []
        self._replies = replies
        self._waiters = waiters
        self.counters = ProposalCounters()
        self.commands = 0
        """The number of commands in the pipeline."""
        self.returned: list[Batch] = []
        """The batches that are ready for resubmission, in order."""
        self.is_returning = False
        """Whether some batches will be returned once the earlier ones are resolved. Until then, no newer
        command may be proposed or forwarded, because it would take effect first.
        """

    def __bool__(self) -> bool:
        return bool(self.batches)

    @property
    def view(self) -> tuple[NodeId | None, Term]:
        """The leader and term of all batches in the pipeline, which must not be empty."""
        return self.batches[0].leader_id, self.batches[0].term

    @property
    def serial(self) -> int:
        """The serial number of the message that forwarded the oldest batch; 0 if there is none."""
        return self.batches[0].serial if self.batches else 0

    @property
    def writing_clients(self) -> set[object]:
        """The clients with unresolved commands that may modify the state. Their next commands must not be
        evaluated before those. Look a client up by its `source_of`.
        """
        # A batch with a read ID was rejected entirely, so it modifies nothing.
        return {
            source_of(client)
            for batch in self.batches
            if not batch.read_id
            for client, _ in batch.clients
        }

    def has_operation(self, kind: type) -> bool:
        """Return whether an operation of this type is unresolved."""
        return any(batch.has_operation(kind) for batch in self.batches)

    # --- adding -----------------------------------------------------------------------------------

    def add_proposed(self, batch: Batch, leader_id: NodeId, entry: Entry) -> None:
        """Add a batch that this node has appended to the log as `entry`."""
        batch.mark_proposed(leader_id, Term(entry.term), Index(entry.first))
        self._add(batch)

    def add_forwarded(
        self,
        batch: Batch,
        leader_id: NodeId,
        term: Term,
        serial: int,
        *,
        is_origin_logged: bool = False,
    ) -> None:
        """Add a batch that was sent to the leader of `term` in the message `serial`.

        is_origin_logged: whether this node will be able to find the batch and its outcomes in its own log.
        """
        batch.mark_forwarded(leader_id, term, serial)
        batch.is_origin_logged = is_origin_logged
        self._add(batch)

    def add_fast_rejected(self, batch: Batch, leader_id: NodeId, term: Term, read_id: int) -> None:
        """Add a batch that this leader rejected entirely, pending the ReadIndex round `read_id`."""
        batch.mark_confirming(leader_id, term, read_id)
        self._add(batch)

    def reject(self, batch: Batch, result: Result) -> None:
        """Reject a batch with `result`, along with the earlier batches that were about to be returned."""
        # Resubmitted, they would take effect after a later command of the same client got its error.
        for earlier in self.batches:
            if earlier.is_returned:
                earlier.mark_failed(result)
        self.is_returning = False
        self.reply_in_order(batch, batch.fill_results(result))

    def reply_in_order(self, batch: Batch, results: Sequence[Result]) -> None:
        """Add a batch that is not proposed, so that its results follow those of all earlier batches."""
        if self.is_returning:
            batch.mark_returned()  # the results would overtake those of the returned commands
        else:
            batch.mark_resolved(results)
        if self.batches:
            # All batches must have the same view, because `view` reads it from whichever is the oldest.
            batch.leader_id, batch.term = self.view
        self._add(batch)
        self.flush_resolved()

    def _add(self, batch: Batch) -> None:
        if self.batches:
            oldest = self.batches[0]
            assert batch.term == oldest.term, "all batches must belong to one view"
        if batch.is_returned:
            self.batches.insert(self._end_of_returned(), batch)
        else:
            self.batches.append(batch)
        self.commands += len(batch.operations)
        self.counters.added += len(batch.operations)

    def _end_of_returned(self) -> int:
        """Return the position after the oldest run of returned batches.

        Only no-ops that reveal losses can follow that run. A batch that waited behind one would return later
        than its client's older commands, and be requeued ahead of them.
        """
        batches = self.batches
        for position in range(1, len(batches)):
            if batches[position - 1].is_returned and not batches[position].is_returned:
                return position
        return len(batches)

    # --- resolving --------------------------------------------------------------------------------

    def take(self, entry: Entry) -> Batch | None:
        """Return the batch that this node proposed as `entry`, which is being applied, or None.

        If another entry has overwritten the oldest batch's entry, all batches are returned for resubmission.
        An entry of a later term resolves the forwarded batches. The pipeline must not be empty.
        """
        batch = self.batches[0]
        # A leader proposes a batch only in the term that it was sent for, so after an entry of a
        # later term, a batch that has not appeared in the log never will.
        if batch.state is BatchState.FORWARDED:
            if entry.term > batch.term and batch.is_origin_logged:
                self._resolve(len(self.batches))
            return None
        # Rejected entirely, so it has no entry. Look at the oldest batch that has one.
        if batch.state is BatchState.CONFIRMING:
            batch = next((each for each in self.batches if each.first), batch)
        # No batch has an entry, or the oldest one's entry comes later.
        if not 0 < batch.first <= entry.last:
            return None
        if batch.first == entry.first and batch.term == entry.term:
            # This commit proves that this node was still the leader after it rejected the earlier batches.
            if batch is not self.batches[0]:
                self._confirm_rejections(takewhile(lambda each: each is not batch, self.batches))
            return batch
        self.return_from(0)
        return None

    def on_applied(self, batch: Batch, results: Sequence[Result]) -> None:
        """Deliver the results of a batch whose entry has just been applied, unless it is already resolved.

        A long entry takes several turns, and its batch can time out with `InDoubt` in between.
        """
        if self.batches[0] is not batch:
            return
        assert not batch.is_returned, "a command that is resubmitted must get no result yet"
        batch.mark_resolved(results)
        self.pop()
        self._deliver(batch, is_applied=True)
        self.counters.successful += len(results)
        if self.batches:
            self.flush_resolved()

    def on_read_confirmed(self, read_id: int) -> None:
        """Deliver the rejections for which the ReadIndex round `read_id` has confirmed the leadership."""
        # 0 is not a read ID: it marks the batches that wait for no round.
        self._confirm_rejections([batch for batch in self.batches if batch.read_id == read_id != 0])

    def on_reads_lost(self) -> None:
        """Resubmit the rejected batches at the end of the pipeline, whose ReadIndex rounds were lost with the
        leadership.

        Other rejected batches are confirmed by a later entry, or resubmitted with it.
        """
        count = 0
        for batch in reversed(self.batches):
            # A proposed batch has a log index, and a forwarded one has a serial number.
            if batch.first or batch.serial:
                break
            count += 1
        if count:
            self.return_from(len(self.batches) - count)

    def on_leader_reply(self, serial: int, results: Sequence[Result]) -> None:
        """Handle the leader's reply to a forwarded batch. Replies come in order, so any missing earlier reply
        was lost.
        """
        position = self.position_of(serial)
        if position == _NOT_FOUND:
            return
        batch = self.batches[position]
        batch.has_leader_reply = True
        if batch.is_pending:
            # A reply with the wrong number of results cannot be matched to the commands.
            fits = len(results) == len(batch.logged)
            batch.mark_resolved(
                batch.merge_rejections(results) if fits else batch.fill_results(InDoubt())
            )
        if position:
            self._on_replies_lost(position)
        self.flush_resolved()

    def on_origin_applied(self, origin: BatchOrigin, outcomes: Sequence[Result]) -> None:
        """Record the outcomes of a forwarded batch from its entry, which this node is applying.

        outcomes: the outcomes of the whole entry.
        """
        position = self.position_of(origin.serial)
        if position == _NOT_FOUND:
            return
        batch = self.batches[position]
        batch.is_applied = True
        if batch.is_pending:
            results = outcomes_of(batch, origin, outcomes)
            # Only the leader's reply has the results of the commands that it left out of the entry.
            if origin.rejected_positions:
                batch.partial_outcomes = results
            elif position == 0:
                self.on_applied(batch, results)
                return
            else:
                batch.mark_resolved(results)
        # Replies come in order, so the batches ahead of this one have lost theirs.
        if batch.has_leader_reply and position:
            self._on_replies_lost(position)
            self.flush_resolved()

    def _on_replies_lost(self, position: int) -> None:
        """Handle the lost replies to the batches before `position`.

        If the batch at `position` is applied, the log has settled their outcomes. Otherwise, the batches that
        the log will not identify get `InDoubt`.
        """
        if self.batches[position].is_applied:
            self._resolve(position)
            return
        for earlier in islice(self.batches, position):
            if earlier.is_pending and not earlier.is_origin_logged:
                earlier.mark_failed(InDoubt())

    def _resolve(self, count: int) -> None:
        """Resolve the oldest `count` batches, whose outcomes are final; see `forwarded_outcomes`."""
        batches = self.batches
        self.batches = [*resolve(batches[:count], batches[count:]), *batches[count:]]
        self.flush_resolved()

    def position_of(self, serial: int) -> int:
        """Return the position of the forwarded batch with this serial number, or `_NOT_FOUND`."""
        for position, batch in enumerate(self.batches):
            # 0 is not a serial number: it marks the batches that were not forwarded.
            if batch.serial == serial != 0:
                return position
        return _NOT_FOUND

    def on_not_proposed(self, serial: int) -> Batch | None:
        """Resubmit a forwarded batch that the leader did not propose, and all later ones.

        Return that batch, or None if it was already resolved.
        """
        batch = self.find(serial)
        if batch is not None:
            self.return_from(self.batches.index(batch))
        return batch

    def mark_in_doubt(self, *, except_origin_logged: bool = False) -> None:
        """Resolve all pending batches as `InDoubt`, because their outcome will not be known in time.

        except_origin_logged: keep waiting for the batches whose outcome the local log will show.
        """
        for batch in self.batches:
            if batch.is_pending:
                if not (except_origin_logged and batch.is_origin_logged):
                    batch.mark_resolved(batch.partial_outcomes or batch.fill_results(InDoubt()))
        self.flush_resolved()

    def on_state_diverged(self) -> None:
        """Stop using outcomes from the local state. Only the leader can resolve forwarded batches now.

        Unconfirmed rejections that this node made as the leader become `InDoubt`. They must not be
        resubmitted, because this node may remain the leader, and peers would resend their later commands to
        it too.
        """
        for batch in self.batches:
            batch.is_origin_logged = False
            if batch.state is BatchState.CONFIRMING:
                batch.mark_failed(InDoubt())
        self.flush_resolved()

    def mark_in_doubt_through(self, index: Index) -> None:
        """Resolve the batches with entries up to `index` as `InDoubt`, because a snapshot covers them and
        does not show their outcomes. Only the leader can resolve forwarded batches now.
        """
        for batch in self.batches:
            batch.is_origin_logged = False
        for batch in self.batches:
            if batch.state is BatchState.PROPOSED and batch.first <= index:
                batch.mark_failed(InDoubt())
        self.flush_resolved()

    def _confirm_rejections(self, batches: Iterable[Batch]) -> None:
        """Resolve batches that were rejected entirely, now that this node's leadership is confirmed."""
        for batch in batches:
            if batch.is_pending:
                batch.mark_resolved(batch.merge_rejections(()))
        self.flush_resolved()

    def find(self, serial: int) -> Batch | None:
        """Return the forwarded batch with this serial number, or None if it is already resolved."""
        position = self.position_of(serial)
        if position != _NOT_FOUND:
            batch = self.batches[position]
            if batch.is_pending:
                return batch
        return None

    def return_from(self, position: int) -> None:
        """Resubmit all batches from `position` on, including rejected ones. None of them takes effect."""
        for batch in islice(self.batches, position, None):
            batch.mark_returned()
        self.is_returning = True
        self.flush_resolved()

    def flush_resolved(self) -> None:
        """Remove the resolved batches at the front, and deliver their results or resubmit them."""
        while self.batches:
            batch = self.batches[0]
            if batch.is_returned:
                self._return_to_backlog(batch)
            elif batch.is_resolved:
                self._deliver(batch, is_applied=False)
                self.counters.record(batch.results)
            else:
                return
            self.pop()

    def _deliver(self, batch: Batch, *, is_applied: bool) -> None:
        """Queue a batch's results for its clients, and register a waiter for each command that blocks.

        is_applied: whether the results come from the entry that this node is applying right now.
        """
        results = batch.results
        if batch.may_block:
            self._replies.extend(self._waiters.route_results(batch, results, is_applied=is_applied))
        else:
            self._replies.extend(batch.replies(results))

    def _return_to_backlog(self, batch: Batch) -> None:
        self.returned.append(batch)
        # Keep holding back new commands while a later batch awaits resubmission, as after a broken link.
        self.is_returning = any(later.is_returned for later in islice(self.batches, 1, None))
        self.counters.returned += len(batch.operations)

    def pop(self) -> None:
        self.commands -= len(self.batches.pop(0).operations)
        assert self.batches or not self.commands, "a batch has changed while it was in the pipeline"
