"""The commands that a client has queued since MULTI.

Pure, but for `Transaction.replies`, which runs the local ones. `transaction_commands` has MULTI, EXEC and
WATCH themselves.

Commands are bound when they are queued, in the database that SELECTs queued before them choose. As in
Redis, what a binder refuses becomes an element of EXEC's reply. A command that must not be queued is
refused at once, and EXEC then refuses the whole transaction. These are the commands that may wait in a
lock's queue, which a log entry cannot do, and those that reply later or with more or less than one reply.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from resplock import limits
from resplock.errors import CommandError
from resplock.node import Node
from resplock.operations import (
    Acquire,
    AcquireAll,
    Answer,
    Look,
    Operation,
    Query,
    Scripted,
)
from resplock.resp.commands import Bound, Call, Command, Route
from resplock.resp.replies import ENCODERS, encode, encode_error
from resplock.server.clients.access import Access
from resplock.server.clients.output import Output
from resplock.types import LockName

_QUEUED_CALLS = frozenset(
    {
        *("PING", "ECHO", "SELECT", "HELLO", "AUTH", "UNWATCH"),
        *("CLIENT GETNAME", "CLIENT ID", "CLIENT INFO", "CLIENT LIST", "CLIENT NO-EVICT"),
        *("CLIENT NO-TOUCH", "CLIENT SETINFO", "CLIENT SETNAME"),
        *("COMMAND", "COMMAND COUNT", "COMMAND DOCS", "COMMAND GETKEYS", "COMMAND INFO"),
        *("COMMAND LIST", "CONFIG GET", "INFO", "ROLE", "TIME", "LOCK.HELP"),
        *("ASKING", "READONLY", "READWRITE"),
    }
)
"""The local commands that may be queued, because each replies at once and with one reply."""

_NOT_ALLOWED = "Command not allowed inside a transaction"
_NO_WAITING = (
    "a transaction does not wait: WAIT and LOCK.ENQUEUE are not allowed between MULTI and EXEC"
)


def bytes_for_exec(transaction: Transaction | None, watched: Iterable[LockName]) -> int:
    """Return the approximate number of bytes kept for EXEC: queued commands and watched keys."""
    queued = 0 if transaction is None else transaction.bytes
    return queued + sum(map(len, watched))


class Transaction:
    """The commands that a client has queued since MULTI, in order."""

    __slots__ = ("_db", "_items", "_node", "_slow", "access", "asked", "bytes", "is_broken")

    def __init__(self, db: int, access: Access, node: Node) -> None:
        """`db` is the database of the first command."""
        self._db = db
        self.access = access
        """What the client's user may do."""
        self._node = node
        self._items: list[Bound | CommandError] = []
        self.asked: list[list[bytes]] = []
        """The words of the queued commands, to check them again when permissions change."""
        self._slow = 0
        self.bytes = 0
        """The approximate memory use."""
        self.is_broken = False
        """Whether a command was refused, so that EXEC runs none."""

    def __len__(self) -> int:
        return len(self._items)

    def queue(self, command: Command, argv: list[bytes]) -> None:
        """Queue a command. Raises CommandError if it may not be queued, and drops the whole queue then."""
        try:
            bound = self._admit(command, argv)
        except CommandError:
            self.fail()
            raise
        if not self.is_broken:
            self._items.append(bound)
            self.asked.append(argv)

    def fail(self) -> None:
        """Drop the queued commands, because one was refused."""
        self.is_broken = True
        self._items.clear()
        self.asked.clear()
        self.bytes = 0

    def _admit(self, command: Command, argv: list[bytes]) -> Bound | CommandError:
        if not command.has_arity(argv):
            raise command.wrong_arity()
        if command.route is Route.LOCAL and command.name not in _QUEUED_CALLS:
            raise CommandError(_NOT_ALLOWED)
        bound = self._bind(command, argv)
        if _may_queue(bound):
            raise CommandError(_NO_WAITING)
        self._charge(command, argv)
        if isinstance(bound, Call) and command.name == "SELECT":
            self._db = bound.values["index"]
        return bound

    def _bind(self, command: Command, argv: list[bytes]) -> Bound | CommandError:
        try:
            return self.access.admit(command.bind(argv, self._db), self._node)
        except CommandError as error:
            return error

    def _charge(self, command: Command, argv: list[bytes]) -> None:
        """Count a command towards the bounds of a transaction. Raises CommandError if one is exceeded."""
        if len(self._items) >= limits.TRANSACTION_COMMANDS_MAX:
            raise CommandError(
                f"a transaction may have {limits.TRANSACTION_COMMANDS_MAX} commands at most"
            )
        self._slow += not command.is_batchable
        if self._slow > limits.TRANSACTION_SLOW_MAX:
            raise CommandError(
                f"a transaction may have {limits.TRANSACTION_SLOW_MAX} commands like "
                f"{command.name} at most"
            )
        self.bytes += sum(map(len, argv)) + limits.TRANSACTION_ARGUMENT_BYTES * len(argv)
        if self.bytes > limits.TRANSACTION_BYTES_MAX:
            raise CommandError(
                f"the commands of a transaction may have {limits.TRANSACTION_BYTES_MAX} bytes at "
                f"most, with {limits.TRANSACTION_ARGUMENT_BYTES} for each argument"
            )

    def steps(self) -> Iterator[Operation]:
        """Return the operations for the log. Queries are among them, each as a Look."""
        for item in self._items:
            if isinstance(item, Query):
                yield Look(item)
            elif not isinstance(item, Call | CommandError):
                yield self.access.name_user(item)

    def replies(
        self, results: Sequence[Answer], output: Output, answer_locally: Callable[[Call], Any]
    ) -> bytes:
        """Return EXEC's reply. Runs the local commands, each in its place among the replies.

        results: of `steps`. answer_locally: returns the value of a local command's reply.
        """
        parts = [b"*%d\r\n" % len(self._items)]
        left = iter(results)
        for item in self._items:
            if isinstance(item, CommandError):
                parts.append(encode_error(item))
            elif isinstance(item, Call):
                parts.append(_reply_to(item, output, answer_locally))
            else:
                result = next(left)
                reply = ENCODERS[output.protocol][type(result)](result)
                if type(result) is Scripted and reply.startswith(b"-"):
                    reply = output.errors.explain(reply)
                parts.append(reply)
            output.errors.note(parts[-1])
        return b"".join(parts)


def _may_queue(bound: Bound | CommandError) -> bool:
    """Return whether a command may take a place in a lock's queue."""
    if not isinstance(bound, Acquire | AcquireAll) or bound.options is None:
        return False
    return bound.options.wait_ms > 0 or not bound.options.blocking


def _reply_to(call: Call, output: Output, answer_locally: Callable[[Call], Any]) -> bytes:
    try:
        value = answer_locally(call)
    except CommandError as error:
        return encode_error(error)
    return encode(value, output.protocol)
