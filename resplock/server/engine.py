"""The engine: it schedules a node's turns and ticks on the event loop, and does their I/O.

I/O layer. Everything here runs on the event loop. Connections submit commands as they arrive. The first
command schedules a turn, which runs after all readable sockets have been read, and normally makes one log
entry, one synced write and one pass of replies. `resplock.node.turn` defines the order of its steps.

A sync runs in a thread, and turns continue meanwhile. Their entries share the next sync, which provides group
commit. Only a fast disk syncs on the event loop; `resplock.node.pacing` decides that.

An error that leaves the node's state partially updated exits the process. An error while sending to one
client or peer is logged and closes only that connection.
"""

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from time import monotonic_ns
from typing import Final, Protocol, final, override

import structlog

from resplock import limits
from resplock.errors import StorageError
from resplock.node import Client, Node
from resplock.node.admin_requests import AdminRequest, TransferLeadership
from resplock.node.batches import Replies
from resplock.node.messages import FanoutMessage, FanoutReply, FanoutRequest, NodeMessage, Results
from resplock.node.turn import TurnDriver, TurnIO
from resplock.operations import (
    Acquire,
    AcquireAll,
    ClientId,
    Granted,
    LockEvent,
    Operation,
    PublishedMessage,
    Query,
    Result,
)
from resplock.raft.entries import Configuration, Entry, HardState, Member, SnapshotMeta
from resplock.raft.log_reports import LogReport
from resplock.raft.messages import Message
from resplock.raft.ready import Ready
from resplock.server.clocks import now_ms, now_ns, unix_ms
from resplock.server.disk.log import Log
from resplock.server.disk.snapshot_job import SnapshotJob
from resplock.server.peers import Peers
from resplock.server.peers.snapshots import SnapshotTransfers
from resplock.server.process.memory_limit import MemoryLog
from resplock.server.process.watchdog import Watchdog
from resplock.server.recovery import RecoveryJobs
from resplock.server.reporting.cluster_log import ClusterLog
from resplock.server.reporting.commit_latency import CommitLatency
from resplock.server.reporting.histogram import DurationHistogram
from resplock.server.reporting.long_syncs import LongSyncs
from resplock.server.reporting.observer import Observer
from resplock.state.table import LockTable
from resplock.types import Index, NodeId

logger = structlog.get_logger()

_TICK_S: Final = 0.01
"""The tick interval while the node is busy. A tick checks for expired locks and due Raft timers."""
_IDLE_THRESHOLD_MS: Final = 10
"""The engine keeps its normal tick interval if the next deadline is within this time."""
_POLL_INTERVAL_MS: Final = 50
"""The interval of `_poll`, which polls for background work."""


class _FutureClient:
    """An internal `Client` that delivers its result to a future."""

    sender: Final = b""

    def __init__(self, future: asyncio.Future[Result]) -> None:
        self._future = future

    def deliver(self, results: Sequence[Result]) -> None:
        if not self._future.done():
            self._future.set_result(results[0])

    def abort(self) -> None:
        self._future.cancel()


class EngineListener(Protocol):
    """What the engine reports to the rest of the server."""

    def on_tick(self) -> None:
        """Poll for changes. Called after `start`, every `_POLL_INTERVAL_MS` while the node is busy."""

    def on_turn(self) -> None:
        """Handle the end of a turn, which may have resolved commands."""

    def on_users_changed(self) -> None:
        """Enforce a change to the ACL users or their rules. Called before any further reply is sent."""

    def on_events(self, events: list[LockEvent | PublishedMessage]) -> None:
        """Publish a turn's events. Called after the replies are sent, while `node.keeps_events` is set.

        If the events include a PUBLISH, the call precedes the replies. As in Redis, subscribers then receive
        a script's message before any client reads the script's writes.
        """

    def on_events_lost(self) -> None:
        """Handle lost events: a snapshot has replaced entries, or publishing has failed."""

    def on_fanout(self, peer_id: NodeId, message: FanoutMessage) -> None:
        """Handle another node's request for information about clients, or its reply."""

    def on_adopted(self, cluster_id: str) -> None:
        """Persist the ID of the cluster that has added this node."""

    def on_log_report(self) -> None:
        """Handle a peer's `LogReport`. Called before any message from that peer is processed."""

    def on_resync(self) -> None:
        """Handle the leader's snapshot replacing an unusable state. Called before any entry is applied."""


@final
class Engine(TurnIO):
    """Drives a node's turns, ticks and snapshots. Implements `PeerEvents` and `SnapshotEvents`."""

    def __init__(
        self,
        node: Node,
        log: Log,
        peers: Peers,
        listener: EngineListener,
        allow_level: Callable[[int], None],
        watchdog: Watchdog,
        fatal: Callable[[Exception], None],
    ) -> None:
        """listener: is first called from the event loop, so it may still be under construction.
        allow_level: persists that the log may contain data of a feature level.
        fatal: exits the process, because a failed write or sync is never retried.
        """
        self.node = node
        self.log = log
        self.peers = peers
        self._listener = listener
        self._allow_level = allow_level
        self._driver = TurnDriver(node, self)
        self._configuration = Configuration()
        """The latest configuration as of the last `_update_members`; likewise for the applied one."""
        self._applied_configuration = Configuration()
        self._was_removed = False
        self.snapshots = SnapshotJob(node, log, fatal)
        self.recovery = RecoveryJobs(node, log, self.snapshots, self.schedule, fatal)
        self.cluster_log = ClusterLog(node.core)
        self._memory_log = MemoryLog(node)
        self.transfers = SnapshotTransfers(peers, log.snapshot_directory, self, fatal)
        self.latencies = CommitLatency()
        self.syncs = DurationHistogram()
        """The durations of synced log writes."""
        self.long_syncs = LongSyncs()
        self.observer = Observer()
        self._watchdog = watchdog
        self._fatal = fatal
        self._loop = asyncio.get_running_loop()
        self._scheduled = False
        self._turn_start_ns = 0
        self._turn_ms = 0
        """`_turn_start_ns` in milliseconds."""
        self._turn_unix_ms = 0
        """The wall clock, as read by the first turn of that millisecond."""
        self._is_serving = False
        """Whether the engine is between `start` and `stop`. At other times, every sync blocks."""
        # Bound once, so that a turn does not create these method objects again.
        self._wake_callback: Callable[[], None] = self._wake_after_sync
        self._call_soon: Callable[[Callable[[], None]], object] = self._loop.call_soon
        self._next_turn: Callable[[], None] = self._turn
        self._is_late_callback: Callable[[], bool] = self._is_late
        self._apply_deadline_ns = 0
        self._applied_ns = 0
        """The time spent applying entries since the last `_poll`."""
        self._applied_commands = 0
        """The commands in those entries."""
        self._will_propose = False
        """Whether a timer will start a turn for the commands that are being batched."""
        self._tick_timer: asyncio.TimerHandle | None = None
        self._is_idle = False
        """Whether the engine is idle, so that the next tick is more than `_TICK_S` away."""
        self._wake_at_ms = 0
        """The time of the next tick, while the engine is idle."""
        self._next_poll_ms = 0
        self._view: tuple[NodeId | None, int] = (None, 0)
        """The leader and term that `_shorten_idle` last saw."""
        self._disconnects_done: asyncio.Future[None] | None = None

    # --- for connections -------------------------------------------------------------------------

    def submit(self, client: Client, operations: Sequence[Operation]) -> None:
        """Propose operations in this turn. Their results are delivered to the client."""
        self.node.submit(client, operations)
        self.schedule()

    def submit_waiting(self, client: Client, operation: Operation) -> None:
        """Propose an operation that may have to wait in a queue. See `Node.submit_waiting`."""
        self.node.submit_waiting(client, operation)
        self.schedule()

    def disconnect(self, id: ClientId) -> None:
        """Report the disconnect of a client whose ID was used in an operation's options."""
        self.node.disconnect(id)
        self.schedule()

    def release_undelivered(self, acquire: Acquire | AcquireAll, granted: Granted) -> None:
        """Release locks that were granted to a waiter whose client disconnected before the reply."""
        self.node.release_undelivered(acquire, granted)
        self.schedule()

    def return_item(self, ticket: int) -> None:
        """Return a popped item to its list, because the blocked client disconnected before the reply.

        ticket: the log index of the blocking pop.
        """
        self.node.return_item(ticket)
        self.schedule()

    def submit_query(self, client: Client, query: Query) -> None:
        """Submit a query in this turn. Its result is delivered to the client."""
        self.node.submit_query(client, query)
        self.schedule()

    def submit_admin(self, client: Client, request: AdminRequest) -> None:
        """Execute an operator's request. Its result is delivered to the client."""
        self.node.submit_admin(client, request)
        self.schedule()

    def read_clock_ms(self) -> int:
        return now_ms()

    def schedule(self) -> None:
        """Schedule a turn, which runs after all readable sockets have been read."""
        if not self._scheduled:
            self._scheduled = True
            self._call_soon(self._next_turn)

    # --- PeerEvents ------------------------------------------------------------------------------

    def link_up(self, peer_id: NodeId, incarnation: int, level: int) -> None:
        self.node.link_up(peer_id, incarnation, level)
        self.schedule()

    def link_down(self, peer_id: NodeId) -> None:
        self.node.link_down(peer_id)
        self.schedule()

    def raft_message(self, message: Message) -> None:
        try:
            self.node.step(message)
        except Exception as error:
            self._fatal(error)
            raise
        if self.node.has_ready():
            self.schedule()

    def node_message(self, peer_id: NodeId, message: NodeMessage | FanoutMessage) -> None:
        if isinstance(message, FanoutRequest | FanoutReply):
            self._listener.on_fanout(peer_id, message)
            return
        self.node.receive(peer_id, message)
        self.schedule()

    def member_seen(self, member: Member) -> None:
        self.node.member_seen(member)
        self.schedule()

    def adopt_cluster(self, cluster_id: str) -> None:
        self._listener.on_adopted(cluster_id)

    def log_report(self) -> LogReport:
        return self.node.core.log_report()

    def log_reported(self, uuid: str, report: LogReport) -> None:
        core = self.node.core
        core.on_log_report(uuid, report)
        self._listener.on_log_report()
        if core.was_rolled_back:
            self._fatal(
                StorageError(
                    f"{core.id} lacks commands that were acknowledged in its name: it was resumed from an "
                    "old memory image, or a duplicate has run on a copy of its data directory. Stop any "
                    "duplicate, and restart this node to resync from the leader."
                )
            )
        self.schedule()

    def removed(self, text: str) -> None:
        if not self._was_removed:
            logger.warning("this server was removed from the cluster", reason=text)
        self._was_removed = True

    # --- SnapshotEvents --------------------------------------------------------------------------

    def snapshot_wanted(self, meta: SnapshotMeta) -> bool:
        return self.node.snapshots.wants(meta)

    def snapshot_complete(self, meta: SnapshotMeta) -> None:
        """Persist a received snapshot's feature level, and that no consistency check has verified it."""
        self.persist_level(meta.configuration.level)
        self.recovery.mark_unverified_copy()

    def snapshot_arrived(self, meta: SnapshotMeta, table: LockTable) -> None:
        # A diverged or stuck node is waiting for this snapshot to replace its unusable state.
        if self.node.recovery.health.needs_snapshot(meta):
            self.recovery.start_resync(meta, table)
            return
        self.node.snapshots.on_received(meta, table)
        self.schedule()

    def snapshot_sent(self, peer_id: NodeId, index: int, ok: bool) -> None:
        self.node.snapshots.on_sent(peer_id, Index(index), ok)
        self.schedule()

    def snapshot_corrupt(self, meta: SnapshotMeta) -> None:
        self.snapshots.start()

    # --- TurnIO ----------------------------------------------------------------------------------

    @override
    def send(self, messages: tuple[Message, ...]) -> None:
        if messages:
            for message in messages:
                self.peers.send(message)
            self.peers.flush()

    @override
    def send_node_messages(self, messages: list[tuple[NodeId, NodeMessage]]) -> None:
        for peer_id, message in messages:
            # A batch of pops can return any amount of data. The follower also finds it in its own log.
            self.peers.send_node(peer_id, message, may_drop=type(message) is Results)
        self.peers.flush()

    @override
    def send_snapshot(self, peer_id: NodeId) -> None:
        for member in self._configuration.voters + self._configuration.learners:
            if member.id == peer_id:
                self.transfers.send(member, self.node.snapshots.start_send(peer_id))

    @override
    def write(self, hard_state: HardState | None, entries: tuple[Entry, ...]) -> None:
        self.log.save(hard_state, entries, sync=False)

    @override
    def sync(self) -> bool:
        # A message that waits for a sync, such as a pre-vote, often finds nothing to write.
        if self.log.is_synced:
            return True
        if self._is_serving and not self.node.pacing.should_sync_inline(self._turn_ms):
            self.log.start_sync(self._wake_callback)
            return False
        self.log.sync()
        self._record_sync()
        return True

    def _wake_after_sync(self) -> None:
        """Runs in the sync thread."""
        with suppress(RuntimeError):  # the loop has closed
            self._loop.call_soon_threadsafe(self._finish_sync)

    def _finish_sync(self) -> None:
        """Acknowledge the writes of the sync thread, before a turn that may be postponed."""
        if not self.node.core.is_syncing:
            return  # `stop` has waited for it
        try:
            self.log.finish_sync()
            self._record_sync()
            self._driver.on_synced()
        except Exception as error:
            self._fatal(error)
            raise
        self._watchdog.beat()
        self.schedule()

    def _record_sync(self) -> None:
        duration_ns = self.log.sync_ns
        self.syncs.record(duration_ns)
        self.node.disks.record_sync(now_ms(), duration_ns // 1000)
        if duration_ns >= limits.LONG_SYNC_MS * 1_000_000:
            self.long_syncs.record(duration_ns // 1_000_000)

    @override
    def is_log_durable(self) -> bool:
        return self.log.missing is None

    @override
    def install_snapshot(self, meta: SnapshotMeta) -> None:
        self.log.install(meta)

    @override
    def persist_resync(self, meta: SnapshotMeta) -> None:
        self.recovery.finish_resync(meta)
        self._listener.on_resync()
        self._listener.on_events_lost()

    @override
    def persist_level(self, level: int) -> None:
        self._allow_level(level)

    @override
    def persist_health(self) -> None:
        health = self.node.recovery.health
        if health.unapplied_from != health.persisted_unapplied_from:
            self.recovery.persist_unapplied()

    @override
    def apply(self, ready: Ready) -> None:
        if ready.committed:
            # An entry with too much work for one turn is applied over several, with its own budget.
            in_pieces = self.node.applier.has_long_entry
            budget_ms = (
                limits.INCREMENTAL_APPLY_MS_PER_TURN if in_pieces else limits.APPLY_MS_PER_TURN
            )
            start_ns = monotonic_ns()
            self._apply_deadline_ns = start_ns + budget_ms * 1_000_000
            self.node.advance(ready, self._is_late_callback)
            self._applied_ns += monotonic_ns() - start_ns
            self._applied_commands += self.node.core.applied_index + 1 - ready.committed[0].first
        else:
            self.node.advance(ready)
        if ready.installed is not None:
            self._listener.on_events_lost()

    @override
    def enforce_acl(self) -> None:
        # A leader can apply entries that only its followers have synced. After a power loss, it must still
        # find these users in its log.
        if self.node.table.users.changed_at > self.node.core.log.stable_index:
            self.log.sync()
        self._listener.on_users_changed()

    @override
    def deliver(self, replies: Replies) -> None:
        """Deliver the results, and record the turn's latency. A failure closes only that client."""
        node = self.node
        for query_error in node.take_query_errors():
            logger.error(
                "query failed: internal error (this is a bug, please report it)",
                exc_info=query_error,
            )
        for client, results in replies:
            if client is not None:
                try:
                    client.deliver(results)
                except AssertionError:
                    raise
                except Exception:
                    logger.exception("failed to deliver a reply")
                    client.abort()
        end_ns = now_ns()
        turn_ns = end_ns - self._turn_start_ns
        commit_ns = self.latencies.record_completed(node.resolved, end_ns)
        slow_ns = self.observer.slow_ns
        if turn_ns > slow_ns or commit_ns > slow_ns:
            try:
                self.observer.record_turn(turn_ns, commit_ns, replies)
            except AssertionError:
                raise
            except Exception:
                logger.exception("failed to record a slow turn")

    @override
    def publish(self, events: list[LockEvent | PublishedMessage]) -> None:
        """Publish events. On failure, disconnect the subscribers, so that they know they missed events."""
        try:
            self._listener.on_events(events)
        except AssertionError:
            raise
        except Exception:
            logger.exception("failed to publish lock events")
            self._listener.on_events_lost()

    # --- running ---------------------------------------------------------------------------------

    def start(self) -> None:
        """Start ticking."""
        self._is_serving = True
        self.cluster_log.poll()
        self._tick_timer = self._loop.call_later(_TICK_S, self._tick)

    async def elect_self(self) -> None:
        """Elect this node, which must be the only voter, and apply its whole log."""
        self.node.core.campaign()
        self._turn()
        assert self.node.core.is_leader
        core = self.node.core
        # A node that is suspended after an apply error would never reach the end of its log.
        while core.applied_index < core.last_index and not core.is_suspended:
            self._turn()
            await asyncio.sleep(0)
        self._turn()  # the feature level can rise to the floor only now

    async def transfer_leadership(self) -> None:
        """Transfer leadership before stopping, if this node is the leader and there is another voter.

        From now on, no leader transfers leadership to this node because of its priority.
        """
        self.node.priorities.mark_stopping()
        self.schedule()
        if not self.node.core.is_leader or len(self._configuration.voters) < 2:
            return
        done = self._loop.create_future()
        self.submit_admin(_FutureClient(done), TransferLeadership())
        await asyncio.wait([done], timeout=2 * self.node.settings.election_timeout_ms / 1000)

    async def wait_for_disconnects(self) -> None:
        """Wait up to two election timeouts until the disconnects of this node's clients are logged.

        Otherwise, the leader logs them once this node has been silent for `limits.NODE_GONE_MS`.
        """
        self._disconnects_done = self._loop.create_future()
        self._tick_soon()
        await asyncio.wait(
            [self._disconnects_done], timeout=2 * self.node.settings.election_timeout_ms / 1000
        )

    def stop(self) -> None:
        """Stop ticking, and finish the pending sync and turns."""
        if self._tick_timer is not None:
            self._tick_timer.cancel()
        self._is_serving = False
        self._finish_sync()
        self.node.core.sync_deferred()
        self._run_turn()
        # Apply the remaining committed entries, so that their clients get replies. A node that is still
        # replaying its log at startup does not finish that.
        while self.node.is_apply_budget_spent and not self.node.is_loading:
            self._run_turn()
        self.cluster_log.poll()
        self.recovery.flush_log()

    def _tick(self) -> None:
        """Advance the node's clock and schedule the next tick, which comes later if the node is idle."""
        stamp_ms = now_ms()
        if not self.node.core.is_syncing:  # a hung disk must not keep the process alive
            self._watchdog.beat()
        try:
            self.node.tick(stamp_ms)
        except Exception as error:
            self._fatal(error)
            raise
        idle_ms = self.node.max_idle_ms(stamp_ms)
        self._is_idle = idle_ms > _IDLE_THRESHOLD_MS
        self._wake_at_ms = stamp_ms + idle_ms
        pause_s = idle_ms / 1000 if self._is_idle else _TICK_S
        self._tick_timer = self._loop.call_later(pause_s, self._tick)
        if self._is_idle or stamp_ms >= self._next_poll_ms:
            self._next_poll_ms = stamp_ms + _POLL_INTERVAL_MS
            self._poll()
            self._memory_log.poll(stamp_ms)
        if (
            self._disconnects_done is not None
            and not self.node.pending_disconnects
            and not self._disconnects_done.done()
        ):
            self._disconnects_done.set_result(None)
        self.schedule()

    def _poll(self) -> None:
        """Poll for background work: log state changes, maintain recovery state, and start due snapshots."""
        self.cluster_log.poll()
        self.recovery.poll()
        self.long_syncs.poll()
        self.cluster_log.log_handovers(self.node.priorities.unlogged)
        self._listener.on_tick()
        self.snapshots.applied_ns += self._applied_ns
        self.node.pacing.apply_rate.record(self._applied_commands, self._applied_ns / 1e9)
        self._applied_ns = self._applied_commands = 0
        if self.snapshots.is_due and not self.snapshots.running:
            self.snapshots.start()

    def _turn(self) -> None:
        self._scheduled = False
        if self.node.pacing.should_postpone_turn():
            self.schedule()
        else:
            self._run_turn()

    def _run_turn(self) -> None:
        node = self.node
        self._turn_start_ns = now_ns()
        stamp_ms = self._turn_start_ns // 1_000_000
        if stamp_ms != self._turn_ms:
            self._turn_ms, self._turn_unix_ms = stamp_ms, unix_ms()
        try:
            for peer_id in self.peers.congested_peers():
                node.link_congested(peer_id)
            self._driver.propose(stamp_ms, self._turn_unix_ms)
            self.latencies.record_started(node.proposals.added, self._turn_start_ns)
            self._driver.complete()
        except Exception as error:
            self._fatal(error)
            raise
        self._listener.on_turn()
        self._start_background_work()
        self._schedule_next_turn(stamp_ms)

    def _start_background_work(self) -> None:
        """Start the timers, connections and jobs that the turn has made necessary."""
        node = self.node
        # The core asks for an election before the normal timeout if it has lost its leader.
        early_campaign_ms = node.core.take_early_campaign_ms()
        if early_campaign_ms is not None:
            self._loop.call_later(early_campaign_ms / 1000, self._campaign)
        if (
            node.core.configuration is not self._configuration
            or node.applier.applied_configuration is not self._applied_configuration
        ):
            self._update_members()
        if node.snapshots.is_due and not self.snapshots.running:
            self.snapshots.start()
        for id in node.recovery.take_resync_recipients():
            self._driver.send_snapshot(id)
        if node.recovery.hasher.is_working:
            self.recovery.start_hashing()

    def _schedule_next_turn(self, stamp_ms: int) -> None:
        """Schedule another turn if work remains, regardless of new input.

        stamp_ms: the start time of the current turn.
        """
        if self.node.has_pending_work:
            self.schedule()
        elif not self._will_propose and (delay_ms := self.node.pacing.next_batch_ms):
            self._will_propose = True
            self._loop.call_later(delay_ms / 1000, self._propose_batched)
        if self._is_idle:
            self._shorten_idle(stamp_ms)

    def _propose_batched(self) -> None:
        self._will_propose = False
        self.schedule()

    def _shorten_idle(self, stamp_ms: int) -> None:
        """Bring the next tick forward if this turn created an earlier deadline, or the leader changed."""
        view = self.node.core.leader_id, self.node.core.term
        if view == self._view and self.node.max_idle_ms(stamp_ms) >= self._wake_at_ms - stamp_ms:
            return
        self._view = view
        self._tick_soon()

    def _tick_soon(self) -> None:
        """Leave idle mode: schedule the next tick at the normal interval."""
        if self._is_idle and self._tick_timer is not None:
            self._is_idle = False
            self._tick_timer.cancel()
            self._tick_timer = self._loop.call_later(_TICK_S, self._tick)

    def _is_late(self) -> bool:
        """Return whether this turn has used up its time for applying entries."""
        return monotonic_ns() >= self._apply_deadline_ns

    def _campaign(self) -> None:
        self.node.core.campaign_early()
        self.schedule()

    def _update_members(self) -> None:
        """Connect to the current members, and disconnect from servers whose removal has been applied."""
        self._configuration = configuration = self.node.core.configuration
        self._applied_configuration = self.node.applier.applied_configuration
        self.peers.set_members(
            configuration.voters + configuration.learners,
            self._applied_configuration.removed,
            self.node.required_peer_level,
        )
