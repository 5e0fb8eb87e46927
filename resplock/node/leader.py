"""The leader's role: proposes the commands of each turn as one log entry.

Pure. `Leader.propose_backlog` takes all commands submitted since the last turn, and `Leader.propose` appends
them to the log. Once a quorum has the entry, `Node.advance` applies it and produces the results.
"""

from __future__ import annotations

from typing import assert_never, final

from resplock import levels, limits
from resplock.node.administration import CompareTables, SkipCommand, with_leader
from resplock.node.admission import Admission
from resplock.node.backlog import Backlog, commands_of_own_clients
from resplock.node.batches import Answers, Batch
from resplock.node.clock import ReplicatedClock
from resplock.node.comparison import Comparison
from resplock.node.failure_detector import FailureDetector
from resplock.node.known_users import changes_users, unapplied_changes
from resplock.node.membership import MembershipKeeper, PendingRequest
from resplock.node.messages import Administer, Ask, Forward, NotProposed, Outdated
from resplock.node.moments import Moments
from resplock.node.outcomes import origins_of
from resplock.node.peers import Peer, Peers, Remote, RemoteBatch, RemoteReads
from resplock.node.reads import Reads
from resplock.node.refusals import Refusals
from resplock.node.repairs import Repairs
from resplock.node.senders import senders_of
from resplock.node.skipping import Skipping
from resplock.node.upgrade import Upgrade
from resplock.operations import (
    AddRefusals,
    Busy,
    SetUnixOffset,
    encode_batch,
)
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable
from resplock.types import StampMs


@final
class Leader:
    """The leader-only logic of a node. It is idle while the node is not the leader."""

    __slots__ = (
        "_admission",
        "_clock_is_proposed",
        "_moments",
        "_peers",
        "_proposed_ms",
        "_reads",
        "_refusals",
        "_repairs",
        "_scanned_index",
        "_skipping",
        "_slow_commits",
        "announced_index",
        "backlog",
        "clock",
        "comparison",
        "core",
        "failure_detector",
        "keeper",
        "pipeline",
        "table",
        "upgrade",
    )

    def __init__(
        self,
        core: RaftCore,
        table: LockTable,
        peers: Peers,
        backlog: Backlog,
        reads: Reads,
        admission: Admission,
        upgrade: Upgrade,
        failure_detector: FailureDetector,
        comparison: Comparison,
        repairs: Repairs,
        skipping: Skipping,
        moments: Moments,
        answers: Answers,
    ) -> None:
        self.core = core
        self.table = table
        self.backlog = backlog
        self.clock = ReplicatedClock()
        self.keeper = MembershipKeeper(core, upgrade, answers)
        self.upgrade = upgrade
        self._admission = admission
        self.failure_detector = failure_detector
        self.comparison = comparison
        self._repairs = repairs
        self._skipping = skipping
        self._moments = moments
        self._peers = peers
        self.pipeline = backlog.pipeline
        self._reads = reads
        self._refusals = Refusals(core, backlog.pipeline, reads, table)
        self._clock_is_proposed = False
        self._proposed_ms = 0
        """When the last batch was proposed, on the replicated clock."""
        self._slow_commits = 0
        """The number of consecutive recent batches that took at least `limits.SLOW_COMMIT_MS` to commit."""
        self.announced_index = 0
        """The commit index as of the last Ready. No follower has learned a higher one from this node."""
        self._scanned_index = 0
        """The index up to which `raise_users_barrier` has inspected the proposed batches."""

    def use(self, table: LockTable) -> None:
        """Switch to a new state machine, after a snapshot install or a rebuild."""
        self.table = table
        self._refusals.use(table)

    # --- the write path --------------------------------------------------------------------------

    def propose_backlog(self, stamp_ms: StampMs, unix_ms: int) -> None:
        """Propose the commands submitted since the last turn as one entry, and start the queued reads."""
        if self.announced_index > self.core.applied_index:
            self.raise_users_barrier()
        self._renew_unix_offset(stamp_ms, unix_ms)
        if self._refusals.uncounted:
            self._count_refusals(stamp_ms)
        backlog = self.backlog
        if self._reads.asked and not backlog.lacks_users:
            self._reads.start(self.core)
        if not backlog.batch.clients:
            self._propose_clock(stamp_ms)
        elif backlog.may_leave() and not self.waits_for_more():
            self.propose(backlog.take_batch(), stamp_ms)
        else:
            backlog.limit()

    def raise_users_barrier(self) -> None:
        """Hold back commands and reads until the user changes that followers may have applied are applied
        here.

        A leader normally applies an entry in the turn that announces its commit, so this only runs when it
        falls behind. It inspects each batch at most once.
        """
        backlog = self.backlog
        for batch in self.pipeline.batches:
            if self._scanned_index < batch.first <= self.announced_index:
                if changes_users(batch.operations):
                    backlog.users_barrier = max(backlog.users_barrier, batch.first)
        self._scanned_index = self.announced_index

    def propose(self, batch: Batch, stamp_ms: StampMs) -> None:
        """Append a batch to the log as one entry, or as several if it is too large.

        Commands that a member could not apply (`admission`) and acquires that find their lock held
        (`refusals`) are rejected and left out.
        """
        unfit = self._admission.refused(batch.operations)
        if unfit:
            batch.refused = unfit
            if len(unfit) == len(batch.operations):
                self.pipeline.answer_in_turn(batch, batch.completed(()))
                return
        elif self._refusals.refuse(batch, stamp_ms):
            return
        core, logged = self.core, batch.logged
        named = None
        if core.configuration.level >= levels.RELEASE_0_3:
            named = origins_of(batch)
        if core.configuration.level >= levels.RELEASE_0_4:
            batch.senders = senders_of(batch)
        payload = encode_batch(logged if named is None else [*logged, named], batch.senders)
        if batch.is_too_large(len(payload), limits.BATCH_COMMANDS_MAX):
            for half in batch.halves():
                self.propose(half, stamp_ms)
            return
        self._proposed_ms = stamp_ms
        core.quorum_first = len(batch.clients) <= limits.FEW_CLIENTS
        if named is not None:
            batch.add(None, [named])
        entry = core.propose(payload, len(batch.operations) - len(batch.refused), stamp_ms)
        if entry is None:
            self.pipeline.refused(batch, Busy("too many bytes are waiting to be committed"))
            return
        if batch.refused and not unfit:
            self._refusals.count()
        self.pipeline.proposed(batch, core.id, entry)

    def waits_for_more(self) -> bool:
        """Return whether to delay the proposal and accumulate a larger batch.

        The cost of an entry for the leader, followers and disks barely depends on its number of commands. So
        while commands are in flight, new ones accumulate until there are twice as many or
        `limits.GATHERED_ENOUGH`, or until the in-flight ones complete. A single client never waits. With
        three nodes on two cores, this cuts the cost per command by 10% to 33%. If commits are slow, commands
        accumulate only until the clock advances.
        """
        under_way = self.pipeline.commands
        if len(self.backlog.batch.operations) >= min(2 * under_way, limits.GATHERED_ENOUGH):
            return False
        if not self.commits_slowly or under_way >= limits.GATHERED_ENOUGH:
            return True
        return self.core.clock_ms <= self._proposed_ms

    def committed(self, stamp_ms: int) -> None:
        """Track the commit latency of a batch that was proposed at `stamp_ms` and has now been applied."""
        is_slow = self.core.clock_ms - stamp_ms >= limits.SLOW_COMMIT_MS
        self._slow_commits = self._slow_commits + 1 if is_slow else 0

    @property
    def commits_slowly(self) -> bool:
        """Whether commits are so slow that commands should not wait for earlier entries to commit."""
        return self._slow_commits >= limits.SLOW_COMMITS

    def _renew_unix_offset(self, stamp_ms: StampMs, unix_ms: int) -> None:
        """Propose a new offset between the replicated clock and Unix time if the logged one has drifted.

        The offset goes ahead of all other commands, because an expiry in Unix time is meaningless before the
        first offset. It therefore waits for `Backlog.may_leave`: until then, returned commands could be
        requeued ahead of it.
        """
        offset_ms = unix_ms - stamp_ms
        if abs(offset_ms - self.table.unix_offset_ms) <= limits.UNIX_OFFSET_DRIFT_MS:
            return
        batch = self.backlog.batch
        is_pending = batch.has(SetUnixOffset) or self.pipeline.has(SetUnixOffset)
        if not is_pending and self.backlog.may_leave():
            batch.put_first(SetUnixOffset(offset_ms))

    def _count_refusals(self, stamp_ms: StampMs) -> None:
        """Submit the number of rejections that had no log entry, to add it to the replicated totals."""
        if count := self._refusals.take_uncounted(stamp_ms):
            self.backlog.batch.add(None, [AddRefusals(count)])

    def _propose_clock(self, stamp_ms: StampMs) -> None:
        """Propose a CLOCK entry, which only advances the replicated clock, if one is needed.

        One is needed if a hold or wait is due to expire, if an action in `Moments` is due, or if deadlines
        are pending and the last logged timestamp is getting old.
        """
        if self._clock_is_proposed:
            return
        table = self.table
        if not table.end_due(stamp_ms) and stamp_ms < self._moments.next_ms:
            age_ms = stamp_ms - table.clock_ms
            if age_ms < limits.STAMP_LOGGED_EVERY_MS or not table.has_deadlines:
                return
        self._clock_is_proposed = self.core.propose_clock(stamp_ms) is not None

    def clock_applied(self) -> None:
        """Record that the CLOCK entry was applied, so that another one may be proposed."""
        self._clock_is_proposed = False

    # --- operators and peers ---------------------------------------------------------------------

    def administer(self, now_ms: int) -> None:
        """Dispatch the queued operator requests, and take the next step of any membership change."""
        requests = self.backlog.requests
        if requests:
            for pending in requests:
                pending.request = with_leader(pending.request, self.core.leader_id)
                if isinstance(pending.request, CompareTables):
                    self._repairs.ask(pending, pending.request)
                elif isinstance(pending.request, SkipCommand):
                    self._skipping.ask(pending, pending.request)
                else:
                    self.keeper.ask(pending)
            requests.clear()
        if self.keeper.is_due:
            self.keeper.work(now_ms)

    def serve(self, link: Peer, message: Forward | Ask | Administer) -> None:
        """Accept a forwarded request, or reject it if this node is not the leader of the request's term."""
        if not self.core.is_leader or message.term != self.core.term:
            link.send(NotProposed(message.serial))
            return
        match message:
            case Forward(_, serial, operations, leading_tries, users_at, round, senders):
                if senders is not None and senders.operations != len(operations):
                    senders = None  # senders are only informational
                batch = RemoteBatch(link, serial, leading_tries, users_at, round, senders)
                if not batch.is_sent_back(self.table.users.changed_at):
                    self.backlog.batch.add(batch, operations)
            case Ask(_, serial, _, users_at) if users_at < self.table.users.changed_at:
                link.send(Outdated(serial, self.table.users.changed_at))
            case Ask(_, serial, queries):
                link.reads.expect(serial, len(queries))
                self._reads.asked += [(link.reads, query) for query in queries]
            case Administer(_, serial, request):
                self.backlog.requests.append(PendingRequest(RemoteBatch(link, serial), request))
            case _:
                assert_never(message)

    def send_back_queries(self, users_at: int) -> None:
        """Reject the forwarded queries whose read has not started, because the user change at `users_at` was
        just applied. Their nodes check the permissions again and repeat them."""
        reads = self._reads
        waiting = {client for client, _ in reads.asked}
        for link in self._peers.links.values():
            if link.reads in waiting:
                link.reject_outdated_reads(users_at)
        reads.asked = [asked for asked in reads.asked if not isinstance(asked[0], RemoteReads)]

    def end_absent_nodes(self, now_ms: int) -> None:
        """Periodically submit a `NodeGone` for each failed node that has clients in the state machine."""
        if not self.failure_detector.is_due(now_ms):
            return
        peers = self._peers
        heard = {
            id: link.incarnation for id, link in peers.links.items() if not peers.is_silent(id)
        }
        for gone in self.failure_detector.find_gone(self.table.attached_lives(), heard, now_ms):
            self.backlog.batch.add(None, [gone])

    # --- leadership changes ----------------------------------------------------------------------

    def begin(self, now_ms: int) -> None:
        """Take over as the leader after an election, and start the replicated clock."""
        self.table.begin_to_lead()
        self.clock.start(self.core.term, self.core.clock_ms, now_ms)
        # The previous leader may have committed user changes that this node does not know to be committed.
        self.backlog.users_barrier = self.core.term_start - 1 if self.has_changes_of_users() else 0

    def has_changes_of_users(self) -> bool:
        """Return whether the log may contain user changes that this node has not applied yet."""
        core = self.core
        if core.behind > limits.BEHIND_MAX:
            return True
        return next(unapplied_changes(core, core.term_start), None) is not None

    def step_down(self) -> None:
        """Give up the leader's role, and leave all unproposed requests to the next leader.

        Peers are told to resend their requests. Proposed commands may still commit: see `Pipeline`.
        """
        self.clock.stop()
        self.upgrade.stop()
        self.failure_detector.reset()
        self._clock_is_proposed = False
        backlog, reads = self.backlog, self._reads
        backlog.batch = commands_of_own_clients([backlog.batch])
        reads.lose_all()
        self.pipeline.confirmations_lost()
        reads.asked = [asked for asked in reads.asked if not isinstance(asked[0], RemoteReads)]
        for link in self._peers.links.values():
            link.give_back_reads()
        self._repairs.stop()
        requests = self.keeper.take_requests() + self.comparison.stop() + self._skipping.stop()
        requests += backlog.requests
        backlog.requests = []
        for pending in requests:
            if isinstance(pending.client, Remote):
                pending.client.give_back()
            else:
                backlog.requests.append(pending)
