"""Test nodes: the real Raft core and state machine, with an in-memory log and a simulated clock and
network."""

import random
from collections import deque
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from resplock import levels
from resplock.node import Node, NodeSettings
from resplock.node.batches import Replies
from resplock.node.messages import NodeMessage, decode, encode
from resplock.node.requests.reads import evaluate
from resplock.node.turn import TurnDriver, TurnIO
from resplock.operations import (
    Acquire,
    KeepAlive,
    LockEvent,
    Operation,
    PublishedMessage,
    Query,
    Release,
    Result,
    decode_batch,
)
from resplock.raft.config import RaftConfig
from resplock.raft.core import RaftCore
from resplock.raft.entries import Configuration, Entry, EntryKind, HardState, Member, SnapshotMeta
from resplock.raft.messages import Message, TimeoutNow
from resplock.raft.ready import Ready
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.types import Index, LockName, NodeId, lock_name
from tests.unit.raft.memory import MemoryLog
from tests.unit.state.harness import new_table

TICK_MS = 10
"""The interval between ticks."""
UNIX_MS = 1_800_000_000_000


def member_of(name: str, uuid: str = "") -> Member:
    """Return the member with this name, by default with its original UUID."""
    return Member(NodeId(name), uuid or f"u-{name}", f"host-{name}:1", f"host-{name}:2")


class Caller:
    """A client that collects its results."""

    sender = b""

    def __init__(self, user: bytes = b"") -> None:
        """user: the client's ACL user, or empty for a client with all permissions."""
        self.user = user
        self.results: list[Result] = []

    def deliver(self, results: Sequence[Result]) -> None:
        self.results += results

    def take(self) -> list[Result]:
        results, self.results = self.results, []
        return results


class Server(TurnIO):
    """A node that runs the server's turn on an in-memory log, and collects its output in queues."""

    def __init__(self, voters: Sequence[str] = ("n1",), id: str = "n1", **config: Any) -> None:
        self.id = NodeId(id)
        self.voters = tuple(member_of(name) for name in voters)
        self.log = MemoryLog()
        self.chunks: list[bytes] = []
        self.now_ms = 50_000
        self.unix_ms = UNIX_MS
        self.settings = NodeSettings(
            snapshot_entries=config.pop("snapshot_entries", 1_000_000),
            redirects=config.pop("redirects", False),
            newest_level=config.pop("newest_level", levels.NEWEST),
            upgrade_after_ms=config.pop("upgrade_after_ms", -1),
            log_interval_bytes_max=config.pop("log_interval_bytes_max", 1 << 40),
            consistency_check_interval_ms=config.pop("compare_every_ms", 0),
        )
        self.unapplied_from = 0
        """The persisted value of `StateHealth.unapplied_from`."""
        self.takes_snapshots = config.pop("takes_snapshots", False)
        """Whether to take a snapshot as soon as one is due."""
        self.recipients: list[NodeId] = []
        """The peers that need the newest snapshot."""
        self.outbox: deque[Any] = deque()
        self.node_outbox: deque[tuple[NodeId, NodeMessage]] = deque()
        self.events: list[LockEvent | PublishedMessage] = []
        self.holds_syncs = False
        """Whether each sync stays pending until `finish_sync`."""
        self.is_late = False
        """Whether each turn applies as little as possible."""
        self.incarnation = config.pop("incarnation", 1)
        self.level = config.pop("level", self.settings.newest_level if voters else levels.FIRST)
        """The cluster's initial feature level. A node without a configuration learns it from the log."""
        self.floor = config.pop("floor", levels.FLOOR)
        """A lower floor lets the server write the log of an old level."""
        self.config = RaftConfig(id=self.id, **config)
        self.start()

    def start(self) -> None:
        """Recover from the disk, as at process startup."""
        meta = self.log.snapshot
        table = restore(iter(self.chunks)) if meta.index else new_table(self.level)
        table.raise_level(max(table.feature_level, self.level))
        core = RaftCore(
            self.config,
            self.log,
            random.Random(self.id),
            applied=Index(meta.index),
            configuration=Configuration(voters=self.voters, level=self.level),
        )
        self.node = Node(core, table, self.settings, meta, self.incarnation)
        self.node.upgrade.floor = self.floor
        self.node.recovery.health.load_unapplied_from(self.unapplied_from)
        self.driver = TurnDriver(self.node, self)
        if table.users.changed_at:
            self.enforce_acl()

    # --- TurnIO ----------------------------------------------------------------------------------

    def send(self, messages: tuple[Message, ...]) -> None:
        self.outbox.extend(messages)

    def send_node_messages(self, messages: list[tuple[NodeId, NodeMessage]]) -> None:
        self.node_outbox.extend(messages)

    def send_snapshot(self, peer_id: NodeId) -> None:
        self.recipients.append(peer_id)

    def write(self, hard_state: HardState | None, entries: tuple[Entry, ...]) -> None:
        self.log.buffer(Ready(hard_state=hard_state, entries=entries))

    def sync(self) -> bool:
        if self.holds_syncs:
            self.log.start_sync()
            return False
        self.log.sync()
        return True

    def install_snapshot(self, meta: SnapshotMeta) -> None:
        self.log.persist(Ready(installed=meta))

    def persist_resync(self, meta: SnapshotMeta) -> None:
        self.log.compact(meta, keep=meta.index - self.log.snapshot.index)

    def persist_level(self, level: int) -> None:
        """Do nothing: any release may open the in-memory log."""

    def persist_health(self) -> None:
        self.unapplied_from = self.node.recovery.health.unapplied_from

    def apply(self, ready: Ready) -> None:
        self.node.advance(ready, lambda: self.is_late)

    def enforce_acl(self) -> None:
        self.node.on_acl_change(partial(rules_changed_at, self.node), apply_current_rules)

    def deliver(self, replies: Replies) -> None:
        for caller, results in replies:
            if caller is not None:
                caller.deliver(results)

    def publish(self, events: list[LockEvent | PublishedMessage]) -> None:
        self.events += events

    # --- the event loop --------------------------------------------------------------------------

    def work(self) -> None:
        """Complete a turn, and then do all background work synchronously."""
        node = self.node
        self.driver.complete()
        node.recovery.hasher.work(lambda: False)
        if node.recovery.needs_rebuild:
            self.rebuild()
        self.send_node_messages(node.take_messages())
        if self.takes_snapshots and node.snapshots.is_due and node.snapshots.can_start:
            self.snapshot()
        for peer_id in node.recovery.take_resync_recipients():
            self.driver.send_snapshot(peer_id)

    def finish_sync(self) -> None:
        """Complete the pending sync, and run the turn that follows it."""
        self.log.finish_sync()
        self.driver.on_synced()
        self.turn()

    def rebuild(self) -> None:
        """Rebuild the state machine synchronously."""
        meta = self.log.snapshot
        table = restore(iter(self.chunks)) if meta.index else new_table(self.level)
        table.raise_level(max(table.feature_level, self.level))
        rebuilding = self.node.recovery.start_rebuild(table, meta.index)
        assert rebuilding.work(lambda: False)
        self.node.finish_rebuild(rebuilding)

    def turn(self) -> None:
        """Run one turn of the event loop."""
        self.driver.propose(self.now_ms, self.unix_ms)
        self.work()

    def settle(self) -> None:
        """Run turns until the node is idle."""
        self.turn()
        for _ in range(100):
            if not self.node.has_pending_work:
                return
            self.turn()
        raise AssertionError("always busy")

    def lead(self) -> Server:
        self.node.core.campaign()
        self.settle()
        assert self.node.core.is_leader
        return self

    def pass_time(self, duration_ms: int, *, tick_ms: int = TICK_MS) -> None:
        """Advance the clock in ticks."""
        for _ in range(duration_ms // tick_ms):
            self.now_ms += tick_ms
            self.unix_ms += tick_ms
            self.node.tick(self.now_ms)
            self.turn()

    def do(self, *operations: Operation) -> list[Result]:
        """Submit operations as one client, and return their results."""
        caller = Caller()
        self.node.submit(caller, operations)
        self.settle()
        return caller.take()

    def peek(self, query: Query) -> Result:
        """Evaluate a query on this server's own state, which no client can do."""
        return evaluate(self.node.table, query, self.node.clock_ms)

    def look(self, query: Query) -> Result:
        caller = Caller()
        self.node.submit_query(caller, query)
        self.settle()
        [result] = caller.take()
        return result

    @property
    def entries(self) -> list[Entry]:
        return self.log.kept

    def commands(self) -> list[Operation]:
        """Return all commands in the log."""
        runs = [entry for entry in self.entries if entry.kind is EntryKind.BATCH]
        return [operation for entry in runs for operation in decode_batch(entry.payload)]

    def kinds(self) -> list[EntryKind]:
        return [entry.kind for entry in self.entries]

    def snapshot(self) -> None:
        """Take a snapshot synchronously."""
        meta, chunks = self.node.snapshots.start()
        self.chunks = list(iter(chunks.next_chunk, None))
        self.log.compact(meta, keep=meta.index - self.node.snapshots.compactable_index)
        self.node.snapshots.on_taken(meta, sum(map(len, self.chunks)))


def rules_changed_at(node: Node, client: Any) -> int:
    """Return the log index at which the client's user last changed. A deleted user has no permissions."""
    name = getattr(client, "user", b"")
    users = node.table.users
    found = users.get(name)
    return found.changed_at if found else users.changed_at if name else 0


def apply_current_rules(client: Any, operation: Operation) -> Operation:
    """Restrict a KEEPALIVE to the permissions of the client's user."""
    if isinstance(operation, KeepAlive) and (user := getattr(client, "user", b"")):
        return replace(operation, user=user)
    return operation


def image(table: LockTable) -> list[bytes]:
    """Serialize the whole state machine, for comparison."""
    return list(iter(TableSnapshot(table).next_chunk, None))


def name(key: str) -> LockName:
    return lock_name(0, key.encode())


def acquire(key: str, owner: str = "me", ttl_ms: int = 30_000, **more: Any) -> Acquire:
    return Acquire(name(key), owner.encode(), ttl_ms, **more)


def release(key: str, owner: str = "me") -> Release:
    return Release(name(key), owner.encode())


class Trio:
    """Three servers, on a network that the test can partition."""

    def __init__(self, **config: Any) -> None:
        names = ("n1", "n2", "n3")
        self.servers = {name: Server(names, name, **config) for name in names}
        self.isolated: set[str] = set()
        """The servers whose messages are dropped in both directions, although their links are up."""
        self.drops_entries = False
        self.drops_entries_to: set[str] = set()
        """The servers that receive heartbeats, but no entries."""
        self.drops_timeout_now = False
        self.sends_snapshots = True
        for server in self.servers.values():
            self.link(server)

    def link(self, server: Server) -> None:
        """Bring up the server's links, with the current incarnations."""
        for other in self.servers.values():
            if other is not server:
                for one, its_peer in ((server, other), (other, server)):
                    newest = its_peer.settings.newest_level
                    one.node.link_up(its_peer.id, its_peer.incarnation, newest)

    def wipe(self, name: str) -> Member:
        """Restart a server with an empty disk, a new UUID and no configuration."""
        old = self.servers[name]
        self.unlink(old)
        server = self.servers[name] = Server((), name, incarnation=old.incarnation + 1)
        server.now_ms, server.unix_ms = old.now_ms, old.unix_ms
        self.link(server)
        return member_of(name, f"u-{name}-wiped")

    def update(self, name: str, newest_level: int) -> Server:
        """Restart a server with another release."""
        server = self.servers[name]
        self.unlink(server)
        server.settings = replace(server.settings, newest_level=newest_level)
        server.incarnation += 1
        server.start()
        self.link(server)
        return server

    def unlink(self, server: Server) -> None:
        """Break the server's links, dropping the messages in flight."""
        for other in self.servers.values():
            if other is not server:
                server.node.link_down(other.id)
                other.node.link_down(server.id)
                other.node_outbox = deque(
                    mail for mail in other.node_outbox if mail[0] != server.id
                )
        server.node_outbox.clear()

    def __getitem__(self, name: str) -> Server:
        return self.servers[name]

    def deliver_all(self) -> bool:
        """Deliver all messages that were sent."""
        moved = False
        for name, server in self.servers.items():
            while server.outbox:
                message = server.outbox.popleft()
                moved = True
                drops_entries = self.drops_entries or message.to_id in self.drops_entries_to
                if drops_entries and getattr(message, "entries", ()):
                    continue
                if self.drops_timeout_now and isinstance(message, TimeoutNow):
                    continue
                if message.to_id in self.servers and not {name, message.to_id} & self.isolated:
                    self.servers[message.to_id].node.step(message)
            while self.sends_snapshots and server.recipients and name not in self.isolated:
                self.send_snapshot(server, self.servers[server.recipients.pop()])
                moved = True
            while server.node_outbox and name not in self.isolated:
                to_id, mail = server.node_outbox.popleft()
                moved = True
                if to_id not in self.isolated:
                    self.servers[to_id].node.receive(server.id, decode(encode(mail)))
        return moved

    def send_snapshot(self, server: Server, to: Server) -> None:
        """Transfer a server's newest snapshot to another server synchronously."""
        meta = server.node.snapshots.newest
        if to.node.snapshots.wants(meta):
            to.chunks = server.chunks
            to.node.snapshots.on_received(meta, restore(iter(server.chunks)))
        server.node.snapshots.on_sent(to.id, Index(meta.index), ok=True)

    def settle(self) -> None:
        for _ in range(1_000):
            for server in self.servers.values():
                server.turn()
            if not self.deliver_all() and not any(
                server.node.has_ready() or server.node.has_pending_work
                for server in self.servers.values()
            ):
                return
        raise AssertionError("the network never becomes idle")

    def pass_time(self, duration_ms: int) -> None:
        for _ in range(duration_ms // TICK_MS):
            for server in self.servers.values():
                server.now_ms += TICK_MS
                server.unix_ms += TICK_MS
                server.node.tick(server.now_ms)
                server.turn()
            self.deliver_all()

    def elect(self, name: str) -> Server:
        server = self.servers[name]
        server.node.core.campaign()
        self.settle()
        assert server.node.core.is_leader
        return server


def led_by_n1(**config: Any) -> Trio:
    """Return three healthy nodes, with n1 as the leader."""
    trio = Trio(**config)
    trio.elect("n1")
    trio.pass_time(100)
    return trio


def with_degraded_n2() -> Trio:
    """Like `led_by_n1`, but n2 cannot rely on its log for the outcomes of the commands that it forwards."""
    trio = led_by_n1()
    trio["n2"].node.core.is_degraded = True
    return trio


def lose_leadership(trio: Trio, leader: Server) -> None:
    """Isolate all servers until the leader steps down. No new leader is elected in the meantime."""
    trio.isolated = {"n1", "n2", "n3"}
    while leader.node.core.is_leader:
        for server in trio.servers.values():
            server.node.core.tick()
    for server in trio.servers.values():
        server.outbox.clear()
    trio.isolated = set()


def pass_until(trio: Trio, is_done: Callable[[], bool], most_ms: int = 60_000) -> int:
    """Pass time until a condition holds, and return how long that took."""
    for passed_ms in range(0, most_ms, 100):
        if is_done():
            return passed_ms
        trio.pass_time(100)
    raise AssertionError(f"the condition does not hold after {most_ms} ms")


def late_turn(server: Server) -> None:
    """A turn that applies as little as it can."""
    server.is_late = True
    server.turn()
    server.is_late = False


def relink_n2(trio: Trio) -> None:
    """Break the links of n2, and let them come up again."""
    trio.unlink(trio["n2"])
    trio.link(trio["n2"])


def intercept(server: Server) -> list[NodeMessage]:
    """Remove and return this server's outgoing messages."""
    messages = [message for _, message in server.node_outbox]
    server.node_outbox.clear()
    return messages


def deliver(messages: Sequence[NodeMessage], from_id: NodeId, to: Server) -> None:
    """Deliver intercepted messages to a server."""
    for message in messages:
        to.node.receive(from_id, message)


def times_logged(trio: Trio, operation: Operation) -> int:
    """Return the highest count of this operation in any server's log."""
    return max(server.commands().count(operation) for server in trio.servers.values())


def set_priorities(trio: Trio, **priorities: int) -> None:
    for id, priority in priorities.items():
        trio[id].settings = replace(trio[id].settings, leader_priority=priority)
        trio[id].node.priorities.set_priority(priority)
    trio.pass_time(20)


def current_leader_id(trio: Trio) -> str | None:
    """Return the ID of the leader with the highest term, if there is a leader."""
    cores = [server.node.core for server in trio.servers.values() if server.node.core.is_leader]
    return max(cores, key=lambda core: core.term).id if cores else None


def leader_of(trio: Trio) -> Server:
    """Return the only leader."""
    [leader] = [server for server in trio.servers.values() if server.node.core.is_leader]
    return leader
