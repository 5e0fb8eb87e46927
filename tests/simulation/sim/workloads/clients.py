"""Simulated lock clients. Each has one owner name, one request or pipeline in flight, and a short timeout.

A client uses any node, and switches when that node rejects a command, dies or is slow. Clients hold locks and
write to a resource under them, pipeline commands, retry with the same REQUEST, or vanish and leave their
locks to expire.

Clients also wait in queues. A waiting client may disconnect, either permanently or to retry elsewhere with
the same REQUEST. A second connection (a `SideCommand`) may also unblock, cancel or take over its wait.
"""

import random
from collections import deque
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Protocol

from msgspec.structs import replace

from resplock.operations import (
    KEEP_TTL,
    Acquire,
    AcquireAll,
    AcquireOptions,
    BlockingPopResult,
    Break,
    Cancel,
    CheckFencingToken,
    DbSize,
    Exec,
    GetBackoff,
    GetLock,
    GetStats,
    Granted,
    InDoubt,
    KeepAlive,
    ListLocks,
    Operation,
    Query,
    Release,
    Released,
    Renew,
    Renewed,
    Result,
    Unblock,
)
from resplock.types import LockName, lock_name
from tests.simulation.sim.checkers.attribution import sender_of
from tests.simulation.sim.checkers.history import UNISSUED_TOKEN, Call, tag_of
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.world import MS, Violation, exponential_delay
from tests.simulation.sim.workloads.acquire_options import (
    OptionChooser,
    is_exclusive,
    names_of,
    options_of,
    wait_us,
    waits,
    with_client_id,
)
from tests.simulation.sim.workloads.lock_transactions import (
    choose_steps,
    is_lock_transaction,
    results_of,
)
from tests.simulation.sim.workloads.strings import StringWorkload

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_DISCONNECT_DELAY = 1 * MS
KEYS = [lock_name(0, b"k%d" % number) for number in range(6)] + [
    lock_name(0, b"a{k}"),
    lock_name(3, b"k0"),
]
_TTLS_MS = (0, 150, 400, 400, 1500, 1500, 5000, 20_000)
_WRITE_DELAYS = (5 * MS, 50 * MS, 600 * MS)
_TRY_TTL_MS = 150
_CANCEL_DELAYS = (10, 20 * MS, 500 * MS)
"""Mean delays at which a cancellation overtakes its request, follows it, or follows later commands."""


class Resource:
    """The resource that a lock protects: a counter that clients read and then write back incremented (H8).

    The fenced counter rejects tokens lower than the highest that it has seen. The unfenced counter is the
    control: its lost updates show that the faults are severe enough.
    """

    def __init__(self) -> None:
        self.value = self.unfenced_value = 0
        self.version = 0
        self.lost = self.unfenced_lost = 0

    def read(self, version: int) -> tuple[int, int] | None:
        """Return the fenced and unfenced values, or None if the fencing token is stale."""
        if version < self.version:
            return None
        self.version = version
        return self.value, self.unfenced_value

    def write(self, version: int, read: tuple[int, int]) -> None:
        """Write back the values in `read`, incremented, and count lost updates."""
        value, unfenced = read
        self.unfenced_lost += unfenced != self.unfenced_value
        self.unfenced_value = unfenced + 1
        if version >= self.version:
            self.lost += value != self.value
            self.value = value + 1


class ConnectionOwner(Protocol):
    """The client side of a `Connection`."""

    def answered(self, answers: list[tuple[Call, Result]]) -> None:
        """Handle the replies to calls."""

    def disconnected(self) -> None:
        """Handle a broken connection."""


class Connection:
    """A client's connection to one process. It implements the node's `Client` interface."""

    def __init__(self, client: ConnectionOwner, process: Process) -> None:
        self.client = client
        self.process = process
        self.id = process.client_id()
        self.sender = sender_of(getattr(client, "owner", b""), self.id)
        self.is_read_only = self.id.serial % 2 == 1
        """Whether the client has sent READONLY, so that a follower in redirect mode serves its reads."""
        self.is_open = True
        self.calls: deque[Call] = deque()
        self.has_sent_id = False
        """Whether the client has sent a command that contains this connection's ID."""
        # Server-side state.
        self.is_attached = False
        """Whether such a command has reached the node, which must then log the disconnect."""
        self.closed_at = NEVER
        """When the node learned that the connection is closed."""
        self.is_aborted = False
        """Whether the node closed it, to tell the client that its ONCLOSE holds may have ended."""
        self.replied_calls: set[int | None] = set()
        """The numbers of the calls that the node replied to before the client left."""
        self._pending_replies: deque[Call] = deque()
        process.connections.append(self)
        process.simulation.connections[self.id] = self

    @property
    def has_left(self) -> bool:
        return self.closed_at < NEVER

    @property
    def gone_at(self) -> int:
        """When the connection closed or its process died. Nothing should stay attached to it afterward."""
        return min(self.closed_at, self.process.ended_at)

    # --- client side ------------------------------------------------------------------------------

    def send(self, calls: list[Call]) -> None:
        """Send a pipeline of operations, or a single query."""
        self.calls.extend(calls)
        self._pending_replies.extend(calls)
        process = self.process
        world = process.world
        delay = process.simulation.network.delay_us()
        command: Query | list[Operation]
        if isinstance(calls[0].command, Query):
            command = calls[0].command
        else:
            command = [call.command for call in calls]
            self.has_sent_id |= any(options_of(each).client for each in command)
        world.after(delay, process.call_from_client, self, command)

    def close(self) -> None:
        """Close the connection from the client side."""
        if not self.is_open:
            return
        self.is_open = False
        self.process.connections.remove(self)
        if self.has_sent_id:
            delay = self.process.simulation.network.delay_us()
            self.process.world.after(delay, self.process.call_closed, self)

    # --- server side ------------------------------------------------------------------------------

    def arrived(self, operations: Sequence[Operation]) -> None:
        """Note the operations that are about to be submitted to the node."""
        for operation in operations:
            options = options_of(operation)
            if options.client is not None:
                self.is_attached = True
                if options.on_close:
                    self.process.node.connection_lease.add(
                        self.id, partial(self.process.close, self)
                    )

    def deliver(self, results: Sequence[Result]) -> None:
        """Send the replies to the oldest calls. Give back grants and items if the client has left."""
        if len(results) > len(self._pending_replies):
            raise Violation(f"{self.id} got {results} without a pending call")
        for result in results:
            command = self._pending_replies.popleft().command
            if isinstance(result, BlockingPopResult):
                self._deliver_items(result)
            elif not self.has_left:
                self.replied_calls.add(tag_of(command))
            elif waits(command) and isinstance(result, Granted):
                self.process.node.release_undelivered(command, result)
        self._reply(list(results))

    def _deliver_items(self, taken: BlockingPopResult) -> None:
        if self.has_left:
            self.process.node.return_item(taken.ticket)
        else:
            self.process.simulation.items.record_delivery(self.id, taken)

    def abort(self) -> None:
        """Close the connection from the server side."""
        self.is_aborted = True
        self.process.world.after(_DISCONNECT_DELAY, self.reset)

    def _reply(self, results: list[Result]) -> None:
        delay = self.process.simulation.network.delay_us()
        self.process.world.after(delay, self._answered, results)

    def _answered(self, results: list[Result]) -> None:
        if self.is_open:
            self.client.answered([(self.calls.popleft(), result) for result in results])

    def reset(self) -> None:
        """Tell the client that the connection was reset."""
        if self.is_open:
            self.is_open = False
            self.client.disconnected()


class Client:
    """A lock client that issues random commands and records them in the history."""

    def __init__(self, simulation: Simulation, number: int) -> None:
        self.simulation = simulation
        self.world = simulation.world
        self.history = simulation.history
        self.number = number
        self.owner = b"c%d" % number
        self.rng: random.Random = self.world.rng(f"client/{number}")
        self.keys = simulation.history.keys
        self.connection: Connection | None = None
        self.holds: dict[LockName, int] = {}
        self._options: dict[LockName, AcquireOptions] = {}
        """The options with which each held lock was acquired."""
        self.is_stopped = False
        self._used: set[int] = set()
        self._waiting: list[Call] = []
        self._turn = 0
        self._requests = 0
        self._retry: Acquire | AcquireAll | None = None
        knobs = simulation.knobs
        self._queue_rng: random.Random = self.world.rng(f"line/{number}")
        self._option_chooser = (
            OptionChooser(self._queue_rng, knobs, self.keys) if knobs.has_queues else None
        )
        self._strings: StringWorkload | None = None
        if knobs.strings:
            self._strings = StringWorkload(
                self.world.rng(f"strings/{number}"), self.keys, self.owner, knobs.renames
            )
        self._tries_rng: random.Random = self.world.rng(f"tries/{number}")
        self._cancel_rng: random.Random = self.world.rng(f"cancels/{number}")
        self._copy_rng: random.Random = self.world.rng(f"late copies/{number}")
        self._transaction_rng: random.Random = self.world.rng(f"transactions/{number}")
        self._reuse_rng: random.Random = self.world.rng(f"reused IDs/{number}")
        self._think_time = knobs.clients * 1_000_000 // knobs.operations_per_s
        self._vanishes = knobs.vanishes
        self.is_watcher = number % 4 == 3
        """Whether the client only reads or tries locks (`Knobs.tries`), reconnecting for every command."""
        self.timeout = 500 * MS if self.is_watcher else knobs.patience
        self._write_delay = self.rng.choice(_WRITE_DELAYS)

    def start(self) -> None:
        self._schedule_next()

    def stop(self) -> None:
        self.is_stopped = True

    @property
    def is_waiting(self) -> bool:
        return bool(self._waiting)

    def _schedule_next(self, share: float = 1.0) -> None:
        self._turn += 1
        self.world.after(
            exponential_delay(self.rng, int(self._think_time * share)), self._act, self._turn
        )

    # --- sending commands -------------------------------------------------------------------------

    def _act(self, turn: int) -> None:
        if turn != self._turn or self.is_stopped or self._waiting:
            return
        if self.rng.random() < self._vanishes:
            self._restart()
            return
        connection = self._connected()
        if connection is None:
            self._schedule_next(0.3)
            return
        steps = self._choose_transaction()
        self._send(connection, steps or self._choose(), is_transaction=bool(steps))

    def _restart(self) -> None:
        """Simulate a client restart, which forgets all holds."""
        self.holds.clear()
        self._retry = None
        if self._strings is not None:
            self._strings.forget()
        self._disconnect()
        self._schedule_next()

    def _disconnect(self) -> None:
        if self.connection is not None:
            self.connection.close()
            self.connection = None

    def _connected(self) -> Connection | None:
        """Return a connection to a running process, reconnecting if necessary."""
        if self.connection is None or self.connection.process.is_dead or self.is_watcher:
            self._disconnect()
            process = self._pick()
            if process is not None:
                self.connection = Connection(self, process)
        return self.connection

    def _pick(self) -> Process | None:
        processes = self.simulation.processes()
        if not processes:
            return None
        leaders = [process for process in processes if process.core.is_leader]
        if leaders and self.rng.random() < (0.7 if self.is_watcher else 0.3):
            return self.rng.choice(leaders)  # may be a deposed leader
        return self.rng.choice(processes)

    def _send(
        self,
        connection: Connection,
        commands: Sequence[Operation | Query],
        *,
        is_transaction: bool = False,
    ) -> None:
        previous: Call | None = None
        for command in commands:
            sent = with_client_id(self.history.tagged(command), connection.id)
            call = self.history.call(self.number, sent, self.world.now)
            call.previous, previous = previous, call
            self._waiting.append(call)
        self._turn += 1
        patience = self.timeout + wait_us(commands[0])
        self.world.after(patience, self._on_timeout, self._turn)
        if is_transaction:  # the history has only its steps
            for call in self._waiting:
                call.first_step = self._waiting[0].number
            transaction = Exec(tuple(call.command for call in self._waiting))
            connection.send([Call(-1, self.number, transaction, self.world.now)])
        else:
            connection.send(self._waiting.copy())
        if waits(commands[0]) and self._queue_rng.random() < self.simulation.knobs.disturbs:
            delay = int(self._queue_rng.random() * 1.2 * wait_us(commands[0])) + 1
            self.world.after(delay, self._interrupt_wait, self._turn)
        if isinstance(commands[0], Acquire | AcquireAll) and commands[0].request:
            if self._cancel_rng.random() < self.simulation.knobs.cancels:
                delay = exponential_delay(self._cancel_rng, self._cancel_rng.choice(_CANCEL_DELAYS))
                self.world.after(delay, self._cancel, commands[0])
            if self._copy_rng.random() < self.simulation.knobs.late_copies:
                delay = exponential_delay(self._copy_rng, self._copy_rng.choice(_CANCEL_DELAYS))
                self.world.after(delay, self._send_late_copy, commands[0])
            if self._reuse_rng.random() < self.simulation.knobs.reused_ids:
                delay = exponential_delay(self._reuse_rng, self._reuse_rng.choice(_CANCEL_DELAYS))
                self.world.after(delay, self._reuse_id, commands[0])

    # --- choosing commands ------------------------------------------------------------------------

    def _choose_transaction(self) -> list[Operation]:
        """Return the steps of a transaction of LOCK commands, or usually none."""
        rng, options = self._transaction_rng, self._option_chooser
        if (
            options is None
            or self.is_watcher
            or rng.random() >= self.simulation.knobs.lock_transactions
        ):
            return []
        name = rng.choice([*sorted(self.holds), rng.choice(self.keys)])
        return choose_steps(rng, options, name, self.owner, self._next_request)

    def _choose(self) -> Sequence[Operation | Query]:
        rng = self.rng
        if self.is_watcher and self._tries_rng.random() < self.simulation.knobs.tries:
            return [Acquire(self._tries_rng.choice(self.keys), self.owner, _TRY_TTL_MS)]
        if self._strings is not None and self._strings.rng.random() < self.simulation.knobs.strings:
            return [self._strings.query()] if self.is_watcher else self._strings.choose()
        if self.is_watcher:
            return [self._query()]
        if self._retry is not None and rng.random() < 0.8:
            again, self._retry = self._retry, None
            return [again]
        self._retry = None
        roll = rng.random()
        if roll < 0.2:
            return [self._query()]
        if roll < 0.3:
            return [self._operation() for _ in range(rng.randrange(2, 6))]
        return [self._operation(may_request=True)]

    def _operation(self, may_request: bool = False) -> Operation:
        rng = self.rng
        roll = rng.random()
        if self.holds and roll < 0.75:
            return self._operation_on_hold(roll)
        name = rng.choice(self.keys)
        if roll > 0.97:
            return Break(name)
        if roll > 0.94:
            return Release(name, self.owner)
        request = b""
        if may_request and rng.random() < 0.3:
            request = self._next_request()
        return self._acquisition(name, request, may_wait=may_request)

    def _acquisition(
        self, name: LockName, request: bytes, *, may_wait: bool
    ) -> Acquire | AcquireAll:
        plain = Acquire(name, self.owner, self.rng.choice(_TTLS_MS), request)
        if self._option_chooser is None:
            return plain
        if may_wait and not request and self._queue_rng.random() < self.simulation.knobs.requests:
            plain = replace(plain, request=self._next_request())
        return self._option_chooser.acquire(plain, may_wait=may_wait)

    def _next_request(self) -> bytes:
        self._requests += 1
        return b"r%d" % self._requests

    def _operation_on_hold(self, roll: float) -> Operation:
        rng = self.rng
        name = rng.choice(sorted(self.holds))
        version = self.holds[name]
        given = version if rng.random() < 0.7 else 0
        if roll < 0.45:
            return self._with_late_copy(Release(name, self.owner, given))
        if roll < 0.58:
            return Renew(name, self.owner, given, rng.choice((KEEP_TTL, *_TTLS_MS)))
        if roll < 0.65:
            return KeepAlive(self.owner, KEEP_TTL, tuple(sorted(self.holds.items())))
        if roll < 0.70:
            plain = Acquire(name, self.owner, rng.choice(_TTLS_MS))
            if self._option_chooser is None:
                return plain
            return self._option_chooser.reacquire(plain, self._options.get(name, AcquireOptions()))
        return Break(name, given)

    def _with_late_copy(self, release: Release) -> Release:
        """Sometimes give a release a REQUEST ID, and send it a second time."""
        share = self.simulation.knobs.release_copies
        if not share or self._copy_rng.random() >= share:
            return release
        release = replace(release, request=self._next_request())
        delay = exponential_delay(self._copy_rng, self._copy_rng.choice(_CANCEL_DELAYS))
        self.world.after(delay, lambda: self.is_stopped or self._send_side_command(release))
        return release

    def _query(self) -> Query:
        rng = self.rng
        name = rng.choice(self.keys)
        match rng.randrange(8):
            case 0 | 1 | 2:
                return GetLock(name)
            case 3:
                return CheckFencingToken(name, self.holds.get(name, 1))
            case 4:
                return ListLocks(0)
            case 5:
                return GetStats()
            case 6:
                return GetBackoff(name)
            case _:
                return DbSize(0)

    # --- handling replies -------------------------------------------------------------------------

    def answered(self, answers: list[tuple[Call, Result]]) -> None:
        """Record the replies, and schedule the next command once all have arrived."""
        now = self.world.now
        match answers:
            case [(call, result)] if is_lock_transaction(call.command):
                answers = list(zip(self._waiting, results_of(call.command, result), strict=True))
        for call, result in answers:
            call.returned, call.result = now, result
            self._waiting.remove(call)
            if call.is_answered:
                self._process_reply(call)
            elif isinstance(result, InDoubt):
                self._handle_in_doubt(call)
        if self._waiting:
            return
        refused = any(call.is_rejected for call, _ in answers)
        if refused:
            self._disconnect()
        self._schedule_next(0.2 if refused else 1.0)

    def _process_reply(self, call: Call) -> None:
        match call.command, call.result:
            case ((Acquire() | AcquireAll()), Granted(version=version)):
                self._record_grant(call.command, version)
            case Renew(), Renewed():
                pass
            case Release(), Released(holds=holds) if holds:
                pass
            case ((Release(name=name) | Renew(name=name)), _):
                self.holds.pop(name, None)
        if self._strings is not None:
            learnt = self._strings.learn(call.command, call.result)
            if learnt is not None and learnt[1] not in self._used:
                self._used.add(learnt[1])
                self._use_resource(*learnt)

    def _record_grant(self, command: Acquire | AcquireAll, version: int) -> None:
        is_new = version not in self._used
        self._used.add(version)
        for name in names_of(command):
            self.holds[name] = version
            self._options[name] = options_of(command)
            if is_new and is_exclusive(command):
                self._use_resource(name, version)

    def _handle_in_doubt(self, call: Call) -> None:
        match call.command:
            case Acquire(request=request) | AcquireAll(request=request) if request:
                self._retry = call.command
            case Release(name=name):
                self.holds.pop(name, None)

    def _use_resource(self, name: LockName, version: int) -> None:
        """Read the lock's resource, and write it back after a random delay, even if the lock is lost."""
        resource = self.simulation.resources[name]
        read = resource.read(version)
        if read is not None:
            takes = exponential_delay(self.rng, self._write_delay)
            self.world.after(takes, resource.write, version, read)

    # --- interrupting waits -----------------------------------------------------------------------

    def _interrupt_wait(self, turn: int) -> None:
        """Interrupt a wait: disconnect, or send a command on a second connection."""
        if turn != self._turn or not self._waiting or self.connection is None:
            return
        command = self._waiting[0].command
        assert isinstance(command, Acquire | AcquireAll)
        name = self._queue_rng.choice(names_of(command))
        match self._queue_rng.randrange(8):
            case 0:
                self._abandon_wait()
                self._waiting.clear()
                self._restart()
            case 1 | 2:
                self._abandon_wait()
                self._abandon()
            case 3:
                self._send_side_command(Cancel(name, self.owner))
            case 4 | 5:
                request = command.request if self._queue_rng.random() < 0.5 else b""
                again = replace(command, request=request, metadata=())
                self._send_side_command(again)
            case 6:
                self._send_side_command(Unblock(self.connection.id, self._queue_rng.random() < 0.5))
            case _:
                self._send_side_command(Acquire(name, self.owner, 400))

    def _cancel(self, command: Acquire | AcquireAll) -> None:
        """Cancel a request, and sometimes send a delayed copy of it as well."""
        if self.is_stopped:
            return
        name = self._cancel_rng.choice(names_of(command))
        self._send_side_command(Cancel(name, self.owner, command.request))
        if self._cancel_rng.random() < 0.3:
            self._send_side_command(replace(command, metadata=()))

    def _send_late_copy(self, command: Acquire | AcquireAll) -> None:
        """Send an acquire again, or the same acquire as an earlier attempt that the client abandoned."""
        if not self.is_stopped:
            request = command.request if self._copy_rng.random() < 0.7 else self._next_request()
            self._send_side_command(replace(command, request=request, metadata=()))

    def _reuse_id(self, command: Acquire | AcquireAll) -> None:
        """Send a release that matches no hold, or an acquire in another mode, with an acquire's ID."""
        if self.is_stopped:
            return
        name, request = names_of(command)[0], command.request
        if (
            self._reuse_rng.random() < 0.5
            or name not in self.holds
            or isinstance(command, AcquireAll)
        ):
            self._send_side_command(Release(name, self.owner, UNISSUED_TOKEN, request))
        else:
            options = AcquireOptions(shared=is_exclusive(command))
            self._send_side_command(Acquire(name, self.owner, _TRY_TTL_MS, request, (), options))

    def _abandon_wait(self) -> None:
        for call in self._waiting:
            call.is_abandoned = True

    def _send_side_command(self, command: Operation) -> None:
        process = self._pick()
        if process is not None:
            SideCommand(self, process, command)

    def learn(self, call: Call) -> None:
        """Update the client's holds from the reply to a `SideCommand`."""
        self._process_reply(call)

    # --- timeouts and disconnects -----------------------------------------------------------------

    def _on_timeout(self, turn: int) -> None:
        if turn == self._turn and self._waiting:
            self._abandon()

    def disconnected(self) -> None:
        """Treat any pending calls as in doubt."""
        if self.connection is not None and self.connection.is_aborted:
            self._abandon_wait()
        self.connection = None
        if self._waiting:
            self._abandon()

    def _abandon(self) -> None:
        """Give up on the pending calls, and disconnect in order to try another node."""
        for call in self._waiting:
            self._handle_in_doubt(call)
        self._waiting.clear()
        self._disconnect()
        self._schedule_next(0.2)


class SideCommand:
    """One command sent on a second connection, while the client's main connection is blocked.

    The connection stays open for a while after the reply, which keeps its ONCLOSE holds alive.
    """

    _LINGER = 1_000 * MS

    def __init__(self, client: Client, process: Process, command: Operation) -> None:
        self._client, self.owner = client, client.owner
        self._connection = Connection(self, process)
        history, world = client.history, client.world
        sent = with_client_id(history.tagged(command), self._connection.id)
        call = history.call(client.number, sent, world.now)
        self._connection.send([call])
        world.after(client.timeout + wait_us(command), self._connection.close)

    def answered(self, answers: list[tuple[Call, Result]]) -> None:
        """Record the reply, and close the connection after a delay."""
        call, result = answers[0]
        world = self._client.world
        call.returned, call.result = world.now, result
        if call.is_answered:
            self._client.learn(call)
        world.after(self._LINGER, self._connection.close)

    def disconnected(self) -> None:
        """Leave the call's outcome unknown."""


def first_keys(count: int) -> list[LockName]:
    """Return the lock names for a run with `count` locks."""
    return KEYS[:count]
