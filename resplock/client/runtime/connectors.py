"""Connectors: choose the node for a client's next command, and provide a connection to it.

redis.Redis has one connection pool, to the configured node or, with Sentinel, to the leader. RedisCluster has
a pool per node and a slot map that identifies the leader. Every node forwards commands to the leader, so when
the client's default node fails, the connector tries the other known nodes in turn instead of waiting for
redis-py to discover the new leader. Redirects are followed.

Given a list of clients, a lock uses the client that failed least recently. All locks share a client's failure
history, so only the first lock waits for a dead node. With discovery enabled, a redis.Redis also fails over
to the other members of its node's cluster.

A connector serves one pool. If the application replaces `client.connection_pool`, the client gets a new
connector, and every later command goes to the new pool.

Sync connectors provide connection pools; asyncio connectors provide individual connections.
"""

from __future__ import annotations

import asyncio
import itertools
import math
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, Generic, Protocol, TypeVar

import redis
import redis.asyncio
from redis.exceptions import ConnectionError, MovedError, RedisClusterException
from redis.sentinel import SentinelConnectionPool

from resplock.client.process import PerProcess
from resplock.client.protocol.discovery import Address, MemberList
from resplock.client.runtime import tls
from resplock.client.runtime.naming import single_use

pack_command: Any
try:
    from hiredis import pack_command
except ImportError:  # hiredis is optional
    pack_command = None

ConnectorT = TypeVar("ConnectorT", bound="AnyConnector")
ConnectorT_co = TypeVar("ConnectorT_co", bound="AnyConnector", covariant=True)
Value = TypeVar("Value")

_FALLBACK_IDLE_S = 15.0
"""How long an idle asyncio connection to a fallback node stays open."""


class AnyConnector(Protocol):
    """The interface shared by sync and asyncio connectors."""

    last_reply_at: float
    """The local time of the last reply from a node."""
    last_failure: int
    """The sequence number of this client's last failure, counted across all clients; 0 if none."""
    generation: int
    """How often `failed` has been called."""
    members: MemberList | None
    """The discovered members of the cluster, or None if discovery is off."""

    @property
    def node(self) -> str | None:
        """The address of the current node for messages, or None if redis-py chooses the node."""

    @property
    def is_stale(self) -> bool:
        """Whether the client's connection pool has been replaced since this connector was created."""

    @property
    def node_count(self) -> int:
        """How many nodes the connector tries in turn."""

    @property
    def has_idle_connection(self) -> bool | None:
        """Whether the next command gets an open connection, and so needs no handshake. None if unknown."""

    def prefer_open_connections(self) -> None:
        """Make the pool hand out its open connections first, instead of the last one that was returned."""

    def failed(self, error: Exception) -> None:
        """Record that a command failed with `error`, and switch to another node if one is known."""

    def enable_discovery(self) -> None:
        """Also fail over to the nodes that the configured node reports, unless redis-py does so already."""


class Connector(AnyConnector, Protocol):
    """The connector of a sync client."""

    def pool(self) -> Any:
        """Return the connection pool of the current node."""


class AsyncConnector(AnyConnector, Protocol):
    """The connector of an asyncio client."""

    @property
    def own_pool(self) -> Any:
        """The `ConnectionPool` that `take` uses, if any."""

    @property
    def wait_slots(self) -> WaitSlots:
        """The pool's quota for waiting commands. See the function `wait_slots`."""

    async def take(self) -> Any:
        """Borrow a connection to the current node."""

    async def put_back(self, connection: Any) -> None:
        """Release a connection that was borrowed with `take`."""

    async def new_connection(self) -> Any:
        """Create a push-capable connection to the current node, outside the pool."""


class Clients(Protocol[ConnectorT_co]):
    """The connectors of the client, or list of clients, that was passed to a lock."""

    @property
    def current(self) -> ConnectorT_co:
        """The connector to use for the entire next command."""

    @property
    def members(self) -> Sequence[Clients[ConnectorT_co]]:
        """The individual clients."""

    def enable_discovery(self) -> None:
        """Enable discovery for each client."""


def check_pool(connector: AnyConnector) -> None:
    """Raise ConnectionError if the client has a new pool, so that a long-lived connection is reopened."""
    if connector.is_stale:
        raise ConnectionError("the client's connection pool was replaced")


class WaitSlots:
    """A thread-safe, nonblocking semaphore that limits how many pooled connections waiting commands use."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._mutex = threading.Lock()

    def take(self) -> bool:
        """Take a slot, and return whether one was free."""
        with self._mutex:
            is_free = self._free > 0
            self._free -= is_free
            return is_free

    def put_back(self) -> None:
        with self._mutex:
            self._free += 1


# --- one client ----------------------------------------------------------------------------------


class _ConnectorBase:
    """Chooses the node for the next command of one client."""

    def __init__(self) -> None:
        self.last_reply_at = -math.inf
        self.last_failure = self.generation = 0
        self.members: MemberList | None = None
        self._address: Address | None = None
        """The fallback or redirect address in use, or None for the node that redis-py chooses."""
        self._untried: list[Address] = []

    @property
    def is_stale(self) -> bool:
        """False, unless a subclass keeps a reference to the client's pool."""
        return False

    @property
    def node(self) -> str | None:
        """The address of the fallback node, if one is in use."""
        return None if self._address is None else "{}:{}".format(*self._address)

    @property
    def node_count(self) -> int:
        """The default node and the fallback nodes."""
        return 1 + len(self._fallback_nodes())

    @property
    def has_idle_connection(self) -> bool | None:
        """None, unless a subclass can inspect its pool."""
        return None

    def prefer_open_connections(self) -> None:
        """Do nothing, unless a subclass can inspect its pool."""

    def enable_discovery(self) -> None:
        """Do nothing, unless a subclass supports discovery."""

    def _fallback_nodes(self) -> list[Address]:
        """Return the fallback nodes to try when the client's default node fails."""
        raise NotImplementedError

    def failed(self, error: Exception) -> None:
        """Follow a -MOVED redirect, or switch to the next fallback node, or else to the default node."""
        # Require a probe before the next command.
        self.last_reply_at = -math.inf
        self.generation += 1
        if self.members is not None:
            self.members.invalidate()
        if isinstance(error, MovedError):  # a redirect does not count as a failure of this client
            self._address = (error.host, error.port)
            return
        self.last_failure = next(_failure_sequence)
        if self._address is None:  # the default node has failed, so a new round starts
            self._untried = self._fallback_nodes()
        self._address = self._untried.pop(0) if self._untried else None


class _RedisConnectorBase(_ConnectorBase):
    """Chooses the node for a Redis client, which has a single connection pool."""

    def __init__(self, client: Any) -> None:
        super().__init__()
        self._client_pool = client.connection_pool
        self._client = weakref.ref(client)
        self._member_turns = itertools.count()
        """Selects the discovered members in round-robin order."""

    @property
    def is_stale(self) -> bool:
        """Whether the client's connection pool has been replaced."""
        client = self._client()
        return client is not None and client.connection_pool is not self._client_pool

    @property
    def node(self) -> str | None:
        """The address of the current node. With Sentinel, that is the last known leader."""
        settings = self._client_pool.connection_kwargs
        address = self._address or self._configured_address
        address = address or getattr(self._client_pool, "master_address", None)
        return "{}:{}".format(*address) if address else settings.get("path")

    @property
    def node_count(self) -> int:
        """The configured node, and the sentinels or the discovered members."""
        return 1 + len((self.members and self.members.others) or _sentinels(self._client_pool))

    def prefer_open_connections(self) -> None:
        """Move the closed connections to the bottom of the pool's stack."""
        with pool_mutex(self._client_pool):
            if (idle := idle_connections(self._client_pool)) and not is_open(idle[-1]):
                idle.sort(key=is_open)

    @property
    def _configured_address(self) -> Address | None:
        """The client's TCP address, or None with Sentinel or a Unix socket."""
        settings = self._client_pool.connection_kwargs
        if "path" in settings or hasattr(self._client_pool, "sentinel_manager"):
            return None
        return settings.get("host", "localhost"), int(settings.get("port", 6379))

    def enable_discovery(self) -> None:
        """Also fail over to the nodes that the configured node reports."""
        if self.members is None and (address := self._configured_address) is not None:
            self.members = MemberList(address)

    def _fallback_nodes(self) -> list[Address]:
        """Return the sentinels, or the next discovered member.

        Discovered members alternate with the configured node. They may all be unreachable, and trying them in
        a row could use up a lock's TTL after a transient error.
        """
        if self.members is not None and (others := self.members.others):
            return [others[next(self._member_turns) % len(others)]]
        return _sentinels(self._client_pool)


class RedisConnector(_RedisConnectorBase):
    """The connector of a redis.Redis, with or without Sentinel."""

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self._fallback_pool: Any = None

    @property
    def has_idle_connection(self) -> bool | None:
        """Whether the next connection of the current pool is open."""
        return _has_idle_connection(self.pool())

    def pool(self) -> Any:
        """Return the client's own pool, or a pool for the fallback node."""
        if self._address is None:
            return self._client_pool
        if self._fallback_pool is None:
            self._fallback_pool = _pool_at(self._client_pool, *self._address)
        return self._fallback_pool

    def failed(self, error: Exception) -> None:
        """Close the fallback pool, if any, and choose the next node."""
        previous, self._fallback_pool = self._fallback_pool, None
        if previous is not None:
            previous.disconnect()
        super().failed(error)


class AsyncRedisConnector(_RedisConnectorBase):
    """The connector of a redis.asyncio.Redis, with or without Sentinel.

    The application would never close a pool for a fallback node, so such connections close themselves.
    """

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self._unpooled: set[Any] = set()
        self._idle: dict[Any, asyncio.Task[None]] = {}
        """The idle connections to fallback nodes. Each closes when its task ends or is canceled."""

    @property
    def has_idle_connection(self) -> bool | None:
        """Whether there is an open connection to the current node."""
        if self._address is None:
            return _has_idle_connection(self._client_pool)
        return any(map(self._is_usable, self._idle))

    @property
    def own_pool(self) -> Any:
        """The client's pool, or None while a fallback node is in use."""
        return self._client_pool if self._address is None else None

    @property
    def wait_slots(self) -> WaitSlots:
        """The quota for waiting commands in the client's own pool."""
        return wait_slots(self._client_pool)

    async def take(self) -> Any:
        """Borrow a connection from the client's own pool, or open one to the fallback node."""
        if self._address is None:
            return await self._client_pool.get_connection()
        connection = next(filter(self._is_usable, self._idle), None)
        if connection is not None:
            self._idle.pop(connection).cancel()
        else:
            settings = _settings_at(self._client_pool, *self._address)
            connection = single_use(_connection_class(self._client_pool)(**settings))
            tls.share_context(connection, self)
            await connection.connect()
        self._unpooled.add(connection)
        return connection

    async def put_back(self, connection: Any) -> None:
        """Return the connection to its pool, or keep it for a while if it is not pooled."""
        if connection not in self._unpooled:
            await self._client_pool.release(connection)
            return
        self._unpooled.remove(connection)
        if is_open(connection):
            task = self._idle[connection] = asyncio.ensure_future(asyncio.sleep(_FALLBACK_IDLE_S))
            task.add_done_callback(partial(self._close_if_idle, connection))

    def _is_usable(self, connection: Any) -> bool:
        is_current = (connection.host, connection.port) == self._address
        return is_current and is_open(connection) and not connection._reader.at_eof()

    def _close_if_idle(self, connection: Any, task: asyncio.Task[None]) -> None:
        # `take` removes the entry before it cancels the task, and the connection then stays open.
        if self._idle.get(connection) is task:
            del self._idle[connection]
            connection._close()  # `disconnect` would need another task, in a loop that may be ending

    async def new_connection(self) -> Any:
        """Create a push-capable connection to the current node, outside the pool."""
        pool = self._client_pool
        if self._address is None:
            return extra_connection(pool)
        return _connection_class(pool)(**_push_settings(_settings_at(pool, *self._address)))


class _ClusterConnectorBase(_ConnectorBase):
    """Chooses the node for a RedisCluster client. The leader owns all hash slots. The slot map is refreshed
    after all nodes have failed.
    """

    def __init__(self, client: Any) -> None:
        super().__init__()
        self._client = weakref.proxy(client)
        self._is_map_stale = False

    def failed(self, error: Exception) -> None:
        """Mark the slot map as stale, and choose the next node."""
        self._is_map_stale = True
        super().failed(error)

    def _fallback_nodes(self) -> list[Address]:
        """Return all nodes that the client knows, except the presumed leader."""
        client = self._client
        try:
            # Any key leads to the leader, which owns all hash slots.
            leader = client.get_node_from_key("")
        except RedisClusterException:
            leader = None
        known = client.get_nodes() or client.nodes_manager.startup_nodes.values()
        return [(node.host, node.port) for node in known if node != leader]


class ClusterConnector(_ClusterConnectorBase):
    """The connector of a redis.RedisCluster."""

    def pool(self) -> Any:
        """Return the pool of the leader or of the fallback node."""
        client, address = self._client, self._address
        try:
            node = None if address is None else client.get_node(*address)
            if node is None:
                if self._is_map_stale:
                    client.nodes_manager.initialize()
                    self._is_map_stale = False
                node = client.get_node_from_key("")
            return client.get_redis_connection(node).connection_pool
        except RedisClusterException as error:
            raise ConnectionError(str(error)) from error


class AsyncClusterConnector(_ClusterConnectorBase):
    """The connector of a redis.asyncio.RedisCluster."""

    own_pool = None

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self._is_map_stale = True  # an asyncio client loads the map on first use
        self._nodes: dict[Any, Any] = {}
        """Maps each borrowed connection to its node."""
        self.max_connections = client.connection_kwargs["max_connections"]

    @property
    def wait_slots(self) -> WaitSlots:
        """The quota for waiting commands, across all nodes."""
        return wait_slots(self)

    async def take(self) -> Any:
        """Borrow a connection to the leader or to the fallback node."""
        node = await self._find_node()
        connection = node.acquire_connection()
        try:
            await connection.connect()
        except BaseException:
            node.release(connection)
            raise
        self._nodes[connection] = node
        return connection

    async def put_back(self, connection: Any) -> None:
        """Return the connection to its node. Close it if a reload of the map has replaced that node."""
        node, manager = self._nodes.pop(connection), self._client.nodes_manager
        known = (manager.nodes_cache.get(node.name), manager.startup_nodes.get(node.name))
        try:
            if not any(each is node for each in known):
                await connection.disconnect(nowait=True)
        finally:
            node.release(connection)

    async def new_connection(self) -> Any:
        """Create a push-capable connection to the current node, outside the pool."""
        return extra_connection(await self._find_node())

    async def _find_node(self) -> Any:
        client, address = self._client, self._address
        if address is not None:
            name = "{}:{}".format(*address)
            node = client.get_node(*address) or client.nodes_manager.startup_nodes.get(name)
            if node is not None:
                return node
        try:
            if self._is_map_stale:
                await client.initialize()
                await client.nodes_manager.initialize()
                self._is_map_stale = False
            node = client.get_node_from_key("")
        except RedisClusterException as error:
            raise ConnectionError(str(error)) from error
        assert node is not None, "the leader has all slots"
        return node


class SingleClient(Generic[ConnectorT]):
    """Provides the connector for one client's current connection pool."""

    def __init__(self, client: Any, make: Callable[[Any], ConnectorT]) -> None:
        self._client = weakref.ref(client)
        self._make = make
        self._connector = make(client)
        self._discovers = False

    @property
    def current(self) -> ConnectorT:
        """The connector. A new pool may lead to another cluster, so it inherits no addresses or failures."""
        if self._connector.is_stale:
            connector = self._make(self._client())
            if self._discovers:
                connector.enable_discovery()
            self._connector = connector
        return self._connector

    @property
    def members(self) -> Sequence[Clients[ConnectorT]]:
        """Only this client."""
        return (self,)

    def enable_discovery(self) -> None:
        """Enable discovery, for the current pool and any later one."""
        self._discovers = True
        self.current.enable_discovery()


# --- several clients, one for each node ----------------------------------------------------------


class ClientList(Generic[ConnectorT]):
    """Chooses from a list of clients, one per node."""

    def __init__(self, clients: Sequence[Clients[ConnectorT]]) -> None:
        if not clients:
            raise ValueError("the list of clients is empty")
        self.members = [member for each in clients for member in each.members]

    @property
    def current(self) -> ConnectorT:
        """The connector of the client that failed least recently."""
        return min((each.current for each in self.members), key=lambda each: each.last_failure)

    def enable_discovery(self) -> None:
        """Enable discovery for each client."""
        for client in self.members:
            client.enable_discovery()


# --- the connector of a client -------------------------------------------------------------------


def connector_for(client: Any) -> Clients[Connector]:
    """Return the connector shared by all locks of a client, or a `ClientList` for a list of clients.

    Raises TypeError if `client` is not a sync client, and ValueError for an empty list.
    """
    if isinstance(client, (list, tuple)):
        return ClientList([connector_for(each) for each in client])
    _check_client(client)
    return get_or_create(_connectors, client, _make_shared_connector)


def _make_shared_connector(client: Any) -> Clients[Connector]:
    _check_library(client)
    if isinstance(client, (redis.asyncio.Redis, redis.asyncio.RedisCluster)):
        raise TypeError(
            "this client is from redis.asyncio: use it with AsyncLock or another Async class"
        )
    return SingleClient(client, _new_connector)


def new_connector(client: Any) -> Clients[Connector]:
    """Return a private connector, whose failures do not move the client's locks to another node. It inherits
    the shared connector's last failure and discovered members.
    """
    if isinstance(client, (list, tuple)):
        return ClientList([new_connector(each) for each in client])
    return SingleClient(client, lambda it: _inherit(_new_connector(it), connector_for(it).current))


def _new_connector(client: Any) -> Connector:
    is_cluster = isinstance(client, redis.RedisCluster)
    return ClusterConnector(client) if is_cluster else RedisConnector(client)


def async_connector_for(client: Any) -> Clients[AsyncConnector]:
    """Return the shared connector of an asyncio client. See `connector_for`."""
    if isinstance(client, (list, tuple)):
        return ClientList([async_connector_for(each) for each in client])
    _check_client(client)
    return get_or_create(_async_connectors, client, _make_shared_async_connector)


def _make_shared_async_connector(client: Any) -> Clients[AsyncConnector]:
    _check_library(client)
    if isinstance(client, (redis.Redis, redis.RedisCluster)):
        raise TypeError(
            "this client is not from redis.asyncio: use it with Lock or another sync class"
        )
    return SingleClient(client, _new_async_connector)


def new_async_connector(client: Any) -> Clients[AsyncConnector]:
    """Return a private connector for an asyncio client. See `new_connector`."""
    if isinstance(client, (list, tuple)):
        return ClientList([new_async_connector(each) for each in client])
    return SingleClient(
        client, lambda it: _inherit(_new_async_connector(it), async_connector_for(it).current)
    )


def _new_async_connector(client: Any) -> AsyncConnector:
    is_cluster = isinstance(client, redis.asyncio.RedisCluster)
    return AsyncClusterConnector(client) if is_cluster else AsyncRedisConnector(client)


def _inherit(connector: ConnectorT, known: AnyConnector) -> ConnectorT:
    """Give a new connector the last failure and the members of the shared connector `known`."""
    connector.last_failure = known.last_failure
    connector.members = known.members
    return connector


def _check_client(client: Any) -> None:
    if not (hasattr(client, "connection_pool") or hasattr(client, "nodes_manager")):
        expected = "a redis.Redis, a redis.RedisCluster, or a list of clients"
        raise TypeError(f"the client must be {expected}, got {type(client).__name__}")


def _check_library(client: Any) -> None:
    """Reject the clients of redis-py's forks and relatives, whose exceptions and connections differ."""
    for base in type(client).__mro__:
        if (library := base.__module__.partition(".")[0]) in ("valkey", "aioredis", "coredis"):
            raise TypeError(
                f"resplock requires a redis-py client, but this one is from {library}; "
                "create a redis.Redis or redis.asyncio.Redis for the locks"
            )


def get_or_create(
    values: weakref.WeakKeyDictionary[Any, Value], key: Any, make: Callable[[Any], Value]
) -> Value:
    """Return the value for `key`, creating it if it is missing. All threads get the same value."""
    value = values.get(key)
    return values.setdefault(key, make(key)) if value is None else value


def shared_instance(
    by_client: weakref.WeakKeyDictionary[Any, dict[Any, Any]],
    clients: Clients[AnyConnector],
    kind: Callable[[], Value],
) -> Value:
    """Return the only instance of `kind` for a client, or for all lists of the same clients."""
    members = clients.members
    instances = by_client.get(members[0]) or by_client.setdefault(members[0], {})
    # A list's instances are stored under its first client, and keyed by the others.
    key = kind if len(members) == 1 else (kind, *map(weakref.ref, members[1:]))
    instance: Value = instances[key] if key in instances else instances.setdefault(key, kind())
    return instance


_failure_sequence = itertools.count(1)
_connectors: weakref.WeakKeyDictionary[Any, Clients[Connector]] = weakref.WeakKeyDictionary()
_async_connectors: weakref.WeakKeyDictionary[Any, Clients[AsyncConnector]] = (
    weakref.WeakKeyDictionary()
)
_wait_slots: PerProcess[weakref.WeakKeyDictionary[Any, WaitSlots]] = PerProcess(
    weakref.WeakKeyDictionary
)


# --- redis-py's pools ----------------------------------------------------------------------------


def wait_slots(pool: Any) -> WaitSlots:
    """Return the pool's quota for waiting commands: half of its connections. The rest stay available so that
    holders can renew and release the locks that the waiters need.
    """
    return get_or_create(_wait_slots.get(), pool, lambda _: WaitSlots(pool.max_connections // 2))


def idle_connections(pool: Any) -> list[Any] | None:
    """Return the pool's stack of idle connections, or None if it has none. redis-py has no public way."""
    idle = getattr(pool, "_available_connections", None)
    # The sync blocking pool may inherit the attribute, but uses a queue.
    return idle if type(idle) is list and not hasattr(pool, "pool") else None


def pool_mutex(pool: Any) -> AbstractContextManager[Any]:
    """Return the mutex that protects the idle connections of a sync pool."""
    mutex = getattr(pool, "_lock", None) if isinstance(pool, redis.ConnectionPool) else None
    return mutex or nullcontext()


def is_open(connection: Any) -> bool:
    """Return whether a sync or asyncio connection has a socket."""
    own = getattr(connection, "_sock", None) or getattr(connection, "_writer", None)
    return own is not None or socket_of(connection) is not None


def socket_of(connection: Any) -> Any:
    """Return the socket of a sync connection, or None. With client-side caching, a proxy wraps it."""
    return getattr(getattr(connection, "_conn", connection), "_sock", None)


def _has_idle_connection(pool: Any) -> bool | None:
    if (idle := idle_connections(pool)) is None:
        return None
    try:
        return is_open(idle[-1])
    except IndexError:  # checking first would race with other threads
        return False


def extra_connection(pool: Any) -> Any:
    """Create a push-capable connection with the pool's settings, without counting it against the pool."""
    return pool.connection_class(**_push_settings(pool.connection_kwargs))


def encode_command(connection: Any, args: tuple[Any, ...]) -> Any:
    """Encode a command for `send_packed_command`.

    hiredis is about four times as fast as redis-py's encoder, which inspects each argument.
    """
    encoder = getattr(connection, "encoder", None)
    if pack_command is not None and encoder is not None and encoder.encoding == "utf-8":
        try:
            return [pack_command(args)]
        except TypeError:
            pass  # let redis-py raise its own error
    return connection.pack_command(*args)


def _push_settings(settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings for a connection that can receive pushes at any time.

    redis-py's retries are turned off: locks do their own, and can switch to another node. So is decoding,
    which some versions apply in `can_read` whatever the next read asks for.
    """
    no_retries: dict[str, Any] = {"retry": None, "retry_on_error": [], "retry_on_timeout": False}
    return {
        **settings,
        **no_retries,
        "protocol": 3,
        "health_check_interval": 0,
        "decode_responses": False,
    }


def node_of(connection: Any) -> str:
    """Return the address of a connection's server, for messages."""
    return getattr(connection, "path", None) or f"{connection.host}:{connection.port}"


def _sentinels(pool: Any) -> list[Address]:
    """Return the addresses of the pool's sentinels, except the leader. Each sentinel is a cluster node."""
    manager = getattr(pool, "sentinel_manager", None)
    if manager is None:
        return []
    settings = [each.connection_pool.connection_kwargs for each in manager.sentinels]
    nodes = [(each["host"], each["port"]) for each in settings]
    return [node for node in nodes if node != pool.master_address]


def _pool_at(pool: Any, host: str, port: int) -> Any:
    """Create a pool with the same settings as `pool` for another node."""
    kind = redis.ConnectionPool if isinstance(pool, SentinelConnectionPool) else type(pool)
    return kind(connection_class=_connection_class(pool), **_settings_at(pool, host, port))


def _connection_class(pool: Any) -> Any:
    """Return the pool's connection class or, for a Sentinel pool, its base class that connects directly."""
    kind = pool.connection_class
    # Only redis-py's Sentinel connections have `connect_to`.
    if not hasattr(kind, "connect_to"):
        return kind
    return next(base for base in kind.__mro__ if not hasattr(base, "connect_to"))


def _settings_at(pool: Any, host: str, port: int) -> dict[str, Any]:
    """Return the pool's connection settings with another node's address."""
    settings = {**pool.connection_kwargs, "host": host, "port": port}
    settings.pop("connection_pool", None)  # set only by Sentinel pools
    return settings
