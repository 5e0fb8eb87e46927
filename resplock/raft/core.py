"""The consensus core: messages, ticks and proposals go in, and `Ready` comes out.

Pure: no socket, disk, clock or thread, and no randomness but the injected generator. The same sequence of
calls always has the same results.

    core.tick()                        at a fixed pace
    core.step(message)                 for each message from a peer
    core.propose(payload, 3, stamp)    while leading

    while core.has_ready():
        ready = core.ready()           what to do, in the order that `Ready` prescribes
        ...                            other calls may be made meanwhile
        core.advance()                 all of it was done

This module is the interface. The package's docstring lists the modules with the rules.
"""

from __future__ import annotations

import random
from collections.abc import Iterable
from typing import assert_never, final

from resplock.raft import (
    elections,
    follower,
    leadership_transfer,
    links,
    proposals,
    recollection,
    replication,
    snapshots,
)
from resplock.raft.config import RaftConfig
from resplock.raft.configurations import ChangeRefusal
from resplock.raft.entries import Configuration, Entry, HardState, Skipped, SnapshotMeta
from resplock.raft.leadership_transfer import TransferRefusal
from resplock.raft.log import entry_bytes
from resplock.raft.log_reports import LogReport, Mark
from resplock.raft.messages import (
    TERM_JUMP_MAX,
    AppendReply,
    AppendRequest,
    Heartbeat,
    HeartbeatReply,
    Message,
    PreVoteReply,
    PreVoteRequest,
    TimeoutNow,
    VoteReply,
    VoteRequest,
)
from resplock.raft.ready import Ready
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.raft.status import RaftStatus, status_of
from resplock.raft.storage import LogReader
from resplock.types import Index, NodeId, StampMs, Term

_BEGINNING = Index(0)
_NO_MARK = (Term(0), Index(0))


@final
class RaftCore(Replica):
    """One server of a cluster, which may have only this server.

    Besides the properties below, these attributes may be read: `id`, `term`, `vote`, `role`, `leader_id`,
    `is_voter`, `progress` (by id, while leading), `has_forgotten` (see `recollection`), `events` (a queue
    that the runtime drains) and

    - `clock_ms`: the replicated clock. The core sets it when this server is elected. From then on the node
      advances it, before `tick`, `propose` and `ready`.
    - `quorum_first`: whether entries are sent at once only to as many followers as make a majority with the
      leader, and to the others in larger pieces, with each tick. It may be set at any time. Each entry
      costs every server that receives it a turn and a sync, so this is fastest under a light load. A
      follower that has become slow is replaced by another one. Under a heavy load it is better to send to
      all followers at once, while the leader syncs its own log (see `Ready.sync`).
    - `is_unfit`: whether others should lead, because the state machine cannot be used. The server still votes
      and acknowledges. It campaigns only if nobody else is elected for a while, because it may have entries
      that the others lack. The node then transfers the leadership. It may be set at any time.
    - `is_suspended`: whether no entries are applied, likewise.
    - `heard_clock_ms`, `heard_clock_term`: the last known clock of the leader with the highest term, which
      may have been this server.
    """

    __slots__ = ()

    def __init__(
        self,
        config: RaftConfig,
        log: LogReader,
        rng: random.Random,
        applied: Index = _BEGINNING,
        configuration: Configuration | None = None,
        voting_mark: tuple[Term, Index] = _NO_MARK,
    ) -> None:
        """Start from the durable state.

        applied: the last index that the state machine holds, which is the end of an entry.
        configuration: the bootstrap configuration, in effect until the log has one. Pass it at every start,
            or keep it as the configuration of `log.snapshot` at index 0.
        voting_mark: the last (term, index) that this server is known to have made durable. If the log ends
            before it, the server has forgotten something: see `recollection`.
        """
        super().__init__(config, log, rng, applied, configuration, voting_mark)

    def begin(self, configuration: Configuration) -> None:
        """Become a member of a new cluster, as if the bootstrap configuration had been there at the start.
        Until then this server was passive, and nothing has happened to it."""
        assert self.last_index == 0
        assert self.term == 0
        assert not self.configuration.voters
        self.membership.restart(_BEGINNING, configuration)
        self.configuration_changed()
        self.restart_election_timer()

    # --- state ------------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return self.role is Role.LEADER

    @property
    def is_sole_voter(self) -> bool:
        """Whether this server leads and commits without asking any other."""
        return self.is_voter and len(self.membership.voter_ids) == 1

    @property
    def is_busy(self) -> bool:
        """Whether a leader takes no proposals because too many bytes are uncommitted."""
        return proposals.is_busy(self)

    @property
    def is_transferring(self) -> bool:
        """Whether a leader takes no proposals because it transfers the leadership to another server.

        Commands should wait a little longer for the new leader, or for this one if the transfer fails.
        """
        return self.transferee is not None

    @property
    def commit_index(self) -> Index:
        return self.log.commit_index

    @property
    def applied_index(self) -> Index:
        return self.log.applied_index

    @property
    def last_index(self) -> Index:
        return self.log.last_index

    @property
    def last_term(self) -> Term:
        return self.log.last_term

    @property
    def configuration(self) -> Configuration:
        """The configuration in effect: the log's newest, committed or not."""
        return self.membership.configuration

    @property
    def has_applied_all(self) -> bool:
        """Whether a leader has applied every entry whose outcome any client may know, if it still leads.

        Those are all entries that it knows to be committed, once it has committed an entry of its own term.
        """
        log = self.log
        return self.term_start <= log.commit_index == log.applied_index

    @property
    def behind(self) -> int:
        """The number of commands that this server must apply before its state is up to date; never below 0.

        For a leader, these are the commands that its log held when it was elected, though not all of them
        may be known to be committed. Commands that it has proposed since are answered when they are
        applied.
        """
        known = self.term_start - 1 if self.role is Role.LEADER else self.log.commit_index
        return max(known - self.log.applied_index, 0)

    def status(self) -> RaftStatus:
        """Return the state for RAFT.STATUS."""
        return status_of(self)

    # --- time ------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Let one tick pass."""
        self.now += 1
        if self.role is Role.LEADER:
            replication.tick(self)
        else:
            elections.tick(self)

    def campaign(self) -> None:
        """Start an election now, if this server may campaign. A sole voter has won when this returns."""
        elections.campaign(self)

    def transfer(self, id: NodeId | None) -> TransferRefusal | None:
        """Transfer the leadership to `id`, or to the voter that has most of the log (thesis 3.10).

        Return None if the transfer has begun, or if `id` leads already. It is done when `is_leader` is
        false. It has failed when `is_transferring` is false and this server still leads, which takes an
        election timeout at most.
        """
        return leadership_transfer.transfer(self, id)

    def give_up_transfer(self) -> None:
        """Take proposals again, because the other server will not take the leadership over."""
        self.transferee = None

    def step_down(self) -> None:
        """Stop leading, in the same term, without naming a successor."""
        if self.role is Role.LEADER:
            self.become_follower(self.term, None)

    # --- messages --------------------------------------------------------------------------------

    def step(self, message: Message) -> None:
        """Take a message from a peer. This never raises, whatever the message says."""
        if message.to_id != self.id or message.from_id == self.id:
            return
        if message.term > self.term + TERM_JUMP_MAX:
            return
        if message.term == self.term or isinstance(message, PreVoteRequest):
            self._handle(message)  # a pre-vote asks about the next term
        elif message.term > self.term:
            self._step_later_term(message)
        else:
            self.step_earlier_term(message)

    def _step_later_term(self, message: Message) -> None:
        """Go to the sender's term (Raft paper, 5.1), unless it is a candidate that would only disturb the
        leader."""
        if isinstance(message, VoteRequest):
            if elections.hears_leader(self) and not message.transfer:
                return
        self.become_follower(Term(message.term), None)
        self._handle(message)

    def step_earlier_term(self, message: Message) -> None:
        """Refuse, and name the later term. Without that the sender might never get there."""
        match message:
            case AppendRequest():
                index = message.prev_index
                self.send(AppendReply(self.term, self.id, message.from_id, False, 0, index))
            case Heartbeat():
                self.send(HeartbeatReply(self.term, self.id, message.from_id, 0, 0))
            case VoteRequest():
                self.send(VoteReply(self.term, self.id, message.from_id, False))
            case PreVoteReply():
                elections.on_pre_vote_reply(self, message)  # the voter is in an earlier term
            case PreVoteRequest() | VoteReply() | AppendReply() | HeartbeatReply() | TimeoutNow():
                pass
            case _:
                assert_never(message)

    def _handle(self, message: Message) -> None:
        match message:
            case AppendReply():
                replication.on_append_reply(self, message)
            case AppendRequest():
                follower.on_append(self, message)
            case HeartbeatReply():
                replication.on_heartbeat_reply(self, message)
            case Heartbeat():
                follower.on_heartbeat(self, message)
            case VoteRequest():
                elections.on_vote_request(self, message)
            case VoteReply():
                elections.on_vote_reply(self, message)
            case PreVoteReply():
                elections.on_pre_vote_reply(self, message)
            case PreVoteRequest():
                elections.on_pre_vote_request(self, message)
            case TimeoutNow():
                leadership_transfer.on_timeout_now(self, message)
            case _:
                assert_never(message)

    # --- proposals and reads ---------------------------------------------------------------------

    def propose(self, payload: bytes, commands: int, stamp_ms: StampMs) -> Entry | None:
        """Append a batch of `commands` commands, which takes one index for each.

        stamp_ms: the replicated clock, not before the last entry's. Return None if nothing was appended.
        This is so if the server does not lead, is busy (`is_busy`), or transfers the leadership
        (`is_transferring`), and for a payload that is too large for a message (`PAYLOAD_BYTES_MAX`).
        """
        return proposals.propose_batch(self, payload, commands, stamp_ms)

    def propose_clock(self, stamp_ms: StampMs) -> Entry | None:
        """Append an entry that only carries the clock. Return None as `propose` does."""
        return proposals.propose_clock(self, stamp_ms)

    def propose_skip(self, skipped: Skipped) -> Entry | None:
        """Append an entry that leaves out commands which are committed, and which no server has applied.

        Return None if this server does not lead, or transfers the leadership.
        """
        return proposals.propose_skip(self, skipped)

    def propose_configuration(self, configuration: Configuration) -> Entry | ChangeRefusal:
        """Append a change of membership by one server. `configurations` has functions that make the next
        ones.

        The change takes effect at once. It is committed when its entry is in `Ready.committed`.
        """
        return proposals.propose_configuration(self, configuration)

    def read_index(self, read_id: int) -> bool:
        """Request a linearizable read. A later Ready has its ReadState, or reports that it was lost.

        Return False if no read can be had now: this server does not lead, or has committed nothing in its
        term yet (thesis 6.4, step 1), or too many reads wait.
        """
        if self.role is not Role.LEADER or self.log.commit_index < self.term_start:
            return False
        if self.reads.pending >= self.config.reads_pending_max:
            return False
        self.reads.ask(read_id)
        return True

    def announce_commit(self) -> None:
        """Send the commit index to the followers with the next Ready, not with the next entries.

        Followers whose entries were to wait for the next tick (`quorum_first`) get them along with it.
        """
        if self.role is Role.LEADER:
            self.heartbeat_due = self.appends_due = self.lazy_appends_due = True

    # --- snapshots and links ---------------------------------------------------------------------

    def compacted(self, meta: SnapshotMeta) -> None:
        """Note that a snapshot of the applied state is durable, so that the log up to `meta.index` may be
        dropped."""
        snapshots.compacted(self, meta)

    def restore(self, meta: SnapshotMeta) -> bool:
        """Adopt a snapshot that was received, verified and made durable. Return False if it is ignored."""
        return snapshots.restore(self, meta)

    def resume(self, meta: SnapshotMeta) -> bool:
        """Continue with a state machine that has everything up to `meta`, which is committed.

        It has replaced one that was wrong or suspended. Log and votes stay. Return False if it is not as new
        as the one before, or if this server's log does not contain its end yet. There must be no open Ready.
        """
        return snapshots.resume(self, meta)

    def report_snapshot(self, id: NodeId, index: Index, ok: bool) -> None:
        """Report that a snapshot from `Ready.snapshots_wanted` has arrived, or could not be sent."""
        snapshots.report(self, id, index, ok)

    def report_link_up(self, id: NodeId, same_incarnation: bool) -> None:
        """Report that there is a link to a peer.

        If `same_incarnation` is false, the peer has restarted. It may have lost some of its log, and does
        not lead any more. The same restart may be reported twice, at the cost of a message.
        """
        links.up(self, id, same_incarnation)

    def report_link_down(self, id: NodeId) -> None:
        """Report that the link to a peer has broken. Messages on it may be lost, and if the peer led, it
        may be gone.

        Call `take_early_campaign_ms` afterwards.
        """
        links.down(self, id)

    def take_early_campaign_ms(self) -> int | None:
        """Return in how many milliseconds to call `campaign_early`, if that has changed; otherwise None.

        Call this once a turn. A later result replaces an earlier one. There is no need to cancel anything:
        `campaign_early` does nothing if there is no reason for it any more (see `links`).
        """
        early_campaign_ms, self.early_campaign_ms = self.early_campaign_ms, None
        return early_campaign_ms

    def campaign_early(self) -> None:
        """Start an early election, now that the time from `take_early_campaign_ms` has passed."""
        elections.campaign_early(self)

    # --- what others remember of this server -----------------------------------------------------

    def report_log(self) -> LogReport:
        """Return what to tell other servers when a link to them begins, and what to keep on disk."""
        return recollection.report(self)

    def take_log_report(self, uuid: str, told: LogReport) -> None:
        """Take what another server has told when a link to it began. Call this before `report_link_up`."""
        recollection.take_report(self, uuid, told)

    def remember(self, marks: Iterable[Mark]) -> None:
        """Take the marks that were kept on disk, or that another server has told since."""
        recollection.remember(self, marks)

    def mark_stale(self) -> None:
        """Restore `has_forgotten` at startup, if the previous process exited before it had caught up."""
        recollection.mark_stale(self)

    def stale_voters(self) -> list[NodeId]:
        """Return the voters whose logs are known to be stale, including this server."""
        return recollection.stale_voters(self)

    @property
    def is_durably_caught_up(self) -> bool:
        """Whether the log is not stale, and every entry that is known to be committed is on disk."""
        return not self.has_forgotten and self.log.stable_index >= self.log.commit_index

    # --- work ------------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        """Return whether `ready` has any work. It never has between `ready` and `advance`."""
        log = self.log
        return self.outstanding is None and bool(
            log.has_unwritten
            or (log.commit_index > log.applied_index and not self.is_suspended)
            or self.to_send_after_persist
            or self.appends_due
            or self.heartbeat_due
            or self.to_send_now
            or self.reads.is_asked
            or self.reads.can_answer(log.applied_index)
            or self.term != self.saved.term
            or self.vote != self.saved.vote
            or self.installed is not None
            or self.snapshots_wanted
        )

    def ready(self) -> Ready:
        """Return the next work to be done. Call `advance` before calling this again."""
        assert self.outstanding is None, "advance() first"
        if self.role is Role.LEADER:
            replication.flush(self)
        log = self.log
        hard_state = self.unsaved_hard_state()
        self.persisting = log.unwritten()
        committed = () if self.is_suspended else log.to_apply(self.config.committed_bytes_max)
        # Only the first entry is certain to be applied: see `advance`.
        applied = Index(committed[0].last) if committed else log.applied_index
        send_now, send_after_persist = self.take_messages(hard_state)
        reads, lost = self.reads.take(applied) if self.reads.pending else ((), ())
        self.outstanding = Ready(
            send_now=send_now,
            installed=self.installed,
            hard_state=hard_state,
            entries=self.persisting,
            sync=self.must_sync(hard_state, send_after_persist),
            send_after_persist=send_after_persist,
            committed=committed,
            reads=reads,
            reads_lost=lost,
            snapshots_wanted=tuple(self.snapshots_wanted),
        )
        self.installed = None
        self.snapshots_wanted.clear()
        return self.outstanding

    def advance(self, applied: int | None = None) -> None:
        """Report that all work of the last Ready was done.

        applied: how many of its committed entries were applied, if not all. The next Ready has the others,
        and the reads that depend on them.
        """
        ready = self.outstanding
        assert ready is not None, "ready() first"
        self.outstanding = None
        if ready.installed is not None and self.installed is None:
            self.log.reader_was_replaced()
        if self.persisting:
            self.log.written(self.persisting)
            self.persisting = ()
        if ready.sync:
            self.synced()
        if done := ready.committed[:applied]:
            self._count_out(done)
            self.log.applied(done)
        if self.is_suspended:
            self.log.shrink()
        if len(done) < len(ready.committed):
            at = self.log.applied_index
            self.reads.give_back([read for read in ready.reads if read.index > at])

    @property
    def has_unsynced(self) -> bool:
        """Whether any entries were written that are not known to be durable. See `Ready.sync`."""
        return self.log.stable_index < self.log.written_index

    def synced(self) -> None:
        """Report that all entries of the Readys until now are durable, even if these did not ask for a
        sync."""
        if self.log.stable_index == self.log.written_index:
            return
        self.log.synced()
        if self.role is Role.LEADER:
            replication.advance_commit(self)

    def must_sync(
        self, hard_state: HardState | None, send_after_persist: tuple[Message, ...]
    ) -> bool:
        """Return whether the Ready promises anything, or a commit needs this server's own disk.

        A leader does not count towards the majority for entries that it has not synced. If enough followers
        are reachable, they are the majority, and nothing waits for the leader's sync.
        """
        if hard_state is not None or send_after_persist:
            return True
        if not self.persisting:
            return False
        return self.role is not Role.LEADER or not replication.followers_are_quorum(self)

    def unsaved_hard_state(self) -> HardState | None:
        """Return the term and vote if they have changed since the last Ready."""
        if self.term == self.saved.term and self.vote == self.saved.vote:
            return None
        self.saved = HardState(self.term, self.vote)
        return self.saved

    def take_messages(
        self, hard_state: HardState | None
    ) -> tuple[tuple[Message, ...], tuple[Message, ...]]:
        """Return the messages to send now, and those to send after the batch is durable.

        If the batch has a new term, a leader's messages wait for it. This happens only to a sole voter with
        learners. Otherwise it could forget that it led this term, and lead it again with other entries.
        """
        if not (self.to_send_now or self.to_send_after_persist):
            return (), ()
        now, after = tuple(self.to_send_now), tuple(self.to_send_after_persist)
        self.to_send_now.clear()
        self.to_send_after_persist.clear()
        return (now, after) if hard_state is None else ((), now + after)

    def _count_out(self, committed: tuple[Entry, ...]) -> None:
        """Subtract the committed entries of this term from the uncommitted bytes."""
        if self.role is Role.LEADER:
            for entry in committed:
                if entry.first >= self.term_start:
                    self.uncommitted_bytes -= entry_bytes(entry)
