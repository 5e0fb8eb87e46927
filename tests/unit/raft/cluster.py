"""An in-memory Raft cluster: cores, disks, state machines, and a network that the test controls.

The cluster is deterministic. The test supplies ticks, and one seeded generator decides which messages are
lost, duplicated or reordered. Only synced writes survive `crash`. Every message is encoded and decoded, and
`safety.SafetyChecker` checks every step.

    cluster = Cluster(3, seed=1)
    cluster.elect("n1")
    cluster.propose("n1")
    cluster.settle()
    assert cluster.core("n2").commit_index == cluster.core("n1").commit_index
"""

import random
from collections.abc import Callable, Container, Iterable

import msgspec

from resplock.raft import codec
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    Member,
    SnapshotMeta,
    configuration_of,
)
from resplock.raft.messages import Message
from resplock.raft.ready import Ready
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.memory import MemoryLog
from tests.unit.raft.safety import SafetyChecker

N1, N2, N3, N4, N5 = (NodeId(f"n{number}") for number in range(1, 6))


class Snapshot(msgspec.Struct, frozen=True):
    """A snapshot in transit: the applied entries and their log position."""

    from_id: NodeId
    to_id: NodeId
    meta: SnapshotMeta
    applied: tuple[Entry, ...]


class Server:
    """One server's disk, Raft core and applied entries."""

    def __init__(self, id: NodeId, configuration: Configuration | None) -> None:
        self.id = id
        self.uuid = f"u-{id}"
        self.disk = MemoryLog(configuration)
        self.saved: tuple[Entry, ...] = ()
        """The state in the newest durable snapshot, `disk.snapshot`."""
        self.received: dict[int, Snapshot] = {}
        """The received snapshots, by index."""
        self.core: RaftCore | None = None
        """None while the server is down."""
        self.awaiting_sync: tuple[Message, ...] | None = None
        """The messages that wait for the pending sync; None if no sync is pending."""
        self.applied: list[Entry] = []
        self.checked = 0
        """The number of applied entries that `SafetyChecker` has checked."""
        self.answered: dict[int, Index] = {}
        self.lost: list[int] = []

    @property
    def applied_configuration(self) -> Configuration:
        for entry in reversed(self.applied):
            if entry.kind is EntryKind.CONFIG:
                return configuration_of(entry)
        return self.disk.snapshot.configuration


class Cluster:
    """An in-memory cluster. Voters are named n1, n2, ..., and learners continue the numbering."""

    def __init__(self, voters: int, seed: int = 1, learners: int = 0, **settings: object) -> None:
        self.quorum_first = False
        """Whether leaders replicate eagerly only to the followers that they need for a quorum."""
        self.syncs_late = False
        """Whether writes that no `Ready` requires to be synced are synced at the next tick, not
        immediately."""
        self.rng = random.Random(seed)
        self.settings = settings
        names = [NodeId(f"n{number + 1}") for number in range(voters + learners)]
        members = tuple(Member(name, f"u-{name}") for name in names)
        self.bootstrap = Configuration(members[:voters], members[voters:])
        self.servers = {name: Server(name, self.bootstrap) for name in names}
        self.safety = SafetyChecker(self)
        self.in_flight: list[Message | Snapshot] = []
        self.sent: list[Message] = []
        """Every message ever sent, for tests to inspect."""
        self.cut: set[tuple[NodeId, NodeId]] = set()
        self.should_drop: Callable[[Message | Snapshot], bool] = lambda _: False
        self.loss = self.repeat = self.reorder = 0.0
        self.payloads = 0
        self.read_ids = 0
        self.readys_during_sync = 0
        for name in names:
            self.restart(name)

    # --- inspection ------------------------------------------------------------------------------

    def core(self, id: str) -> RaftCore:
        core = self.servers[NodeId(id)].core
        assert core is not None, f"{id} is down"
        return core

    def disk(self, id: str) -> MemoryLog:
        return self.servers[NodeId(id)].disk

    def cores(self) -> list[RaftCore]:
        return [server.core for server in self.servers.values() if server.core is not None]

    def leaders(self) -> list[RaftCore]:
        return [core for core in self.cores() if core.is_leader]

    def leader(self) -> RaftCore:
        """Return the leader with the highest term."""
        leaders = self.leaders()
        assert leaders, "there is no leader"
        return max(leaders, key=lambda core: core.term)

    def log_of(self, id: str) -> list[Entry]:
        """Return the whole log as the core sees it: the entries on disk, followed by the in-memory tail."""
        log = self.core(id).log
        before = self.disk(id).kept if not log._is_reader_stale else []
        return [entry for entry in before if entry.first < log.tail_first] + log.tail

    def shape(self, id: str) -> list[tuple[int, int, int]]:
        """Return the log as (term, first, last) tuples, for assertions."""
        return [(entry.term, entry.first, entry.last) for entry in self.log_of(id)]

    def sent_messages(
        self, kind: type[Message], from_id: str = "", to_id: str = ""
    ) -> list[Message]:
        """Return the sent messages of one type, optionally filtered by sender and recipient."""
        return [
            message
            for message in self.sent
            if isinstance(message, kind)
            and from_id in ("", message.from_id)
            and to_id in ("", message.to_id)
        ]

    # --- servers ---------------------------------------------------------------------------------

    def add_server(self, id: str) -> None:
        """Add an empty server without a configuration."""
        self.servers[NodeId(id)] = Server(NodeId(id), None)
        self.restart(id)

    def crash(self, id: str) -> None:
        """Crash a server, which loses its unsynced writes. Its sent messages stay in flight."""
        server = self.servers[NodeId(id)]
        server.core = server.awaiting_sync = None
        server.disk.crash()
        server.received.clear()

    def restart(self, id: str, ack_watermark: tuple[Term, Index] = (Term(0), Index(0))) -> None:
        server = self.servers[NodeId(id)]
        assert server.core is None
        server.applied = list(server.saved)
        server.checked = 0
        server.core = RaftCore(
            RaftConfig(NodeId(id), server.uuid, **self.settings),
            server.disk,
            random.Random(self.rng.random()),
            Index(server.disk.snapshot.index),
            ack_watermark=ack_watermark,
        )
        server.core.quorum_first = self.quorum_first

    def wipe(self, id: str) -> None:
        """Restart a server with an empty data directory, and therefore a new identity."""
        if self.servers[NodeId(id)].core is not None:
            self.crash(id)
        wiped = Server(NodeId(id), None)
        wiped.uuid = self.servers[NodeId(id)].uuid + "+"
        self.servers[NodeId(id)] = wiped
        self.restart(id)

    def compact(self, id: str, keep: int = 0) -> None:
        """Take a snapshot of the applied state, and compact the log."""
        server, core = self.servers[NodeId(id)], self.core(id)
        index = core.applied_index
        term = core.log.term_at(index)
        assert term is not None
        meta = SnapshotMeta(index, term, core.clock_ms, server.applied_configuration)
        server.saved = tuple(server.applied)
        server.disk.compact(meta, keep)
        core.compact(meta)

    def copy_state(self, server: Server, other: Server) -> bool:
        """Replace a server's state machine with a copy of another's, if its log reaches that far."""
        core, source = server.core, other.core
        assert core is not None
        assert source is not None
        index, term = source.applied_index, source.log.term_at(source.applied_index)
        assert term is not None
        meta = SnapshotMeta(index, term, source.clock_ms, other.applied_configuration)
        if not core.resume_applying(meta):
            return False
        server.applied, server.saved, server.checked = list(other.applied), tuple(other.applied), 0
        server.disk.compact(meta, keep=index)
        return True

    # --- the work of one server ------------------------------------------------------------------

    def begin(self, id: str) -> bool:
        """Process one `Ready`, if there is one. A sync that it starts stays pending until `finish`."""
        server, core = self.servers[NodeId(id)], self.core(id)
        if not core.has_ready():
            return False
        self.readys_during_sync += core.is_syncing
        ready = core.ready()
        self.send(ready.send_now)
        self._write(server, ready)
        if ready.sync:
            assert server.awaiting_sync is None, "only one sync may be pending"
            server.awaiting_sync = ready.send_after_persist
            server.disk.start_sync()
        else:
            assert not ready.send_after_persist, "these messages would never be sent"
        server.applied.extend(ready.committed)
        core.advance()
        if not self.syncs_late:
            core.sync_deferred()
        for read in ready.reads:
            assert read.index <= core.applied_index, "a read completed before its index was applied"
            server.answered[read.read_id] = read.index
            self.safety.read_answered(read.read_id, read.index)
        server.lost.extend(ready.reads_lost)
        for to_id in ready.snapshot_requests:
            self.send_snapshot(id, to_id)
        self.safety.check(server)
        return True

    def finish(self, id: str, crash_after: str = "") -> None:
        """Complete any pending sync, and send the messages that wait for it.

        crash_after: "persist" or "send".
        """
        server, core = self.servers[NodeId(id)], self.core(id)
        awaiting, server.awaiting_sync = server.awaiting_sync, None
        if awaiting is not None:
            server.disk.finish_sync()
            if crash_after != "persist":
                core.on_synced()
                self.send(awaiting)
                self.safety.check(server)
        if crash_after:
            self.crash(id)

    def work(self, id: str) -> None:
        """Process all of one server's pending work, including its syncs."""
        self.finish(id)
        while self.begin(id):
            self.finish(id)

    def _write(self, server: Server, ready: Ready) -> None:
        if ready.installed is not None:
            received = server.received[ready.installed.index]
            assert received.meta == ready.installed
            server.saved = received.applied
            server.applied = list(received.applied)
            server.checked = 0
        server.disk.buffer(ready)

    # --- the network -----------------------------------------------------------------------------

    def send(self, outgoing: Iterable[Message]) -> None:
        for message in outgoing:
            self.sent.append(message)
            self._transmit(message)

    def _transmit(self, message: Message | Snapshot) -> None:
        lost = (
            (message.from_id, message.to_id) in self.cut
            or self.should_drop(message)
            or self.rng.random() < self.loss
        )
        if not lost:
            self.in_flight.append(message)
            if self.rng.random() < self.repeat:
                self.in_flight.append(message)
        elif isinstance(message, Snapshot):
            self._report(message, False)

    def send_snapshot(self, id: str, to_id: NodeId) -> None:
        """Start sending the server's newest snapshot."""
        server = self.servers[NodeId(id)]
        self._transmit(Snapshot(server.id, to_id, server.disk.snapshot, server.saved))

    def deliver(self, position: int = 0) -> None:
        """Deliver one message, even if its recipient is syncing."""
        message = self.in_flight.pop(position)
        server = self.servers.get(message.to_id)
        is_cut = (message.from_id, message.to_id) in self.cut
        if server is None or server.core is None or is_cut:
            if isinstance(message, Snapshot):
                self._report(message, False)
        elif isinstance(message, Snapshot):
            self._receive_snapshot(server, server.core, message)
        else:
            server.core.step(codec.decode(codec.encode(message)))

    def _receive_snapshot(self, server: Server, core: RaftCore, snapshot: Snapshot) -> None:
        if core.install_snapshot(snapshot.meta):
            server.received[snapshot.meta.index] = snapshot
        self._report(snapshot, True)

    def _report(self, snapshot: Snapshot, ok: bool) -> None:
        sender = self.servers[snapshot.from_id].core
        if sender is not None:
            sender.report_snapshot(snapshot.to_id, Index(snapshot.meta.index), ok)

    def deliver_some(self, paused: Container[NodeId] = ()) -> None:
        """Deliver one message: the oldest, unless the network reorders or its recipient is paused."""
        position = 0
        if self.rng.random() < self.reorder:
            position = self.rng.randrange(len(self.in_flight))
        if self.in_flight[position].to_id not in paused:
            self.deliver(position)

    def settle(self, limit: int = 10_000) -> None:
        """Deliver messages and process work until the cluster is idle, without advancing time."""
        for _ in range(limit):
            for server in self.servers.values():
                if server.core is not None:
                    self.work(server.id)
            if not self.in_flight:
                return
            self.deliver_some()
        raise AssertionError("the cluster never becomes idle")

    def isolate(self, id: str) -> None:
        """Drop all messages to and from a server."""
        self.partition([id])

    def partition(self, *groups: Iterable[str]) -> None:
        """Drop all messages between these groups, and between them and the other servers."""
        side = {NodeId(id): number for number, group in enumerate(groups, 1) for id in group}
        self.cut = {
            (a, b) for a in self.servers for b in self.servers if side.get(a, 0) != side.get(b, 0)
        }

    def heal(self) -> None:
        self.cut = set()

    # --- links -----------------------------------------------------------------------------------

    def break_links(self, id: str) -> None:
        """Report the server's links as broken to all its peers, and to the server itself if it is up."""
        for server in self.servers.values():
            if server.core is not None and server.id != id:
                server.core.report_link_down(NodeId(id))
        down = self.servers[NodeId(id)].core
        if down is not None:
            for other in self.servers:
                if other != id:
                    down.report_link_down(other)

    def run_early_pre_votes(self, limit: int = 50) -> int:
        """Trigger the early pre-votes in order, settling after each. Return the elapsed milliseconds."""
        now_ms = 0
        due_ms: dict[NodeId, int] = {}
        for _ in range(limit):
            for core in self.cores():
                early_campaign_ms = core.take_early_campaign_ms()
                if early_campaign_ms is not None:
                    due_ms[core.id] = now_ms + early_campaign_ms
            if not due_ms:
                return now_ms
            id = min(due_ms, key=lambda each: (due_ms[each], each))
            now_ms = due_ms.pop(id)
            self.core(id).campaign_early()
            self.settle()
        raise AssertionError("early pre-votes never stop")

    # --- test actions ----------------------------------------------------------------------------

    def tick(self, *ids: str, count: int = 1) -> None:
        """Tick these servers, or all of them, settling after each tick."""
        for _ in range(count):
            for id in ids or [server.id for server in self.servers.values() if server.core]:
                self.core(id).tick()
                self.core(id).sync_deferred()
            self.settle()

    def advance_clocks(self, by_ms: int) -> None:
        """Advance the replicated clock on each leader."""
        for core in self.leaders():
            core.clock_ms = TimestampMs(core.clock_ms + by_ms)

    def elect(self, id: str) -> RaftCore:
        """Make a server the leader, as if the others' election timeouts had elapsed.

        The first attempt may only bring the server up to a higher term that others have seen.
        """
        for core in self.cores():
            if not core.is_leader:
                core.election_elapsed = core.config.election_ticks
                core.last_leader_contact = core.now - core.config.election_ticks
        for _ in range(2):
            self.core(id).campaign()
            self.settle()
        assert self.core(id).is_leader
        return self.core(id)

    def propose(self, id: str, commands: int = 1, size: int = 8) -> Entry | None:
        """Propose a batch of commands with a unique payload. No message is sent yet."""
        core = self.core(id)
        self.payloads += 1
        payload = b"%*d" % (size, self.payloads)
        return core.propose(payload, commands, core.clock_ms)

    def commit(self, id: str, commands: int = 1) -> Entry:
        """Propose and settle."""
        entry = self.propose(id, commands)
        assert entry is not None
        self.settle()
        assert self.core(id).commit_index >= entry.last
        return entry

    def read(self, id: str) -> int | None:
        """Request a linearizable read. Return its read ID, or None if it was rejected."""
        self.read_ids += 1
        if not self.core(id).read_index(self.read_ids):
            return None
        self.safety.read_asked(self.read_ids)
        return self.read_ids


def take_ready(cluster: Cluster, id: str) -> Ready:
    """Persist and return a server's next Ready, without sending its messages."""
    core = cluster.core(id)
    ready = core.ready()
    cluster.disk(id).persist(ready)
    complete(core, ready)
    return ready


def complete(core: RaftCore, ready: Ready) -> None:
    """Report that a Ready was processed, and that any sync that it started is complete."""
    if ready.sync:
        core.on_synced()
    core.advance()


def propose_change(cluster: Cluster, id: str, configuration: Configuration) -> Entry:
    """Propose a configuration that the leader must accept, and return its entry."""
    entry = cluster.core(id).propose_configuration(configuration)
    assert isinstance(entry, Entry), entry
    return entry
