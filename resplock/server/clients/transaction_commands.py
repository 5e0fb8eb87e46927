"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

I/O layer. `resplock.state.redis.transactions` has the part of the lock table.

Between MULTI and EXEC a connection has a `Transaction`, which takes its commands instead of running them.
EXEC makes one Execute of the operations and queries among them: one log entry. Calls for the node itself
run when its outcome is there. So they take effect exactly if the rest does.

The log hears of nothing before EXEC except the requests for the numbers of watched keys, so DISCARD, RESET
and the end of a connection leave nothing behind. A WATCH whose outcome is unknown is therefore repeated,
as a read is. If it fails all the same, the next EXEC is refused, because nothing would guard it.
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
"""The commands that run at once between MULTI and EXEC, as in Redis."""

_QUEUED: Final = Simple("QUEUED")
_UNGUARDED = "Transaction discarded because WATCH failed before it: watch the keys again."
_WATCH_TRIES_MAX = 4
"""How often WATCH asks for the numbers of its keys. Each try failed because a leader was lost."""


def begin(connection: Connection, node: Node) -> None:
    """Begin a transaction, for MULTI."""
    if connection.transaction is not None:
        raise CommandError("MULTI calls can not be nested")
    connection.set_transaction(Transaction(connection.db, connection.access, node))


def queue(connection: Connection, command: Command, argv: list[bytes]) -> bool:
    """Queue a command between MULTI and EXEC. Return False if it runs at once instead."""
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
    """Note that a command between MULTI and EXEC was refused, so that none of the transaction runs.

    Raises EXECABORT if it was EXEC itself, which ends the transaction.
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
    """Forget the queued commands and the watched keys."""
    connection.set_transaction(None)
    unwatch(connection)


def unwatch(connection: Connection) -> None:
    """Forget the watched keys, for UNWATCH."""
    connection.watched_keys = {}
    connection.watch_failed = False


def watch(connection: Connection, engine: Engine, wanted: Watch) -> None:
    """Watch keys, for WATCH. The reply comes once the log has given their numbers."""
    if connection.transaction is not None:
        raise CommandError("WATCH inside MULTI is not allowed")
    watched = connection.watched_keys
    if len(watched) + len(set(wanted.names).difference(watched)) > limits.WATCHED_PER_CONNECTION:
        connection.watch_failed = True
        raise CommandError(f"a connection may watch {limits.WATCHED_PER_CONNECTION} keys at most")
    connection.await_delivery()
    _WatchRequest(connection, engine, wanted).ask()


def execute(connection: Connection, engine: Engine, answer_locally: Callable[[Call], Any]) -> None:
    """Run a transaction, for EXEC. The reply comes with its outcome."""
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
    """The client of a Watch. It stores the numbers of the keys in the connection."""

    sender: Final = b""

    def __init__(self, connection: Connection, engine: Engine, wanted: Watch) -> None:
        self.connection = connection
        self._engine = engine
        self._wanted = wanted
        self._tries = 0

    def ask(self) -> None:
        """Ask the log for the numbers. That changes nothing, so it can be repeated."""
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
    """The client of an Execute. It makes EXEC's reply of the outcome."""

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
