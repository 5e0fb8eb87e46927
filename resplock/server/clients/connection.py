"""A client connection: parses commands, submits them to the engine, and writes the replies in order.

I/O layer: an asyncio.Protocol around the pure parser. This module decides when a command may run. `dispatch`
routes the command, `output` encodes the reply, `attachments` has the connection's identity in the log, and
`lifecycle` has the state diagram.

A command runs in one of two ways. `_run_batch` proposes consecutive writes together, without the dispatcher.
`_run_alone` runs any other command by itself.

Program order: an operation (a write) is proposed as soon as it is parsed, even while earlier operations are
outstanding, because the log preserves their order. A query that follows operations in the same socket read
enters the log with them. Other queries take the node's read path, where consecutive ones run together. At any
other change of command type (a query after outstanding operations, an operation after a query, a local
command after either), the remaining commands wait in the backlog until all outstanding ones have replies.

Blocking: while a client waits for a lock or a list element, its later commands stay in the backlog. The
socket is still read, to detect a disconnect and remove the waiter. If a blocked client half-closes the
connection, that counts as a disconnect. After HELLO 3 ASYNCWAIT, lock waits do not block; see `async_waits`.

Backpressure never closes a connection. A client's commands stop running while PIPELINE_DEPTH_MAX of them,
or about PIPELINE_BYTES_MAX, are outstanding, or while more than OUTPUT_PAUSE_BYTES of replies are unsent. The
socket is read at most QUERY_BUFFER_BYTES_MAX ahead. `Clients` closes connections that use far too much
memory. Bulk input also waits for room in the `WriteWindow` that all connections share.

A protocol error closes the connection after an error reply; see `_linger`. An oversized command only gets an
error reply, like an unknown command.

Fairness: a client's work per turn (event loop iteration) is limited, so no input delays other clients by more
than milliseconds. The connection yields until the next turn after PIPELINE_DEPTH_MAX commands, or after one
local command that is not flagged FAST. Expensive work also yields once the shared `TurnBudget` is spent.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeAlias, cast, final

import structlog

from resplock.errors import CommandError, ProtocolError
from resplock.limits import (
    LINGER_MS_MAX,
    OUTPUT_PAUSE_BYTES,
    PIPELINE_BYTES_MAX,
    PIPELINE_DEPTH_MAX,
    PUBSUB_BUFFER_BYTES_MAX,
    QUERY_BUFFER_BYTES_MAX,
)
from resplock.operations import (
    Acquire,
    AcquireAll,
    BlockingPop,
    LoggedQuery,
    NoLeader,
    Operation,
    Result,
    pack_sender,
)
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import Command, Flag, Group, Route, find
from resplock.resp.oversized import Oversized
from resplock.resp.parser import Parser
from resplock.resp.values import ErrorValue, Push
from resplock.server.clients.access_control.access import Access
from resplock.server.clients.async_waits import AsyncWaits, may_follow_wait
from resplock.server.clients.attachments import Attachment
from resplock.server.clients.fast_path import FastPath
from resplock.server.clients.lifecycle import ConnectionState
from resplock.server.clients.output import READ_BATCH_MAX, Output
from resplock.server.clients.registry_interface import Registry
from resplock.server.clients.transaction import Transaction, transaction_bytes
from resplock.server.engine import Engine
from resplock.types import LockName

logger = structlog.get_logger()

CACHE_INTERVAL = 17
"""Every 17th unpipelined operation is cached as a `RepeatedCommand`. Caching every one would be too expensive
for clients that never repeat a command. The interval is odd so that two alternating commands, such as
LOCK.ACQUIRE and LOCK.RELEASE, are both cached.
"""

_SHORT_READ_BYTES: Final = 256
"""Reads up to this size are processed immediately, even if the turn budget is spent. A typical lock command
must fit, because checking the budget costs an extra iteration of the event loop.
"""

_SHORT_PIPELINE_DEPTH: Final = 2
"""The commands from short reads that a connection may have in flight outside of the `WriteWindow`. With
CLIENTS_MAX connections on each of three nodes, they still fit into the leader's PROPOSALS_QUEUED_MAX.
"""

_LARGE_READ_BYTES: Final = 32 * 1024
"""Larger reads count toward the client memory limit immediately; smaller ones at the `Clients` sweep."""

_TURN_BYTES_PER_COMMAND: Final = 256
"""In a large read, this many bytes count as one command of the turn: a command may have 1,000 arguments."""

_PROPOSE: Final = Route.LOG
_OPEN: Final = ConnectionState.OPEN
"""Module-level `Final` aliases, which the compiled build loads faster than enum attributes."""

_SHUTTING_DOWN = ErrorValue(
    "INDOUBT",
    "this node is shutting down: retry on another node with the same REQUEST to keep your queue position",
)
_SHUTTING_DOWN_POP = ErrorValue("UNBLOCKED", "this node is shutting down: retry on another node")


Dispatch: TypeAlias = "Callable[[Connection, Command, list[bytes]], None]"
"""Runs a command that is next in order; see `resplock.server.clients.dispatch`. Raises CommandError."""


@final
class Connection(asyncio.Protocol):
    """A client connection. CLIENT LIST shows its public fields, and local commands modify them."""

    def __init__(self, registry: Registry[Connection], engine: Engine, dispatch: Dispatch) -> None:
        self._registry = registry
        self._engine = engine
        self._dispatch = dispatch
        self._window = registry.write_window
        self.id = 0
        self.address = ""
        self.local_address = ""
        self.is_tls = False
        self.name = b""
        self.sender = b""
        """The client's packed user, name and address, which are recorded in its holds."""
        self.library_name = b""
        self.library_version = b""
        self.db = 0
        self.authenticated = False
        """Whether the client may run commands, after AUTH or because `default` needs no password."""
        self.no_evict = False
        self.no_touch = False
        self.read_only = False
        """Whether READONLY is in effect, which allows queries from this node's possibly stale state."""
        self.subscriptions = 0
        self.commands_run = 0
        self.last: Command | bytes | None = None  # the last command run, or its name
        self.created_ms = 0
        self.parser = Parser()
        self.output = Output(registry.errors)
        self.attachment = Attachment(engine)
        self.async_waits: AsyncWaits | None = None
        """The pending lock waits, after HELLO 3 ASYNCWAIT; otherwise None."""
        self._waits_in_flight = 0
        """The number of those waits that are neither queued nor finished, including any from before RESET."""
        self._transport: asyncio.Transport | None = None
        self._is_normal_mode = True
        """False during MULTI, CLIENT REPLY SKIP, a RESP2 subscription, a pause or the startup wait, and while
        waits are in flight.
        """
        self._monitored = False  # this node has a MONITOR client
        self.is_fast_path_enabled = True
        """Whether `data_received` may take the fast path: `_is_normal_mode` and not `_monitored`."""
        self._backlog: deque[list[bytes]] = deque()
        """The parsed commands that must wait before they can start."""
        self._backlog_bytes = 0  # their estimated size if they are bulk input, otherwise 0
        self._outstanding = 0
        """The number of commands that have started, but have no reply yet."""
        self._pipeline_bytes = 0  # input buffered or received since no command was outstanding
        self._outstanding_route: Route | None = _PROPOSE  # None: the last command may block
        self.transaction: Transaction | None = None
        """The commands queued since MULTI; None outside of a transaction."""
        self.watched_keys: dict[LockName, int] = {}
        """The keys of WATCH, each with its modification number at that time."""
        self.watch_failed = False
        """Whether a WATCH has failed, in which case the next EXEC must abort."""
        self._reading = True
        self._writable = True
        self._has_more = False  # some received input has not run yet
        self._state = ConnectionState.OPEN
        self._protocol_error: ProtocolError | None = None  # sent after all earlier replies
        self._linger_timer: asyncio.TimerHandle | None = None
        self._yielding = False  # waiting for the next turn, or for the write window
        self._yield_at = PIPELINE_DEPTH_MAX  # yield when `commands_run` reaches this
        self.was_authenticated = False
        """Whether the client has ever presented credentials. RESET does not clear this."""
        self.certificate_name = b""
        """The user that the client's certificate names, with `--tls-auth-clients-user`; otherwise empty."""
        self.limit_message = ""
        """The error text if only `max-connections` kept the client from being authenticated as `default`."""
        self.access = registry.auth.default
        """The permissions of the client's user, which is `default` before AUTH."""
        self.acl_index = self.access.acl_index
        """The log index of the latest permission change that invalidates this client's in-flight commands.

        It never decreases, or a command could run after a later one was rejected, and get that reply.
        """
        self.outstanding_commands: bytes | Sequence[list[bytes]] | None = None
        """All outstanding commands, raw or parsed, if they arrived in one read; otherwise None.

        They are checked again when the user's permissions change.
        """
        self._fast_path = FastPath(self.access)

    # --- asyncio.Protocol ------------------------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)  # uvloop's is not a subclass
        self.output.open(self._transport.write)
        if transport.get_extra_info("ssl_object") is not None:
            self.is_tls = True
            self.output.set_encoders(self._registry.tls_encoders)
        self._transport.set_write_buffer_limits(OUTPUT_PAUSE_BYTES)
        rejection = self._registry.admit(self, self._transport)
        self._update_sender()
        if rejection is not None:
            self.output.reply_unmuted(rejection)  # not counted as a command error
            self.close()

    def data_received(self, data: bytes) -> None:
        # If the turn's time is used up, the data is only buffered below, and runs in a later turn.
        if len(data) > _SHORT_READ_BYTES and self._registry.turn_budget.is_spent():
            self.end_turn()
        elif (
            not (self._outstanding or self._has_more)
            and self.is_fast_path_enabled
            and self._writable
            and self._run_repeated(data)
        ):
            return
        is_large = len(data) > _LARGE_READ_BYTES
        if is_large:
            self._yield_at -= len(data) // _TURN_BYTES_PER_COMMAND
        self.parser.feed(data)
        self._pipeline_bytes += len(data)
        self._run_parsed()
        if self._has_more:
            self._update_read_pause()
        if is_large:
            self._registry.charge_memory(len(data))

    def eof_received(self) -> bool:
        """Reply to the received commands, then close. Return whether the socket must stay open until then."""
        if self.is_closed:
            return False
        self._state = ConnectionState.DRAINING
        if self._is_only_blocked:
            self.close()
            return False
        return self._has_more or self._outstanding > 0

    def connection_lost(self, error: Exception | None) -> None:
        self._registry.log_connection_loss(self, error)
        self._registry.traffic.remove(self)
        self._transport = None
        self.output.close()
        if self._linger_timer is not None:
            self._linger_timer.cancel()
        self._stop(ConnectionState.CLOSED)  # drops commands that have not started
        self._backlog.clear()
        self._registry.remove(self)

    def pause_writing(self) -> None:
        self._writable = False
        self._registry.charge_memory(self.unsent_bytes)
        self._update_read_pause()

    def resume_writing(self) -> None:
        self._writable = True
        self._resume()

    # --- commands in -----------------------------------------------------------------------------

    def _run_repeated(self, data: bytes) -> bool:
        """Run `data` as a batch if it only repeats a cached command. Return whether it did."""
        repeated = self._fast_path.find(data)
        # Unless the parser is idle, `data` may continue an earlier command, or the client is unauthenticated.
        if repeated is None or self._yielding or not self.parser.idle:
            return False
        operations = self._fast_path.decode(repeated, data, self.db)
        if operations is None:
            return False
        is_bulk = len(data) > _SHORT_READ_BYTES or len(operations) > _SHORT_PIPELINE_DEPTH
        if is_bulk and not self._window.try_enter():
            return False
        self.last = repeated.name
        self.outstanding_commands = data
        self._run_batch(operations)
        if is_bulk:
            self._window.charge(self._engine.node.next_sequence - len(operations), len(data))
        self._count(len(operations))
        return True

    def _run_parsed(self) -> None:
        """Parse and run commands until none is left or the client has to wait."""
        parser = self.parser
        try:
            while True:
                capacity = PIPELINE_DEPTH_MAX - self._outstanding
                buffered = parser.buffered
                if not self._outstanding:
                    self._pipeline_bytes = buffered
                elif self._pipeline_bytes - buffered > PIPELINE_BYTES_MAX:
                    capacity = 0
                is_bulk = buffered > _SHORT_READ_BYTES and self.authenticated
                if (
                    capacity <= 0
                    or self._backlog
                    or self._yielding
                    or (self._state is not _OPEN and self.is_closed)
                    or not self._writable
                    or (is_bulk and not self._enter_window())
                ):
                    self._has_more = True
                    break
                if is_bulk:
                    if commands := parser.commands(min(capacity, self._window.quantum)):
                        self._run_bulk(commands, buffered - parser.buffered)
                # One at a time before AUTH, which lifts the parser's limits for the next command.
                elif commands := parser.commands(capacity if self.authenticated else 1):
                    self._run_short(commands, buffered)
                if not parser.has_more:
                    self._has_more = bool(self._backlog)
                    break
        except ProtocolError as error:
            self._protocol_error = error
            if self._state is _OPEN:
                self._state = ConnectionState.REJECTING
            self._has_more = False
        self.output.flush()
        if self._state is not _OPEN:
            self._close_if_drained()

    def _run_short(self, commands: list[list[bytes]], size_bytes: int) -> None:
        """Run the commands of a short read. They are bulk input only as part of a deeper pipeline."""
        if self._outstanding + len(commands) <= _SHORT_PIPELINE_DEPTH:
            self._run(commands)
        elif self._enter_window():
            self._run_bulk(commands, size_bytes)
        else:
            self._backlog.extend(commands)
            self._backlog_bytes = size_bytes

    def _run_bulk(self, commands: list[list[bytes]], size_bytes: int) -> None:
        """Like `_run`, and charge the commands that start to the write window."""
        first_sequence = self._engine.node.next_sequence
        self._run(commands)
        self._backlog_bytes = size_bytes * len(self._backlog) // len(commands)
        self._window.charge(first_sequence, size_bytes - self._backlog_bytes)

    def _run(self, commands: list[list[bytes]]) -> None:
        """Run commands until one has to wait, and move the remaining commands to the backlog."""
        if not self._monitored:
            self._run_unmonitored(commands)
            return
        for number, argv in enumerate(commands, 1):
            # Run the commands one by one, so that monitors see only those that have started.
            db, authenticated = self.db, self.authenticated
            self._run_unmonitored([argv])
            if self._backlog:
                self._backlog.extend(commands[number:])
                return
            self._registry.monitors.feed(argv, db, self.address, authenticated=authenticated)
            if self.is_closed:
                return

    def _run_unmonitored(self, commands: list[list[bytes]]) -> None:
        """Implement `_run`, without feeding the commands to MONITOR clients."""
        earlier = self._outstanding
        if not earlier:
            self.outstanding_commands = commands
        can_propose = self._may_propose()
        batch: list[Operation] = []
        done = 0
        for argv in commands:
            try:
                operation = self._bind(argv, batch) if can_propose else None
                if operation is not None and not is_connection_bound(operation):
                    batch.append(operation)
                else:
                    batch = self._run_batch(batch)
                    if not self._run_alone(argv, operation):
                        break
                    can_propose = self._may_propose()
            except CommandError as error:
                batch = self._run_batch(batch)
                if self._outstanding:
                    break  # the error must follow their replies, so retry the command from the backlog
                self.output.reply(ErrorValue(error.code, error.text))
            done += 1
            if self._state is not _OPEN and self.is_closed:
                break
        self._count(done)
        if batch:
            self.last = commands[done - 1][0]
            if self._is_worth_caching(commands, done):
                self._fast_path.cache_command(commands[done - 1], batch[-1])
            self._run_batch(batch)
        if 0 < earlier < self._outstanding:
            self.outstanding_commands = None  # they now come from several reads
        if done < len(commands) and not self.is_closed:
            self._backlog.extend(commands[done:])

    def _bind(self, argv: list[bytes], batch: list[Operation]) -> Operation | None:
        """Bind a write, or a query that follows the writes in `batch`. Return None for other commands.

        Raises CommandError.
        """
        bind = self._fast_path.binder(argv)
        if bind is not None:
            return bind(argv, self.db)
        if batch and not self.read_only and (bind_query := self._fast_path.query_binder(argv)):
            return LoggedQuery(bind_query(argv, self.db))
        # A restricted user's scripts run one at a time, so that a pipeline cannot use up an entry's budget.
        if batch or self._outstanding:
            return None
        return self._fast_path.bind_script(argv, self.db)

    def _is_worth_caching(self, commands: list[list[bytes]], done: int) -> bool:
        """Return whether to cache the last of the `done` commands as a `RepeatedCommand`."""
        last = commands[done - 1]
        if len(last) < 2:
            return False  # a template needs a key
        if done == 1:
            return self.commands_run % CACHE_INTERVAL == 0
        # In a pipeline, cache a command that differs from its predecessor only in the key.
        previous = commands[done - 2]
        return last[0] == previous[0] and last[2:] == previous[2:]

    def _count(self, commands: int) -> None:
        """Count commands that have started, and yield once this client has had its quota for the turn."""
        self.commands_run += commands
        if self.commands_run >= self._yield_at:
            self.end_turn()

    def _run_batch(self, operations: list[Operation]) -> list[Operation]:
        """Propose operations together, and return an empty list for the next batch."""
        if not operations:
            return operations
        self._outstanding += len(operations)
        self._outstanding_route = _PROPOSE
        self._engine.submit(self, operations)
        return []

    def _propose_attached(self, operation: Any) -> None:
        """Propose an operation that may block or that requests an ONCLOSE hold. Raises BUSY."""
        options = operation.options
        attached = self.attachment.attach(operation, options)
        # ONCLOSE without a blocking wait, or LOCK.ENQUEUE: the reply is immediate.
        if not (options.wait_ms > 0 and options.blocking):
            self._run_batch([attached])
        elif self.async_waits is not None:
            self.async_waits.start(attached)
        else:
            self._submit_blocking(attached)

    def _submit_blocking(self, operation: Acquire | AcquireAll | BlockingPop) -> None:
        """Propose an attached operation that may block."""
        self._outstanding += 1
        self._outstanding_route = None
        self.attachment.set_blocking_operation(operation)
        self._engine.submit_waiting(self, operation)

    def reads_locally(self, command: Command) -> bool:
        """Return whether READONLY allows serving a query from this node's possibly stale state."""
        return self.read_only and command.route is Route.READ and command.group is not Group.LOCK

    def propose(self, operation: Operation) -> None:
        """Propose a single operation. Raises BUSY."""
        if isinstance(operation, BlockingPop):
            self._submit_blocking(self.attachment.attach_blocking_pop(operation))
        elif is_connection_bound(operation):
            self._propose_attached(operation)
        else:
            self._run_batch([operation])

    def _find(self, argv: list[bytes]) -> Command:
        """Look up a command. Raises CommandError if it is unknown or oversized.

        Such a command still consumes a CLIENT REPLY SKIP and fails an open transaction.
        """
        try:
            if isinstance(argv, Oversized):
                raise CommandError(argv[0].decode())
            return find(argv)
        except CommandError:
            # With outstanding commands, this one goes to the backlog and is looked up again.
            if self.output.is_skipping and not self._outstanding:
                self._apply_skip()
            if self.transaction is not None:
                self.transaction.fail()
            raise

    def _may_propose(self) -> bool:
        """Return whether an operation may be proposed now, behind the outstanding commands."""
        if self._outstanding and self._outstanding_route is not Route.LOG:
            return False
        return self.authenticated and self._is_normal_mode

    def _run_alone(self, argv: list[bytes], operation: Operation | None) -> bool:
        """Run a command that cannot join a batch. Return False if it has to wait. Raises CommandError.

        operation: the bound command, if it is a write that blocks or has ONCLOSE. Any other command goes to
        the dispatcher, and must not overtake outstanding commands.
        """
        if operation is not None:
            if self._outstanding and self.async_waits is not None:
                return False  # the immediate reply to a wait must follow the outstanding replies
            self.last = argv[0]
            self._propose_attached(operation)
            return True
        command = self._find(argv)
        if self._outstanding and not (
            # Only a cheap query may join outstanding queries. Anything else waits for their replies.
            command.route is Route.READ is self._outstanding_route
            and self._outstanding < READ_BATCH_MAX
            and command.is_batchable
            and not self.output.is_skipping
            and not self.reads_locally(command)
        ):
            return False
        if self._yielding or not self._writable or self._is_delayed(command, argv):
            return False
        if self._awaits_quota(command, argv):
            return False
        if not command.is_batchable and self._registry.turn_budget.is_spent():
            self.end_turn()
            return False
        if self.output.is_skipping:
            self._apply_skip()
        self._dispatch(self, command, argv)
        return True

    def _awaits_quota(self, command: Command, argv: list[bytes]) -> bool:
        """Return whether a write must wait until this node can tell if it exceeds a quota of its user."""
        quotas = self.access.quotas
        if quotas is None or command.route is not _PROPOSE or not self.authenticated:
            return False
        try:
            operation: Any = command.bind(argv, self.db)
        except CommandError:
            return False  # the dispatcher reports it
        return self._registry.quota_waits.delays(self.id, quotas, operation, self._resume)

    def _is_delayed(self, command: Command, argv: list[bytes]) -> bool:
        """Return whether a command must wait for earlier lock waits, CLIENT PAUSE or this node's startup."""
        # A command with the wrong arity only gets an error, so it need not wait.
        if self._is_normal_mode or not command.matches_arity(argv):
            return False
        if self._waits_in_flight and not may_follow_wait(command, argv):
            return True
        registry = self._registry
        gate = registry.startup_gate
        # A certificate's login waits for the users, as AUTH does, and so does everything behind it.
        if gate.is_waiting and (self.certificate_name or gate.delays(command, argv)):
            return True
        may_run = self.authenticated or Flag.NO_AUTH in command.flags
        return may_run and registry.pause.delays(command)

    # --- replies out -----------------------------------------------------------------------------

    def deliver(self, results: Sequence[Result]) -> None:
        """Send the results of the oldest outstanding commands, and resume the commands behind them."""
        if self.blocked:
            self.detect_disconnect()
        if self._state is not _OPEN and self.is_closed:
            self._drop(results)
            return
        self.output.deliver(results)
        self._outstanding -= len(results)
        if results and type(results[-1]) is NoLeader:
            self._drain_if_node_isolated()
        if self._has_more and self._registry.turn_budget.is_spent():
            self.end_turn()
        elif self._has_more or self._state is not _OPEN:
            self._resume()

    def _drain_if_node_isolated(self) -> None:
        """Close after a CLUSTERDOWN reply if the client should try another node; see `isolation`."""
        if self._state is _OPEN and self._registry.should_reconnect(self):
            self._state = ConnectionState.DRAINING

    def confirm_subscription(self, value: Push, subscriptions: int) -> None:
        """Send a subscribe or unsubscribe confirmation, which CLIENT REPLY does not mute.

        subscriptions: the client's new subscription count.
        """
        self.output.reply_unmuted(value)
        self.subscriptions = subscriptions
        self._update_mode()

    def reply_later(self) -> Callable[[Any], None]:
        """Return a callback that sends a local command's deferred reply. Later commands wait for that
        reply."""
        self.mark_outstanding()

        def send_reply(value: Any) -> None:
            self.finish(lambda: self.output.reply(value))

        return send_reply

    def finish(self, reply: Callable[[], None]) -> None:
        """Complete a command after `mark_outstanding`: call `reply` to write its output, then resume."""
        self._outstanding -= 1
        reply()
        self.output.flush()
        self._resume()

    def mark_outstanding(self, route: Route = Route.LOCAL) -> None:
        """Mark a command as outstanding until `deliver`. Later commands wait, unless both are queries."""
        self._outstanding_route = route
        self._outstanding += 1

    def push(self, data: bytes) -> None:
        """Send an out-of-band message. Disconnect the client if too much output is unsent.

        Never raises, because the publisher has other subscribers to serve.
        """
        if self._transport is None or self.is_closed:
            return
        try:
            self.output.flush()
            self._transport.write(data)
        except AssertionError:
            raise
        except Exception:
            logger.exception("failed to deliver a push message", **self.log_fields())
            self.abort()
            return
        if self.unsent_bytes > PUBSUB_BUFFER_BYTES_MAX:
            self._registry.close(self, "too many unread push messages")

    @property
    def user_name(self) -> bytes:
        """The name of the client's ACL user."""
        return self.access.user.name

    @property
    def current_access(self) -> Access:
        """The user's permissions. Unlike `access`, they follow changes after the connection has closed."""
        return self._registry.auth.current(self.access) if self.is_closed else self.access

    def may_see(self, key: bytes) -> bool:
        """Return whether the client may see a key and its events."""
        return self.access.may_see(key)

    def disconnect(self, reason: str) -> None:
        """Close the connection immediately, and log the reason."""
        self._registry.close(self, reason)

    # --- backpressure ----------------------------------------------------------------------------

    def end_turn(self) -> None:
        """Yield to other clients, deferring this client's remaining commands to the next turn."""
        if not self._yielding:
            self._yielding = True
            self._registry.turn_budget.defer(self._start_turn)

    def _enter_window(self) -> bool:
        """Return whether bulk input may run now. If not, `_start_turn` is called later."""
        if not self._yielding and not self._window.try_enter():
            self._yielding = True
            self._window.wait(self._start_turn)
        return not self._yielding

    def _start_turn(self) -> None:
        self._yielding = False
        self._yield_at = self.commands_run + PIPELINE_DEPTH_MAX
        if self._has_more:
            self._resume()

    def _update_read_pause(self) -> None:
        """Pause or resume reading from the socket, depending on whether more commands can run."""
        transport = self._transport
        if transport is None or transport.is_closing() or self.is_closed:
            return
        should_read = (
            (not self._backlog or self.blocked)
            and self._writable
            and (not self._has_more or self.parser.buffered <= QUERY_BUFFER_BYTES_MAX)
        )
        if should_read != self._reading:
            self._reading = should_read
            if should_read:
                transport.resume_reading()
            else:
                transport.pause_reading()

    def _resume(self) -> None:
        """Run the backlog and then the unparsed input, after the reason for waiting has cleared."""
        if self.is_closed:  # the backlog remains until `connection_lost`, in a later turn
            return
        if self._state is ConnectionState.SHUTTING_DOWN:
            self._close_if_drained()
            return
        is_bulk = self._backlog_bytes > 0
        if self._backlog and self._writable and (not is_bulk or self._enter_window()):
            commands, self._backlog = list(self._backlog), deque()
            if is_bulk:
                self._run_bulk(commands, self._backlog_bytes)
            else:
                self._run(commands)
        self._run_parsed()
        self._update_read_pause()

    # --- closing ---------------------------------------------------------------------------------

    def _close_if_drained(self) -> None:
        """Close the connection if no command is outstanding, or only a blocked one, which may never end."""
        if self.is_closed:
            return
        if self._is_only_blocked:
            if self._state is ConnectionState.SHUTTING_DOWN:
                is_pop = self.attachment.waits_for_item
                self.output.reply(_SHUTTING_DOWN_POP if is_pop else _SHUTTING_DOWN)
            self.close()
            return
        if self._outstanding or self._has_more:
            return
        if self._protocol_error is not None:
            self.output.reply(ErrorValue("ERR", str(self._protocol_error)))
            self._registry.warn("client closed: RESP protocol error", self)
            self._linger()
        else:
            self.close()

    def _linger(self) -> None:
        """Send the remaining replies and EOF, then wait up to LINGER_MS_MAX for the client to close.

        Further input is read and discarded. Closing a socket with unread input would send a TCP reset, and
        the client's kernel might then discard replies that it has already received.
        """
        transport = self._transport
        # DRAINING: no more input is expected, so there is no need to wait.
        if transport is None or transport.is_closing() or self._state is ConnectionState.DRAINING:
            self.close()
            return
        self._stop(ConnectionState.LINGERING)
        self.output.flush()
        self.output.close()
        transport.write_eof()
        if not self._reading:
            self._reading = True
            transport.resume_reading()
        self._linger_timer = self._registry.call_later(LINGER_MS_MAX / 1000, self.close)

    def close(self) -> None:
        """Flush buffered replies and close. Outstanding commands get no reply."""
        self._stop(ConnectionState.CLOSED)
        if self._transport is not None:
            self.output.flush()
            self._transport.close()

    def close_when_drained(self) -> None:
        """Close the connection once all received commands have replies."""
        if self._state is _OPEN:
            self._state = ConnectionState.DRAINING
            self._close_if_drained()

    def abort(self) -> None:
        """Close immediately, discarding buffered replies."""
        self._stop(ConnectionState.CLOSED)
        if self._transport is not None:
            self._transport.abort()

    def shut_down(self) -> None:
        """Stop running commands for a node shutdown, and close once the outstanding commands have replies.

        A blocked command is not awaited: it gets an error, and its queue entry ends.
        """
        if self.is_closed:
            return
        self._state = ConnectionState.SHUTTING_DOWN
        self._backlog.clear()
        self._has_more = False
        if self._transport is not None and self._reading:
            self._reading = False
            self._transport.pause_reading()
        self._close_if_drained()

    def detect_disconnect(self) -> None:
        """Enter CLOSED if the transport is closing, so that a wait's grant is returned and not lost.

        After EOF or a reset, the event loop may run a turn before it calls `connection_lost`.
        """
        if self._transport is not None and self._transport.is_closing():
            self._stop(ConnectionState.CLOSED)

    def _stop(self, state: ConnectionState) -> None:
        """Enter a closed state, and end the attached holds and queue entries."""
        self._state = state
        self.attachment.detach()

    def _drop(self, results: Sequence[Result]) -> None:
        """Discard results for a closed connection, giving back any lock or element that it was blocked on."""
        if self.blocked:
            self.attachment.return_undelivered(results[-1])
        self._outstanding -= len(results)

    # --- connection state ------------------------------------------------------------------------

    def set_protocol(self, protocol: int) -> None:
        """Switch to RESP2 or RESP3. RESP2 cancels LOCK.WATCH and ASYNCWAIT, which need push messages."""
        self.output.set_protocol(protocol)
        if protocol == 2:
            assert not self.async_waits, "switched to RESP2 with pending waits"
            self.async_waits = None
            self._registry.lock_events.remove(self)
        self._update_mode()

    def enable_async_waits(self) -> None:
        """Push the results of later lock waits, instead of blocking the connection."""
        if self.async_waits is None:
            self.async_waits = AsyncWaits(self, self._engine)

    def count_waits_in_flight(self, change: int) -> None:
        """Add to the number of waits in flight. Once none is left, resume the commands behind them."""
        self._waits_in_flight += change
        self._update_mode()
        if self._has_more and not self._waits_in_flight:
            self.end_turn()

    def set_transaction(self, transaction: Transaction | None) -> None:
        """Start queuing commands in `transaction`, or stop queuing if it is None."""
        self.transaction = transaction
        self._update_mode()

    def set_replies(self, mode: str) -> None:
        """Apply CLIENT REPLY ON, OFF or SKIP."""
        self.output.set_replies(mode)
        self._update_mode()

    def node_mode_changed(self) -> None:
        """Adapt to the start or end of MONITOR, CLIENT PAUSE or the node's startup restrictions."""
        self._update_mode()
        if self._has_more:
            self._registry.call_soon(self._resume)

    def _apply_skip(self) -> None:
        """Advance CLIENT REPLY SKIP: mute the command that starts now, or unmute after the skipped one."""
        self.output.apply_skip()
        self._update_mode()

    def _update_mode(self) -> None:
        """Recompute the fast path flags after a change to any mode that they depend on."""
        registry = self._registry
        self._is_normal_mode = (
            not self.output.is_skipping
            and not self.in_subscriber_mode
            and self.transaction is None
            and not self._waits_in_flight
            and not registry.pause
            and not registry.startup_gate
        )
        self._monitored = len(registry.monitors) > 0
        self.is_fast_path_enabled = self._is_normal_mode and not self._monitored

    @property
    def is_closed(self) -> bool:
        """Whether the connection has stopped running commands and delivering results."""
        state = self._state
        return state is ConnectionState.CLOSED or state is ConnectionState.LINGERING

    @property
    def protocol_version(self) -> int:
        """The version of RESP that the client speaks."""
        return self.output.protocol

    @property
    def in_subscriber_mode(self) -> bool:
        """Whether the client is restricted to subscriber commands, because it has subscriptions in RESP2."""
        return self.subscriptions > 0 and self.output.protocol == 2

    def set_name(self, name: bytes) -> None:
        """Set the client's name, for CLIENT SETNAME and HELLO."""
        self.name = name
        self._update_sender()

    def _update_sender(self) -> None:
        """Rebuild `sender` from the current user and client name."""
        self.sender = pack_sender(self.access.user.name, self.name, self.address)

    def reset(self) -> None:
        """Restore the connection's initial state, for RESET."""
        self.db = 0
        self.name = b""
        self.no_evict = self.no_touch = self.read_only = False
        self.output.reset()
        if self.async_waits is not None:
            self.async_waits.abandon()
            self.async_waits = None
        self.attachment.reset(self._registry.new_serial())
        self._registry.pubsub.remove(self)
        self._registry.lock_events.remove(self)
        self._registry.monitors.remove(self)
        self._registry.liveness.unregister(self)
        self.subscriptions = 0
        self.transaction, self.watched_keys, self.watch_failed = None, {}, False
        self._update_mode()
        self.set_access(self._registry.auth.default)
        self._registry.authenticate_anonymously(self)

    def authenticate(self, access: Access) -> None:
        """Mark the client as authenticated with the given permissions."""
        self.authenticated = self.parser.authenticated = self.was_authenticated = True
        self.set_access(access)

    def unauthenticated_error(self, text: str) -> CommandError:
        """Return the error for a command that needs authentication: NOAUTH with `text`, or BUSY."""
        if self.limit_message:
            return CommandError(self.limit_message, "BUSY")
        return CommandError(text, "NOAUTH")

    def set_access(self, access: Access) -> None:
        """Switch to a user's permissions."""
        # A stuck node enforces the user changes in its log, and a new leader can truncate them.
        self.access, self.acl_index = access, max(self.acl_index, access.acl_index)
        self._registry.user_changed(self)
        self._update_sender()
        self._fast_path.set_access(access)

    @property
    def last_command(self) -> str:
        """The last command's name as shown by CLIENT LIST; `NULL` before the first command."""
        if isinstance(self.last, bytes):  # the name of a fast path command, so safe to show
            return self.last.decode().lower()
        return self.last.full_name if self.last else "NULL"

    @property
    def socket(self) -> Any:
        """The client's socket, for querying kernel statistics; None once it is closed."""
        return self._transport.get_extra_info("socket") if self._transport else None

    @property
    def file_descriptor(self) -> int:
        """The socket's file descriptor; -1 once it is closed."""
        socket = self.socket
        return socket.fileno() if socket is not None else -1

    @property
    def memory_bytes(self) -> int:
        """The approximate memory used for this client, in bytes."""
        total = self.parser.buffered + self.unsent_bytes
        total += transaction_bytes(self.transaction, self.watched_keys)
        total += self._registry.pubsub.of(self).bytes
        total += self._registry.lock_events.watched_bytes(self)
        if self.async_waits is not None:
            total += self.async_waits.memory_bytes
        if self._backlog:
            # An estimate: the input that the backlog was parsed from, plus overhead for each argument.
            total += self._backlog_bytes + 64 * sum(map(len, self._backlog))
        return total

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes in the transport's write buffer."""
        return self._transport.get_write_buffer_size() if self._transport else 0

    @property
    def blocked(self) -> bool:
        """Whether a blocking command, such as LOCK.ACQUIRE with WAIT, is outstanding."""
        return self._outstanding_route is None and self._outstanding > 0

    @property
    def _is_only_blocked(self) -> bool:
        """Whether the only outstanding command is one that may block."""
        return self._outstanding_route is None and self._outstanding == 1

    @property
    def idle(self) -> bool:
        """Whether the client has no command that is outstanding, waiting or in the backlog."""
        if self._yielding and self._has_more:
            return False
        return not self._outstanding and not self._backlog and not self.async_waits

    @property
    def is_closing(self) -> bool:
        """Whether the connection closes once the client has its replies."""
        return self._state is not _OPEN

    def log_fields(self) -> dict[str, Any]:
        """Return the fields that identify the client in log lines."""
        return {"client": self.id, "address": self.address}
