"""`Node`: runs the turn that connects the Raft core, the state machine and the clients.

Pure. The package docstring describes how to drive a node. In each turn, `Node.start_turn` has the `Leader`
propose the submitted commands, or the `Forwarder` send them to the leader. `Node.advance` then applies the
committed entries, which produces the clients' results.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from typing import Final, NamedTuple, TypeAlias, final

from resplock import levels, limits
from resplock.errors import CommandError
from resplock.node.admin_requests import AdminRequest
from resplock.node.admission import Admission
from resplock.node.backlog import RULES_CHANGED, Backlog, unchanged
from resplock.node.batches import Batch, Client, Replies
from resplock.node.disconnects import Disconnects
from resplock.node.failure_detector import FailureDetector
from resplock.node.forwarder import Forwarder
from resplock.node.leader import Leader
from resplock.node.log_retention import LogRetention
from resplock.node.membership import PendingRequest
from resplock.node.messages import (
    AclOutdated,
    CheckVerdict,
    DigestReply,
    DigestRequest,
    ForwardAdminRequest,
    ForwardCommands,
    ForwardQueries,
    NodeMessage,
    NotProposed,
    Results,
    ResyncCancel,
    ResyncRequest,
    unpack,
)
from resplock.node.peers import PeerLinks
from resplock.node.pending_user_changes import latest_users
from resplock.node.pipeline import Pipeline
from resplock.node.proposal_counters import ProposalCounters
from resplock.node.reads import Reads
from resplock.node.recovery.apply_barriers import ApplyBarriers
from resplock.node.recovery.consistency_check import ConsistencyChecker
from resplock.node.recovery.poison_entries import PoisonEntrySkipper
from resplock.node.recovery.replay import (
    StateRebuild,
    failing_commands,
    operations_in,
    record_skips,
)
from resplock.node.recovery.resync import ResyncScheduler
from resplock.node.recovery.state_hasher import StateHasher
from resplock.node.recovery.state_health import StateHealth
from resplock.node.recovery.taint import SnapshotTaint, find_taint
from resplock.node.settings import NodeSettings
from resplock.node.upgrade import Upgrade
from resplock.node.waiters import Waiters
from resplock.operations import (
    Acquire,
    AcquireAll,
    ClientId,
    ExpireOverdue,
    Granted,
    InDoubt,
    Loading,
    LockEvent,
    NoLeader,
    Operation,
    PublishedMessage,
    Query,
    RecordOrigins,
    Result,
    RevokeUndelivered,
    decode_batch_with_senders,
)
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    Member,
    SkippedRange,
    SnapshotMeta,
    configuration_of,
)
from resplock.raft.messages import AppendReply, Heartbeat, HeartbeatReply, Message
from resplock.raft.ready import Ready
from resplock.state.grants import names_of
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.state.users import Users
from resplock.types import Index, NodeId, TimestampMs

_ACK_TYPES = (AppendReply, HeartbeatReply)


class NotReadyReason(NamedTuple):
    """A reason why a node must not serve clients, regardless of its Raft state."""

    state: str
    """The node state to report, as one word; see `resplock.server.health`."""
    message: str
    advice: str


def _never() -> bool:
    return False


class _LongEntry(NamedTuple):
    """An expensive entry that is applied incrementally, possibly over several turns."""

    batch: Batch | None
    operations: Sequence[Operation]
    skipped: Sequence[int]
    pieces: Generator[None, None, Sequence[Result]]


_BATCH: Final = EntryKind.BATCH  # cached: the enum lookup is slow on the hot path
_Applied: TypeAlias = tuple[Batch | None, Sequence[Operation], Sequence[Result]]
"""An applied entry: its batch if this node proposed it, its operations, and their outcomes. A plain tuple,
because one is created per entry and a named tuple is slower.
"""
_NO_COMMANDS: _Applied = (None, (), ())
_SKIPPED_ERROR = CommandError(
    "the command had no effect: it caused an internal error on every node, so it was skipped"
)


class _TaintedStateError(Exception):
    """This node has applied a command that a committed SKIP entry leaves out."""


@final
class Node:
    """One node of a cluster. The package docstring describes how to drive it."""

    def __init__(
        self,
        core: RaftCore,
        table: LockTable,
        settings: NodeSettings,
        snapshot: SnapshotMeta,
        incarnation: int,
    ) -> None:
        """Create a node from its state as of `snapshot`, which is also where the core's log starts.

        incarnation: a nonzero number that is unique among all past and future processes of this node.
        """
        self.core = core
        self.table = table
        self.settings = settings
        self.snapshot = snapshot
        self._snapshot_bytes = 0
        self._logged_bytes = 0
        """The payload bytes applied since the last snapshot was started."""
        self.incarnation = incarnation
        self.not_ready_reason: NotReadyReason | None = None
        """While this is set, the node as leader proposes no commands, and rejects them with this reason."""
        self._is_caught_up = False
        self._committed_at_start = 0
        """The first reliable commit index that a leader reported after startup; 0 until then."""
        self.applied_term = snapshot.term
        self.applied_configuration: Configuration = core.membership.history[0][1]
        self._now_ms = 0
        self._applied_at_ms = 0
        """The local time at which an entry was last applied."""
        self._next_tick_ms: int | None = None
        self._is_preparing = False
        """Whether very many deadlines are near, so that each tick sorts some of them in advance."""
        self._turn_start_index = core.applied_index
        self._is_late = False
        self._unavailable_since_ms: int | None = None
        self.replies: Replies = []
        self._events: list[LockEvent | PublishedMessage] = []
        self._installing: list[tuple[SnapshotMeta, LockTable]] = []
        self._resync_snapshot: tuple[SnapshotMeta, LockTable] | None = None
        """A received snapshot that replaces the local state in the next turn."""
        self._resynced_from: SnapshotMeta | None = None
        self._long_entry: _LongEntry | None = None
        """The next entry, if it is partially applied."""
        self._state_rebuild: StateRebuild | None = None
        self._snapshot_taint = SnapshotTaint(core)
        self._snapshot_taint.on_loaded(table, snapshot.index)
        self.upgrade = Upgrade(core, settings.newest_level, settings.upgrade_after_ms)
        self._failure_detector = FailureDetector(core.id, incarnation)
        self._disconnects = Disconnects()
        timeout_ms = 2 * settings.election_timeout_ms
        self.waiters = Waiters(
            core, incarnation, table, timeout_ms, self._disconnects, self.replies
        )
        self.pipeline = Pipeline(self.replies, self.waiters)
        self.backlog = Backlog(core, self.pipeline, settings.retry_safe_prefix, self._disconnects)
        self._reads = Reads()
        self._peers = PeerLinks(core)
        self._retention = LogRetention(core)
        self._barriers = ApplyBarriers()
        self.state_health = StateHealth(
            core, self._peers, self._barriers, self.pipeline, self.waiters, self._reads
        )
        self.state_hasher = StateHasher(core, table, self._barriers, self.state_health)
        self.consistency_checker = ConsistencyChecker(
            core,
            self._peers,
            self.state_hasher,
            settings.consistency_check_interval_ms,
            self.replies,
        )
        self._resync_scheduler = ResyncScheduler(
            core, self._peers, self.consistency_checker, self._barriers, self.state_health
        )
        self.skipper = PoisonEntrySkipper(
            core, self._peers, self.state_health, self.upgrade, self.replies
        )
        admission = Admission(core, self.upgrade, lambda: self.is_log_caught_up)
        self._leader = Leader(
            core,
            table,
            self._peers,
            self.backlog,
            self._reads,
            admission,
            self.upgrade,
            self._failure_detector,
            self.consistency_checker,
            self._resync_scheduler,
            self.skipper,
            self._barriers,
            self.replies,
        )
        self._forwarder = Forwarder(
            core,
            table,
            settings,
            self._peers,
            self.backlog,
            self._reads,
            admission,
            self._disconnects,
            self.replies,
        )

    def bootstrap(self, configuration: Configuration) -> None:
        """Join a new cluster at bootstrap; see `RaftCore.bootstrap`."""
        self.core.bootstrap(configuration)
        self.applied_configuration = configuration
        self.upgrade.skip_delay()

    # --- client requests -------------------------------------------------------------------------

    def submit(self, client: Client | None, operations: Sequence[Operation]) -> None:
        """Submit one client's operations for the next entry. `take_replies` returns their results.

        The operations stay in one entry. There may be at most `limits.PIPELINE_DEPTH_MAX` of them.
        """
        self.backlog.batch.add(client, operations)

    def submit_one(self, client_share: tuple[Client | None, int], operation: Operation) -> None:
        """Submit one operation, as a faster form of `submit`. `client_share` is the tuple (client, 1)."""
        batch = self.backlog.batch
        batch.operations.append(operation)
        batch.clients.append(client_share)

    def submit_waiting(self, client: Client, operation: Operation) -> None:
        """Submit an operation that may block.

        The operation must carry the client's `client_id`, and the client must submit nothing else until it
        has the result.
        """
        self.backlog.batch.add(client, [operation])
        self.backlog.batch.may_block = True

    def client_id(self, serial: int) -> ClientId:
        """Return the cluster-wide ID of a local client. A `serial` must never be reused."""
        return ClientId(self.core.id, self.incarnation, serial)

    def disconnect(self, id: ClientId) -> None:
        """End a client's waits and ONCLOSE holds, because its connection has closed.

        Must be called once for each client whose ID was used in an operation.
        """
        self._disconnects.add(id)
        self.waiters.on_disconnect(id)
        self._submit_disconnects()

    def release_undelivered(self, acquire: Acquire | AcquireAll, granted: Granted) -> None:
        """Release a grant from `take_replies` that could not be delivered to the waiting client."""
        self._disconnects.add_undelivered(
            RevokeUndelivered(names_of(acquire), acquire.owner, granted.version, acquire.request)
        )

    def return_item(self, ticket: int) -> None:
        """Put a popped item from `take_replies` back into its key, because it could not be delivered."""
        self._disconnects.return_item(ticket)

    def submit_query(self, client: Client, query: Query) -> None:
        """Submit a query. `take_replies` returns its result."""
        self._reads.queued.append((client, query))

    def query_stale(self, query: Query) -> Result:
        """Evaluate a query on the local state, which may be stale (READONLY)."""
        if self.not_ready_reason is not None:
            return NoLeader(self.not_ready_reason.message)
        if self.core.is_degraded:
            return NoLeader(self.state_health.reason)
        return (
            Loading() if self.is_loading else self._reads.evaluate(self.table, query, self.clock_ms)
        )

    def submit_admin(self, client: Client, request: AdminRequest) -> None:
        """Submit an operator request. `take_replies` returns its result."""
        self.backlog.requests.append(PendingRequest(client, request))

    # --- peers -----------------------------------------------------------------------------------

    def step(self, message: Message) -> None:
        """Handle a Raft message from a peer.

        An acknowledgment counts only if the sender's UUID matches the configuration. A server whose data
        directory was wiped keeps its ID, but has lost the entries that it acknowledged.
        """
        if type(message) in _ACK_TYPES and self._peers.has_uuid_mismatch(message.from_id):
            return
        self.core.step(message)
        if not self._committed_at_start and isinstance(message, Heartbeat):
            self._record_startup_commit(message)

    def _record_startup_commit(self, message: Heartbeat) -> None:
        """Record the commit index that this node must reach after startup, if the leader knows it.

        A new leader does not know the full commit index until it has committed an entry of its own term.
        """
        if (message.from_id, message.term) == (self.core.leader_id, self.core.term):
            if message.commit_term == message.term:
                self._committed_at_start = message.commit_index

    @property
    def is_caught_up(self) -> bool:
        """Whether this node has applied everything that was committed when it started. Once true, it stays
        true.
        """
        if not self._is_caught_up:
            core = self.core
            if core.is_leader:
                self._is_caught_up = core.has_applied_committed
            else:
                self._is_caught_up = 0 < self._committed_at_start <= core.applied_index
        return self._is_caught_up

    @property
    def is_log_caught_up(self) -> bool:
        """Whether this node's log has everything that was committed when it started, applied or not."""
        core = self.core
        if core.is_leader:
            return core.term_start <= core.commit_index
        return 0 < self._committed_at_start <= core.commit_index

    def link_up(
        self, peer: NodeId, incarnation: int, level: int = levels.FIRST, release: str = ""
    ) -> None:
        """Start using a new link to a peer.

        incarnation: identifies the peer's current process.
        level: the newest feature level that the peer supports.
        release: the peer's version; empty for 0.3.0 and older.
        """
        self.link_down(peer)
        previous = self._peers.connect(peer, incarnation, level, release)
        self.upgrade.on_link_up(peer, level, release)
        if previous != incarnation:
            self._failure_detector.on_restart(peer, previous)
            self.consistency_checker.schedule_soon(self._now_ms)
        self.core.report_link_up(peer, previous == incarnation)
        self._forwarder.link_up(peer)

    def link_down(self, peer: NodeId) -> None:
        """Stop using a broken link. The outcome of its outstanding requests is unknown."""
        if self._peers.disconnect(peer):
            self.upgrade.on_link_down(peer)
            self.core.report_link_down(peer)
            self._forwarder.link_down(peer)

    def member_seen(self, member: Member) -> None:
        """Record the identity that a server presented in a handshake. Call this before `link_up`."""
        self._peers.identify(member)
        self._leader.membership_manager.on_member_seen(member)

    def receive(self, peer: NodeId, message: NodeMessage) -> None:
        """Handle a non-Raft message from a peer. It is ignored if the link is down."""
        link = self._peers.links.get(peer)
        if link is None:
            return
        match message:
            case Results(serial, packed):
                self._forwarder.on_results(serial, unpack(packed))
            case NotProposed(serial):
                self._forwarder.on_not_proposed(serial)
            case AclOutdated(serial, acl_index):
                self._forwarder.on_acl_outdated(serial, acl_index)
            case ForwardCommands() | ForwardQueries() | ForwardAdminRequest():
                self._leader.on_forwarded_request(link, message)
            case DigestRequest():
                self.state_hasher.on_request(message, link.send)
            case DigestReply():
                self.consistency_checker.on_digest(peer, message)
            case CheckVerdict():
                self.state_health.on_verdict(link, message)
            case ResyncRequest():
                self.skipper.on_failure_report(link, message)
                self._resync_scheduler.on_resync_request(peer, message)
            case ResyncCancel():
                self.skipper.on_member_recovered(peer)
                self._resync_scheduler.on_member_recovered(peer)

    def on_acl_change(
        self,
        rules_changed_at: Callable[[Client], int],
        apply_current_rules: Callable[[Client, Operation], Operation] = unchanged,
    ) -> None:
        """Reject the queued commands and queries that were checked against outdated ACL rules.

        Call this after a user change is applied, and before the next `start_turn`.

        rules_changed_at: returns the log index of the last change to a client's permissions, or of an earlier
        change if all its submitted commands are still permitted.
        by_present_rules: returns a client's operation, adjusted to the current rules.
        """
        before = self.backlog.acl_index
        acl_index = self.table.users.changed_at
        self.backlog.on_acl_change(rules_changed_at, apply_current_rules, acl_index)
        self._forwarder.requeue_queries()
        self._leader.reject_outdated_queries(acl_index)
        for client in self._reads.withdraw(lambda client: rules_changed_at(client) > before):
            self.replies.append((client, [CommandError(RULES_CHANGED.reason, "BUSY")]))

    def take_query_errors(self) -> list[Exception]:
        """Return the internal errors that queries have raised since the last call, for logging."""
        errors = self._reads.errors
        if errors:
            self._reads.errors = []
        return errors

    def take_messages(self) -> list[tuple[NodeId, NodeMessage]]:
        """Return the messages to send to peers, in order. Call this after delivering the results."""
        return self._peers.take_messages()

    # --- the turn --------------------------------------------------------------------------------

    def tick(self, now_ms: int) -> None:
        """Advance timers. Calls may be irregular; a long gap counts as a single Raft tick.

        A node whose event loop has stalled must read its pending messages before it may conclude that the
        leader is silent.
        """
        if self._next_tick_ms is None:
            self._next_tick_ms = now_ms + self.settings.tick_ms
        if now_ms >= self._next_tick_ms:
            self.core.tick()
            self._leader.membership_manager.is_due = True
            self._next_tick_ms = max(
                self._next_tick_ms + self.settings.tick_ms, now_ms + self.settings.tick_ms // 2
            )
        self._forwarder.resolve_stale(now_ms)
        self._forwarder.time_out_requests(now_ms)
        self.reject_if_unavailable(now_ms)
        self._disconnects.tick(now_ms)
        self.waiters.tick(now_ms, self.pipeline.serial)
        core = self.core
        clock_ms = core.clock_ms if core.is_leader else core.leader_clock_ms
        self._is_preparing = self.state_health.is_intact and self.table.prepare_timers(clock_ms)
        self.state_health.tick(now_ms)
        if core.skips and self._has_outdated_taint:
            self._resync_scheduler.needs_snapshot = True
        self._resync_scheduler.serve_requests(now_ms, self.snapshot.index)
        if core.is_leader:
            self.skipper.tick(now_ms)
        if core.is_leader and core.is_degraded:
            self.consistency_checker.fail_requests(self.state_health.reason)
            self._yield_leadership(now_ms)
        elif core.is_leader and not self.is_loading:
            self._leader.expire_failed_nodes(now_ms)
            self.consistency_checker.tick(now_ms, clock_ms)
            self._resync_scheduler.tick(now_ms, clock_ms)

    def _yield_leadership(self, now_ms: int) -> None:
        """Transfer leadership, because this node's state is unusable.

        After an apply error, first give the other members two ticks to report whether they fail too.
        """
        failure, failed_ms = self.state_health.failure, now_ms - self.state_health.failed_ms
        if failure is None or failed_ms >= 2 * self.settings.tick_ms:
            self._resync_scheduler.transfer_leadership(now_ms)
        if failure is not None and failed_ms >= limits.FORWARD_TIMEOUT_MS:
            self.pipeline.mark_in_doubt()
            # The dropped batches can no longer be inspected for user changes.
            self.backlog.acl_barrier = self.core.last_index
        if self.state_health.taint_reason and not self.core.is_transferring:
            # A stuck node accepts no transfer, but is elected once there is no leader. It has a correct state
            # and can skip its command; this node can neither skip for it nor send it a snapshot.
            if self.skipper.has_stuck_successor:
                self.core.step_down()

    def start_turn(self, now_ms: int, unix_ms: int) -> None:
        """Start a turn: propose the submitted requests, or forward them to the leader."""
        self._now_ms = self.waiters.now_ms = now_ms
        self._turn_start_index = self.core.applied_index
        self._is_late = False
        self._watch_leadership(now_ms)
        self.backlog.requeue_returned()
        self._submit_disconnects()
        replacement = self._resync_snapshot
        if replacement is not None:
            self._resync(*replacement)
        if self.core.is_degraded:
            self._check_stuck_state()
            self.state_health.resume_if_skipped()
        leader = self._leader
        if not self.core.is_leader:
            self._forwarder.flush()
            return
        stamp_ms = self.core.clock_ms = leader.clock.read(now_ms)
        leader.process_admin_requests(now_ms)
        if self.is_loading or self.not_ready_reason is not None or self.core.is_degraded:
            self.backlog.enforce_limit()
        elif replacement is None:  # new state may have other users: `on_acl_change` must run first
            leader.propose_backlog(stamp_ms, unix_ms)

    def _watch_leadership(self, now_ms: int) -> None:
        """Take over or give up the leader's role if the core's role or term has changed."""
        leader = self._leader
        term = self.core.term if self.core.is_leader else 0
        if term == leader.clock.term:
            return
        if leader.clock.term:
            leader.step_down()
        if term:
            self._forwarder.requeue_idempotent()
            leader.on_elected(now_ms)

    def _submit_disconnects(self) -> None:
        """Submit the cleanup for disconnected clients, after those clients' own commands."""
        if self._disconnects.is_due:
            self.submit(self._disconnects, self._disconnects.take())

    def has_ready(self) -> bool:
        """Return whether `ready` has any work to return."""
        return self.core.has_ready()

    def ready(self) -> Ready:
        """Return the pending work, which must be done in the order of the fields of `Ready`."""
        ready = self.core.ready()
        self._leader.announced_index = self.core.commit_index
        return ready

    def advance(self, ready: Ready, is_late: Callable[[], bool] = _never) -> None:
        """Apply the committed entries of `ready`. Its writes must be durable and its messages sent.

        is_late: called between entries, and after each piece of an expensive entry. Once it returns True, the
        rest is left for the next turn. An entry's size does not predict how long it takes to apply.
        """
        if ready.installed is not None:
            self.install(ready.installed)
        applied = 0
        for entry in ready.committed:
            is_complete = self.apply(entry, is_late)
            applied += is_complete
            if not is_complete or (entry.last < self.core.commit_index and is_late()):
                self._is_late = True
            if self._is_late or self.core.is_suspended:
                break
        self.core.advance(applied)
        if applied:
            self._applied_at_ms = self._now_ms
        for read in ready.reads:
            if read.index > self.core.applied_index:
                break  # this read depends on an entry that was left for the next turn
            self.pipeline.on_read_confirmed(read.read_id)
            names = self._reads.finish(read, self.table, self.clock_ms, self.replies)
            if names is not None:
                self.submit(None, [ExpireOverdue(tuple(names))])
        if ready.reads_lost:
            self._reads.requeue(ready.reads_lost)

    def take_replies(self) -> Replies:
        """Return the results produced since the last call, in order. Skip those for a client of None."""
        replies = self.replies[:]
        self.replies.clear()
        return replies

    @property
    def keeps_events(self) -> bool:
        """Whether events are collected for `take_events`. It may be set at any time."""
        return self.table.collects_events

    @keeps_events.setter
    def keeps_events(self, keeps: bool) -> None:
        self.table.collects_events = keeps

    def take_events(self) -> list[LockEvent | PublishedMessage]:
        """Return the events of the entries applied since the last call, in log order.

        Entries that this node received only as part of a snapshot produce no events.
        """
        events, self._events = self._events, []
        return events

    @property
    def has_long_entry(self) -> bool:
        """Whether the next entry is partially applied, with the rest left for later turns."""
        return self._long_entry is not None

    @property
    def is_apply_budget_spent(self) -> bool:
        """Whether this turn must end even if more is ready, to serve heartbeats, elections and clients.

        `has_pending_work` then requests another turn for the rest.
        """
        applied = self.core.applied_index - self._turn_start_index
        return self._is_late or applied >= limits.APPLIED_PER_TURN

    @property
    def has_pending_work(self) -> bool:
        """Whether another turn should run immediately."""
        if self.pipeline.returned or self._disconnects.is_due or self.is_apply_budget_spent:
            return True
        backlog = self.backlog
        if backlog.batch.clients and backlog.can_dispatch() and self._can_serve:
            return not (self.core.is_leader and self._leader.should_delay_batch())
        return bool(self._reads.queued) and not self.core.is_leader and self._can_serve

    @property
    def is_batching(self) -> bool:
        """Whether commands are accumulating only until the clock advances, so that the runtime must schedule
        a turn even if no event arrives.
        """
        leader = self._leader
        return leader.commits_slowly and self.core.is_leader and bool(self.backlog.batch.clients)

    def max_idle_ms(self, now_ms: int) -> int:
        """Return how long the runtime may go without calling `tick` if no request arrives.

        Return 0 while any request is outstanding.
        """
        core, forwarder = self.core, self._forwarder
        if (
            core.has_unsynced
            or core.is_degraded
            or self._is_preparing
            or self.pipeline
            or self.backlog.batch.clients
            or len(self.waiters)
            or len(self._disconnects)
            or self._reads.has_pending
            or self.backlog.requests
            or forwarder.queries
            or forwarder.requests
        ):
            return 0
        idle_ms = limits.IDLE_SLEEP_MS_MAX
        is_standalone = core.is_sole_voter and not core.configuration.learners
        if self._next_tick_ms is not None and not is_standalone:
            idle_ms = min(idle_ms, self._next_tick_ms - now_ms)
        if core.is_leader and (end_ms := self.table.next_expiry_ms):
            idle_ms = min(idle_ms, end_ms - self._leader.clock.read(now_ms))
        return max(idle_ms, 0)

    # --- applying entries ------------------------------------------------------------------------

    def apply(self, entry: Entry, is_late: Callable[[], bool]) -> bool:
        """Apply a committed entry, and queue the results for its local and forwarded commands.

        Return False if the entry is not fully applied. The next call must then pass the same entry.
        """
        batch = self.pipeline.take(entry) if self.pipeline and self._long_entry is None else None
        try:
            applied = self._apply_to_table(entry, batch, is_late)
        except Exception as error:  # noqa: BLE001 - the error may be specific to this node: see `state_health`
            self._on_apply_error(entry, error)
            return False
        if applied is None:
            return False
        if self.state_health.unapplied_from:
            self.state_health.on_applied(entry)
        if entry.kind is not _BATCH:
            self._after_internal_entry(entry)
        elif self.pipeline:
            self._route_outcomes(applied)
        if ends := self.table.take_ended_waits():
            if self.waiters.on_waits_ended(ends, self._last_pending_serial):
                self.core.announce_commit()
        if self.table.collects_events:
            self._events += self.table.take_events()
        if self._reads.has_deferred:
            self._reads.finish_deferred(self.table, self.clock_ms, self.replies)
        self.applied_term = entry.term
        self._logged_bytes += len(entry.payload)
        if entry.stamp_ms >= self._barriers.next_ms:
            self._barriers.run_due(entry.stamp_ms, entry.last)
            self._is_late = self._is_late or self._resync_scheduler.needs_snapshot
        return True

    @property
    def _last_pending_serial(self) -> int:
        """The serial number of the last message to the leader; 0 if no batch awaits a reply."""
        return self._forwarder.last_serial if self.pipeline.serial else 0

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
                raise _TaintedStateError(
                    f"it has applied the skipped command at log index {taint.first}"
                )
            if self._long_entry is None:
                skipped = self.core.skips.offsets_in(entry, self.core.commit_index)
                record_skips(self.table, entry, skipped)
        if entry.kind is not _BATCH:
            self._apply_internal(entry)
            return _NO_COMMANDS
        if self._long_entry is not None:
            return self._apply_pieces(self._long_entry, is_late)
        operations: Sequence[Operation]
        if skipped:
            operations, senders = operations_in(entry, skipped)
        elif batch is None:
            operations, senders = decode_batch_with_senders(entry.payload)
        else:
            operations, senders = batch.logged, batch.senders
        if self.table.is_expensive(operations):
            pieces = self.table.apply_incrementally(
                entry.first, entry.stamp_ms, operations, senders
            )
            self._long_entry = _LongEntry(batch, operations, skipped, pieces)
            return self._apply_pieces(self._long_entry, is_late)
        outcomes: Sequence[Result] = self.table.apply(
            entry.first, entry.stamp_ms, operations, senders
        )
        if skipped:
            outcomes = _with_skip_errors(outcomes, skipped)
        return batch, operations, outcomes

    def _on_apply_error(self, entry: Entry, error: Exception) -> None:
        """Stop applying entries after an internal error. The state may be partially modified."""
        skipped = failing_commands(error, entry, self.table)
        if isinstance(error, _TaintedStateError):
            skipped = self._taint_before(entry)
        self._long_entry = None
        self.state_hasher.abort()
        skipped_count = len(self.core.skips.offsets_in(entry, self.core.commit_index))
        self.state_health.on_apply_error(entry, skipped, skipped_count, error)
        self._check_stuck_state()

    def _route_outcomes(self, applied: _Applied) -> None:
        """Pass the outcomes of an applied entry to the batches that await them."""
        batch, operations, outcomes = applied
        if self.core.is_degraded:  # the outcomes may be wrong
            if batch is not None:
                batch.results = batch.fill_results(InDoubt())
                self.pipeline.flush_resolved()
        elif batch is not None:
            self._leader.record_commit_latency(self.table.clock_ms)
            self.pipeline.on_applied(batch, batch.merge_rejections(outcomes))
        elif isinstance(origins := operations[-1], RecordOrigins):
            for origin in origins.origins:
                if (origin.node, origin.incarnation) == (self.core.id, self.incarnation):
                    self.pipeline.on_origin_applied(origin, outcomes)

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

    def _apply_internal(self, entry: Entry) -> None:
        """Apply an entry without commands: a configuration, a clock, a skip, or a term's first entry."""
        self.table.apply(entry.first, entry.stamp_ms, ())
        if entry.kind is EntryKind.CONFIG:
            self.table.raise_level(configuration_of(entry).level)

    def _after_internal_entry(self, entry: Entry) -> None:
        """Update the node after an entry without commands has been applied."""
        if entry.kind is EntryKind.CONFIG:
            self.applied_configuration = configuration_of(entry)
            self._leader.membership_manager.is_due = True
        elif entry.kind is EntryKind.CLOCK:
            self._leader.on_clock_applied()

    # --- tainted state: see `taint` --------------------------------------------------------------

    def _taint_before(self, entry: Entry) -> SkippedRange | None:
        """Return commands that the state contains although a committed entry skips them, or None.

        entry: the next one to apply. If it is partially applied, its own commands count too.
        """
        index = entry.first - 1 if self._long_entry is None else entry.last
        return self.core.skips.find_applied(index, self.table.skipped, self.core.commit_index)

    def _is_table_tainted(self, end: int) -> bool:
        """Return whether the state contains a command that an entry up to `end` skips. Valid only between
        entries.
        """
        core = self.core
        return core.skips.find_applied(core.applied_index, self.table.skipped, end) is not None

    def _check_stuck_state(self) -> None:
        """Discard the state of a stuck node if it is tainted, and resync if the snapshot is tainted too."""
        state_health, commit_index = self.state_health, self.core.commit_index
        if (
            state_health.failure is None
            or state_health.taint_reason
            or self._state_rebuild is not None
        ):
            return
        if self._is_table_tainted(commit_index):
            state_health.is_intact = False
        if (
            not state_health.is_intact
            and (taint := self._snapshot_taint.find(commit_index)) is not None
        ):
            state_health.require_resync(taint)

    @property
    def _has_outdated_taint(self) -> bool:
        """Whether the snapshot is tainted but the state is not, so that a new snapshot should replace it.

        This happens if a snapshot was still being written when the state was rebuilt from the previous one.
        """
        core = self.core
        if self._snapshot_taint.find(core.commit_index) is None:
            return False
        return self.is_between_entries and core.applied_index > self.snapshot.index

    @property
    def may_send_snapshot(self) -> bool:
        """Whether this node's newest snapshot may be sent to peers."""
        if not self.state_health.has_valid_state:
            return False
        return self._snapshot_taint.find(self.core.last_index) is None

    # --- snapshots -------------------------------------------------------------------------------

    @property
    def snapshot_due(self) -> bool:
        """Whether a snapshot should be taken: a resync needs one, or enough was applied since the last.

        The thresholds scale with the size of the state, so that snapshots never cost more than the commands
        did. The default command threshold is ignored while a long log is replayed at startup, because a
        snapshot would delay the replay.
        """
        if self.core.is_suspended and not self.state_health.has_valid_state:
            return False
        if self._resync_scheduler.needs_snapshot:
            return True
        if self._logged_bytes >= self._snapshot_every_bytes:
            return True
        applied = self.core.applied_index - self.snapshot.index
        if self.settings.snapshot_entries:
            return applied >= self.settings.snapshot_entries
        if applied < limits.SNAPSHOT_COMMANDS_MIN or self.is_loading:
            return False
        return applied >= self.table.record_count

    @property
    def _snapshot_every_bytes(self) -> int:
        return max(limits.SNAPSHOT_LOG_BYTES_MIN, self._snapshot_bytes)

    @property
    def is_between_entries(self) -> bool:
        """Whether the state matches `applied_index` and is not tainted, so that a snapshot can start."""
        if self.core.is_suspended and not self.state_health.has_valid_state:
            return False
        return self._long_entry is None and not self._is_table_tainted(self.core.last_index)

    def start_snapshot(self) -> tuple[SnapshotMeta, TableSnapshot]:
        """Freeze the current state for a snapshot. Call `snapshot_taken` once the snapshot is durable."""
        assert self.is_between_entries, "cannot take a snapshot in the middle of an entry"
        meta = SnapshotMeta(
            self.core.applied_index,
            self.applied_term,
            self.table.clock_ms,
            self.applied_configuration,
        )
        self._retention.on_snapshot_started(meta.index, self._logged_bytes)
        self._logged_bytes = 0
        self._resync_scheduler.needs_snapshot = False
        self._snapshot_taint.on_snapshot_started(self.table)
        return meta, TableSnapshot(self.table)

    @property
    def compactable_index(self) -> Index:
        """The index up to which the log may be compacted once a newer snapshot is durable.

        Entries after the current snapshot are kept, so the state is recoverable if the new file is corrupt.
        """
        return self._retention.compactable_index(self.snapshot.index, self._snapshot_every_bytes)

    def snapshot_taken(self, meta: SnapshotMeta, length: int) -> None:
        """Record that a snapshot of `length` bytes is durable, and report the compaction to the core."""
        if meta.index > self.snapshot.index:
            self.snapshot = meta
            self._snapshot_bytes = length
            self._snapshot_taint.on_snapshot_taken(meta.index)
            self.core.compact(meta)

    def snapshot_received(self, meta: SnapshotMeta, table: LockTable) -> bool:
        """Accept a verified, durable snapshot from a peer. Return False if it is no longer needed.

        The next `Ready` normally lists it as `installed`. If the log already covers the snapshot but this
        node awaits a resync, the next turn replaces only the state, and `take_resynced_snapshot` reports
        that.
        """
        if self.core.install_snapshot(meta):
            self._installing.append((meta, table))
            return True
        if not self.state_health.can_resync_from(meta):
            self.state_health.on_snapshot_rejected()
            return False
        self._resync_snapshot = meta, table
        return True

    def wants_snapshot(self, meta: SnapshotMeta) -> bool:
        """Return whether this node needs the snapshot that a peer offers."""
        return meta.index > self.core.commit_index or self.state_health.needs_snapshot(meta)

    def start_snapshot_send(self, id: NodeId) -> SnapshotMeta:
        """Return the snapshot to send to a member. Call `snapshot_sent` when the transfer ends."""
        self._retention.on_transfer_started(id, self.snapshot.index)
        return self.snapshot

    def snapshot_sent(self, id: NodeId, index: Index, ok: bool) -> None:
        """Record that a snapshot transfer to a member has succeeded or failed."""
        self._retention.on_transfer_ended(id)
        self.core.report_snapshot(id, index, ok)
        if ok:
            self._resync_scheduler.on_snapshot_sent(id)

    def take_resync_recipients(self) -> list[NodeId]:
        """Return the members that need the newest snapshot for a resync."""
        return self._resync_scheduler.take_recipients()

    def take_resynced_snapshot(self) -> SnapshotMeta | None:
        """Return the snapshot from which this node has resynced since the last call, or None.

        The node must restart from that file. Older snapshots contain the discarded state and must be deleted.
        """
        replaced, self._resynced_from = self._resynced_from, None
        return replaced

    def _resync(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Resync: replace the state with a received snapshot, and resume after it. The log is kept."""
        self._resync_snapshot = None
        core = self.core
        taint = find_taint(table, meta.index, core.skips, core.last_index)
        if core.is_suspended and taint is None and core.resume_applying(meta):
            self._load_peer_state(meta, table)
            self._resynced_from = meta
        else:
            self.state_health.on_snapshot_rejected()

    def install(self, meta: SnapshotMeta) -> None:
        """Replace the state with a received snapshot, after which the log now starts."""
        while self._installing[0][0] != meta:
            del self._installing[0]
        self._load_peer_state(*self._installing.pop(0))

    def _load_peer_state(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Switch to a peer's state machine, which is as of `meta`."""
        self._long_entry = None
        if self._state_rebuild is not None:
            self._state_rebuild.is_obsolete = True
            self._state_rebuild = None
        self.snapshot = meta
        self._snapshot_taint.on_loaded(table, meta.index)
        self.state_health.on_resynced()
        self._set_table(table)
        self._barriers.run_due(table.clock_ms, 0)
        self._logged_bytes = 0
        self.applied_term, self.applied_configuration = meta.term, meta.configuration
        if self.pipeline:
            self.pipeline.mark_in_doubt_through(self.core.applied_index)

    def _set_table(self, table: LockTable) -> None:
        table.collects_events = self.table.collects_events
        self.table = self.state_hasher.table = self._forwarder.table = table
        self._leader.set_table(table)
        self.waiters.set_table(table, self._last_pending_serial)

    # --- rebuilding after an apply error ---------------------------------------------------------

    @property
    def needs_rebuild(self) -> bool:
        """Whether an apply error has left the state partially modified, and a rebuild should start."""
        return (
            not self.state_health.is_intact
            and self._state_rebuild is None
            and not self.state_health.taint_reason
        )

    def start_rebuild(self, table: LockTable, index: int) -> StateRebuild:
        """Start rebuilding the state from `table`, which was loaded from the newest snapshot, at `index`.

        Call `StateRebuild.work` until it is complete, and then `rebuilt`.
        """
        self._snapshot_taint.on_reloaded(table, index)
        state_rebuild = StateRebuild(self.core, table, index)
        if self.needs_rebuild and index == self.snapshot.index:
            self._state_rebuild = state_rebuild
        else:
            # The snapshot was replaced, or found to be tainted, while it was being read.
            state_rebuild.is_obsolete = True
        return state_rebuild

    def finish_rebuild(self, state_rebuild: StateRebuild) -> bool:
        """Switch to the rebuilt state. Return False if it is obsolete; then check `needs_rebuild`."""
        if state_rebuild is not self._state_rebuild:
            return False
        self._set_table(state_rebuild.table)
        self.state_health.on_rebuilt()
        self._state_rebuild = None
        return True

    def abort_rebuild(self) -> None:
        """Abandon a failed rebuild, so that it is retried later."""
        self._state_rebuild = None

    # --- state -----------------------------------------------------------------------------------

    @property
    def clock_ms(self) -> TimestampMs:
        """The replicated clock: the current time on a leader, otherwise the last applied timestamp."""
        clock = self._leader.clock
        return clock.read(self._now_ms) if clock.term else self.table.clock_ms

    @property
    def script_time_offset_ms(self) -> int | None:
        """How far TIME in scripts is ahead of the local clock; None while TIME returns Unix time.

        A follower estimates the offset from the time at which it applied the last entry.
        """
        table, clock = self.table, self._leader.clock
        if table.script_clock is None:
            return None
        stamp_offset_ms = clock.read(0) if clock.term else table.clock_ms - self._applied_at_ms
        return stamp_offset_ms + table.time_offset_ms

    @property
    def proposals(self) -> ProposalCounters:
        """The counts of proposed and forwarded commands, by outcome."""
        return self.pipeline.counters

    @property
    def unresolved(self) -> int:
        """The number of proposed or forwarded commands that have no result yet."""
        return self.pipeline.commands

    @property
    def resolved(self) -> int:
        """The number of proposed or forwarded commands that are resolved."""
        return self.proposals.added - self.unresolved

    @property
    def submitted(self) -> int:
        """The number of submissions that are neither proposed nor forwarded yet."""
        return len(self.backlog.batch.clients)

    @property
    def pending_disconnects(self) -> int:
        """The number of disconnects and item reports that are not yet known to be logged."""
        return len(self._disconnects)

    @property
    def is_loading(self) -> bool:
        """Whether more than `limits.APPLY_LAG_MAX` commands remain to be applied, as after a restart.

        A follower can still serve its clients meanwhile, by forwarding to the leader.
        """
        return self.core.apply_lag > limits.APPLY_LAG_MAX

    @property
    def has_no_leader(self) -> bool:
        """Whether no leader has been able to serve this node's clients for two election timeouts."""
        since_ms, timeout_ms = self._unavailable_since_ms, 2 * self.settings.election_timeout_ms
        return since_ms is not None and self._now_ms - since_ms >= timeout_ms

    def latest_users(self) -> Users:
        """Return the users as of the end of this node's log; see `pending_user_changes`."""
        return latest_users(self.core, self.table)

    @property
    def is_partitioned(self) -> bool:
        """Whether this node has been without a leader for so long that it may have been declared gone."""
        since_ms = self._unavailable_since_ms
        if since_ms is None or self.core.is_leader:
            return False
        return self._now_ms - since_ms >= limits.NODE_GONE_MS

    @property
    def _can_serve(self) -> bool:
        """Whether this node is a caught-up leader with usable state, or can forward to the leader."""
        if self.not_ready_reason is not None:
            return False
        if self.core.is_leader:
            return not self.is_loading and not self.core.is_degraded
        return self._forwarder.can_forward

    def reject_if_unavailable(self, now_ms: int) -> None:
        """Reject the queued requests once no leader has been available for two election timeouts."""
        if self._can_serve:
            self._unavailable_since_ms = None
            return
        if self._unavailable_since_ms is None:
            self._unavailable_since_ms = now_ms
        if now_ms - self._unavailable_since_ms < 2 * self.settings.election_timeout_ms:
            return
        reason = self._unavailable_error()
        self.backlog.reject_all(reason)
        self.replies.extend((client, [reason]) for client, _ in self._reads.queued)
        self._reads.queued = []
        if self.core.is_leader:
            return  # keep operator requests for the next turn: they may fix the problem
        for pending in self.backlog.requests:
            result = InDoubt() if pending.was_sent else reason
            self.replies.append((pending.client, [result]))
        self.backlog.requests = []

    def _unavailable_error(self) -> NoLeader | Loading:
        """Return the error for requests that no leader can serve.

        A server that is not a member never hears from a leader.
        """
        if self.not_ready_reason is not None:
            return NoLeader(self.not_ready_reason.message)
        if self.core.is_leader:
            return NoLeader(self.state_health.reason) if self.core.is_degraded else Loading()
        if self.core.is_removed:
            return NoLeader("this node was removed from the cluster")
        if not self.core.configuration.voters:
            return NoLeader(
                "this node is not a member of a cluster yet: it is waiting for RAFT.ADD"
            )
        return NoLeader()


def _with_skip_errors(outcomes: Sequence[Result], skipped: Sequence[int]) -> Sequence[Result]:
    """Return an entry's outcomes, with an error at each position in `skipped`."""
    return [
        _SKIPPED_ERROR if position in skipped else each for position, each in enumerate(outcomes)
    ]
