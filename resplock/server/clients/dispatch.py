"""Routes each command to the log, the read path or a local handler.

I/O layer. The `Scheduler` decides when a command runs, then calls `Dispatcher.dispatch`. Most commands bypass
this module: the scheduler itself batches and proposes the commands in `binders`.
"""

import time
from collections.abc import Callable
from functools import partial
from typing import Any, Final, cast, final

from resplock.errors import CommandError
from resplock.operations import (
    QUERY_TYPES,
    Acquire,
    AcquireAll,
    BlockingPop,
    Exec,
    FlushDb,
    KeepAlive,
    Operation,
    Publish,
    Query,
    Watch,
)
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import BoundCommand, Command, Flag, LocalCall, Route
from resplock.resp.redaction import redact
from resplock.server.clients import transaction_commands
from resplock.server.clients.admission import CommandAdmission
from resplock.server.clients.busy_key import check_busy_key
from resplock.server.clients.connection import Connection
from resplock.server.clients.feature_gate import check_query
from resplock.server.clients.flush import FlushJob
from resplock.server.clients.messaging.publish import PublishRequest
from resplock.server.clients.messaging.pubsub import PubSub
from resplock.server.clients.slow_queue import SlowQueue
from resplock.server.engine import Engine
from resplock.server.reporting import audit
from resplock.server.reporting.audited_commands import AUDITED

type LocalHandler = Callable[[Connection, LocalCall], Any]
"""Runs a node-local command. Returns the reply value, NO_REPLY or REPLIES_LATER; raises CommandError."""

NO_REPLY: Final = object()
"""Returned by a handler whose command has no reply, or that has already sent the reply."""
REPLIES_LATER: Final = object()
"""Returned by a handler that will reply through `Connection.reply_later` or a `Submission`."""


_SUBSCRIBER_COMMANDS = frozenset(
    {
        *("SUBSCRIBE", "UNSUBSCRIBE", "PSUBSCRIBE", "PUNSUBSCRIBE", "SSUBSCRIBE", "SUNSUBSCRIBE"),
        *("PING", "QUIT", "RESET"),
    }
)
"""The only commands allowed for a RESP2 subscriber, which cannot distinguish messages from replies."""


def _not_started(_: Connection, __: LocalCall) -> Any:
    raise AssertionError("the handler for local commands is not set yet")


@final
class Dispatcher:
    """Dispatches the commands of all connections of one server."""

    def __init__(self, engine: Engine, pubsub: PubSub, admission: CommandAdmission) -> None:
        self.handle_local: LocalHandler = _not_started
        self.handle_in_transaction: LocalHandler = _not_started
        """The server sets both callbacks once it is constructed, before the first client connects."""
        self._engine = engine
        self._pubsub = pubsub
        self._admission = admission
        self._slow_queue = SlowQueue(engine)
        self._keep_alive_queue = SlowQueue(engine)  # so that holds never expire behind listings

    def dispatch(self, connection: Connection, command: Command, argv: list[bytes]) -> None:
        """Run a command, or queue it for EXEC. Raises CommandError if the command is rejected."""
        try:
            bound = self._admit(connection, command, argv)
        except CommandError:
            if _is_timed(command):
                self._engine.observer.rejections[command.name] += 1
            raise
        if bound is not None:
            self._route(connection, command, argv, bound)

    def _admit(
        self, connection: Connection, command: Command, argv: list[bytes]
    ) -> BoundCommand | None:
        """Check and bind a command. Return None if it was queued or handled here. Raises CommandError."""
        try:
            self._admission.check(connection, command, argv)
        except CommandError as error:
            self._admission.on_rejected(connection, command, argv, error)
            if connection.session.transaction is not None:
                transaction_commands.reject(connection, command, error)
            raise
        if command.name in AUDITED and command.matches_arity(argv):
            audit.record(connection, command, argv)
        if connection.session.transaction is not None and transaction_commands.queue(
            connection, command, argv
        ):
            return None
        if connection.in_subscriber_mode and command.name not in _SUBSCRIBER_COMMANDS:
            raise _subscriber_mode_error(command, argv)
        return self._bind(connection, command, argv)

    def _bind(
        self, connection: Connection, command: Command, argv: list[bytes]
    ) -> BoundCommand | None:
        """Bind a command's arguments. Return None if `check_busy_key` will reply. Raises CommandError."""
        try:
            bound = command.bind(argv, connection.session.db)
        except CommandError as error:
            if command.name == "RESTORE":
                if check_busy_key(connection, self._engine, command, argv, error):
                    return None
            if command.name == "WATCH" and command.matches_arity(argv):
                # Redis would accept this key, but it is invalid here. EXEC must not run unguarded.
                connection.session.watch_failed = True
            raise
        if type(bound) in QUERY_TYPES:
            check_query(self._engine, command.name, cast(Query, bound))
        connection.session.last = command
        return connection.login.access.admit(bound, self._engine.node)

    def _route(
        self, connection: Connection, command: Command, argv: list[bytes], bound: BoundCommand
    ) -> None:
        """Route a bound command to the component that executes it."""
        if type(bound) is LocalCall:
            self._run_locally(connection, bound)
        elif command.route is Route.READ:
            if command.is_batchable:
                submission = connection.start_submission(Route.READ, commands=(bound,))
                self._engine.submit_query(submission, cast(Query, bound))
            else:
                # The reply may be a 1 MB page, so no other query of this client runs concurrently.
                is_allowed = partial(_is_allowed, connection, command, argv)
                self._slow_queue.add(connection, cast(Query, bound), is_allowed)
        elif type(bound) is KeepAlive:
            is_allowed = partial(_is_allowed, connection, command, argv)
            self._keep_alive_queue.add(connection, bound, is_allowed)
        elif type(bound) is FlushDb:
            is_allowed = partial(_is_allowed, connection, command, argv)
            FlushJob(self._engine, connection.start_submission(), bound, is_allowed).start()
        elif type(bound) is Publish:
            request = PublishRequest(connection.start_submission(), bound, self._pubsub)
            self._engine.submit(request, [bound])
        elif type(bound) is Watch:
            transaction_commands.watch(connection, self._engine, bound)
        elif type(bound) is Exec:
            handle_local = partial(self._handle, self.handle_in_transaction, connection)
            transaction_commands.execute(connection, self._engine, handle_local)
        else:
            self.propose(connection, cast(Operation, bound))

    def propose(self, connection: Connection, operation: Operation) -> None:
        """Propose a single operation, which may block or request an ONCLOSE hold. Raises BUSY."""
        if is_connection_bound(operation):
            self._propose_attached(connection, operation)
        elif isinstance(operation, BlockingPop):
            self._propose_blocking(connection, connection.attachment.attach_blocking_pop(operation))
        else:
            connection.propose([operation])

    def _propose_attached(self, connection: Connection, acquire: Any) -> None:
        options = acquire.options
        attached = connection.attachment.attach(acquire, options, connection.disconnect)
        # ONCLOSE without a blocking wait, or LOCK.ENQUEUE: the reply is immediate.
        if not (options.wait_ms > 0 and options.blocking):
            connection.propose([attached])
        elif connection.async_waits is not None:
            connection.async_waits.start(attached)
        else:
            self._propose_blocking(connection, attached)

    def _propose_blocking(
        self, connection: Connection, operation: Acquire | AcquireAll | BlockingPop
    ) -> None:
        connection.attachment.set_blocking_operation(operation)
        self._engine.submit_waiting(
            connection.start_submission(route=None, commands=(operation,)), operation
        )

    def _run_locally(self, connection: Connection, call: LocalCall) -> None:
        """Run a local command, and record its duration unless it is flagged FAST."""
        if not _is_timed(call.command):
            self._reply(connection, call)
            return
        start_ns = time.monotonic_ns()
        try:
            self._reply(connection, call)
        except CommandError:
            self._engine.observer.failures[call.command.name] += 1
            raise
        finally:
            duration_ns = time.monotonic_ns() - start_ns
            words = redact(call.command, call.argv)
            self._engine.observer.record_command(call.command.name, words, connection, duration_ns)

    def _reply(self, connection: Connection, call: LocalCall) -> None:
        """Run a local command's handler, and send its reply, unless the handler takes care of that."""
        value = self._handle(self.handle_local, connection, call)
        if value is not NO_REPLY and value is not REPLIES_LATER:
            connection.output.reply(value)

    def _handle(self, handler: LocalHandler, connection: Connection, call: LocalCall) -> Any:
        """Call a handler, and report the outcome to the admission: AUTH can reach a limit only there."""
        try:
            value = handler(connection, call)
        except CommandError as error:
            self._admission.on_rejected(connection, call.command, call.argv, error)
            raise
        self._admission.on_succeeded(connection, call.command, call.argv)
        return value


def _is_timed(command: Command) -> bool:
    """Return whether a command is tracked in INFO commandstats."""
    return command.route is Route.LOCAL and Flag.FAST not in command.flags


def _is_allowed(connection: Connection, command: Command, argv: list[bytes]) -> bool:
    """Return whether a client is still permitted to run a command that it started earlier."""
    return connection.current_access.denial(command, argv) is None


def _subscriber_mode_error(command: Command, argv: list[bytes]) -> CommandError:
    if not command.matches_arity(argv):
        return command.wrong_arity()
    return command.rejection(
        f"Can't execute '{command.full_name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
        "RESET are allowed in this context"
    )
