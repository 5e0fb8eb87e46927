"""Decides whether a connection's next commands may start, so that they take effect in program order.

I/O layer, but does no I/O. A command starts in one of two ways. Consecutive writes are proposed together,
without the dispatcher. `_run_alone` passes any other command to the dispatcher.

An operation (a write) is proposed as soon as it is parsed, even while earlier operations are outstanding,
because the log preserves their order. A query that follows operations in the same socket read enters the log
with them. Other queries take the node's read path, where consecutive ones run together. At any other change
of command type (a query after outstanding operations, an operation after a query, a local command after
either), the remaining commands wait until all outstanding ones have replies.
"""

from typing import Any, final, override

from resplock import limits
from resplock.errors import CommandError
from resplock.node import Node
from resplock.operations import Exec, LoggedQuery, Operation
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import Command, Flag, Route, find
from resplock.resp.oversized import Oversized
from resplock.resp.values import ErrorValue
from resplock.server.clients.connection import CommandScheduler, Connection
from resplock.server.clients.dispatch import Dispatcher
from resplock.server.clients.parts.async_waits import may_follow_wait
from resplock.server.clients.parts.fast_path import bind_script, bind_write
from resplock.server.clients.registry_interface import Registry
from resplock.server.clocks import now_ms
from resplock.state.redis.native import is_cheap_call


@final
class Scheduler(CommandScheduler):
    """Starts the commands of all connections of one server."""

    def __init__(self, registry: Registry[Connection], dispatcher: Dispatcher, node: Node) -> None:
        self._node = node
        self._registry = registry
        self._dispatcher = dispatcher

    @override
    def run(self, connection: Connection, commands: list[list[bytes]]) -> int:
        if not connection.is_monitored:
            return self._run_unmonitored(connection, commands, commands[-1])
        done = 0
        for argv in commands:
            # Run the commands one by one, so that monitors see only those that have started.
            db, authenticated = connection.session.db, connection.login.authenticated
            if not self._run_unmonitored(connection, [argv], commands[-1]):
                break
            done += 1
            self._registry.monitors.feed(argv, db, connection.address, authenticated=authenticated)
            if connection.is_closed:
                break
        return done

    def _run_unmonitored(
        self, connection: Connection, commands: list[list[bytes]], last: list[bytes]
    ) -> int:
        """Implement `run`, without feeding the commands to MONITOR clients. last: its last command."""
        replies = connection.replies
        earlier = replies.outstanding
        if not earlier:
            replies.outstanding_commands = commands
        can_propose = _may_propose(connection)
        batch: list[Operation] = []
        done = 0
        for argv in commands:
            try:
                operation = self._bind(connection, argv, batch) if can_propose else None
                if operation is not None and not is_connection_bound(operation):
                    batch.append(operation)
                else:
                    batch = _flush(connection, batch)
                    if not self._run_alone(connection, argv, operation, argv is last):
                        break
                    can_propose = _may_propose(connection)
            except CommandError as error:
                # A frame that refers to the error would keep the arguments until a garbage collection.
                error.with_traceback(None)
                batch = _flush(connection, batch)
                if replies.outstanding:
                    break  # the error must follow their replies, so the command is retried then
                connection.output.reply(ErrorValue(error.code, error.text), argv)
            done += 1
            if connection.is_closed:
                break
        if connection.flow.count_commands(done):
            connection.end_turn()
        if batch:
            connection.session.last = commands[done - 1][0]
            connection.propose(batch)
        if not replies.outstanding or 0 < earlier < replies.outstanding:
            replies.outstanding_commands = None  # there are none, or they come from several reads
        return done

    def _bind(
        self, connection: Connection, argv: list[bytes], batch: list[Operation]
    ) -> Operation | None:
        """Bind a write, or a query that follows the writes in `batch`. Return None for other commands.

        Raises CommandError.
        """
        access, session = connection.login.access, connection.session
        if (write := bind_write(access, argv, session.db)) is not None:
            return write
        # In redirect mode, a logged query would get MOVED, despite READONLY.
        if batch and not session.read_only and (bind_query := access.query_binders.get(argv[0])):
            return LoggedQuery(bind_query(argv, session.db))
        script = bind_script(access, argv, session.db)
        in_flight = len(batch) + connection.replies.outstanding
        if script is None or not in_flight:
            return script
        # Other scripts run one at a time, so that a restricted user cannot use up an entry's budget.
        is_cheap = is_cheap_call(self._node.table, script, limits.CHEAP_CALL_BYTES_MAX)
        return script if is_cheap and in_flight < limits.CHEAP_CALLS_MAX else None

    def _run_alone(
        self, connection: Connection, argv: list[bytes], operation: Operation | None, is_last: bool
    ) -> bool:
        """Run a command that cannot join a batch. Return False if it has to wait. Raises CommandError.

        operation: the bound command, if it is a write that blocks or has ONCLOSE. Any other command must not
        overtake outstanding commands.
        is_last: whether no parsed command is behind this one.
        """
        if operation is not None:
            if connection.replies.outstanding and connection.async_waits is not None:
                return False  # the immediate reply to a wait must follow the outstanding replies
            connection.session.last = argv[0]
            self._dispatcher.propose(connection, operation)
            return True
        command = _find(connection, argv)
        if connection.replies.outstanding and not _may_join_queries(connection, command):
            return False
        if not connection.flow.may_run or self._is_delayed(connection, command, argv):
            return False
        if self._awaits_quota(connection, command, argv):
            return False
        if not command.is_batchable and connection.flow.turn_budget.is_spent():
            connection.end_turn()
            return False
        if is_last and self._awaits_channel(connection, command, argv):
            return False
        connection.flow.publish_deadline_ms = 0
        _advance_skip(connection)
        self._dispatcher.dispatch(connection, command, argv)
        return True

    def _awaits_quota(self, connection: Connection, command: Command, argv: list[bytes]) -> bool:
        """Return whether a write must wait until this node can tell if it exceeds a quota of its user."""
        quotas = connection.login.access.quotas
        if quotas is None or command.route is not Route.LOG or not connection.login.authenticated:
            return False
        try:
            operation: Any = command.bind(argv, connection.session.db)
        except CommandError:
            return False  # the dispatcher reports it
        if (transaction := connection.session.transaction) is not None:
            if not isinstance(operation, Exec):
                return False  # a transaction counts as a whole
            operation = Exec(tuple(transaction.steps()))
        return self._registry.quota_waits.delays(
            connection.id, quotas, operation, connection.resume
        )

    def _awaits_channel(self, connection: Connection, command: Command, argv: list[bytes]) -> bool:
        """Return whether a command, or the transaction that it executes, publishes to a paused channel."""
        paused, transaction = self._registry.paused_channels, connection.session.transaction
        if not paused.until_ms or not connection.login.authenticated:
            return False
        if connection.input.parser.buffered:
            return False  # the next command may be a renewal
        if transaction is not None and command.name != "EXEC":
            return False
        flow, commands = connection.flow, [argv] if transaction is None else transaction.commands
        flow.publish_deadline_ms = flow.publish_deadline_ms or now_ms() + limits.PUBLISH_WAIT_MS_MAX
        return paused.delays(commands, connection.end_turn, flow.publish_deadline_ms)

    def _is_delayed(self, connection: Connection, command: Command, argv: list[bytes]) -> bool:
        """Return whether a command must wait for earlier lock waits, CLIENT PAUSE or this node's startup."""
        # A command with the wrong arity only gets an error, so it need not wait.
        if connection.is_normal_mode or not command.matches_arity(argv):
            return False
        if connection.waits_in_flight and not may_follow_wait(command, argv):
            return True
        gate, login = self._registry.startup_gate, connection.login
        # A certificate's login waits for the users, as AUTH does, and so does everything behind it.
        if gate.is_waiting and (login.certificate_name or gate.delays(command, argv)):
            return True
        may_run = login.authenticated or Flag.NO_AUTH in command.flags
        return may_run and self._registry.pause.delays(command)


def _may_propose(connection: Connection) -> bool:
    """Return whether an operation may be proposed now, behind the outstanding commands."""
    return (
        connection.replies.accepts_write
        and connection.login.authenticated
        and connection.is_normal_mode
    )


def _may_join_queries(connection: Connection, command: Command) -> bool:
    """Return whether a command is a cheap query that may start behind the outstanding commands."""
    return (
        command.route is Route.READ
        and command.is_batchable
        and connection.replies.accepts_query
        and not connection.output.is_skipping
    )


def _flush(connection: Connection, batch: list[Operation]) -> list[Operation]:
    """Propose any operations in `batch`, and return an empty list for the next batch."""
    if batch:
        connection.propose(batch)
    return []


def _find(connection: Connection, argv: list[bytes]) -> Command:
    """Look up a command. Raises CommandError if it is unknown or oversized.

    Such a command still consumes a CLIENT REPLY SKIP and fails an open transaction.
    """
    try:
        if isinstance(argv, Oversized):
            raise CommandError(argv[0].decode())
        return find(argv)
    except CommandError:
        # With outstanding commands, this one waits and is looked up again.
        if not connection.replies.outstanding:
            _advance_skip(connection)
        if connection.session.transaction is not None:
            connection.session.transaction.fail()
        raise


def _advance_skip(connection: Connection) -> None:
    """Advance any CLIENT REPLY SKIP: mute the command that starts now, or unmute after the skipped one."""
    if connection.output.is_skipping:
        connection.output.apply_skip()
        connection.update_mode()
