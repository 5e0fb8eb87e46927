"""A simulated machine, and the process on it, which takes the place of `resplock.server.engine`.

The process runs the server's own `TurnDriver`, and implements its `TurnIO` with the simulated network and
disk. A sync takes virtual time, during which turns continue. Input is queued while an inline sync blocks the
process, or while it is suspended. The process can crash between any two steps of a turn, and during a sync;
 `crash_countdown` counts down to the crash.
"""

import random
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from resplock import levels, limits
from resplock.limits import HEARTBEATS_PER_ELECTION_TIMEOUT
from resplock.node import Client, Node, NodeSettings
from resplock.node.admin_requests import AdminRequest
from resplock.node.batches import Replies
from resplock.node.messages import NodeMessage
from resplock.node.recovery import StateRebuild
from resplock.node.turn import TurnDriver, TurnIO
from resplock.operations import ClientId, LockEvent, Operation, PublishedMessage, Query
from resplock.raft import config as raft_config
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Entry, HardState, Member, SnapshotMeta
from resplock.raft.messages import Message
from resplock.raft.ready import Ready
from resplock.state import snapshots
from resplock.state.table import LockTable
from resplock.types import Index, NodeId
from tests.simulation.sim.checkers import sizes
from tests.simulation.sim.checkers.feature_levels import UPGRADE_AFTER_MS
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.checkers.observer import Observer
from tests.simulation.sim.checkers.pending_replies import PendingReplies
from tests.simulation.sim.checkers.resends import ResendChecker
from tests.simulation.sim.checkers.skips import check_durable_health
from tests.simulation.sim.environment import canary
from tests.simulation.sim.environment.access_control import AccessControl
from tests.simulation.sim.environment.disk import CorruptDisk, Disk, DiskFull, SnapshotFile
from tests.simulation.sim.environment.frontend import Frontend
from tests.simulation.sim.environment.transfer import Incoming
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.workloads.acquire_options import waits
from tests.simulation.sim.workloads.poison_commands import InjectedError

if TYPE_CHECKING:
    from tests.simulation.sim.environment.network import Session
    from tests.simulation.sim.simulation import Simulation
    from tests.simulation.sim.workloads.clients import Connection

UNIX_MS = 1_800_000_000_000
_MARK_SYNC = 1 * S
_WATERMARK_INTERVAL = 300 * MS
_COMMAND_US = 20
"""What a node measures as the time to apply a command, unless it is throttled. No virtual time passes."""
_SLOWDOWN = 20 * S
"""Slow syncs that are closer than this belong to one slowdown."""
_ROUNDS_MAX = 20_000


class Crashed(Exception):
    """Unwinds the stack when the simulator crashes a process during a turn."""


class Clock:
    """A machine's two clocks. The monotonic clock drifts, and the wall clock is offset and can jump."""

    def __init__(self, rng: random.Random, drift_permille: int) -> None:
        self.rate_permille = 1000 + rng.randint(-drift_permille, drift_permille)
        self._started_ms = rng.randrange(10**6)
        self.unix_offset_ms = UNIX_MS + rng.randint(-2000, 2000)

    def mono_ms(self, now_us: int) -> int:
        return self._started_ms + now_us * self.rate_permille // 1_000_000

    def unix_ms(self, now_us: int) -> int:
        return self.unix_offset_ms + now_us // MS


class Host:
    """A machine with a disk, a clock and at most one running server process."""

    def __init__(
        self, simulation: Simulation, id: NodeId, uuid: str, bootstrap: Configuration
    ) -> None:
        self.simulation = simulation
        self.world = simulation.world
        self.id = id
        self.uuid = uuid
        self.disk = Disk(bootstrap)
        self.rng = self.world.rng(f"host/{id}/{uuid}")
        self.clock = Clock(self.rng, simulation.knobs.drift_permille)
        self.process: Process | None = None
        self.incarnation = 0
        self.sync_factor = 1
        self.sync_delay = 0
        """The time that a lastingly slow disk adds to each sync; see `slow_disks`."""
        self.command_delay = 0
        """The time that a machine which is short of CPU time takes to apply a command."""
        self.is_kept_down = False
        """Whether the machine stays off, although the operator tries to start it."""
        self.release = simulation.knobs.oldest_level
        """The newest feature level that the installed release supports."""
        self.is_retired = False
        """Whether the server was removed or lost its data, and so never starts again."""
        self.promise_ms = 0
        """The longest lease promise that any process on this host has made. See `LeasePromise`."""
        self.has_lost_entries = False
        """Whether acknowledged entries may be missing from the disk."""

    @property
    def member(self) -> Member:
        return Member(self.id, self.uuid, f"{self.id}:7379", f"{self.id}:17379")

    def start(self) -> bool:
        """Start a process unless one is running or the data is unusable. Return whether it started."""
        if self.process is not None or self.is_retired or self.is_kept_down or self.disk.is_full:
            return False
        if self.release < self.disk.level:
            self.world.note(
                self.id, f"refuses to start: its data has feature level {self.disk.level}"
            )
            self.release = levels.NEWEST
            return False
        try:
            ack_watermark = self.disk.recover()
        except CorruptDisk as damage:
            self.world.note(self.id, f"refuses to start: {damage} is corrupt")
            self.simulation.operator.replace(self)
            # The server sets only its log and its snapshots aside.
            empty = self.simulation.network.hosts[self.id].disk
            empty.users_marker = self.disk.users_marker
            empty.applied_users_index = self.disk.applied_users_index
            return False
        self.incarnation = self.simulation.next_incarnation()
        lost = f", has lost entries before {ack_watermark}" if ack_watermark[1] else ""
        self.world.note(
            self.id,
            f"starts #{self.incarnation}: {self.disk.hard_state}, log {self.disk.first_index}.."
            f"{self.disk.last_index} behind {self.disk.snapshot.index}{lost}",
        )
        self.process = Process(self, ack_watermark)
        self.process.start()
        return True

    def kill(self, power: bool = False) -> None:
        """Kill the process immediately. With `power`, simulate a power failure."""
        process = self.process
        if process is None:
            return
        self.world.note(self.id, "loses power" if power else "is killed")
        self.simulation.coverage["crashes while taking a snapshot"] += process.is_snapshotting
        self.process = None
        process.ended_at, process.is_dead = self.world.now, True
        if power:
            self.disk.power_fail(self.rng)
        else:
            self.disk.kill_process()
        self.simulation.process_ended(process, power)


class Process(TurnIO):
    """One incarnation of a server, from start to exit."""

    def __init__(self, host: Host, ack_watermark: tuple[Any, Any]) -> None:
        self.host = host
        self.id = host.id
        self.world = host.world
        self.simulation = simulation = host.simulation
        self.incarnation = host.incarnation
        self.ended_at = NEVER
        self.is_dead = False
        self.is_blocked = False
        """Whether an inline sync is blocking the event loop."""
        self.sync_ends_at = 0
        """When the latest sync has ended, or will end."""
        self._slow_sync_ended_at: int | None = None
        self.is_suspended = False
        """Whether the process is suspended, as by SIGSTOP."""
        self.crash_countdown: int | None = None
        """The number of steps until the process crashes, or None."""
        self.crash_cuts_power = False
        self.crashes_at_next_snapshot = False
        self.connections: list[Connection] = []
        self.pending_replies = PendingReplies(host.id)
        self._serial = 0
        self.position = 0
        """The number of entries in `SafetyChecker.history` that this process has applied."""
        self._inbox: list[tuple[Callable[..., None], tuple[Any, ...]]] = []
        self._rounds = 0
        """The number of `Ready`s that were processed since virtual time last passed."""
        self._busy_us = 0
        """The time that this turn has spent on applying commands; see `Host.command_delay`."""
        self.resends = ResendChecker()
        self.sessions: dict[NodeId, Session] = {}
        """The open peer sessions, by peer ID."""
        self.incoming = Incoming()
        self.snapshots_received_at: list[int] = []
        self.wants_snapshot = False
        """Whether to take a snapshot as soon as possible, as after RAFT.SNAPSHOT."""
        self.is_snapshotting = False
        self._is_turn_scheduled = False
        self._is_hashing = False
        self._is_rebuilding = False
        self.started_at = self.world.now

        knobs = simulation.knobs
        disk = host.disk
        meta = disk.snapshot
        file = disk.file_at(meta.index)
        if file is not None:
            table = snapshots.restore(iter(file.chunks))
        else:
            table = LockTable()
            table.raise_level(meta.configuration.level)
            if self._has_canary:
                canary.set_key(table)
        self.release = host.release
        self.observer = Observer(self)
        simulation.safety.watch(self, table, meta)
        simulation.safety.installed(self, meta)
        election_timeout_ms, lease = knobs.election_timeout_ms, knobs.lease
        if knobs.has_other_settings:
            election_timeout_ms *= host.rng.choice((1, 1, 2))
            lease = host.rng.random() >= knobs.has_other_settings
        settings = NodeSettings(
            knobs.snapshot_entries,
            election_timeout_ms,
            knobs.redirects,
            leader_priority=simulation.priorities.priority_of(host.id),
            memory_limit=simulation.memory.limit_of(host.id),
            newest_level=host.release,
            upgrade_after_ms=UPGRADE_AFTER_MS,
            consistency_check_interval_ms=knobs.compare_every_ms,
            log_interval_bytes_max=knobs.log_interval_bytes_max,
        )
        config = RaftConfig(
            id=host.id,
            uuid=host.uuid,
            election_ticks=HEARTBEATS_PER_ELECTION_TIMEOUT,
            lease=lease,
            tick_ms=settings.tick_ms,
            previous_promise_ms=host.promise_ms,
            append_bytes_max=knobs.append_bytes_max,
            inflight_messages_max=knobs.inflight_messages_max,
            inflight_bytes_max=limits.INFLIGHT_BYTES_MAX,
            reads_pending_max=raft_config.READS_PENDING_MAX,
            tail_bytes_max=knobs.tail_bytes_max,
            committed_bytes_max=knobs.committed_bytes_max,
            uncommitted_bytes_max=knobs.uncommitted_bytes_max,
        )
        if lease:
            host.promise_ms = max(host.promise_ms, config.promise_ms)
        rng = random.Random(host.rng.random())
        self.core = core = RaftCore(
            config, disk, rng, Index(meta.index), ack_watermark=ack_watermark
        )
        core.merge_watermarks(disk.ack_watermarks)
        if disk.is_stale:
            core.mark_stale()
        self._receive_first_report()
        self.node = Node(core, table, settings, meta, self.incarnation)
        self.node.upgrade.floor = knobs.floor
        self.node.recovery.health.is_unverified_copy = disk.has_unverified_state
        self.node.recovery.health.load_unapplied_from(disk.unapplied_from)
        self._copied_index = 0
        """The index of the last snapshot that this process has installed."""
        self.frontend = Frontend(self)
        self.gate = AccessControl(self)
        self.gate.start()
        self._driver = TurnDriver(self.node, self)

    def mono_ms(self) -> int:
        return self.host.clock.mono_ms(self.world.now)

    # --- events -----------------------------------------------------------------------------------

    def start(self) -> None:
        """Start the periodic timers."""
        self.simulation.safety.levels.started(self)
        self.world.after(self.host.rng.randrange(10 * MS) + 1, self.call, self._tick)
        self.world.after(_MARK_SYNC, self._sync_mark)
        if self.simulation.knobs.faults.keys() & {"old-copy", "images"}:
            self.world.after(_WATERMARK_INTERVAL, self._fetch_watermarks)

    def call(self, action: Callable[..., None], *arguments: Any) -> None:
        """Deliver an event to the process, or queue it while the process is suspended or blocked."""
        if self.is_dead:
            return
        if self.is_suspended or self.is_blocked:
            self._inbox.append((action, arguments))
        else:
            run_with_turn(self, action, arguments)

    def step(self, message: Message) -> None:
        """Handle a Raft message."""
        self.resends.received(message)
        self.node.step(message)

    def link_up(self, session: Session) -> None:
        """Handle a new peer session."""
        peer = session.peer_of(self)
        if session.is_closed or peer.is_dead:
            return
        self.sessions[peer.id] = session
        self.node.member_seen(peer.host.member)
        self.core.on_log_report(peer.host.uuid, peer.core.log_report())
        self._store_staleness()
        if self.core.was_rolled_back:
            raise Violation(f"{self.id} wrongly concludes that its own state is stale")
        self.resends.allow_resend(peer.id)
        self.node.link_up(peer.id, peer.incarnation, peer.release)

    def link_down(self, session: Session) -> None:
        """Handle a broken peer session."""
        peer = session.peer_of(self)
        if self.sessions.get(peer.id) is session:
            del self.sessions[peer.id]
            self.resends.allow_resend(peer.id)
            self.node.link_down(peer.id)

    def flap(self, session: Session) -> None:
        """Handle a break and a reconnect of a session that the peer considers uninterrupted."""
        if self.sessions.get(session.peer_of(self).id) is session and not session.is_closed:
            self.simulation.coverage["flaps"] += 1
            session.streams[self.id].clear()
            self.link_down(session)
            self.link_up(session)

    def _tick(self) -> None:
        rate = self.host.clock.rate_permille
        self.world.after(self.simulation.knobs.tick * 1000 // rate, self.call, self._tick)
        self.node.tick(self.mono_ms())
        self.simulation.priorities.check_handovers(self)
        self._store_staleness()
        self.gate.poll()

    def _receive_first_report(self) -> None:
        """Receive `Disk.first_report`. Each start repeats its term, which a crash may have lost again."""
        disk = self.host.disk
        if disk.first_report is not None:
            uuid, report = disk.first_report
            self.core.on_log_report(uuid, report)
            self._store_staleness()
            # A server must remember by itself that it is stale.
            disk.first_report = uuid, msgspec.structs.replace(report, watermarks=())

    def _store_staleness(self) -> None:
        """Persist or clear the stale flag, like `AckWatermarkStore.store_staleness`."""
        if self.core.has_stale_log:
            self.host.disk.is_stale = True
        elif self.host.disk.is_stale and self.core.is_durably_caught_up:
            self.host.disk.is_stale = False

    def _sync_mark(self) -> None:
        if not self.is_dead:
            self.host.disk.sync_mark()
            self.world.after(_MARK_SYNC, self._sync_mark)

    def _fetch_watermarks(self) -> None:
        """Fetch from the leader the log positions that peers have acknowledged, and persist them."""
        if self.is_dead:
            return
        self.world.after(_WATERMARK_INTERVAL, self._fetch_watermarks)
        session = self.sessions.get(self.core.leader_id) if self.core.leader_id else None
        if session is not None and not self.is_suspended:
            leader = session.peer_of(self)
            if not (leader.is_dead or leader.is_suspended):
                self.core.merge_watermarks(leader.core.log_report().watermarks)
        self.host.disk.ack_watermarks = self.core.log_report().watermarks

    def suspend(self) -> None:
        """Suspend the process, as with SIGSTOP."""
        self.is_suspended = True

    def resume(self) -> None:
        """Resume the process, as with SIGCONT. All queued events fire, sometimes with client input first."""
        self.is_suspended = False
        if self.host.rng.random() < 0.5:
            clients = [event for event in self._inbox if event[0] == self._from_client]
            self._inbox = [event for event in self._inbox if event[0] != self._from_client]
            self.call(self._handle_events, clients)
        self._drain()

    def _drain(self) -> None:
        """Handle the queued events and run a turn."""
        if self.is_dead or self.is_suspended or self.is_blocked:
            return
        inbox, self._inbox = self._inbox, []
        if inbox or self.node.has_pending_work:
            run_with_turn(self, self._handle_events, (inbox,))

    def _handle_events(self, inbox: list[tuple[Callable[..., None], tuple[Any, ...]]]) -> None:
        for action, arguments in inbox:
            action(*arguments)
            self.simulation.safety.committed(self)

    # --- clients ----------------------------------------------------------------------------------

    def client_id(self) -> ClientId:
        """Return the ID that identifies a new connection in the log."""
        self._serial += 1
        return self.node.client_id(self._serial)

    def call_from_client(
        self, connection: Connection, command: Query | Sequence[Operation]
    ) -> None:
        """Deliver a client's query or operations."""
        self.call(self._from_client, connection, command)

    def _from_client(self, connection: Connection, command: Query | Sequence[Operation]) -> None:
        if not connection.is_open or connection.has_left:
            return
        if isinstance(command, Query):
            self.node.submit_query(self.pending_replies.expect(connection, [command]), command)
            return
        submission = self.pending_replies.expect(connection, command)
        connection.arrived(command)
        if waits(command[0]):
            self.node.submit_waiting(submission, command[0])
        else:
            self.node.submit(submission, command)

    def submit_admin(self, client: Client, request: AdminRequest) -> None:
        """Submit an operator's request."""
        self.node.submit_admin(self.pending_replies.expect_alone(client, request), request)

    def call_closed(self, connection: Connection) -> None:
        """Deliver the event that a client closed its connection."""
        self.call(self._closed, connection)

    def _closed(self, connection: Connection) -> None:
        if connection.is_attached and not connection.has_left:
            connection.closed_at = self.world.now
            self.node.disconnect(connection.id)

    def close(self, connection: Connection, reason: str) -> None:
        """Close a connection from the server's side."""
        self.world.note(self.id, f"closes connection {connection.id.serial}: {reason}")
        self._closed(connection)
        connection.abort()

    # --- the turn ---------------------------------------------------------------------------------

    def turn(self) -> None:
        """Run one turn of the event loop."""
        node, safety = self.node, self.simulation.safety
        safety.committed(self)
        last, table = node.core.last_index, node.table
        self._rounds = 0
        for peer_id in self.simulation.network.congested_peers(self):
            self.simulation.coverage["congested links"] += 1
            node.link_congested(peer_id)
        self._driver.propose(self.mono_ms(), self.host.clock.unix_ms(self.world.now))
        if node.table is not table and canary.is_intact(table) and not canary.is_intact(node.table):
            raise Violation(f"{self.id} had a correct state, but was resynced to a corrupt one")
        if node.core.last_index > last:
            safety.appended(self, last)
        if self.simulation.knobs.defers_syncs:
            self.core.quorum_first = False
        self._crash_point()
        self._driver.complete()
        check_durable_health(self)
        self.frontend.on_turn()
        self._start_background_work()

    def _start_background_work(self) -> None:
        node = self.node
        if node.recovery.needs_rebuild and not self._is_rebuilding:
            self._is_rebuilding = True
            self.world.after(2 * MS, self.call, self._rebuild)
        early_campaign_ms = node.core.take_early_campaign_ms()
        if early_campaign_ms is not None:
            self.world.after(early_campaign_ms * MS, self.call, node.core.campaign_early)
        is_due = self.wants_snapshot or node.snapshots.is_due
        if is_due and node.snapshots.can_start and not self.is_snapshotting:
            self._start_snapshot()
        for to_id in node.recovery.take_resync_recipients():
            self._driver.send_snapshot(to_id)
        if node.recovery.hasher.is_working and not self._is_hashing:
            self._is_hashing = True
            pause = self.simulation.knobs.leader_hash_pause if node.core.is_leader else 1 * MS
            self.world.after(pause, self.call, self._hash_slice)
        if self.simulation.knobs.piece_pause and node.applier.has_long_entry:
            self._pause_after_piece()
        if self._busy_us and not self.is_suspended:
            self.suspend()
            self.world.after(self._busy_us, self.resume)
            self._busy_us = 0
        if node.has_pending_work and not self._is_turn_scheduled:
            self._is_turn_scheduled = True
            self.world.after(50, self.call, self._turn_again)

    def _pause_after_piece(self) -> None:
        if not self.simulation.faults.is_stopped:
            self.simulation.coverage["pauses within an entry"] += 1
            self.suspend()
            self.world.after(self.simulation.knobs.piece_pause, self.resume)

    @property
    def _has_canary(self) -> bool:
        knobs = self.simulation.knobs
        return "corrupt" in knobs.faults or knobs.has_failures

    def _rebuild(self) -> None:
        """Rebuild the state machine incrementally from disk, after an error left it partly modified."""
        disk = self.host.disk
        meta = disk.snapshot
        file = disk.file_at(meta.index)
        if file is not None:
            table = snapshots.restore(iter(file.chunks))
        else:
            table = LockTable()
            table.raise_level(meta.configuration.level)
            canary.set_key(table)
        self.simulation.safety.watch(self, table, meta)
        self._continue_rebuild(self.node.recovery.start_rebuild(table, meta.index))

    def _continue_rebuild(self, rebuilding: StateRebuild) -> None:
        if rebuilding.work(lambda: self.host.rng.random() < 0.2):
            self._is_rebuilding = False
            self.node.finish_rebuild(rebuilding)
            self.world.note(
                self.id, f"has rebuilt its state machine through {self.core.applied_index}"
            )
        else:
            self.world.after(1 * MS, self.call, self._continue_rebuild, rebuilding)

    def _hash_slice(self) -> None:
        """Hash one slice of the state machine, between commands."""
        self._is_hashing = False
        self.node.recovery.hasher.work(lambda: True)

    def _turn_again(self) -> None:
        self._is_turn_scheduled = False

    def _crash_point(self) -> None:
        """Mark a crash point, and crash if the fuse has run out."""
        if self.crash_countdown is not None:
            self.crash_countdown -= 1
            if self.crash_countdown <= 0:
                self._crash(self.crash_cuts_power)

    def _crash(self, power: bool = False) -> None:
        self.host.kill(power)
        raise Crashed

    # --- TurnIO -----------------------------------------------------------------------------------

    def read_clock_ms(self) -> int:
        return self.mono_ms()

    def send(self, messages: tuple[Message, ...]) -> None:
        for message in messages:
            self.simulation.safety.sent(self, message)
            self.resends.sent(message)
            self.simulation.network.send(self, message)
        self._crash_point()

    def send_node_messages(self, messages: list[tuple[NodeId, NodeMessage]]) -> None:
        sizes.check_messages(messages)
        for peer_id, message in messages:
            self.simulation.coverage[type(message).__name__] += 1
            self.simulation.network.send_node(self, peer_id, message)

    def send_snapshot(self, peer_id: NodeId) -> None:
        self.simulation.transfers.start(self, peer_id)

    def write(self, hard_state: HardState | None, entries: tuple[Entry, ...]) -> None:
        try:
            self.host.disk.write(hard_state, entries)
        except DiskFull:
            self.world.note(self.id, "cannot write: the disk is full")
            self._crash()
        self._crash_point()

    def sync(self) -> bool:
        host, coverage = self.host, self.simulation.coverage
        if host.disk.is_synced:
            return True
        syncs = host.disk.start_sync()
        self._crash_point()
        sync_us = self.simulation.sync_us(host)
        may_block = not self.simulation.knobs.overlaps
        is_inline = may_block and self.node.pacing.should_sync_inline(self.mono_ms())
        # Virtual time stands still during a turn. So an inline sync either takes none, or blocks the process
        # after the turn.
        if is_inline and sync_us < limits.INLINE_SYNC_US_MAX and host.rng.random() < 0.5:
            host.disk.finish_sync()
            self._record_sync(sync_us)
            return True
        self.is_blocked = is_inline
        coverage["inline syncs" if is_inline else "background syncs"] += 1
        self.sync_ends_at = self.world.now + sync_us + (syncs - 1) * host.sync_delay
        if sync_us >= limits.SLOW_SYNC_MS * MS:
            self._check_slow_sync()
        self.world.after(self.sync_ends_at - self.world.now, self._end_sync, sync_us)
        return False

    def _check_slow_sync(self) -> None:
        """I122: only the first sync of a slowdown blocks."""
        before, self._slow_sync_ended_at = self._slow_sync_ended_at, self.sync_ends_at
        if self.is_blocked and before is not None:
            if self.world.now - before < _SLOWDOWN:
                raise Violation(f"I122: another slow sync blocks {self.id}")

    def _end_sync(self, sync_us: int) -> None:
        if self.is_dead:
            return
        self.host.disk.finish_sync()
        if self.is_blocked:
            self.is_blocked = False
            self._inbox.insert(0, (self._on_synced, (sync_us,)))
            self._drain()
        else:
            self.call(self._on_synced, sync_us)

    def _on_synced(self, sync_us: int) -> None:
        self._record_sync(sync_us)
        self._driver.on_synced()

    def _record_sync(self, sync_us: int) -> None:
        self.node.disks.record_sync(self.mono_ms(), sync_us)
        self._crash_point()

    def install_snapshot(self, meta: SnapshotMeta) -> None:
        self._copied_index = meta.index
        self.host.disk.install(meta)
        self._crash_point()
        self.simulation.safety.installed(self, meta)

    def persist_resync(self, meta: SnapshotMeta) -> None:
        self.world.note(self.id, f"has resynced from the snapshot at {meta.index}")
        self.host.disk.record_resync(meta)
        self.simulation.safety.installed(self, meta)

    def persist_level(self, level: int) -> None:
        self.host.disk.level = max(self.host.disk.level, level)

    def persist_health(self) -> None:
        health = self.node.recovery.health
        self.simulation.safety.check_verification(self, self._copied_index)
        self.host.disk.has_unverified_state = health.is_unverified_copy
        self.host.disk.unapplied_from = health.unapplied_from

    def apply(self, ready: Ready) -> None:
        self._rounds += 1
        if self._rounds > _ROUNDS_MAX:
            raise Violation(f"{self.id} never becomes idle")
        if ready.committed:  # with a delay, a turn applies one entry, or one piece of it
            entry = ready.committed[0]
            commands = min(entry.last - entry.first + 1, limits.OPERATIONS_PER_YIELD)
            command_us = self.host.command_delay or _COMMAND_US
            self.node.pacing.apply_rate.record(commands, commands * command_us / S)
        before = self._executed_index()
        paused, replies = self._paused_entry(), len(self.node.replies)
        self.observer.advance(ready, self._is_late)
        # Only the start and the end of an entry resolve other commands.
        if paused and paused == self._paused_entry() and len(self.node.replies) > replies:
            raise Violation(f"I123: {self.id} serves a read within entry {paused}")
        if ready.committed:  # a piece can end early, or in the middle of a command
            executed = min(max(self._executed_index() - before, 1), commands)
            self._busy_us += executed * self.host.command_delay
        self.simulation.safety.advanced(self, ready)
        self._crash_point()

    def _paused_entry(self) -> int:
        """Return the first index of the partially applied entry, or 0 if there is none."""
        return self.node.core.applied_index + 1 if self.node.applier.has_long_entry else 0

    def _executed_index(self) -> int:
        """Return the index of the last command that has started, even if its entry is not complete."""
        node = self.node
        return node.table.applying_index if node.applier.has_long_entry else node.core.applied_index

    def _is_late(self) -> bool:
        """Return whether this turn has used up its time for applying: always or never, depending on the
        run."""
        return self.simulation.knobs.applied_per_turn == 1 or self.host.command_delay > 0

    def enforce_acl(self) -> None:
        self.gate.refresh()

    def deliver(self, replies: Replies) -> None:
        if replies and self.gate.acl_index != self.node.table.users.changed_at:
            raise Violation(f"I15: {self.id} replies before it enforces the current permissions")
        for error in self.node.take_query_errors():
            if not isinstance(error, InjectedError):
                raise Violation(f"a query or dry run on {self.id} raised {error!r}") from error
        self.simulation.logins.check_node(self)
        for client, results in replies:
            sizes.check_results(results)
            if client is not None:
                client.deliver(results)

    def publish(self, events: list[LockEvent | PublishedMessage]) -> None:
        self.observer.published += events

    # --- snapshots --------------------------------------------------------------------------------

    def _start_snapshot(self) -> None:
        """Freeze the state machine, encode it between commands, and then store the file."""
        self.is_snapshotting, self.wants_snapshot = True, False
        meta, snapshot = self.node.snapshots.start()
        self.world.after(1 * MS, self.call, self._encode_snapshot, meta, snapshot, [])

    def _encode_snapshot(
        self, meta: SnapshotMeta, snapshot: snapshots.TableSnapshot, chunks: list[bytes]
    ) -> None:
        chunk = snapshot.next_chunk()
        if chunk is not None:
            chunks.append(chunk)
            self.world.after(1 * MS, self.call, self._encode_snapshot, meta, snapshot, chunks)
            return
        delay = 2 * self.simulation.sync_us(self.host)
        self.world.after(delay, self.call, self._snapshot_written, meta, chunks)

    def _snapshot_written(self, meta: SnapshotMeta, chunks: list[bytes]) -> None:
        self.is_snapshotting = False
        disk = self.host.disk
        if meta.index <= disk.snapshot.index:
            return  # a newer one was installed meanwhile
        self._store(SnapshotFile(meta, chunks))
        self._crash_point()
        disk.compact_through(meta, through=self.node.snapshots.compactable_index)
        self.node.snapshots.on_taken(meta, sum(map(len, chunks)))

    def _store(self, file: SnapshotFile) -> None:
        try:
            self.host.disk.store(file)
        except DiskFull:
            self.world.note(self.id, "cannot store a snapshot: the disk is full")
            self._crash()

    def receive_snapshot(self, file: SnapshotFile) -> None:
        """Store and load a complete snapshot from the leader."""
        disk, state_health = self.host.disk, self.node.recovery.health
        disk.level = max(disk.level, file.meta.configuration.level)
        disk.has_unverified_state = True
        state_health.mark_copied()
        self._store(file)
        if self.crashes_at_next_snapshot and not self.simulation.faults.is_stopped:
            self.simulation.coverage["crashes while receiving a snapshot"] += 1
            self._crash()
        self._crash_point()
        table = snapshots.restore(iter(file.chunks))
        self.simulation.safety.watch(self, table, file.meta)
        self.world.note(self.id, f"received the snapshot at {file.meta.index}")
        self.snapshots_received_at.append(self.world.now)
        self.node.snapshots.on_received(file.meta, table)


def run_with_turn(
    process: Process, action: Callable[..., None], arguments: tuple[Any, ...] = ()
) -> None:
    """Handle an event, and then run a turn."""
    try:
        action(*arguments)
        process.turn()
    except Exception as error:  # noqa: BLE001
        _crashed(process, error)


def _crashed(process: Process, error: Exception) -> None:
    """Raise Violation unless the simulator itself crashed the process."""
    if not isinstance(error, Crashed):
        raise Violation(f"{process.id} failed: {type(error).__name__}: {error}") from error
