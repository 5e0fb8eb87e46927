"""Open a connection with the settings of a redis-py pool, outside that pool.

redis-py connects and logs in, so that its credential providers, Sentinel, TLS settings and connect callbacks
all apply. This runs in the background, so that neither a hung node nor a callback can block a failover.

Callbacks see the context variables of the call that connects or, for a renewal, of the `acquire`. After a
change to `connection_kwargs`, `pool.reset()` makes locks reconnect.
"""

import ipaddress
import re
import weakref
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Any

import redis.asyncio
from redis import exceptions
from redis.backoff import NoBackoff
from redis.exceptions import ResponseError

from resplock.client.protocol.commands import fields
from resplock.client.protocol.effects import PATIENCE_S, Arg, Args, clock
from resplock.client.protocol.retries import explain_login, is_node_error
from resplock.client.runtime import naming, tls
from resplock.client.runtime.cluster_pools import find_pool
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.hooks import overrides
from resplock.client.runtime.nodes import Node, name_of
from resplock.client.runtime.pipeline import Pipeline

TIMEOUT_S = 10.0
"""The limit for each step of the handshake, if the client has no socket timeout."""
ONE_CLIENT_PER_URL = "call from_url for each URL separately, and pass the list of clients"
_NEEDS_RELEASE = "the client needs resplock 0.12.0 or later"


async def dial(driver: Driver, pipeline: Pipeline, *, for_waits: bool) -> None:
    """Connect `pipeline.connection`, or fail the pipeline."""
    endpoint = pipeline.node.endpoint
    try:
        await _connect(driver, pipeline)
        await _say_hello(pipeline, for_waits)
        if (members := endpoint.members) is not None and members.is_available:
            reply = await _call(pipeline.connection, "CLUSTER", "NODES")
            members.update((pipeline.connection.host, pipeline.connection.port), reply, clock())
    except Exception as error:  # noqa: BLE001 - the callers retry or raise it
        if isinstance(error, exceptions.AuthenticationError) or "SSL" in str(error):
            tls.forget(endpoint)  # the certificate files may have been replaced
        pipeline.fail(_with_likely_cause(error, pipeline))
    except BaseException as error:  # a cancellation, or SystemExit from a callback
        pipeline.mark_broken(type(error).__name__)
        raise


async def _connect(driver: Driver, pipeline: Pipeline) -> None:
    node = pipeline.node
    connection = pipeline.connection = await _new_connection(node)
    _configure(connection, has_pushes=pipeline.has_pushes)
    ips = []
    if not hasattr(connection, "connect_to"):  # with Sentinel, the address is not known yet
        node.name = name_of(connection)
        ips = node.choose_ips(connection, await _look_up(driver, connection))
    tls.reuse(connection, node.endpoint)
    # A second lookup would double the delay, and with asyncio, it would count toward the connect timeout.
    if ips and ips != [connection.host]:
        _connect_to_each(connection, node, ips)
        if pipeline.is_suspect:
            # Its caller has timed out during the lookup, so no timeout will report this address if it hangs.
            node.endpoint.try_last(node, ips[0])
    if ips and hasattr(type(connection), "_wrap_socket_with_ssl"):
        handshake: AbstractContextManager[None] = tls.handshake_after_connect(connection)
    else:  # Sentinel or an override may use TLS earlier, and a cache may wrap the connection
        handshake = tls.handshake(type(getattr(connection, "_conn", connection)))
    with handshake:
        await (
            resolved(connection.connect()) if node.probed is None else _connect_probe(connection)
        )
    node.name = name_of(connection)
    tls.remember(connection, node.endpoint)


async def _connect_probe(connection: Any) -> None:
    """Connect without stalling an event loop, and without outlasting the search for the leader."""
    await tls.load_in_thread(connection)
    # No other thread can abort a sync connection before its TLS handshake has finished.
    usual_s = connection.socket_timeout
    connection.socket_timeout = min(usual_s, PATIENCE_S)
    connection.socket_connect_timeout = min(connection.socket_connect_timeout, PATIENCE_S)
    await resolved(connection.connect())
    connection.socket_timeout = usual_s


def _with_likely_cause(error: Exception, pipeline: Pipeline) -> Exception:
    login = {name: getattr(pipeline.connection, name, None) for name in ("username", "password")}
    explain_login(error, login)
    if re.search(r"[,\s]", str(getattr(pipeline.connection, "host", ""))):
        error.args = (f"{error} (the host looks like a list; {ONE_CLIENT_PER_URL})",)
        return error
    is_tls = isinstance(pipeline.connection, (redis.SSLConnection, redis.asyncio.SSLConnection))
    is_cut_off = any(each in str(error) for each in ("closed by server", "reset by peer"))
    if is_tls or not (is_cut_off or isinstance(error, exceptions.InvalidResponse)):
        return error
    hint = f"if {pipeline.node.name} is a TLS port, use rediss:// or ssl=True"
    error.args = (f"{error} ({hint})",)
    return error


# --- settings ------------------------------------------------------------------------------------


async def _new_connection(node: Node) -> Any:
    """Return a redis-py connection for a node, not yet connected."""
    pool: Any = node.endpoint.pool()
    if node.endpoint.is_cluster:
        pool = await find_pool(node)
        is_custom = hasattr(pool, "make_connection") and overrides(pool, "make_connection")
        return _make_outside(pool, pool.make_connection if is_custom else None)
    if node.address is not None and hasattr(kind := pool.connection_class, "connect_to"):
        # A Sentinel connection would look up the leader.
        kind = next(base for base in kind.__mro__ if not hasattr(base, "connect_to"))
        settings = dict(pool.connection_kwargs, host=node.address[0], port=node.address[1])
        del settings["connection_pool"]
        return kind(**settings)
    connection = _make_outside(pool, node.endpoint.make_connection)
    if node.address is not None:
        connection.host, connection.port = node.address
    return connection


def _make_outside(pool: Any, override: Callable[[], Any] | None) -> Any:
    """Create a connection as the pool would, but one that the pool neither counts nor closes."""
    if override is None:
        return pool.connection_class(**pool.connection_kwargs)
    # The override may choose the address, database or login. redis-py's sync pools record its result.
    if hasattr(pool, "_created_connections"):
        pool._checkpid()
        with pool._lock:
            count, pool._created_connections = pool._created_connections, 0
            try:
                return override()
            finally:
                pool._created_connections = count
    connection = override()
    with suppress(AttributeError, ValueError):
        pool._connections.remove(connection)
    return connection


def _configure(connection: Any, *, has_pushes: bool) -> None:
    """Apply the locks' own settings. Not as arguments, which an application's class may not accept."""
    # Locks do their own retries, and can switch to another node.
    module: Any = redis.asyncio if hasattr(connection, "_writer") else redis
    connection.retry, connection.health_check_interval = module.retry.Retry(NoBackoff(), 0), 0
    connection.socket_timeout = connection.socket_timeout or TIMEOUT_S
    connection.socket_connect_timeout = connection.socket_connect_timeout or TIMEOUT_S
    if has_pushes:
        connection.protocol, connection.encoder.decode_responses = 3, False


# --- host names with several addresses -----------------------------------------------------------


async def _look_up(driver: Driver, connection: Any) -> list[str]:
    """Return the IP addresses of the connection's host name, or [] to leave the lookup to redis-py."""
    if getattr(connection, "path", None) or overrides(connection, "_connect"):
        return []
    if hasattr(connection, "_connection_arguments") and overrides(
        connection, "_connection_arguments"
    ):
        return []
    with suppress(ValueError):
        return [str(ipaddress.ip_address(connection.host))]
    try:
        found = driver.getaddrinfo(connection.host, connection.port, connection.socket_type)
        return [_ip_of(*each[4]) for each in await resolved(found)]
    except OSError:
        return []


def _ip_of(ip: str, _port: int, _flow: int = 0, scope: int = 0) -> str:
    """Return the host of a socket address. A link-local IPv6 address needs its interface."""
    return f"{ip}%{scope}" if scope and "%" not in ip else ip


def _connect_to_each(connection: Any, node: Node, ips: list[str]) -> None:
    """Make the connection try `ips` in this order, and record its choice. TLS still verifies the name."""
    kind, host, own = type(connection), connection.host, weakref.ref(connection)

    def connect() -> Any:
        it: Any = own()
        for node.ip in ips:
            try:
                it.host = node.ip
                plain = redis.Connection._connect(it)  # type: ignore[no-untyped-call]
                break
            except OSError:
                if node.ip == ips[-1]:
                    raise
            finally:
                it.host = host
        try:
            return (
                it._wrap_socket_with_ssl(plain) if issubclass(kind, redis.SSLConnection) else plain
            )
        except BaseException:
            plain.close()
            raise

    async def connect_async() -> None:
        for node.ip in ips:
            try:
                await kind._connect(own())
                return
            except OSError as error:
                if node.ip == ips[-1] or "SSL" in str(error):
                    raise

    def arguments() -> dict[str, Any]:
        usual = kind._connection_arguments(own())
        return {"server_hostname": host if "ssl" in usual else None, **usual, "host": node.ip}

    if isinstance(connection, redis.asyncio.Connection):
        vars(connection).update(_connect=connect_async, _connection_arguments=arguments)
    else:
        connection._connect = connect


# --- the handshake -------------------------------------------------------------------------------


async def _call_or_raise(connection: Any, args: Args) -> Any:
    await resolved(connection.send_command(*args, check_health=False))
    return await resolved(connection.read_response())


async def _call(connection: Any, *args: Arg) -> Any:
    """Return a command's reply, or its error reply if the command itself was rejected."""
    try:
        return await _call_or_raise(connection, args)
    except ResponseError as error:
        if is_node_error(error):
            raise
        return error


async def _say_hello(pipeline: Pipeline, for_waits: bool) -> None:
    """Name the connection, and enable shared waits. The reply also shows that the node is responsive."""
    connection = pipeline.connection
    hello: Args = ("HELLO", connection.protocol or 2)
    if not await _has_name(connection):
        hello += ("SETNAME", naming.default_name())
    sent_at = clock()
    reply = await _call(connection, *hello, *["ASYNCWAIT"] * for_waits)
    pipeline.heard_at = clock()
    pipeline.round_trip_s = pipeline.heard_at - sent_at
    if not isinstance(reply, ResponseError):
        if "server" in (found := fields(reply)) and "db" not in found:
            raise unsupported_server(f"the server at {pipeline.node.name}")
    elif for_waits:
        raise ResponseError(
            f"the server at {pipeline.node.name} rejected HELLO 3 ASYNCWAIT; {_NEEDS_RELEASE}: {reply}"
        )


def unsupported_server(subject: str) -> ResponseError:
    """Return the error for a server whose reply to HELLO lacks the field `db`, which 0.12.0 added."""
    return ResponseError(
        f"{subject} is not a resplock server, or is too old: {_NEEDS_RELEASE} "
        "(resplock's default port is 7379)"
    )


async def _has_name(connection: Any) -> bool:
    """Return whether the pool's settings or a connect callback have named the connection."""
    has_callback = connection.redis_connect_func or overrides(connection, "on_connect_check_health")
    return bool(
        connection.client_name
        or (has_callback and await naming.ask_name(connection, partial(_call_or_raise, connection)))
    )
