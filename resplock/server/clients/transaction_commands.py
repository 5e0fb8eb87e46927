"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

I/O layer. `resplock.state.redis.transactions` has the state machine's side.

Between MULTI and EXEC, a connection queues its commands in a `Transaction`. EXEC combines the operations and
queries into one `Execute`, which is applied in one log entry. Local commands run when its result arrives, so
they take effect if and only if the rest of the transaction does.

Before EXEC, only WATCH is logged, to get the modification numbers of the watched keys. DISCARD, RESET and a
disconnect therefore need no cleanup in the log, and a WATCH with an unknown outcome can be retried like a
read. If WATCH still fails, the next EXEC aborts instead of running unguarded.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from resplock import limits
from resplock.errors import CommandError
from resplock.node import Node
from resplock.operations import Execute, Executed, InDoubt, Result, Scripted, Watch, Watched
from resplock.resp.commands import Call, Command
from resplock.resp.values import Simple
from resplock.server.clients.connection import Connection
from resplock.server.clients.transaction import Transaction
from resplock.server.engine import Engine

_NOT_QUEUED = frozenset({"MULTI", "EXEC", "DISCARD", "WATCH", "QUIT", "RESET"})
"""The commands that run immediately between MULTI and EXEC, as in Redis."""

_QUEUED: Final = Simple("QUEUED")
_UNGUARDED = "Transaction discarded because an earlier WATCH failed: watch the keys again."
_WATCH_TRIES_MAX = 4
"""The maximum number of attempts for a WATCH whose outcome is unknown because the leader was lost."""


def begin(connection: Connection, node: Node) -> None:
    """Start a transaction, for MULTI."""
    if connection.transaction is not None:
        raise CommandError("MULTI calls can not be nested")
    connection.set_transaction(Transaction(connection.db, connection.access, node))


def queue(connection: Connection, command: Command, argv: list[bytes]) -> bool:
    """Queue a command between MULTI and EXEC. Return False if it must run immediately instead."""
    assert connection.transaction is not None
    if command.name in _NOT_QUEUED and command.has_arity(argv):
        return False
    connection.last = command
    try:
        connection.transaction.queue(command, argv)
    except CommandError:
        if command.name == "EXEC":
            abandon(connection)
        raise
    connection.output.reply(_QUEUED)
    return True


def refuse(connection: Connection, command: Command, error: CommandError) -> None:
    """Fail the open transaction, because one of its commands was rejected.

    If that command is EXEC itself, end the transaction and raise EXECABORT.
    """
    assert connection.transaction is not None
    connection.transaction.fail()
    if command.name == "EXEC":
        abandon(connection)
        text = f"Transaction discarded because of: {error.code} {error.text}"
        raise CommandError(text, "EXECABORT") from error


def discard(connection: Connection) -> None:
    """End a transaction without running it, for DISCARD."""
    if connection.transaction is None:
        raise CommandError("DISCARD without MULTI")
    abandon(connection)


def abandon(connection: Connection) -> None:
    """Discard the queued commands and the watched keys."""
    connection.set_transaction(None)
    unwatch(connection)


def unwatch(connection: Connection) -> None:
    """Clear the watched keys, for UNWATCH."""
    connection.watched_keys = {}
    connection.watch_failed = False


def watch(connection: Connection, engine: Engine, wanted: Watch) -> None:
    """Watch keys, for WATCH. The reply is sent once their modification numbers are known."""
    if connection.transaction is not None:
        raise CommandError("WATCH inside MULTI is not allowed")
    watched = connection.watched_keys
    if len(watched) + len(set(wanted.names).difference(watched)) > limits.WATCHED_PER_CONNECTION:
        connection.watch_failed = True
        raise CommandError(f"a connection can watch at most {limits.WATCHED_PER_CONNECTION} keys")
    connection.await_delivery()
    _WatchRequest(connection, engine, wanted).ask()


def execute(connection: Connection, engine: Engine, answer_locally: Callable[[Call], Any]) -> None:
    """Submit a transaction, for EXEC. The reply is sent when the result arrives."""
    transaction, watched = connection.transaction, connection.watched_keys
    watch_failed = connection.watch_failed
    if transaction is None:
        raise CommandError("EXEC without MULTI")
    abandon(connection)
    if transaction.is_broken:
        raise CommandError("Transaction discarded because of previous errors.", "EXECABORT")
    if watch_failed:
        raise CommandError(_UNGUARDED, "EXECABORT")
    steps = tuple([connection.attachment.attach_step(step) for step in transaction.steps()])
    connection.await_delivery()
    connection.asked = transaction.asked
    execution = _Execution(connection, transaction, answer_locally)
    engine.submit(execution, [Execute(steps, tuple(watched.items()))])


class _WatchRequest:
    """The engine client for a `Watch`. Stores the keys' modification numbers in the connection."""

    sender: Final = b""

    def __init__(self, connection: Connection, engine: Engine, wanted: Watch) -> None:
        self.connection = connection
        self._engine = engine
        self._wanted = wanted
        self._tries = 0

    def ask(self) -> None:
        """Submit the `Watch`. It is idempotent, so it can be retried."""
        self._tries += 1
        self._engine.submit(self, [self._wanted])

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        if isinstance(result, Watched):
            for name, number in zip(self._wanted.names, result.numbers, strict=True):
                self.connection.watched_keys.setdefault(name, number)
        elif (
            isinstance(result, InDoubt)
            and self._tries < _WATCH_TRIES_MAX
            and not self.connection.is_closed
        ):
            self.ask()
            return
        else:
            self.connection.watch_failed = True
        self.connection.deliver(results)

    def abort(self) -> None:
        self.connection.abort()


class _Execution:
    """The engine client for an `Execute`. Builds EXEC's reply from the result."""

    def __init__(
        self,
        connection: Connection,
        transaction: Transaction,
        answer_locally: Callable[[Call], Any],
    ) -> None:
        self.connection = connection
        self._transaction = transaction
        self._answer_locally = answer_locally

    @property
    def sender(self) -> bytes:
        return self.connection.sender

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        if isinstance(result, Executed) and result.results is not None:
            reply = self._transaction.replies(
                result.results, self.connection.output, self._answer_locally
            )
            results = [Scripted(reply)]
        self.connection.deliver(results)

    def abort(self) -> None:
        self.connection.abort()
