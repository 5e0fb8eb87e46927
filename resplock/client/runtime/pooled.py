"""Send a command on a connection of the application's pool. `borrowing` decides when.

Invariant: as in `session`, a command is never written after it was reported as `Unsent`.
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any

from redis.exceptions import (
    ConnectionError,
    MaxConnectionsError,
    MovedError,
    ResponseError,
    TimeoutError,
)

from resplock.client.protocol import logs
from resplock.client.protocol.effects import Args, Priority, Send, clock
from resplock.client.protocol.retries import (
    Unsent,
    explain,
    is_node_error,
    is_throttled,
    reply_timeout_error,
)
from resplock.client.runtime import naming
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.node_pools import find_pool, known_pool
from resplock.client.runtime.nodes import Endpoint, Node, name_of
from resplock.client.runtime.resp import decode_strings, for_packer

Sender = Callable[[Args], Awaitable[Any]]

_POLL_S = 0.01


# --- the state of a pool, which redis-py does not make public ------------------------------------


def _idle(pool: Any) -> list[Any]:
    """Return the stack of idle connections. A sync blocking pool has None for each that it may create."""
    idle: list[Any] | None = getattr(getattr(pool, "pool", None), "queue", None)
    return getattr(pool, "_available_connections", []) if idle is None else idle


def _socket_of(connection: Any) -> Any:
    connection = getattr(connection, "_conn", connection)  # client-side caching adds a proxy
    return getattr(connection, "_sock", None) or getattr(connection, "_writer", None)


def next_socket(pool: Any) -> Any:
    """Return the socket or stream of the connection that the pool hands out next, if that is open."""
    top = _idle(pool)[-1:]
    return _socket_of(top[0]) if top and getattr(pool, "pid", None) in (None, os.getpid()) else None


def limit_of(pool: Any) -> int:
    limit: int = getattr(pool, "max_connections", 2**31)
    return limit


def connections_of(pool: Any) -> list[Any]:
    """Return the connections that the pool has created."""
    if (connections := getattr(pool, "_connections", None)) is not None:  # a sync blocking pool
        return list(connections)
    return [*_idle(pool), *getattr(pool, "_in_use_connections", ())]


def room_in(pool: Any) -> int:
    """Return how many more connections the pool may create."""
    return limit_of(pool) - len(connections_of(pool))


def is_exhausted(pool: Any) -> bool:
    return not _idle(pool) and room_in(pool) <= 0


def _is_exhaustion(error: Exception) -> bool:
    # The pools of older redis-py versions raise a plain ConnectionError.
    return isinstance(error, MaxConnectionsError) or str(error) == "Too many connections"


# --- one command ---------------------------------------------------------------------------------


async def send(driver: Driver, node: Node, command: Send) -> Any:
    """Execute a `Send` on the next connection of the node's pool."""
    pool = known_pool(node.endpoint)
    timeout_s = command.reply_timeout_s(pool.connection_kwargs.get("socket_timeout"))
    until = min(clock() + timeout_s, command.deadline)
    signal, unwritten, replies = driver.signal(), {None: command.args}, []
    is_renewal = command.priority is Priority.RENEWAL

    async def borrow() -> Any:
        while True:
            try:
                return await _borrow(node, partial(unwritten.pop, None, ()), until)
            except ConnectionError as error:
                # The pool does not signal a return. A renewal has other ways to the server.
                may_poll = not is_renewal and clock() + 2 * _POLL_S < until
                if not (unwritten and may_poll and _is_exhaustion(error)):
                    raise
            await driver.signal().wait(_POLL_S)

    async def work() -> None:
        try:
            replies.append(await borrow())
        except Exception as error:  # noqa: BLE001 - the caller gets it
            replies.append(error)
        signal.set()

    try:
        # `get_connection` may still block, in an override or after a race, and a renewal must time out.
        needs_timeout = is_renewal or node.endpoint.is_slot_map_stale
        cancel = driver.start_borrowing(work, None if needs_timeout else next_socket(pool))
        try:
            while not replies and clock() < until:
                await signal.wait(until - clock())
        finally:
            cancel()
    finally:
        is_unsent = bool(unwritten.pop(None, ()))
    reply = (
        replies[0]
        if replies
        else reply_timeout_error(command.args[0], round(timeout_s, 2), node.name)
    )
    if not isinstance(reply, Exception):
        return decode_strings(reply, pool.get_encoder()) if command.args[0] == "LOCK.GET" else reply
    explain(reply, command, node.name)
    # Neither the end of a wait nor an exhausted pool says anything about the node.
    if is_unsent:  # other callers may have returned their connections since the error
        is_normal = is_exhausted(pool) or _is_exhaustion(reply)
    else:
        is_normal = command.waits and type(reply) is TimeoutError
    if is_node_error(reply) and not (is_normal or is_throttled(reply)):
        node.endpoint.failed(node, reply)
        if not isinstance(reply, MovedError):
            logs.failover.warn(clock(), node.name, reply)
    raise Unsent(reply) if is_unsent else reply


async def _borrow(node: Node, take_command: Callable[[], Args], until: float) -> Any:
    """Send the command that `take_command` returns, unless its caller has given up by then."""
    pool = await find_pool(node)
    connection = await resolved(pool.get_connection())
    try:
        node.name, call = name_of(connection), partial(_call, pool, connection, until)
        if node.address is not None and pool is node.endpoint.copies.get(node.address):
            await _verify_member(node.endpoint, connection, call)
        if (args := take_command()) and args[0] in ("LOCK.ACQUIRE", "LOCK.MACQUIRE"):
            await _set_name(node.endpoint, connection, call)
        return await call(args) if args else None
    finally:
        await resolved(pool.release(connection))


async def _verify_member(endpoint: Endpoint, connection: Any, call: Sender) -> None:
    """Check that a discovered address leads to a member, once per socket. Raises ConnectionError."""
    socket = _socket_of(connection)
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
    timeout_s, words = max(until - clock(), 0.0), for_packer(args, pool.get_encoder())
    try:
        await resolved(connection.send_command(*words, check_health=False))
        if hasattr(connection, "_writer"):  # the caller cancels this task before the timeout
            return await connection.read_response(disable_decoding=True, timeout=timeout_s + 60)
        if not connection.can_read(timeout=timeout_s):
            raise reply_timeout_error(args[0], round(timeout_s, 1), name_of(connection))
        return connection.read_response(disable_decoding=True)
    except BaseException as error:
        if not isinstance(error, ResponseError):
            await resolved(connection.disconnect())
        raise
