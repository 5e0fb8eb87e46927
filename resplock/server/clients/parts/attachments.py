"""Ties holds and queue entries to a connection, so that they end when the connection closes.

I/O layer. In the log they belong to a `ClientId`, which a connection is assigned on first use. Closing the
connection logs a disconnect for that ID. If a lock or a popped element arrives after its blocked client has
disconnected, the lock is released and the element is put back.
"""

from typing import cast, final

from msgspec.structs import replace

from resplock.errors import CommandError
from resplock.limits import DISCONNECTS_QUEUED_MAX
from resplock.node.blocking.connection_lease import Close
from resplock.operations import (
    Acquire,
    AcquireAll,
    AcquireOptions,
    BlockingPop,
    BlockingPopResult,
    ClientId,
    Granted,
    Operation,
    Result,
)
from resplock.operations.connection_bound import is_connection_bound
from resplock.server.engine import Engine
from resplock.types import LockName


@final
class Attachment:
    """A connection's identity in the log, and the operation that the connection is blocked on."""

    def __init__(self, engine: Engine) -> None:
        self.client_id: ClientId | None = None
        """The connection's ID in the log; None until an operation is attached."""
        self.serial = 0
        """The serial number in `client_id`, unique among this process's connections."""
        self._engine = engine
        self._blocking_operation: Acquire | AcquireAll | BlockingPop | None = None
        """The last operation that could block. It stays set after its reply."""

    def attach(
        self, operation: Acquire | AcquireAll, options: AcquireOptions, close: Close
    ) -> Acquire | AcquireAll:
        """Return the operation with this connection's client ID in its options. Raises BUSY.

        close: closes the connection, if the operation has ONCLOSE and its lock may be released.
        """
        client = self._ensure_client_id()
        if options.on_close:
            self._engine.node.connection_lease.add(client, close)
        return replace(operation, options=replace(options, client=client))

    def attach_blocking_pop(self, operation: BlockingPop) -> BlockingPop:
        """Return the blocking pop with this connection's client ID. Raises BUSY."""
        return replace(operation, client=self._ensure_client_id())

    def _ensure_client_id(self) -> ClientId:
        """Return the connection's ID in the log. Raises BUSY if too many disconnects are not yet logged."""
        node = self._engine.node
        if node.pending_disconnects >= DISCONNECTS_QUEUED_MAX:
            raise CommandError(
                "too many client disconnects are pending while there is no leader; the command was not "
                "executed",
                "BUSY",
            )
        if self.client_id is None:
            self.client_id = node.client_id(self.serial)
        return self.client_id

    def attach_step(self, step: Operation, close: Close) -> Operation:
        """Return a transaction step, attached if it requests an ONCLOSE hold. Raises BUSY."""
        if not is_connection_bound(step):  # a step never waits, so only ONCLOSE binds it
            return step
        acquire = cast("Acquire | AcquireAll", step)
        assert acquire.options is not None
        return self.attach(acquire, acquire.options, close)

    @property
    def waits_for_item(self) -> bool:
        """Whether the last blocking operation is a pop, such as BLPOP, instead of a lock acquisition."""
        return isinstance(self._blocking_operation, BlockingPop)

    @property
    def waits_forever(self) -> bool:
        """Whether the last blocking operation has no timeout."""
        return (
            isinstance(self._blocking_operation, BlockingPop)
            and not self._blocking_operation.wait_ms
        )

    @property
    def blocked_keys(self) -> tuple[LockName, ...]:
        """The keys of the last blocking operation."""
        operation = self._blocking_operation
        if operation is None:
            return ()
        return (operation.name,) if isinstance(operation, Acquire) else operation.names

    def set_blocking_operation(self, operation: Acquire | AcquireAll | BlockingPop) -> None:
        """Record the attached operation that this connection may block on."""
        self._blocking_operation = operation

    def return_undelivered(self, result: Result) -> None:
        """Release the lock, or put back the element, in a result that arrived after the client
        disconnected."""
        if isinstance(result, BlockingPopResult):
            self._engine.return_item(result.ticket)
        elif isinstance(result, Granted) and isinstance(
            self._blocking_operation, Acquire | AcquireAll
        ):
            self._engine.release_undelivered(self._blocking_operation, result)

    def detach(self) -> None:
        """End the attached holds and queue entries."""
        if self.client_id is not None:
            self._engine.disconnect(self.client_id)
            self.client_id = None

    def reset(self, serial: int) -> None:
        """End the attached holds and queue entries, and switch to a new client ID."""
        self.detach()
        self.serial = serial
