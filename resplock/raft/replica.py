"""The state of one server (Raft paper, figure 2), and the operations on it that several modules share.

Pure. `RaftCore` is the interface. Elections, replication, proposals and snapshots are functions of a
`Replica`. All changes of the role, the term and the configuration are made here, so that they are in one
place:

- The term never falls, and the vote changes at most once in a term.
- Role transitions are those of `roles.LEGAL_STEPS`.
- The configuration in effect is always the log's newest, and `is_voter` and `progress` follow it.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Iterable
from typing import Final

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
from resplock.raft.progress import Progress, Window
from resplock.raft.reads import ReadQueue
from resplock.raft.ready import Ready
from resplock.raft.roles import Role, may_become
from resplock.raft.skips import Skips
from resplock.raft.storage import LogReader
from resplock.types import Index, NodeId, StampMs, Term

NOBODY = ""
"""The value of `vote` while this server has not voted in its term."""
_BATCH: Final = EntryKind.BATCH  # each command needs it, and to look it up takes long


class Replica:
    """The state of one server. Other packages read it through `RaftCore`, and write only the clock."""

    __slots__ = (
        "appends_due",
        "clock_ms",
        "config",
        "eager_followers",
        "early_campaign_ms",
        "early_votes",
        "election_elapsed",
        "election_timeout",
        "events",
        "has_forgotten",
        "has_gone_back",
        "has_had_all",
        "heard_clock_ms",
        "heard_clock_term",
        "heard_of_removal",
        "heartbeat_due",
        "heartbeat_elapsed",
        "id",
        "installed",
        "is_suspended",
        "is_unfit",
        "is_voter",
        "lazy_appends_due",
        "leader_heard_at",
        "leader_id",
        "lease",
        "led_until",
        "links_down",
        "log",
        "marks",
        "member_kind",
        "membership",
        "now",
        "outstanding",
        "persisting",
        "plans_early_campaign",
        "progress",
        "quorum_first",
        "reads",
        "reported_at",
        "reports",
        "rng",
        "role",
        "saved",
        "skips",
        "snapshots_wanted",
        "term",
        "term_start",
        "to_send_after_persist",
        "to_send_now",
        "transfer_began",
        "transferee",
        "uncommitted_bytes",
        "verified_index",
        "vote",
        "votes_received",
        "voting_peers",
    )

    def __init__(
        self,
        config: RaftConfig,
        log: LogReader,
        rng: random.Random,
        applied: Index,
        configuration: Configuration | None,
        voting_mark: tuple[Term, Index],
    ) -> None:
        self.config = config
        self.id = config.id
        self.rng = rng
        self.events: deque[RaftEvent] = deque(maxlen=EVENTS_MAX)
        """Transitions that the runtime has not logged yet, oldest first."""

        # Durable (figure 2): the term, the vote, the log. `saved` is written, or is being written.
        self.saved: HardState = log.hard_state
        self.term = Term(self.saved.term)
        self.vote: str = self.saved.vote
        self.log = RaftLog(log, applied, config.tail_bytes_max)
        if self.log.last_term > self.term:
            # The server crashed after writing a snapshot of a later term, and before that hard state.
            self.term, self.vote = self.log.last_term, NOBODY
        self.skips = Skips()
        """The commands that are left out. Only entries that are committed count."""
        self.membership = read_membership(log, configuration, self.skips)

        # What is remembered of this server and of others (see `recollection`).
        self.has_forgotten = (self.log.last_term, self.log.last_index) < voting_mark
        """Whether this server has lost entries that it had acknowledged."""
        if self.has_forgotten:
            self.events.append(StaleLogDetected(self.log.last_index))
        self.has_had_all = False
        """Whether this server has had everything that was committed, at some time since it started."""
        self.has_gone_back = False
        """Whether this process has forgotten something, so that it must end."""
        self.marks: dict[str, tuple[int, int]] = {}
        """The term and index of each server's mark, by uuid."""
        self.reports: dict[str, LogReport] = {}
        """What each other server has reported since this one started, by uuid."""
        self.reported_at: dict[str, int] = {}
        """The tick at which each of `reports` arrived."""

        self.role = Role.LEARNER
        self.leader_id: NodeId | None = None
        self.is_voter = False
        self.member_kind: MemberKind | None = None
        self.is_unfit = False
        """Whether others should lead, because the state machine of this server cannot be used."""
        self.is_suspended = False
        """Whether no entries are applied. The server goes on with everything else."""
        self.heard_of_removal = False
        """Whether another server has said that this one was removed, though its own log does not show it."""

        # Time. `now` counts ticks. The node advances the replicated clock, see RaftCore.
        self.now = 0
        self.election_elapsed = 0
        self.election_timeout = 0
        self.heartbeat_elapsed = 0
        self.leader_heard_at = 0
        """The tick at which any leader was last heard. For a lease, the start of the server counts too."""
        self.led_until = 0
        """The tick at which this server last stopped leading."""
        self.clock_ms = StampMs(0)
        self.heard_clock_ms = StampMs(0)
        self.heard_clock_term = Term(0)

        # The state of the links (see `links`).
        self.links_down: set[NodeId] = set()
        """Peers without a link. Never iterated."""
        self.plans_early_campaign = False
        """Whether the runtime is to call `campaign_early`."""
        self.early_campaign_ms: int | None = None
        self.early_votes = 0

        # On a candidate: the answers so far, its own included.
        self.votes_received: dict[NodeId, bool] = {}
        # On a follower: the index up to which its log is known to match the present leader's.
        self.verified_index = Index(0)
        # On a leader.
        self.progress: dict[NodeId, Progress] = {}
        self.voting_peers: list[Progress] = []
        self.term_start = Index(0)
        """The index of the leader's no-op. The entries of its term are exactly those from here on."""
        self.uncommitted_bytes = 0
        """The size of the entries that were proposed in this term and not yet handed out to be applied."""
        self.reads = ReadQueue()
        self.lease = Lease(config.lease_ms) if config.lease else None
        self.transferee: NodeId | None = None
        """The server that the leadership is being transferred to."""
        self.transfer_began = 0
        self.heartbeat_due = False
        self.appends_due = False
        self.lazy_appends_due = False
        """Whether the appends that are due go to all followers, and not only to the eager ones."""
        self.quorum_first = False
        """Whether only the eager followers are sent entries at once, and the others with the next tick; see
        RaftCore."""
        self.eager_followers: frozenset[NodeId] = frozenset()

        # For the next Ready.
        self.to_send_now: list[Message] = []
        self.to_send_after_persist: list[Message] = []
        self.snapshots_wanted: list[NodeId] = []
        self.installed: SnapshotMeta | None = None
        # The Ready that is being worked on, and its entries unless they were replaced meanwhile.
        self.outstanding: Ready | None = None
        self.persisting: tuple[Entry, ...] = ()

        self.restart_election_timer()
        self.configuration_changed()

    # --- messages ---------------------------------------------------------------------------------

    def send(self, message: Message) -> None:
        """Send a message once everything that was decided until now is durable."""
        self.to_send_after_persist.append(message)

    def send_now(self, message: Message) -> None:
        """Send a message without waiting for the disk. Only a leader may do so, once its term is durable."""
        self.to_send_now.append(message)

    # --- majorities ------------------------------------------------------------------------------

    def voters_without_promise(self) -> list[NodeId]:
        """Return the voters whose settings do not cover this leader's lease, see `lease`."""
        if self.lease is None or self.role is not Role.LEADER:
            return []
        return [peer.id for peer in self.voting_peers if peer.leased_round < peer.acked_round]

    def reached_by_majority(self, own: int, of_peers: Iterable[int]) -> int:
        """Return the largest value that a majority of the voters has reached.

        own: this server's value, which counts if it is a voter. of_peers: the values of `voting_peers`.
        """
        values = [*of_peers, own] if self.is_voter else [*of_peers]
        values.sort()
        return values[-self.membership.quorum]

    # --- marks (see `recollection`) ---------------------------------------------------------------

    def note_marks(self) -> None:
        """Note, on a leader, what each voter has acknowledged of what was committed in this term."""
        commit_index = self.log.commit_index
        if self.role is not Role.LEADER or commit_index < self.term_start:
            return
        reached = [(peer.uuid, peer.match_index) for peer in self.voting_peers]
        if self.is_voter:
            reached.append((self.config.uuid, self.log.stable_index))
        for uuid, index in reached:
            if uuid and index >= self.term_start:
                self.raise_mark(uuid, self.term, min(index, commit_index))

    def raise_mark(self, uuid: str, term: int, index: int) -> None:
        """Note that a server has acknowledged this committed entry. Earlier ones change nothing."""
        if (term, index) > self.marks.get(uuid, (0, 0)):
            self.marks[uuid] = (term, index)

    # --- roles and terms -------------------------------------------------------------------------

    def set_role(self, role: Role) -> None:
        """Change the role, by one of the steps in the drawing of `roles`."""
        assert may_become(self.role, role), f"from {self.role} to {role}"
        self.role = role

    @property
    def passive_role(self) -> Role:
        """The role of this server while it neither leads nor campaigns."""
        if self.heard_of_removal:
            return Role.LEARNER
        needed = self.is_voter or self.membership.may_need(
            self.id, self.config.uuid, self.log.commit_index
        )
        return Role.FOLLOWER if needed else Role.LEARNER

    def become_follower(self, term: Term, leader_id: NodeId | None) -> None:
        """Follow `leader_id` in `term`; None if the leader of that term is not known.

        The election timer restarts only if there is a leader, or if this server was a candidate or leader.
        A later term alone is no reason to wait longer (thesis 3.4).
        """
        assert term >= self.term, "the term never falls"
        assert leader_id != self.id
        if self.role is Role.LEADER:
            self._stop_leading()
        if term > self.term:
            self.term = term
            self.vote = NOBODY
            # Answers from an earlier term must not be sent any more. Before the next batch is durable,
            # this term's leader may have truncated entries that such an answer acknowledges.
            self.to_send_after_persist.clear()
        if leader_id is not None or self.role is not self.passive_role:
            self.restart_election_timer()
        if leader_id is not None:
            self.cancel_early_campaign()
            self.events.append(LeaderFound(leader_id, term))
        self.leader_id = leader_id
        self.verified_index = Index(0)
        self.votes_received.clear()
        self.set_role(self.passive_role)

    def _stop_leading(self) -> None:
        """Forget what only a leader knows. Its own clock becomes the last clock that it has heard."""
        assert self.heard_clock_term <= self.term
        self.note_marks()
        self.heard_clock_term, self.heard_clock_ms = self.term, self.clock_ms
        self.led_until = self.now
        self.reads.lose()
        self.progress = {}
        self.voting_peers = []
        self.snapshots_wanted.clear()
        self.heartbeat_due = self.appends_due = self.lazy_appends_due = False
        self.eager_followers = frozenset()
        self.transferee = None
        if self.lease is not None:
            self.lease.end()

    def restart_election_timer(self) -> None:
        """Restart the election timer with a new random timeout, which is what prevents split votes (thesis
        3.4)."""
        ticks = self.config.election_ticks
        self.election_elapsed = 0
        self.election_timeout = self.rng.randrange(ticks, 2 * ticks)

    def cancel_early_campaign(self) -> None:
        """Cancel the early pre-vote, because there is a leader, or will be one."""
        self.plans_early_campaign = False
        self.early_campaign_ms = None
        self.early_votes = 0

    # --- the log and its configuration ------------------------------------------------------------

    def append(self, entry: Entry) -> None:
        """Append an entry to the log. A configuration takes effect at once (thesis 4.1)."""
        self.log.append(entry)
        if entry.kind is _BATCH:
            return
        if entry.kind is EntryKind.CONFIG:
            self.membership.put(Index(entry.first), configuration_of(entry))
            self.configuration_changed()
        elif entry.kind is EntryKind.SKIP:
            self.skips.put(entry)

    def truncate(self, first: Index) -> None:
        """Drop the log from `first` on, and go back to the configuration before."""
        self.log.truncate(first)
        self.membership.truncate(first)
        self.skips.truncate(first)
        self.configuration_changed()

    def configuration_changed(self) -> None:
        """Adapt the role and the peers to the configuration in effect.

        A leader that the configuration does not contain leads on until it is committed (thesis 4.2.2).
        """
        self.heard_of_removal = False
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
        if not self.is_voter and self.role is not Role.LEADER:
            self.update_role()

    def learn_of_removal(self) -> None:
        """Stop campaigning: the removal of this server is committed, although its own log does not show it
        yet."""
        self.heard_of_removal = True
        self._set_member_kind(MemberKind.NON_MEMBER)
        self.become_follower(self.term, None)

    @property
    def is_removed(self) -> bool:
        """Whether this server knows that it was removed from the cluster for good."""
        committed = self.membership.committed(self.log.commit_index)
        return self.heard_of_removal or f"{self.id}/{self.config.uuid}" in committed.removed

    def update_role(self) -> None:
        """Become a learner, or stop being one, as the configurations demand."""
        if (self.role is Role.LEARNER) != (self.passive_role is Role.LEARNER):
            self.set_role(self.passive_role)

    def update_peers(self) -> None:
        """Keep a Progress for every other member, and the existing ones as they are."""
        configuration = self.membership.configuration
        members = sorted(configuration.voters + configuration.learners, key=lambda each: each.id)
        self.progress = {
            member.id: self.progress_of(member) for member in members if member.id != self.id
        }
        self.voting_peers = [self.progress[id] for id in self.membership.voter_ids if id != self.id]

    def progress_of(self, member: Member) -> Progress:
        """Return the member's Progress, which is a new one if the member replaces another server with the
        same id."""
        known = self.progress.get(member.id)
        if known is not None and known.uuid == member.uuid:
            return known
        window = Window(self.config.inflight_bytes_max, self.config.inflight_messages_max)
        next_index = Index(self.log.last_index + 1)
        return Progress(member.id, next_index, self.now, window, member.uuid)
