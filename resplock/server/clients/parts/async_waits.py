"""HELLO 3 ASYNCWAIT: many concurrent lock waits on one connection.

I/O layer, but does no I/O. Each wait is an ordinary blocking acquire in the log, with the connection's client
ID, so it has the same queue position, deadlock check and cleanup after a disconnect. Only its reply differs:
the connection replies WAITING immediately, and the result follows as a push message.

Invariants:

- Each wait gets exactly one push message, unless its connection has closed or was reset. In that case, a
  grant is handed back, as for a blocked connection.
- A wait takes effect before the later commands of its connection. It is *in flight* until it is queued or has
  its result. Meanwhile, the connection runs only further waits, which the node keeps in order, and commands
  that do not depend on any lock.
"""

from collections.abc import Iterator, Sequence
from typing import Final, Protocol, cast

from resplock.errors import CommandError
from resplock.limits import ASYNC_WAITS_PER_CLIENT
from resplock.operations import Acquire, AcquireAll, Blocked, Granted, Result
from resplock.resp.commands import Command, Flag, Route
from resplock.resp.replies import encode
from resplock.resp.values import Encoded, Push, SimpleString
from resplock.server.clients.parts.endpoint import Endpoint
from resplock.server.clients.parts.login import Login
from resplock.server.clients.parts.output import Output
from resplock.server.engine import Engine
from resplock.state.locks.grants import names_of

_WAITING: Final = SimpleString("WAITING")
_WAIT_BYTES: Final = 600
"""An estimate of the memory for one wait on this node, without its keys, owner and metadata."""


def may_follow_wait(command: Command, argv: list[bytes]) -> bool:
    """Return whether a command may run while earlier waits of its connection are in flight."""
    if command.route is Route.LOCAL:
        return Flag.FAST in command.flags  # such as PING and HELLO, which clients use as heartbeats
    if command.name not in ("LOCK.ACQUIRE", "LOCK.MACQUIRE"):
        return False
    try:
        options = cast("Acquire | AcquireAll", command.bind(argv, 0)).options
    except CommandError:
        return True  # it only gets this error
    return options is not None and options.wait_ms > 0


class WaitingConnection(Protocol):
    """The part of a `Connection` that its waits use."""

    @property
    def sender(self) -> bytes: ...

    @property
    def login(self) -> Login: ...

    @property
    def output(self) -> Output: ...

    @property
    def endpoint(self) -> Endpoint: ...

    def count_waits_in_flight(self, change: int) -> None: ...

    def push(self, data: bytes) -> None: ...

    def abort(self) -> None: ...


class AsyncWaits:
    """The pending waits of one connection."""

    def __init__(self, connection: WaitingConnection, engine: Engine) -> None:
        self.connection = connection
        self.memory_bytes = 0
        self._engine = engine
        self._pending: set[Wait] = set()

    def __len__(self) -> int:
        return len(self._pending)

    def __iter__(self) -> Iterator[Acquire | AcquireAll]:
        return (wait.operation for wait in self._pending)

    def start(self, operation: Acquire | AcquireAll) -> None:
        """Propose an attached acquire, and reply to it. No command may be outstanding. Raises BUSY."""
        if len(self._pending) >= ASYNC_WAITS_PER_CLIENT:
            raise CommandError(
                f"exceeded the limit of {ASYNC_WAITS_PER_CLIENT} waits per connection; the command was "
                "not executed",
                "BUSY",
            )
        wait = Wait(self, operation)
        self._pending.add(wait)
        self.memory_bytes += _size_of(operation)
        self.connection.output.reply(_WAITING)
        self.connection.count_waits_in_flight(+1)
        self._engine.submit_waiting(wait, operation)

    def finish(self, wait: Wait, result: Result) -> None:
        """Push a wait's result, or hand its grant back if the client cannot receive it."""
        operation, connection = wait.operation, self.connection
        connection.endpoint.detect_disconnect()
        if connection.endpoint.is_closed or wait not in self._pending:
            if isinstance(result, Granted):
                self._engine.release_undelivered(operation, result)
            return
        self._pending.remove(wait)
        self.memory_bytes -= _size_of(operation)
        reply = Encoded(connection.output.encode_unmuted(result))
        connection.push(encode(Push((b"wait", operation.owner, operation.request, reply)), 3))

    def abandon(self) -> None:
        """Push no further results, because the connection was reset."""
        self._pending.clear()


class Wait:
    """The engine client of one wait. A `Client` may have only one blocking command at a time."""

    __slots__ = ("_is_in_flight", "_waits", "access", "operation", "sender", "wait_group")

    def __init__(self, waits: AsyncWaits, operation: Acquire | AcquireAll) -> None:
        self._waits = waits
        self.operation = operation
        self.access = waits.connection.login.access
        """Lets `acl_changes` reject the command if its user changes before it is proposed."""
        self.sender = waits.connection.sender
        self.wait_group = waits.connection
        """See `resplock.node.batches.wait_group_of`."""
        self._is_in_flight = True

    def deliver(self, results: Sequence[Result]) -> None:
        if self._is_in_flight:
            self._is_in_flight = False
            self._waits.connection.count_waits_in_flight(-1)
        if not isinstance(results[0], Blocked):
            self._waits.finish(self, results[0])

    def abort(self) -> None:
        self._waits.connection.abort()


def _size_of(operation: Acquire | AcquireAll) -> int:
    names = sum(map(len, names_of(operation)))
    metadata = sum(len(field) + len(value) for field, value in operation.metadata)
    return _WAIT_BYTES + names + len(operation.owner) + len(operation.request) + metadata
