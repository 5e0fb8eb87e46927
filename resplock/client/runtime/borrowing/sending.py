"""Send a command on a connection of the application's pool. `routing` decides when.

Invariant: as in `session`, a command is never written after it was reported as `Unsent`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

from redis.exceptions import (
    ConnectionError,
    MovedError,
    ResponseError,
    TimeoutError,
)

from resplock.client.protocol import logs
from resplock.client.protocol.effects import Args, Priority, Send, clock
from resplock.client.protocol.retries import (
    Unsent,
    explain,
    explain_login,
    is_interrupt,
    is_node_error,
    is_throttled,
    reply_timeout_error,
)
from resplock.client.runtime import dialing, naming, tls
from resplock.client.runtime.borrowing import pools
from resplock.client.runtime.borrowing.copies import find_pool, known_pool
from resplock.client.runtime.borrowing.lender import Lender
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.hooks import has_custom_io
from resplock.client.runtime.nodes import Endpoint, Node, name_of
from resplock.client.runtime.resp import decode_strings, for_packer

Sender = Callable[[Args], Awaitable[Any]]

_POLL_S = 0.01


class Borrower:
    """Sends the commands of one session on pooled connections. Thread-safe."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver
        self._connecting: dict[Callable[[], None], None] = {}
        """The functions that cancel the connection attempts which have outlived their callers."""

    def close(self) -> None:
        for cancel in self._connecting.copy():
            self._stop_connecting(cancel)

    async def send(self, lender: Lender, command: Send, *, is_slice: bool = False) -> Any:
        """Execute a `Send` on the pool's next connection. A slice of a wait is expected to time out."""
        node, pool = Node([lender]), known_pool(lender)
        node.name = pools.address_of(pool) or node.name
        timeout_s = command.reply_timeout_s(pool.connection_kwargs.get("socket_timeout"))
        loan = _Loan(self._driver, lender, node, command, timeout_s)
        # `get_connection` may still block, in an override or after a race, and a renewal must time out.
        needs_timeout = command.priority is Priority.RENEWAL or lender.is_slot_map_stale
        is_unsent = await self._run(loan, None if needs_timeout else pools.next_socket(pool))
        if loan.replies:
            reply = loan.replies[0]
        else:
            reply = reply_timeout_error(command.args[0], round(timeout_s, 2), node.name)
        if not isinstance(reply, Exception):
            lender.is_failing = False
            return (
                decode_strings(reply, pool.get_encoder())
                if command.args[0] == "LOCK.GET"
                else reply
            )
        if isinstance(reply, OSError) and not is_unsent:
            if is_interrupt(reply):
                raise reply
            reply = ConnectionError(f"the connection to {node.name} failed: {reply}")
        explain(reply, command, node.name)
        explain_login(reply, pool.connection_kwargs)
        # Neither the end of a slice nor an exhausted pool says anything about the node.
        if is_unsent:  # other callers may have returned their connections since the error
            is_normal = pools.is_exhausted(pool) or pools.is_exhaustion(reply)
        else:
            is_normal = is_slice and type(reply) is TimeoutError
        if is_node_error(reply) and not (is_normal or is_throttled(reply)):
            lender.is_failing = True
            lender.failed(node, reply)
            if not isinstance(reply, MovedError):
                logs.failover.warn(clock(), node.name, reply)
        raise Unsent(reply) if is_unsent else reply

    async def _run(self, loan: _Loan, socket: Any) -> bool:
        """Run the loan until it has a reply or times out. Return whether its command is unsent."""
        try:
            cancel = self._driver.start_borrowing(loan.run, socket)
            try:
                while not loan.replies and clock() < loan.until:
                    await loan.signal.wait(loan.until - clock())
            except BaseException:
                cancel()
                raise
        finally:
            is_unsent = bool(loan.take_command())
        if is_unsent and not loan.replies:
            # Let a slow lookup or handshake finish. Otherwise, each retry would start over and time out too.
            self._connecting[cancel] = None
            self._driver.call_later(dialing.TIMEOUT_S, partial(self._stop_connecting, cancel))
        else:
            cancel()
        return is_unsent

    def _stop_connecting(self, cancel: Callable[[], None]) -> None:
        self._connecting.pop(cancel, None)
        cancel()


class _Loan:
    """The use of a pooled connection for one command. It may run in the background."""

    def __init__(
        self, driver: Driver, lender: Lender, node: Node, command: Send, timeout_s: float
    ) -> None:
        self._timeout_s, self._deadline = timeout_s, command.deadline
        self._restart_timeout()
        self.signal = driver.signal()
        self.replies: list[Any] = []
        """The reply or the error, once there is one."""
        self._driver = driver
        self._lender = lender
        self._node = node
        self._is_renewal = command.priority is Priority.RENEWAL
        self._unwritten = {None: command.args}

    def _restart_timeout(self) -> None:
        self.until = min(clock() + self._timeout_s, self._deadline)

    def take_command(self) -> Args:
        """Return the command, to either its writer or a caller that gives up. Whichever is second gets ()."""
        return self._unwritten.pop(None, ())

    async def run(self) -> None:
        try:
            self.replies.append(await self._borrow_when_available())
        except Exception as error:  # noqa: BLE001 - the caller gets it
            self.replies.append(error)
        except GeneratorExit:  # the event loop has been closed
            raise
        except BaseException as error:  # a cancellation, or SystemExit from a callback
            self.replies.append(
                ConnectionError(
                    f"the connection to {self._node.name} failed: {type(error).__name__}"
                )
            )
            self.signal.set()
            raise
        self.signal.set()

    async def _borrow_when_available(self) -> Any:
        while True:
            try:
                return await self._borrow()
            except ConnectionError as error:
                # The pool does not signal a return. A renewal has other ways to the server.
                may_poll = not self._is_renewal and clock() + 2 * _POLL_S < self.until
                if not (self._unwritten and may_poll and pools.is_exhaustion(error)):
                    raise
            await self._driver.signal().wait(_POLL_S)

    async def _borrow(self) -> Any:
        lender, node = self._lender, self._node
        pool = await find_pool(lender, node)
        with tls.handshake(getattr(pool, "connection_class", None)):
            connection = await resolved(pool.get_connection())
        try:
            if (
                not self._unwritten
            ):  # the caller has given up, and a timeout would close the connection
                return None
            node.name, call = name_of(connection), partial(self._call, pool, connection)
            if node.address is not None and pool is lender.copies.get(node.address):
                await _verify_member(lender, connection, call)
            if (args := self.take_command()) and args[0] in ("LOCK.ACQUIRE", "LOCK.MACQUIRE"):
                await _set_name(lender, connection, call)
            return await call(args) if args else None
        finally:
            await resolved(pool.release(connection))

    async def _call(self, pool: Any, connection: Any, args: Args) -> Any:
        """Return a command's reply. Close the connection if that may still arrive."""
        timeout_s, words = max(self.until - clock(), 0.0), for_packer(args, pool.get_encoder())
        try:
            await resolved(connection.send_command(*words, check_health=False))
            if hasattr(connection, "_writer"):  # the caller cancels this task before the timeout
                with _on_data(connection._reader, self._restart_timeout):
                    return await connection.read_response(
                        disable_decoding=True, timeout=timeout_s + 60
                    )
            # In redis-py, a signal handler's TimeoutError would pass for that of the socket.
            if not has_custom_io(connection):
                if (socket := pools.socket_of(connection)) is not None:
                    self._driver.block_until_readable(socket, self.until)
                # If the application has closed the pool, `can_read` would reconnect and wait in vain.
                if pools.socket_of(connection) is None:
                    raise ConnectionError(f"the connection to {name_of(connection)} was closed")
            if not connection.can_read(timeout=max(self.until - clock(), 0.0)):
                raise reply_timeout_error(args[0], round(timeout_s, 1), name_of(connection))
            return connection.read_response(disable_decoding=True)
        except BaseException as error:
            if not isinstance(error, ResponseError):
                await resolved(connection.disconnect())
            raise


@contextmanager
def _on_data(reader: Any, callback: Callable[[], None]) -> Iterator[None]:
    """Call back whenever an asyncio stream receives data. A large reply on a slow link is not silence."""
    feed_data = reader.feed_data

    def feed(data: bytes) -> None:
        callback()
        feed_data(data)

    reader.feed_data = feed
    try:
        yield
    finally:
        del reader.feed_data


async def _verify_member(endpoint: Endpoint, connection: Any, call: Sender) -> None:
    """Check that a discovered address leads to a member, once per socket. Raises ConnectionError."""
    socket = pools.socket_of(connection)
    if endpoint.members is None or getattr(connection, "_resplock_verified", None) is socket:
        return
    try:
        reply = await call(("CLUSTER", "NODES"))
    except ResponseError as error:
        reply = error
    endpoint.members.update((connection.host, connection.port), reply, clock())
    connection._resplock_verified = socket


async def _set_name(endpoint: Endpoint, connection: Any, call: Sender) -> None:
    """Give the connection the default name, once per socket, unless the application has named it."""
    if getattr(connection, "_resplock_named", None) is (own := pools.socket_of(connection)):
        return
    if name := getattr(connection, "client_name", None) or await naming.ask_name(connection, call):
        endpoint.client_name = name
    else:
        protocol = getattr(connection, "_conn", connection).protocol or 2
        with suppress(ResponseError):
            await call(
                ("HELLO", protocol, "SETNAME", endpoint.client_name or naming.default_name())
            )
    connection._resplock_named = own
