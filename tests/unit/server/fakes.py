r"""A fake event loop, transport and engine for testing connections. They act only when the test drives them.

    server = FakeServer()
    client = server.connect()
    client.send(b"PING\r\nLOCK.ACQUIRE a me\r\n")     the connection receives the bytes immediately
    server.engine.answer()                            the state machine executes the pending commands
    server.loop.run()                                 deferred callbacks run
    assert client.take() == [...]

The transport behaves like uvloop's: `write` calls `pause_writing` synchronously, `connection_lost` comes in a
later turn, no data arrives while reading is paused, and buffered data is still sent after `close`. The state
machine is real, and so are its replies.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from resplock import levels, limits
from resplock.config import Settings
from resplock.errors import CommandError
from resplock.limits import OUTPUT_PAUSE_BYTES
from resplock.node import Client, NodeSettings
from resplock.node.admin_requests import AdminRequest
from resplock.node.apply_delay import ApplyDelay
from resplock.node.batches import wait_group_of
from resplock.node.blocking.connection_lease import ConnectionLease
from resplock.node.clock import UnixClock
from resplock.node.cluster.disk_latency import DiskLatencies
from resplock.node.cluster.disk_stall import DiskStall
from resplock.node.cluster.leader_priority import PriorityPolicy
from resplock.node.cluster.peers import PeerLinks
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.memory_limits import MemoryLimitTracker
from resplock.node.pacing import Pacing
from resplock.node.requests.proposal_counters import ProposalCounters
from resplock.node.submissions import Submission
from resplock.operations import (
    Acquire,
    AcquireAll,
    Blocked,
    ClientId,
    Granted,
    LoggedQuery,
    Operation,
    Query,
    Result,
    WaitEnded,
)
from resplock.raft.entries import Configuration, Member, SnapshotMeta
from resplock.raft.membership import Membership
from resplock.server.clients import acl_changes, write_window
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.server.handlers import LocalHandlers, ServerContext
from resplock.server.reporting.histogram import DurationHistogram
from resplock.server.reporting.long_syncs import LongSyncs
from resplock.server.reporting.observer import Observer
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import Index, NodeId, TimestampMs
from tests.framework.replies import parse_replies

LOOPBACK = ("127.0.0.1", 50_000)
STAMP_MS = TimestampMs(1_000)


class FakeTimer:
    """A cancelable timer of a `FakeLoop`."""

    def __init__(self, delay_s: float, callback: Callable[[], None]) -> None:
        self.delay_s = delay_s
        self.callback = callback
        self.cancelled = False

    def cancel(self) -> None:
        self.cancelled = True


class FakeLoop:
    """An event loop that runs callbacks only when the test asks it to."""

    def __init__(self) -> None:
        self.soon: deque[tuple[Callable[..., None], tuple[Any, ...]]] = deque()
        self.timers: list[FakeTimer] = []

    def call_soon(self, callback: Callable[..., None], *arguments: Any) -> None:
        self.soon.append((callback, arguments))

    call_soon_threadsafe = call_soon

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> FakeTimer:
        timer = FakeTimer(delay_s, callback)
        self.timers.append(timer)
        return timer

    def turn(self) -> None:
        """Run the pending callbacks. Callbacks that they schedule wait for the next turn."""
        for _ in range(len(self.soon)):
            callback, arguments = self.soon.popleft()
            callback(*arguments)

    def run(self, turns_max: int = 10_000) -> int:
        """Run turns until no callback is pending, and return the number of turns."""
        for turns in range(turns_max):
            if not self.soon:
                return turns
            self.turn()
        raise AssertionError("the event loop never becomes idle")

    def fire_timers(self) -> None:
        """Fire all pending timers, regardless of their delays."""
        timers, self.timers = self.timers, []
        for timer in timers:
            if not timer.cancelled:
                timer.callback()


class FakeTransport:
    """A transport whose remote end is controlled by the test."""

    def __init__(
        self, loop: FakeLoop, protocol: Connection, peer: Any, local: Any, socket: Any = None
    ) -> None:
        self.sent = bytearray()
        """The bytes that have reached the client."""
        self.reading = True
        self.closing = False
        self.closed = False
        self.aborted = False
        self.ended = False
        """Whether the server has called `write_eof`."""
        self.stalled = False
        """Whether the client has stopped reading and the kernel's buffer is full."""
        self._extra = {"peername": peer, "sockname": local, "socket": socket}
        self._loop = loop
        self._protocol = protocol
        self._buffer = bytearray()
        self._high = 65_536
        self._paused = False
        self._incoming: deque[bytes | None] = deque()  # None means EOF

    # --- called by the connection ----------------------------------------------------------------

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        return self._extra.get(name, default)

    def set_write_buffer_limits(self, high: int) -> None:
        assert high == OUTPUT_PAUSE_BYTES
        self._high = high

    def get_write_buffer_size(self) -> int:
        return len(self._buffer)

    def is_closing(self) -> bool:
        return self.closing

    def write_eof(self) -> None:
        assert not self.closing
        self.ended = True

    def write(self, data: bytes) -> None:
        assert not self.closed, "written after connection_lost"
        assert not self.ended, "written after write_eof"
        if self.aborted or (self.closing and not self._buffer):
            return  # silently dropped, as in uvloop
        if not self.stalled and not self._buffer:
            self.sent += data
            return
        self._buffer += data
        if len(self._buffer) > self._high and not self._paused:
            self._paused = True
            self._protocol.pause_writing()

    def close(self) -> None:
        if self.closing:
            return
        self.closing = True
        self.reading = False
        if not self._buffer:
            self._loop.call_soon(self.lose_connection)

    def abort(self) -> None:
        if not self.aborted:
            self.closing = self.aborted = True
            self.reading = False
            self._buffer.clear()
            self._loop.call_soon(self.lose_connection)

    def pause_reading(self) -> None:
        assert self.reading, "paused twice"
        self.reading = False

    def resume_reading(self) -> None:
        assert not self.reading, "resumed twice"
        assert not self.closing
        self.reading = True
        self._loop.call_soon(self.pump)

    # --- called by the test ----------------------------------------------------------------------

    def feed(self, data: bytes | None) -> None:
        """Send data from the client, or EOF if `data` is None."""
        self._incoming.append(data)
        self.pump()

    def pump(self) -> None:
        """Pass incoming data to the connection, unless it has paused reading."""
        while self._incoming and self.reading:
            data = self._incoming.popleft()
            if data is not None:
                self._protocol.data_received(data)
            elif not self._protocol.eof_received():
                self.close()

    @property
    def unread_bytes(self) -> int:
        """The number of bytes that the connection has not read yet."""
        return sum(len(data) for data in self._incoming if data is not None)

    def drain(self, most: int | None = None) -> None:
        """Let the client read the buffered output, up to `most` bytes."""
        count = len(self._buffer) if most is None else most
        self.sent += self._buffer[:count]
        del self._buffer[:count]
        if self._paused and len(self._buffer) <= self._high // 4:
            self._paused = False
            self._protocol.resume_writing()
        if self.closing and not self._buffer:
            self._loop.call_soon(self.lose_connection)

    def lose_connection(self, error: Exception | None = None) -> None:
        """Report to the protocol that the connection is lost."""
        if not self.closed:
            self.closed = self.closing = True
            self.reading = False
            self._protocol.connection_lost(error)


class FakeEngine:
    """An engine that executes commands in submission order, when the test calls `answer`."""

    sender = b""

    def __init__(self, level: int) -> None:
        self.table = LockTable()
        self.table.raise_level(level)
        self.now_ms = 0
        self.waiting: deque[tuple[Client, Operation | Query, bool]] = deque()
        core = SimpleNamespace(
            is_leader=True,
            is_sole_voter=False,
            is_removed=False,
            stale_voters=list,
            is_degraded=False,
            is_stalled=False,
            id="n1",
            leader_id="n1",
            term=1,
            commit_index=0,
            applied_index=0,
            last_index=0,
            configuration=Configuration(voters=(Member(NodeId("n1"), "0" * 32),), level=level),
            status=lambda: SimpleNamespace(role="leader", peers=()),
            voting_peers=[],
        )
        core.membership = Membership(Index(0), core.configuration)
        memory_limits = MemoryLimitTracker(core, PeerLinks(core), mock.Mock(), None)
        disks, settings = DiskLatencies(core, PeerLinks(core)), NodeSettings()
        self.node = SimpleNamespace(
            core=core,
            table=self.table,
            snapshots=SimpleNamespace(newest=SnapshotMeta()),
            proposals=ProposalCounters(),
            unresolved=0,
            resolved=0,
            visible=0,
            next_sequence=0,
            incarnation=0,
            settings=settings,
            client_id=lambda serial: ClientId(NodeId("n1"), 1, serial),
            pending_disconnects=0,
            applier=SimpleNamespace(applied_configuration=core.configuration),
            required_peer_level=level,
            upgrade=Upgrade(core, levels.NEWEST, -1),
            memory_limits=memory_limits,
            set_memory_limit=memory_limits.set_own,
            disks=disks,
            apply_delay=ApplyDelay(core),
            stall=DiskStall(core, disks, settings),
            pacing=Pacing(core, disks, mock.Mock(), settings.election_timeout_ms),
            priorities=PriorityPolicy(core, PeerLinks(core), disks, 1, 500),
            recovery=SimpleNamespace(
                checker=SimpleNamespace(last=None, finished_ms=0),
                hasher=SimpleNamespace(failure=""),
                health=SimpleNamespace(failure=None, is_intact=True),
            ),
            not_ready_reason=None,
            connection_lease=ConnectionLease(core, 1, limits.NODE_GONE_MS),
            isolated_ms=None,
            unavailable_ms=0,
            is_loading=False,
            is_caught_up=True,
            has_no_leader=False,
            is_log_caught_up=False,
            clock_ms=0,
            unix_clock=UnixClock(),
            keeps_events=False,
            take_events=list,
            on_acl_change=lambda rules_changed_at, apply_current_rules: None,
        )
        self.on_users_changed: Callable[[], None] = lambda: None
        self.on_turn: Callable[[], None] = lambda: None
        self.latencies = SimpleNamespace(
            average_ms=0.0, max_ms=0.0, slowest_per_turn=DurationHistogram()
        )
        self.long_syncs = LongSyncs()
        self.syncs = DurationHistogram()
        self.cluster_log = SimpleNamespace(elections=0)
        self.observer = Observer()
        self.administered: list[AdminRequest] = []
        self.snapshots = SimpleNamespace(
            lacks_space=False, start=self._start_snapshot, running=False, last=None, last_unix_ms=0
        )
        self.log: Any = SimpleNamespace(missing=None)
        self.snapshot_waiters: list[Callable[[Any], None]] = []
        self._index = 0
        self._held: list[Result] = []
        self._ends: list[WaitEnded] = []
        self.blocked: dict[int, Client] = {}
        """The blocked clients, by ticket."""
        self.gone: list[ClientId] = []
        self.given_back: list[tuple[Acquire | AcquireAll, Granted]] = []
        self.returned: list[int] = []
        """The tickets of items that were returned because they arrived too late."""

    def read_clock_ms(self) -> int:
        return self.now_ms

    def schedule(self) -> None:
        pass

    def submit(self, client: Client, operations: list[Operation]) -> None:
        assert operations
        self.node.next_sequence += len(operations)
        self.waiting.extend((client, operation, True) for operation in operations)

    def submit_waiting(self, client: Client, operation: Operation) -> None:
        self.submit(client, [operation])

    def disconnect(self, id: ClientId) -> None:
        self.gone.append(id)

    def release_undelivered(self, wanted: Acquire | AcquireAll, granted: Granted) -> None:
        self.given_back.append((wanted, granted))

    def return_item(self, ticket: int) -> None:
        self.returned.append(ticket)

    def submit_query(self, client: Client, query: Query) -> None:
        self.waiting.append((client, query, False))

    def submit_admin(self, client: Client, request: AdminRequest) -> None:
        self.administered.append(request)
        self.waiting.append((client, request, False))

    def _start_snapshot(self, then: Callable[[Any], None]) -> None:
        self.snapshot_waiters.append(then)

    def answer(self, most: int | None = None) -> int:
        """Execute up to `most` pending commands, deliver their results, and return their number."""
        count = len(self.waiting) if most is None else min(most, len(self.waiting))
        answered = 0
        while answered < count:
            client = self.waiting[0][0]
            results: list[Result] = []
            while answered < count and self.waiting and self.waiting[0][0] is client:
                result = self._execute(*self._resolve_next()[1:])
                answered += 1
                if isinstance(result, Blocked):
                    self.blocked[result.ticket] = client
                    if wait_group_of(client) is not None:
                        results.append(result)
                else:
                    results.append(result)
            if results:
                self._deliver(client, results)
            self._deliver_ended_waits()
        self.on_turn()
        return answered

    def _deliver(self, client: Client, results: list[Result]) -> None:
        """Deliver results. Like a node, hold them back until their submission is complete."""
        self._held += results
        if not isinstance(client, Submission) or len(self._held) >= client.count:
            results, self._held = self._held, []
            client.deliver(results)

    def _resolve_next(self) -> tuple[Client, Operation | Query, bool]:
        client, command, is_operation = self.waiting.popleft()
        self.node.resolved += is_operation
        self.node.visible += is_operation
        return client, command, is_operation

    def _deliver_ended_waits(self) -> None:
        """Deliver the outcomes of waits that have ended."""
        ends, self._ends = self._ends, []
        for ended in ends:
            client = self.blocked.pop(ended.ticket, None)
            if client is not None:
                client.deliver([ended.outcome])

    def deliver(self, results: Sequence[Result]) -> None:
        """Complete the oldest pending commands with these results, without executing them."""
        for result in results:
            self._deliver(self._resolve_next()[0], [result])
        self.on_turn()

    def _execute(self, command: Any, is_operation: bool) -> Result:
        if is_operation:
            users_changed_at = self.table.users.changed_at
            self._index += not isinstance(command, LoggedQuery)  # a read uses no log index
            [outcome] = self.table.apply(Index(self._index), STAMP_MS, [command])
            self._ends += self.table.take_ended_waits()
            if self.table.users.changed_at != users_changed_at:
                self.on_users_changed()
            return outcome
        try:
            return queries.evaluate(self.table, command, STAMP_MS)
        except CommandError as refused:
            return refused


class FakeClient:
    """The client side of one connection."""

    def __init__(self, server: FakeServer, peer: Any, local: Any) -> None:
        self.connection = server.clients.connect()
        self.transport = FakeTransport(server.loop, self.connection, peer, local)
        self._server = server
        self._read = 0
        self.connection.connection_made(self.transport)  # type: ignore[arg-type]

    def send(self, *parts: bytes) -> None:
        """Send each part as one chunk."""
        for part in parts:
            self.transport.feed(part)

    def call(self, *argv: bytes) -> None:
        self.send(array(*argv))

    def shutdown_write(self) -> None:
        """Half-close the connection."""
        self.transport.feed(None)

    @property
    def received(self) -> bytes:
        """All bytes received so far."""
        return bytes(self.transport.sent)

    def take(self) -> list[Any]:
        """Return the replies received since the last call."""
        replies, whole = parse_replies(self.received[self._read :])
        assert whole, "truncated reply"
        self._read = len(self.transport.sent)
        return replies

    @property
    def memory_bytes(self) -> int:
        return self._server.clients.memory_bytes(self.connection)

    @property
    def open(self) -> bool:
        return not self.transport.closing


class FakeServer:
    """Real connections and local command handlers, on a fake event loop and engine."""

    def __init__(self, level: int = levels.NEWEST, **settings: Any) -> None:
        self.loop = FakeLoop()
        self.engine: Any = FakeEngine(level)
        self.stopped = 0
        self.settings = Settings(data_dir=Path("data"), **settings)
        with mock.patch.object(asyncio, "get_running_loop", return_value=self.loop):
            self.clients = Clients(self.settings, self.engine)
        self.context = ServerContext(
            settings=self.settings,
            clients=self.clients,
            engine=self.engine,
            shut_down=self._stop,
            run_id="0" * 40,
            port=self.settings.port,
        )
        answers = LocalHandlers(self.context)
        self.clients.dispatcher.handle_local = answers.handle
        self.engine.on_turn = self.clients.write_window.poll
        self.engine.on_users_changed = partial(
            acl_changes.apply_acl_changes, self.clients, self.engine.node
        )
        self.clients.dispatcher.handle_in_transaction = answers.handle_in_transaction

    def _stop(self) -> None:
        self.stopped += 1

    def connect(self, peer: Any = LOOPBACK, local: Any = ("127.0.0.1", 7379)) -> FakeClient:
        return FakeClient(self, peer, local)

    def settle(self) -> None:
        """Run the engine and the event loop until both are idle."""
        while self.engine.waiting or self.loop.soon:
            self.engine.answer()
            self.loop.run()


def array(*argv: bytes) -> bytes:
    """Encode a command as a RESP array."""
    parts = [b"*%d\r\n" % len(argv)]
    parts += [b"$%d\r\n%b\r\n" % (len(argument), argument) for argument in argv]
    return b"".join(parts)


def ask(server: FakeServer, client: FakeClient, *argv: bytes) -> list[Any]:
    """Send a command, settle the server, and return all new replies."""
    client.call(*argv)
    server.settle()
    return client.take()


def call(server: FakeServer, client: FakeClient, line: str) -> Any:
    """Send a space-separated command, and return its only reply."""
    [reply] = ask(server, client, *line.encode().split(b" "))
    return reply


def poll_gate(server: FakeServer) -> None:
    """Poll the startup gate, as the server does on each tick."""
    if server.clients.startup_gate.poll():
        server.engine.on_users_changed()
    server.loop.run()


def ask_local(server: FakeServer, client: FakeClient, *argv: bytes) -> Any:
    """Send a command that the server handles without its engine, and return the only reply."""
    client.call(*argv)
    server.loop.run()  # each slow command ends its turn
    [reply] = client.take()
    return reply


def open_write_window() -> AbstractContextManager[object]:
    """Give the write window its full size, as on a node that has just served a long pipeline."""
    return mock.patch.object(write_window, "_SIZE_MIN", limits.WRITE_WINDOW_COMMANDS)
