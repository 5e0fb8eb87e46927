"""One server's Raft state (Raft paper, figure 2), and the operations on it that several modules share.

Pure. `RaftCore` is the public interface. Elections, replication, proposals and snapshots are functions that
take a `Replica`. All role and configuration changes go through this module. Invariants:

- The term never decreases, and the vote changes at most once per term.
- Role transitions follow `roles.LEGAL_TRANSITIONS`.
- The active configuration is always the latest one in the log; `is_voter` and `progress` reflect it.
"""

import random
from collections import deque

from resplock.limits import ELECTION_BACKOFFS_MAX
from resplock.raft.config import RaftConfig
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    Member,
    SnapshotMeta,
    configuration_of,
)
from resplock.raft.events import (
    EVENTS_MAX,
    LeaderFound,
    MemberKind,
    MembershipChanged,
    RaftEvent,
    StaleLogDetected,
)
from resplock.raft.lease import Lease
from resplock.raft.log import RaftLog
from resplock.raft.log_reports import LogReport
from resplock.raft.membership import read_membership
from resplock.raft.messages import Message
from resplock.raft.progress import InflightWindow, Progress
from resplock.raft.reads import ReadQueue
from resplock.raft.ready import Ready
from resplock.raft.roles import Role, may_become
from resplock.raft.skips import SkipTracker
from resplock.raft.storage import LogReader
from resplock.types import Index, NodeId, Term, TimestampMs

NO_VOTE = ""
"""The value of `vote` while this server has not voted in its term."""


class Replica:
    """One server's Raft state. `RaftCore` documents which attributes other packages may read and write."""

    __slots__ = (
        "appends_due",
        "caught_up_index",
        "clock_ms",
        "config",
        "eager_followers",
        "early_campaign_ms",
        "early_campaigns",
        "election_backoffs",
        "election_elapsed",
        "election_timeout",
        "events",
        "grace_ticks",
        "has_stale_log",
        "heartbeat_due",
        "heartbeat_elapsed",
        "id",
        "installed",
        "is_degraded",
        "is_early_campaign_scheduled",
        "is_muted",
        "is_removal_reported",
        "is_stalled",
        "is_suspended",
        "is_voter",
        "last_leader_contact",
        "late_votes",
        "lazy_appends_due",
        "leader_clock_ms",
        "leader_clock_term",
        "leader_commit_index",
        "leader_id",
        "lease",
        "links_down",
        "log",
        "member_kind",
        "membership",
        "now",
        "outstanding_ready",
        "pre_vote_yields",
        "progress",
        "quorum_first",
        "reads",
        "reported_at",
        "reports",
        "rng",
        "role",
        "saved_hard_state",
        "saved_term",
        "saved_vote",
        "skips",
        "snapshot_requests",
        "stepped_down_at",
        "sync_due",
        "synced_hard_state",
        "syncing_hard_state",
        "term",
        "term_start",
        "to_send_after_persist",
        "to_send_now",
        "transfer_started_at",
        "transferee",
        "uncommitted_bytes",
        "unix_offset_ms",
        "verified_index",
        "vote",
        "vote_ticks",
        "votes_received",
        "voting_peers",
        "was_caught_up",
        "was_reported_stale",
        "was_rolled_back",
        "watermarks",
    )

    def __init__(
        self,
        config: RaftConfig,
        log: LogReader,
        rng: random.Random,
        applied: Index,
        configuration: Configuration | None,
        ack_watermark: tuple[Term, Index],
    ) -> None:
        self.config = config
        self.id = config.id
        self.rng = rng
        self.events: deque[RaftEvent] = deque(maxlen=EVENTS_MAX)
        """Transitions that the runtime has not logged yet, oldest first."""

        # Persistent state (figure 2). A hard state is handed out to be written, then syncing, then synced.
        self.saved_hard_state: HardState = log.hard_state
        self.saved_term, self.saved_vote = self.saved_hard_state.term, self.saved_hard_state.vote
        """Its fields, which every turn compares several times. The compiled build reads a struct slowly."""
        self.syncing_hard_state: HardState | None = None
        """The hard state that the pending sync covers; None if no sync is pending."""
        self.synced_hard_state = self.saved_hard_state
        self.sync_due = False
        """Whether a write awaits a sync that has not started."""
        self.term = Term(self.saved_hard_state.term)
        self.vote: str = self.saved_hard_state.vote
        self.log = RaftLog(log, applied, config.tail_bytes_max)
        if self.log.last_term > self.term:
            # The server crashed after saving a snapshot from a later term, but before saving that term.
            self.term, self.vote = self.log.last_term, NO_VOTE
        self.skips = SkipTracker()
        """The log's SKIP entries. A skip takes effect only once its entry is committed."""
        self.membership = read_membership(log, configuration, self.skips)

        # Stale disk detection (see `stale_disk`).
        self.has_stale_log = (self.log.last_term, self.log.last_index) < ack_watermark
        """Whether the log is stale: this server has lost entries that it had acknowledged."""
        if self.has_stale_log:
            self.events.append(StaleLogDetected(self.log.last_index))
        self.was_caught_up = False
        """Whether this server has had all committed entries at some point since startup."""
        self.caught_up_index = Index(0)
        """The commit index when this server last caught up."""
        self.was_rolled_back = False
        """Whether this process was rolled back to an old memory image, and must exit."""
        self.watermarks: dict[str, tuple[int, int]] = {}
        """The (term, index) of each server's watermark, by UUID."""
        self.reports: dict[str, LogReport] = {}
        """The latest report from each peer since startup, by UUID."""
        self.reported_at: dict[str, int] = {}
        """The tick at which each of `reports` arrived."""
        self.was_reported_stale: dict[str, bool] = {}
        """Whether each peer's log ended before its watermark, as of its latest handshake or probe."""

        self.role = Role.LEARNER
        self.leader_id: NodeId | None = None
        self.is_voter = False
        self.member_kind: MemberKind | None = None
        self.is_degraded = False
        """Whether the local state machine is unusable, so another server should lead."""
        self.is_suspended = False
        """Whether applying entries is paused. Voting and replication continue."""
        self.is_stalled = False
        """Whether the pending sync is overdue; see `RaftCore`."""
        self.is_removal_reported = False
        """Whether a peer has reported this server's removal, which the local log does not show yet."""

        # Time. `now` counts ticks. `Node` advances the replicated clock; see `RaftCore`.
        self.now = 0
        self.election_elapsed = 0
        self.election_timeout = 0
        self.election_backoffs = 0
        """The number of elections in which this server has voted since it last saw a leader commit."""
        self.grace_ticks: dict[NodeId, int] = {}
        """How much longer than usual each peer may be silent; see `RaftCore`."""
        self.vote_ticks = 0
        """How long this server takes to persist a vote; see `RaftCore`."""
        self.heartbeat_elapsed = 0
        self.last_leader_contact = 0
        """The tick of the last message from any leader. Starts at 0, so startup counts for a lease."""
        self.stepped_down_at = 0
        """The tick at which this server last stopped leading."""
        self.clock_ms = TimestampMs(0)
        self.unix_offset_ms = 0
        self.leader_clock_ms = TimestampMs(0)
        self.leader_clock_term = Term(0)

        # Peer connections and early elections (see `links`).
        self.is_muted = False
        """Whether the leader is stalled, or has lost contact with a quorum but waits for followers that may
        be syncing. It sends nothing meanwhile, so that the followers can elect another leader as early as if
        it had stepped down. No read or lease depends on this wait.
        """
        self.links_down: set[NodeId] = set()
        """The disconnected peers. Never iterated, because set order is not deterministic."""
        self.is_early_campaign_scheduled = False
        """Whether an early election is scheduled."""
        self.early_campaign_ms: int | None = None
        """The delay for that election, until the runtime takes it to set a timer."""
        self.early_campaigns = 0
        """The number of early elections that this server has started since it lost the leader."""
        self.pre_vote_yields = 0
        """The number of pre-votes that it has abandoned since then; see `elections.should_yield_to`."""

        # On a candidate: the votes received so far, including its own.
        self.votes_received: dict[NodeId, bool] = {}
        # On a pre-candidate whose election in this term has timed out: that election's votes.
        self.late_votes: dict[NodeId, bool] = {}
        # On a follower: the highest index known to match the current leader's log.
        self.verified_index = Index(0)
        # On a follower: the commit index in the leader's last message, which can be beyond the local log.
        self.leader_commit_index = Index(0)
        # On a leader.
        self.progress: dict[NodeId, Progress] = {}
        self.voting_peers: list[Progress] = []
        self.term_start = Index(0)
        """The index of the leader's no-op, which is the first entry of its term."""
        self.uncommitted_bytes = 0
        """The total size of the entries that were proposed in this term and are not yet applied."""
        self.reads = ReadQueue()
        self.lease = Lease(config.lease_ms) if config.lease else None
        self.transferee: NodeId | None = None
        """The target of the leadership transfer in progress."""
        self.transfer_started_at = 0
        self.heartbeat_due = False
        self.appends_due = False
        self.lazy_appends_due = False
        """Whether the next appends go to all followers, not just `eager_followers`."""
        self.quorum_first = False
        """Whether only `eager_followers` get new entries immediately, and the other followers on the next
        tick; see `RaftCore`.
        """
        self.eager_followers: frozenset[NodeId] = frozenset()
        """The most up-to-date followers, just enough of them to form a quorum with the leader."""

        # For the next Ready.
        self.to_send_now: list[Message] = []
        self.to_send_after_persist: list[Message] = []
        self.snapshot_requests: list[NodeId] = []
        self.installed: SnapshotMeta | None = None
        self.outstanding_ready: Ready | None = None

        self.restart_election_timer()
        self.configuration_changed()

    # --- messages ---------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Queue a message to be sent after all state changes so far are durable."""
        self.to_send_after_persist.append(message)

    def send_now(self, message: Message) -> None:
        """Queue a message that waits for a sync only if the term or the vote is not durable yet."""
        self.to_send_now.append(message)

    # --- syncs -----------------------------------------------------------------------------------

    @property
    def is_syncing(self) -> bool:
        """Whether a `Ready` has started a sync that has not completed yet."""
        return self.syncing_hard_state is not None

    @property
    def is_silent(self) -> bool:
        """Whether this server must look failed to its peers, because its disk is stalled."""
        return self.is_stalled and self.transferee is None

    @property
    def is_hard_state_synced(self) -> bool:
        """Whether the hard state that was last handed out to be written is durable."""
        return self.synced_hard_state is self.saved_hard_state

    # --- quorums ---------------------------------------------------------------------------------

    def voters_without_promise(self) -> list[NodeId]:
        """Return the voters whose promise is missing or too short for this leader's lease; see `lease`."""
        if self.lease is None or self.role is not Role.LEADER:
            return []
        return [peer.id for peer in self.voting_peers if peer.leased_round < peer.acked_round]

    def quorum_value(self, own: int, values: list[int]) -> int:
        """Return the largest value that a quorum of voters has reached.

        own: this server's value, which counts only if it is a voter.
        values: the values of `voting_peers`. The list is modified.
        """
        if self.is_voter:
            values.append(own)
        values.sort()
        return values[-self.membership.quorum]

    # --- watermarks (see `stale_disk`) ----------------------------------------------------------

    def update_watermarks(self) -> None:
        """On a leader, raise each voter's watermark to the last committed entry of this term that it has."""
        commit_index = self.log.commit_index
        if self.role is not Role.LEADER or commit_index < self.term_start:
            return
        reached = [(peer.uuid, peer.match_index) for peer in self.voting_peers]
        if self.is_voter:
            reached.append((self.config.uuid, self.log.stable_index))
        for uuid, index in reached:
            if uuid and index >= self.term_start:
                self.raise_watermark(uuid, self.term, min(index, commit_index))

    def raise_watermark(self, uuid: str, term: int, index: int) -> None:
        """Raise a server's watermark to (term, index). An older position is ignored."""
        if (term, index) > self.watermarks.get(uuid, (0, 0)):
            self.watermarks[uuid] = (term, index)

    # --- roles and terms -------------------------------------------------------------------------

    def set_role(self, role: Role) -> None:
        """Change the role. The transition must be in `roles.LEGAL_TRANSITIONS`."""
        assert may_become(self.role, role), f"illegal role transition from {self.role} to {role}"
        self.role = role
        if role is not Role.PRE_CANDIDATE:
            self.late_votes = {}

    @property
    def passive_role(self) -> Role:
        """The role of this server while it neither leads nor campaigns."""
        if self.is_removal_reported:
            return Role.LEARNER
        # A voter whose removal is not committed yet may be the only one whose log can win an election.
        needed = self.is_voter or self.membership.may_be_voter(
            self.id, self.config.uuid, self.log.commit_index
        )
        return Role.FOLLOWER if needed else Role.LEARNER

    def become_follower(self, term: Term, leader_id: NodeId | None) -> None:
        """Become a follower of `leader_id` in `term`. Pass None if the leader is unknown.

        The election timer restarts only if there is a leader, or if this server was a candidate or leader. A
        higher term alone does not restart it (thesis 3.4).
        """
        assert term >= self.term, "the term must not decrease"
        assert leader_id != self.id
        if self.role is Role.LEADER:
            self._stop_leading()
        if term > self.term:
            self.term = term
            self.vote = NO_VOTE
            # Drop queued messages from the earlier term. Before the next batch is durable, the new leader may
            # truncate entries that they acknowledge.
            self.to_send_now.clear()
            self.to_send_after_persist.clear()
        if leader_id is not None or self.role is not self.passive_role:
            self.restart_election_timer()
        if leader_id is not None:
            self.cancel_early_campaign()
            self.events.append(LeaderFound(leader_id, term))
        self.leader_id = leader_id
        # The log was verified only against the previous leader's.
        self.verified_index = Index(0)
        self.votes_received.clear()
        self.set_role(self.passive_role)

    def _stop_leading(self) -> None:
        """Clear the leader-only state, and keep this server's clock as the last known leader clock."""
        assert self.leader_clock_term <= self.term
        # Record what the followers have acknowledged, before `progress` is cleared.
        self.update_watermarks()
        self.leader_clock_term, self.leader_clock_ms = self.term, self.clock_ms
        self.stepped_down_at = self.now
        self.reads.fail_unconfirmed()
        self.progress = {}
        self.voting_peers = []
        self.snapshot_requests.clear()
        self.heartbeat_due = self.appends_due = self.lazy_appends_due = False
        self.eager_followers = frozenset()
        self.transferee = None
        if self.lease is not None:
            self.lease.revoke()

    def restart_election_timer(self) -> None:
        """Restart the election timer with a new random timeout, to avoid split votes (thesis 3.4)."""
        ticks = self.config.election_ticks
        self.election_elapsed = 0
        self.election_timeout = self.rng.randrange(ticks, 2 * ticks)

    def await_election(self) -> None:
        """Restart the election timer after voting. Each failed election doubles the next one's timeout."""
        self.restart_election_timer()
        self.election_timeout <<= self.election_backoffs
        self.election_backoffs = min(self.election_backoffs + 1, ELECTION_BACKOFFS_MAX)

    def cancel_early_campaign(self) -> None:
        """Cancel any early election, because a leader exists or is about to be elected."""
        self.is_early_campaign_scheduled = False
        self.early_campaign_ms = None
        self.early_campaigns = self.pre_vote_yields = 0

    # --- the log and its configuration ------------------------------------------------------------

    def append(self, entry: Entry) -> None:
        """Append an entry to the log. A configuration takes effect immediately (thesis 4.1)."""
        self.log.append(entry)
        if entry.kind is EntryKind.BATCH:
            return
        if entry.kind is EntryKind.CONFIG:
            self.membership.append(Index(entry.first), configuration_of(entry))
            self.configuration_changed()
        elif entry.kind is EntryKind.SKIP:
            self.skips.add_entry(entry)

    def truncate(self, first: Index) -> None:
        """Truncate the log from `first` on, and roll back the configurations and skips in that suffix."""
        self.log.truncate(first)
        self.membership.truncate(first)
        self.skips.truncate(first)
        self.configuration_changed()

    def configuration_changed(self) -> None:
        """Update the role and the peers to match the active configuration.

        A leader that removes itself keeps leading until the change is committed (thesis 4.2.2).
        """
        # The log's configuration supersedes a peer's report. A removal that still holds is reported again.
        self.is_removal_reported = False
        self.is_voter = self.membership.has_voter(self.id, self.config.uuid)
        if self.is_voter:
            self._set_member_kind(MemberKind.VOTER)
        elif self.membership.has_learner(self.id, self.config.uuid):
            self._set_member_kind(MemberKind.LEARNER)
        else:
            self._set_member_kind(MemberKind.NON_MEMBER)
        if self.role is Role.LEADER:
            self.update_peers()
        else:
            self.update_role()

    def _set_member_kind(self, kind: MemberKind) -> None:
        if kind is not self.member_kind:
            self.events.append(MembershipChanged(self.member_kind, kind, self.log.last_index))
            self.member_kind = kind

    def commit_to(self, end: Index) -> None:
        """Commit everything up to `end`, which may include the removal of this server."""
        self.log.commit_to(end)
        # Finding a leader is not enough: a voter that was too impatient may be about to depose it.
        if self.election_backoffs and self.log.term_at(end) == self.term:
            self.election_backoffs = 0
        if not self.is_voter and self.role is not Role.LEADER:
            self.update_role()

    def on_removal_notice(self) -> None:
        """Stop campaigning, because a peer reported that this server's removal is committed."""
        self.is_removal_reported = True
        self._set_member_kind(MemberKind.NON_MEMBER)
        self.become_follower(self.term, None)

    @property
    def is_removed(self) -> bool:
        """Whether this server knows that it was permanently removed from the cluster."""
        committed = self.membership.committed(self.log.commit_index)
        return self.is_removal_reported or f"{self.id}/{self.config.uuid}" in committed.removed

    def update_role(self) -> None:
        """Switch to or from the learner role, as the configurations require."""
        if (self.role is Role.LEARNER) != (self.passive_role is Role.LEARNER):
            self.set_role(self.passive_role)

    def update_peers(self) -> None:
        """Ensure that `progress` tracks exactly the other members, preserving existing entries."""
        configuration = self.membership.configuration
        members = sorted(configuration.voters + configuration.learners, key=lambda each: each.id)
        self.progress = {
            member.id: self.progress_of(member) for member in members if member.id != self.id
        }
        self.voting_peers = [self.progress[id] for id in self.membership.voter_ids if id != self.id]

    def progress_of(self, member: Member) -> Progress:
        """Return the member's `Progress`, or a new one if the member is new or its UUID has changed."""
        known = self.progress.get(member.id)
        if known is not None and known.uuid == member.uuid:
            return known
        window = InflightWindow(self.config.inflight_bytes_max, self.config.inflight_messages_max)
        next_index = Index(self.log.last_index + 1)
        return Progress(member.id, next_index, self.now, window, member.uuid)
