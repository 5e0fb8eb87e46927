"""Send a command on a connection of the application's pool, for the pools that need it.

SELECT and AUTH change one pooled connection, and redis-py records neither the database nor the password. An
override of `get_connection` may change any connection, depending on its caller. The locks' own connections
cannot reproduce that, and would lock in another database or as another user.

Invariant: as in `session`, a command is never written after it was reported as `Unsent`.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from redis.exceptions import (
    AuthenticationError,
    NoPermissionError,
    RedisError,
    ResponseError,
    TimeoutError,
)

from resplock.client.protocol import logs
from resplock.client.protocol.commands import text
from resplock.client.protocol.effects import Args, Send, clock
from resplock.client.protocol.retries import (
    Unsent,
    explain,
    is_connection_limit,
    is_node_error,
    is_throttled,
    reply_timeout_error,
    unwrap,
)
from resplock.client.runtime import naming
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.nodes import Difference, Endpoint, Node, name_of
from resplock.client.runtime.resp import decode_strings

Sender = Callable[[Args], Awaitable[Any]]

_INFO: Args = ("CLIENT", "INFO")
_INVALID_SELECT: Args = ("SELECT", -1)

# --- the state of a pool, which redis-py does not make public ------------------------------------


def _idle(pool: Any) -> list[Any]:
    """Return the stack of idle connections. A sync blocking pool has None for each that it may create."""
    return pool.pool.queue if hasattr(pool, "pool") else getattr(pool, "_available_connections", [])


def _socket_of(connection: Any) -> Any:
    connection = getattr(connection, "_conn", connection)  # client-side caching adds a proxy
    return getattr(connection, "_sock", None) or getattr(connection, "_writer", None)


def next_socket(pool: Any) -> Any:
    """Return the socket or stream of the connection that the pool hands out next, if that is open."""
    top = _idle(pool)[-1:]
    return _socket_of(top[0]) if top and getattr(pool, "pid", None) in (None, os.getpid()) else None


def room_in(pool: Any) -> int:
    """Return how many more connections the pool may create."""
    lists = ("_available_connections", "_in_use_connections")
    names = ("_connections",) if hasattr(pool, "pool") else lists
    limit: int = getattr(pool, "max_connections", 2**31)
    return limit - sum(len(getattr(pool, name, ())) for name in names)


def is_exhausted(pool: Any) -> bool:
    return not _idle(pool) and room_in(pool) <= 0


# --- comparing a pooled connection with the locks' own -------------------------------------------


async def compare(endpoint: Endpoint, on_pooled: Sender, on_own: Sender) -> None:
    """Record the name of the pool's next connection, and how the locks' own one differs from it."""
    if isinstance(reply := await _ask(on_pooled, _INFO), AuthenticationError):
        return  # the application has not logged in yet
    pooled, found = _fields(reply), endpoint.differences
    endpoint.client_name = pooled.get("name", "")
    if not pooled:
        found.add(Difference.UNKNOWN)
        if not isinstance(await _ask(on_pooled, _INVALID_SELECT), NoPermissionError):
            found.add(Difference.DATABASE)
    try:
        own = _fields(reply := await _ask(on_own, _INFO))
    except Unsent as unsent:
        if not is_connection_limit(unsent):
            raise
        found.update(Difference)  # there is no room to find out
        return
    if isinstance(reply, AuthenticationError) or own.get("user") != pooled.get("user"):
        found.add(Difference.LOGIN)
    pool: Any = endpoint.pool()
    if pooled and pooled["db"] != own.get("db", str(pool.connection_kwargs.get("db", 0))):
        found.add(Difference.DATABASE)


async def _ask(sender: Sender, args: Args) -> Any:
    """Return the reply, or the error if the server has rejected the command or the login."""
    try:
        return await sender(args)
    except (Unsent, RedisError) as error:
        if is_node_error(error) or not isinstance(unwrap(error), RedisError):
            raise
        return unwrap(error)


def _fields(reply: Any) -> dict[str, str]:
    words = text(reply).split() if isinstance(reply, (str, bytes)) else []
    return {key: value for key, _, value in (word.partition("=") for word in words)}


# --- one command ---------------------------------------------------------------------------------


async def send(driver: Driver, node: Node, command: Send) -> Any:
    """Execute a `Send` on the next connection of the node's pool."""
    pool: Any = node.endpoint.pool()
    timeout_s = command.reply_timeout_s(pool.connection_kwargs.get("socket_timeout"))
    until = min(clock() + timeout_s, command.deadline)
    signal, unwritten, replies = driver.signal(), {None: command.args}, []

    async def work() -> None:
        try:
            replies.append(await _borrow(node, partial(unwritten.pop, None, ()), until))
        except Exception as error:  # noqa: BLE001 - the caller gets it
            replies.append(error)
        signal.set()

    try:
        cancel = driver.start_borrowing(work, next_socket(pool))
        try:
            while not replies and clock() < until:
                await signal.wait(until - clock())
        finally:
            cancel()
    finally:
        is_unsent = bool(unwritten.pop(None, ()))
    reply = replies[0] if replies else reply_timeout_error(command.args[0], timeout_s, node.name)
    if not isinstance(reply, Exception):
        return decode_strings(reply, pool.get_encoder()) if command.args[0] == "LOCK.GET" else reply
    explain(reply, command, node.name)
    # Neither the end of a wait nor an exhausted pool says anything about the node.
    is_normal = is_exhausted(pool) if is_unsent else command.waits and type(reply) is TimeoutError
    if is_node_error(reply) and not (is_normal or is_throttled(reply)):
        node.endpoint.failed(node, reply)
        logs.failover.warn(clock(), node.name, reply)
    raise Unsent(reply) if is_unsent else reply


async def _borrow(node: Node, take_command: Callable[[], Args], until: float) -> Any:
    """Send the command that `take_command` returns, unless its caller has given up by then."""
    pool: Any = node.endpoint.pool()
    connection = await resolved(pool.get_connection())
    try:
        node.name, call = name_of(connection), partial(_call, pool, connection, until)
        if (args := take_command()) and args[0] in ("LOCK.ACQUIRE", "LOCK.MACQUIRE"):
            await _set_name(node.endpoint, connection, call)
        return await call(args) if args else None
    finally:
        await resolved(pool.release(connection))


async def _set_name(endpoint: Endpoint, connection: Any, call: Sender) -> None:
    """Give the connection the default name, once per socket, unless the application has named it."""
    if getattr(connection, "_resplock_named", None) is (own := _socket_of(connection)):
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


async def _call(pool: Any, connection: Any, until: float, args: Args) -> Any:
    """Return a command's reply. Close the connection if that may still arrive."""
    timeout_s, encode = max(until - clock(), 0.0), pool.get_encoder().encode
    try:
        await resolved(connection.send_command(args[0], *map(encode, args[1:]), check_health=False))
        if hasattr(connection, "_writer"):  # the caller cancels this task before the timeout
            return await connection.read_response(disable_decoding=True, timeout=timeout_s + 60)
        if not connection.can_read(timeout=timeout_s):
            raise reply_timeout_error(args[0], round(timeout_s, 1), name_of(connection))
        return connection.read_response(disable_decoding=True)
    except BaseException as error:
        if not isinstance(error, ResponseError):
            await resolved(connection.disconnect())
        raise
