"""The interface of the Raft core: it takes messages, ticks and proposals, and produces `Ready` batches.

Pure and deterministic: no sockets, disks, clocks or threads, and no randomness except the injected generator.

    core.tick()                        at a fixed interval
    core.step(message)                 for each message from a peer
    core.propose(payload, 3, stamp)    on the leader

    while core.has_ready():
        ready = core.ready()           process in the order that `Ready` specifies
        core.advance()                 report that the Ready was processed
    core.on_synced()                   when the sync that a Ready has started is complete

The package docstring lists the modules that implement the protocol.
"""

import random
from collections.abc import Iterable
from typing import assert_never, final

from resplock.raft import (
    elections,
    follower,
    leadership_transfer,
    links,
    proposals,
    replication,
    snapshots,
    stale_disk,
)
from resplock.raft.config import RaftConfig
from resplock.raft.configurations import ChangeRejection
from resplock.raft.entries import (
    Configuration,
    Entry,
    HardState,
    Member,
    SkippedRange,
    SnapshotMeta,
)
from resplock.raft.leadership_transfer import TransferRejection
from resplock.raft.log import entry_bytes
from resplock.raft.log_reports import AckWatermark, LogReport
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
from resplock.types import Index, NodeId, Term, TimestampMs

_ZERO_INDEX = Index(0)
_NO_WATERMARK = (Term(0), Index(0))


@final
class RaftCore(Replica):
    """One Raft server. A cluster may consist of this server alone.

    Besides the properties below, callers may read `id`, `term`, `vote`, `role`, `leader_id`, `is_voter`,
    `progress` (by ID, on the leader), `has_stale_log` (see `stale_disk`), `events` (a queue that the
    runtime drains), and:

    - `clock_ms`: the replicated clock. The core sets it when this server is elected. After that, `Node`
      advances it before `tick`, `propose` and `ready`. It also sets `unix_offset_ms`, for heartbeats.
    - `quorum_first`: whether new entries go immediately only to enough followers to form a quorum with the
      leader, and to the others in bulk on each tick. A slow follower is swapped for another one. Each append
      costs its receiver a turn and a sync, so this mode is fastest under light load. Under heavy load, it is
      better to send to all followers and defer the leader's own sync (see `Ready.sync`).
    - `is_degraded`: whether the local state machine is unusable, so another server should lead. The server
      still votes and acknowledges entries. It campaigns only after a long time without a leader, because it
      may have entries that the others lack; `Node` then transfers leadership.
    - `is_suspended`: whether applying entries is paused.
    - `is_stalled`: whether the pending sync is overdue. The server then acts as if the sync had blocked it:
      its timers stop, and it sends neither heartbeats nor replies to them. The others therefore replace it,
      unless their disks are stalled too. A leader that is transferring leadership continues.
    - `grace_ticks`: by peer, how much longer than usual it may be silent, because its syncs are slow. A
      leader waits that much longer before it steps down, a follower before it campaigns, and a voter before
      it starts another election. A lease is unaffected.
    - `vote_ticks`: how long this server currently takes to persist a vote. A candidate waits that much longer
      for the votes of the others.
    - `leader_clock_ms`, `leader_clock_term`: the last known clock and the term of the most recent leader,
      which may have been this server.
    - `leader_commit_index`: the commit index in the last message from a leader.

    `quorum_first`, `is_degraded`, `is_suspended`, `is_stalled`, `grace_ticks` and `vote_ticks` may be set at
    any time.
    """

    __slots__ = ()

    def __init__(
        self,
        config: RaftConfig,
        log: LogReader,
        rng: random.Random,
        applied: Index = _ZERO_INDEX,
        configuration: Configuration | None = None,
        ack_watermark: tuple[Term, Index] = _NO_WATERMARK,
    ) -> None:
        """Initialize the core from durable state.

        applied: the last index applied to the state machine; must be the last index of an entry.
        configuration: the bootstrap configuration, used until the log contains one. Pass it at every start,
            or store it as the configuration of `log.snapshot` at index 0.
        ack_watermark: the last (term, index) that this server is known to have made durable. A log that ends
            earlier is stale; see `stale_disk`.
        """
        super().__init__(config, log, rng, applied, configuration, ack_watermark)

    def bootstrap(self, configuration: Configuration) -> None:
        """Bootstrap a new cluster, as if `configuration` had been passed at startup.

        The server must have an empty log, term 0, and no configuration.
        """
        assert self.last_index == 0
        assert self.term == 0
        assert not self.configuration.voters
        self.membership.reset(_ZERO_INDEX, configuration)
        self.configuration_changed()
        self.restart_election_timer()

    # --- state ------------------------------------------------------------------------------------

    @property
    def is_leader(self) -> bool:
        return self.role is Role.LEADER

    @property
    def is_sole_voter(self) -> bool:
        """Whether this server is the only voter, and so forms a quorum by itself."""
        return self.is_voter and len(self.membership.voter_ids) == 1

    @property
    def is_busy(self) -> bool:
        """Whether the leader rejects proposals because too many bytes are uncommitted."""
        return proposals.is_busy(self)

    @property
    def is_transferring(self) -> bool:
        """Whether the leader rejects proposals because a leadership transfer is in progress.

        Callers should hold commands for the new leader, or for this one if the transfer fails.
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
        """The active configuration: the latest one in the log, committed or not."""
        return self.membership.configuration

    @property
    def has_applied_committed(self) -> bool:
        """Whether the leader has applied every entry whose result a client may have seen.

        This holds once it has committed an entry of its own term and applied up to its commit index, provided
        that it has not been deposed.
        """
        log = self.log
        return self.term_start <= log.commit_index == log.applied_index

    @property
    def apply_lag(self) -> int:
        """The apply lag: how many commands this server must apply to be up to date. Never negative.

        A leader counts the commands that were in its log when it was elected, even if they are not known to
        be committed. It does not count its own proposals, which get no reply until they are applied.
        """
        known = self.term_start - 1 if self.role is Role.LEADER else self.log.commit_index
        return max(known - self.log.applied_index, 0)

    def status(self) -> RaftStatus:
        """Return the data for RAFT.STATUS."""
        return status_of(self)

    # --- time ------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Advance the election and heartbeat timers by one tick."""
        if self.is_silent:
            return
        self.now += 1
        if self.role is Role.LEADER:
            replication.tick(self)
        else:
            elections.tick(self)

    def campaign(self) -> None:
        """Start an election now, if this server may campaign. A sole voter has won when this returns."""
        elections.campaign(self)

    def transfer(self, id: NodeId | None) -> TransferRejection | None:
        """Start a leadership transfer to `id`, or to the most up-to-date voter if None (thesis 3.10).

        Return None if the transfer has started or `id` is already the leader. The transfer is complete when
        `is_leader` turns false. It has failed if `is_transferring` turns false while this server still leads,
        which takes at most one election timeout, plus twice the target's `grace_ticks`.
        """
        return leadership_transfer.transfer(self, id)

    def abort_transfer(self) -> None:
        """Abort the leadership transfer and accept proposals again."""
        self.transferee = None

    def step_down(self) -> None:
        """Become a follower in the same term, without choosing a successor."""
        if self.role is Role.LEADER:
            self.become_follower(self.term, None)

    # --- messages --------------------------------------------------------------------------------

    def step(self, message: Message) -> None:
        """Process a message from a peer. Never raises, regardless of the message's content."""
        if message.to_id != self.id or message.from_id == self.id:
            return
        term = message.term
        # Only a corrupt term is this far ahead. Adopting it could exhaust the cluster's terms.
        if term > self.term + TERM_JUMP_MAX:
            return
        if term == self.term or isinstance(message, PreVoteRequest):
            self._handle(message)  # a pre-vote asks about the next term
        elif term > self.term:
            self._step_later_term(message)
        else:
            self.step_earlier_term(message)

    def _step_later_term(self, message: Message) -> None:
        """Adopt the message's higher term (Raft paper, 5.1), unless the sender is a disruptive candidate."""
        if isinstance(message, VoteRequest):
            if elections.has_leader_contact(self) and not message.transfer:
                return
        self.become_follower(Term(message.term), None)
        self._handle(message)

    def step_earlier_term(self, message: Message) -> None:
        """Reject a request from an earlier term. The reply carries the current term, which the sender might
        otherwise never learn.
        """
        match message:
            case AppendRequest():
                # A rejection with match index 0. Only its term matters, which makes the sender step down.
                index = message.prev_index
                self.send(AppendReply(self.term, self.id, message.from_id, False, 0, index))
            case Heartbeat():
                self.send(HeartbeatReply(self.term, self.id, message.from_id, 0, 0))
            case VoteRequest():
                self.send(VoteReply(self.term, self.id, message.from_id, False))
            case PreVoteReply():
                elections.on_pre_vote_reply(self, message)  # its term is the voter's own
            case PreVoteRequest() | VoteReply() | AppendReply() | HeartbeatReply() | TimeoutNow():
                pass
            case _:
                assert_never(message)

    def _handle(self, message: Message) -> None:
        # Not `match`: each of its cases that fails costs the compiled build 650 instructions.
        if type(message) is AppendReply:
            replication.on_append_reply(self, message)
        elif type(message) is AppendRequest:
            follower.on_append(self, message)
        elif type(message) is HeartbeatReply:
            replication.on_heartbeat_reply(self, message)
        elif type(message) is Heartbeat:
            follower.on_heartbeat(self, message)
        elif type(message) is VoteRequest:
            elections.on_vote_request(self, message)
        elif type(message) is VoteReply:
            elections.on_vote_reply(self, message)
        elif type(message) is PreVoteReply:
            elections.on_pre_vote_reply(self, message)
        elif type(message) is PreVoteRequest:
            elections.on_pre_vote_request(self, message)
        elif type(message) is TimeoutNow:
            leadership_transfer.on_timeout_now(self, message)
        else:
            assert_never(message)

    # --- proposals and reads ---------------------------------------------------------------------

    def propose(self, payload: bytes, commands: int, stamp_ms: TimestampMs) -> Entry | None:
        """Append a batch of `commands` commands, each of which takes one log index.

        stamp_ms: the replicated clock; at least the last entry's timestamp.

        Return None and append nothing if this server is not the leader, `is_busy` or `is_transferring` is
        true, or the payload exceeds `PAYLOAD_BYTES_MAX`.
        """
        return proposals.propose_batch(self, payload, commands, stamp_ms)

    def propose_clock(self, stamp_ms: TimestampMs) -> Entry | None:
        """Append an entry that only advances the replicated clock. Return None if rejected, as in
        `propose`."""
        return proposals.propose_clock(self, stamp_ms)

    def propose_skip(self, skipped: SkippedRange) -> Entry | None:
        """Append a SKIP entry for committed commands that no server has applied.

        Return None if this server is not the leader or is transferring leadership.
        """
        return proposals.propose_skip(self, skipped)

    def propose_configuration(self, configuration: Configuration) -> Entry | ChangeRejection:
        """Append a single-server membership change, built with the helpers in `configurations`.

        The change takes effect immediately. It is committed when its entry appears in `Ready.committed`.
        """
        return proposals.propose_configuration(self, configuration)

    def read_index(self, read_id: int) -> bool:
        """Request a linearizable read. A later `Ready` lists it in `reads` or `reads_lost`.

        Return False if this server is not the leader, has not yet committed an entry in its term (thesis 6.4,
        step 1), or has too many pending reads.
        """
        if self.role is not Role.LEADER or self.log.commit_index < self.term_start:
            return False
        if self.reads.pending >= self.config.reads_pending_max:
            return False
        self.reads.enqueue(read_id)
        return True

    def start_round(self) -> int:
        """Start a round of heartbeats on the leader, and return its number.

        Once `confirmed_round` reaches that number, no later leader had been elected when the round started.
        Unlike `read_index`, this does not wait until any entry is committed or applied.
        """
        assert self.role is Role.LEADER, "only a leader sends heartbeats"
        replication.start_read_round(self)
        return self.reads.round

    @property
    def confirmed_round(self) -> int:
        """The latest round of heartbeats that a quorum has acknowledged."""
        return self.reads.confirmed_round

    def send_to_all_followers(self) -> None:
        """Send the entries of the next `Ready` to all followers, even with `quorum_first`."""
        if self.role is Role.LEADER:
            self.appends_due = self.lazy_appends_due = True

    def announce_commit(self) -> None:
        """Send the commit index to the followers in the next `Ready`, instead of with the next entries.

        Entries that `quorum_first` deferred to the next tick are sent too.
        """
        if self.role is Role.LEADER:
            self.heartbeat_due = self.appends_due = self.lazy_appends_due = True

    # --- snapshots and links ---------------------------------------------------------------------

    def compact(self, meta: SnapshotMeta) -> None:
        """Report that a local snapshot is durable, so the log may be compacted up to `meta.index`."""
        snapshots.compact(self, meta)

    def install_snapshot(self, meta: SnapshotMeta) -> bool:
        """Install a snapshot that was received, verified and synced. Return False if it is not needed."""
        return snapshots.install(self, meta)

    def resume_applying(self, meta: SnapshotMeta) -> bool:
        """Resume applying entries after a diverged or suspended state machine was replaced.

        The new state machine is at the committed position `meta`. The log and the vote are kept. Return False
        if `meta` is before the applied index, or is not yet in the committed part of the local log. No
        `Ready` may be outstanding.
        """
        return snapshots.resume_applying(self, meta)

    def withhold_entries(self, id: NodeId, withhold: bool) -> None:
        """Stop or resume sending entries to a member in `progress`, in this term. Heartbeats continue."""
        progress = self.progress[id]
        if progress.is_withheld != withhold:
            progress.is_withheld = withhold
            replication.schedule_appends(self, progress)

    def report_snapshot(self, id: NodeId, index: Index, ok: bool) -> None:
        """Report whether a snapshot requested in `Ready.snapshot_requests` was delivered."""
        snapshots.on_transfer_result(self, id, index, ok)

    def report_link_up(self, id: NodeId, same_incarnation: bool) -> None:
        """Report that a connection to a peer was established.

        If `same_incarnation` is false, the peer has restarted: it may have lost log entries, and is no longer
        the leader. Reporting a restart twice only costs an extra message.
        """
        links.on_link_up(self, id, same_incarnation)

    def report_link_down(self, id: NodeId) -> None:
        """Report that the connection to a peer broke. Messages may be lost, and the peer may have crashed.

        Call `take_early_campaign_ms` afterward.
        """
        links.on_link_down(self, id)

    def take_early_campaign_ms(self) -> int | None:
        """Return the delay after which to call `campaign_early`, or None if no new delay was set.

        Call this once per turn. A new delay replaces the previous one. Timers need not be canceled:
        `campaign_early` does nothing once the election is unnecessary (see `links`).
        """
        early_campaign_ms, self.early_campaign_ms = self.early_campaign_ms, None
        return early_campaign_ms

    def campaign_early(self) -> None:
        """Start an early election after the delay from `take_early_campaign_ms` has elapsed."""
        elections.campaign_early(self)

    # --- stale disk detection --------------------------------------------------------------------

    def log_report(self) -> LogReport:
        """Return the log position and watermarks to send to a peer on connecting, and to persist."""
        return stale_disk.log_report(self)

    def on_log_report(self, uuid: str, report: LogReport) -> None:
        """Process the report that a peer sent on connecting. Call this before `report_link_up`."""
        stale_disk.on_log_report(self, uuid, report)

    def merge_watermarks(self, watermarks: Iterable[AckWatermark]) -> None:
        """Merge watermarks that were loaded from disk or received from a peer."""
        stale_disk.merge_watermarks(self, watermarks)

    def mark_stale(self) -> None:
        """Restore `has_stale_log` at startup, if the previous process exited before it had caught up."""
        stale_disk.mark_stale(self)

    def suspected_voters(self) -> list[Member]:
        """Return the peers whose logs may be stale. A new report, passed to `check_report`, decides."""
        return stale_disk.suspected_voters(self)

    def check_report(self, uuid: str, report: LogReport) -> None:
        """Process the report in a peer's reply to a probe. It affects only `stale_voters`."""
        stale_disk.check_report(self, uuid, report)

    def stale_voters(self) -> list[NodeId]:
        """Return the voters whose logs are known to be stale, including this server."""
        return stale_disk.stale_voters(self)

    @property
    def is_durably_caught_up(self) -> bool:
        """Whether the log is not stale, and the entries that caught it up are on disk."""
        # Not the current commit index, which a slow disk never reaches while the cluster is busy.
        return not self.has_stale_log and self.log.stable_index >= self.caught_up_index

    # --- work ------------------------------------------------------------------------------------

    def has_ready(self) -> bool:
        """Return whether `ready` has work. Always false between `ready` and `advance`."""
        log = self.log
        return self.outstanding_ready is None and bool(
            log.has_unwritten
            or (log.commit_index > log.applied_index and self.appliable_index > log.applied_index)
            or (not self.is_syncing and (self.sync_due or self.to_send_after_persist))
            or self.appends_due
            or self.heartbeat_due
            or self.to_send_now
            or self.reads.has_queued
            or self.reads.has_results(log.applied_index)
            or self.term != self.saved_term
            or self.vote != self.saved_vote
            or self.installed is not None
            or self.snapshot_requests
        )

    def ready(self) -> Ready:
        """Return the next batch of work. Call `advance` before calling this again."""
        assert self.outstanding_ready is None, (
            "the previous Ready is outstanding: call advance() first"
        )
        if self.role is Role.LEADER:
            replication.flush(self)
        log = self.log
        hard_state = self.unsaved_hard_state()
        entries = log.take_unwritten() if log.has_unwritten else ()
        if hard_state is not None or self.installed is not None or (entries and self.must_sync()):
            self.sync_due = True
        committed = log.to_apply(self.appliable_index, self.config.committed_bytes_max)
        # Only the first entry is certain to be applied: see `advance`.
        applied = Index(committed[0].last) if committed else log.applied_index
        send_now = self.take_immediate_messages()
        sync = not self.is_syncing and (self.sync_due or bool(self.to_send_after_persist))
        reads, lost = self.reads.take(applied) if self.reads.pending else ((), ())
        self.outstanding_ready = Ready(
            send_now=send_now,
            installed=self.installed,
            hard_state=hard_state,
            entries=entries,
            sync=sync,
            send_after_persist=self.start_sync() if sync else (),
            committed=committed,
            reads=reads,
            reads_lost=lost,
            snapshot_requests=tuple(self.snapshot_requests) if self.snapshot_requests else (),
        )
        self.installed = None
        self.snapshot_requests.clear()
        return self.outstanding_ready

    def advance(self, applied: int | None = None) -> None:
        """Report that the last `Ready` was processed.

        applied: how many of its committed entries were applied; None means all. The next `Ready` repeats the
        remaining entries. If none was applied, it also repeats the reads.
        """
        ready = self.outstanding_ready
        assert ready is not None, "no Ready is outstanding: call ready() first"
        self.outstanding_ready = None
        if ready.installed is not None:
            self.log.mark_reader_valid()
        if done := ready.committed[:applied]:
            self._release_uncommitted_bytes(done)
            self.log.mark_applied(done)
        # Applying entries normally evicts them from memory, so a server that is suspended or falls behind
        # must do that here. A leader's backlog is already limited by `uncommitted_bytes_max`.
        if self.is_suspended or (self.role is not Role.LEADER and self.apply_lag):
            self.log.shrink()
        # Even a read that does not depend on the first entry must not see it partially applied.
        if ready.committed and not done:
            self.reads.requeue(ready.reads)

    @property
    def appliable_index(self) -> Index:
        """The index up to which entries may be applied now.

        A follower applies only entries that it has synced, so that after a crash, its log shows which
        entries it cannot have applied (spec/recovery-rules.md).
        """
        log = self.log
        if self.is_suspended:
            return log.applied_index
        if self.role is Role.LEADER:
            return log.commit_index
        return Index(min(log.commit_index, log.stable_index))

    # --- syncs -----------------------------------------------------------------------------------

    @property
    def has_unsynced(self) -> bool:
        """Whether any written entries are not yet known to be durable."""
        return self.log.stable_index < self.log.written_index

    def must_sync(self) -> bool:
        """Return whether new entries need a sync now, because a commit needs the local disk.

        A leader does not count toward the quorum for entries that it has not synced. If the reachable
        followers form a quorum by themselves, nothing waits for the leader's sync.
        """
        return self.role is not Role.LEADER or not replication.followers_are_quorum(self)

    def sync_deferred(self) -> None:
        """Have a `Ready` sync the entries for which `must_sync` was false. Call this regularly."""
        if self.log.syncing_index < self.log.written_index:
            self.sync_due = True

    def start_sync(self) -> tuple[Message, ...]:
        """Record that a sync of all writes so far starts. Return the messages that wait for it."""
        self.log.start_sync()
        self.syncing_hard_state, self.sync_due = self.saved_hard_state, False
        messages = tuple(self.to_send_after_persist)
        self.to_send_after_persist.clear()
        return messages

    def on_synced(self) -> None:
        """Report that the pending sync has completed."""
        assert self.syncing_hard_state is not None, "no sync is pending"
        self.synced_hard_state, self.syncing_hard_state = self.syncing_hard_state, None
        self.log.finish_sync()
        if self.role is Role.LEADER and self.log.stable_index > self.log.commit_index:
            replication.advance_commit(self)

    def unsaved_hard_state(self) -> HardState | None:
        """Return the term and vote if they have changed since the last Ready."""
        if self.term == self.saved_term and self.vote == self.saved_vote:
            return None
        self.saved_term, self.saved_vote = self.term, self.vote
        self.saved_hard_state = HardState(self.term, self.vote)
        return self.saved_hard_state

    def take_immediate_messages(self) -> tuple[Message, ...]:
        """Return the messages to send now.

        They all wait while the hard state is not durable. Otherwise, a sole voter with learners could crash,
        forget its term, and lead the same term again with different entries.
        """
        if not self.to_send_now:
            return ()
        messages = tuple(self.to_send_now)
        self.to_send_now.clear()
        if self.is_hard_state_synced:
            return messages
        self.to_send_after_persist.extend(messages)
        return ()

    def _release_uncommitted_bytes(self, committed: tuple[Entry, ...]) -> None:
        """Subtract this term's applied entries from `uncommitted_bytes`."""
        if self.role is Role.LEADER:
            for entry in committed:
                if entry.first >= self.term_start:
                    self.uncommitted_bytes -= entry_bytes(entry)
