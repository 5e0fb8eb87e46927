"""Connectors: choose the node for a client's next command, and provide a connection to it.

redis.Redis has one connection pool, to the configured node or, with Sentinel, to the leader. RedisCluster has
a pool per node and a slot map that identifies the leader. Every node forwards commands to the leader, so when
the client's default node fails, the connector tries the other known nodes in turn instead of waiting for
redis-py to discover the new leader. Redirects are followed.

Given a list of clients, a lock uses the client that failed least recently. All locks share a client's failure
history, so only the first lock waits for a dead node.

Sync connectors provide connection pools; asyncio connectors provide individual connections.
"""

from __future__ import annotations

import itertools
import math
import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from typing import Any, Generic, Protocol, TypeVar

import redis
import redis.asyncio
from redis import ResponseError
from redis.exceptions import ConnectionError, MovedError, RedisClusterException
from redis.sentinel import SentinelConnectionPool

from resplock.client.effects import Send, clock
from resplock.client.retries import is_of_node, is_silence

if sys.version_info >= (3, 11):  # used only in annotations, which are not evaluated
    from typing import Self

pack_command: Any
try:
    from hiredis import pack_command
except ImportError:  # hiredis is optional
    pack_command = None

SomeConnector = TypeVar("SomeConnector", bound="AnyConnector")
Chosen = TypeVar("Chosen", bound="AnyConnector", covariant=True)
Value = TypeVar("Value")
Address = tuple[str, int]

HEARD_LATELY_S = 0.1
"""A node that replied within this time is assumed to be up. Any other node gets a PING first."""
_PING_TIMEOUT_LEAST_S = 0.2
_PING_TIMEOUT_MOST_S = 2.0
"""The limits of the PING timeout, which includes the time to connect."""


def ping_timeout_s(reply_timeout_s: float) -> float:
    """Return the timeout of the PING that precedes a command with the given reply timeout."""
    return min(max(reply_timeout_s, _PING_TIMEOUT_LEAST_S), _PING_TIMEOUT_MOST_S)


class AnyConnector(Protocol):
    """The interface shared by sync and asyncio connectors."""

    heard_at: float
    """The local time of the last reply from a node."""
    last_failure: int
    """The sequence number of this client's last failure, counted across all clients; 0 if none."""

    def failed(self, error: Exception) -> None:
        """Record that a command failed with `error`, and switch to another node if one is known."""


class Connector(AnyConnector, Protocol):
    """The connector of a sync client."""

    @property
    def current(self) -> Connector:
        """This connector, so that it also implements `Clients`."""

    def pool(self) -> Any:
        """Return the connection pool of the current node."""


class AsyncConnector(AnyConnector, Protocol):
    """The connector of an asyncio client."""

    @property
    def current(self) -> AsyncConnector:
        """This connector, so that it also implements `Clients`."""

    @property
    def wait_slots(self) -> WaitSlots:
        """The pool's quota for waiting commands. See the function `wait_slots`."""

    async def take(self) -> Any:
        """Borrow a connection to the current node."""

    async def give_back(self, connection: Any) -> None:
        """Release a connection that was borrowed with `take`."""

    async def new_connection(self) -> Any:
        """Create a push-capable connection to the current node, outside the pool."""


class Clients(Protocol[Chosen]):
    """The connectors of the client, or list of clients, that was passed to a lock."""

    @property
    def current(self) -> Chosen:
        """The connector to use for the entire next command."""


def note_error(connector: AnyConnector, command: Send, error: Exception) -> bool:
    """Report a command's error to the connector. Return whether the error was a server reply, which leaves
    the connection reusable.
    """
    is_reply = isinstance(error, ResponseError)
    if is_reply:
        connector.heard_at = clock()
    if is_of_node(error) if is_reply else not is_silence(error, command):
        connector.failed(error)
    return is_reply


class WaitSlots:
    """A thread-safe, nonblocking semaphore that limits how many pooled connections waiting commands use."""

    def __init__(self, count: int) -> None:
        self._free = count
        self._guard = threading.Lock()

    def take(self) -> bool:
        """Take a slot, and return whether one was free."""
        with self._guard:
            is_free = self._free > 0
            self._free -= is_free
            return is_free

    def give_back(self) -> None:
        with self._guard:
            self._free += 1


# --- one client ----------------------------------------------------------------------------------


class _OneClient:
    """Chooses the node for the next command of one client."""

    def __init__(self) -> None:
        self.heard_at = -math.inf
        self.last_failure = 0
        self._address: Address | None = None
        """The fallback or redirect address in use, or None for the node that redis-py chooses."""
        self._untried: list[Address] = []

    @property
    def current(self) -> Self:
        """This connector, since there is only one client."""
        return self

    def _other_nodes(self) -> list[Address]:
        """Return the fallback nodes to try when the client's default node fails."""
        raise NotImplementedError

    def failed(self, error: Exception) -> None:
        """Follow a -MOVED redirect, or switch to the next fallback node, or else to the default node."""
        self.heard_at = -math.inf
        if isinstance(error, MovedError):
            self._address = (error.host, error.port)
            return
        self.last_failure = next(_failures)
        if self._address is None:
            self._untried = self._other_nodes()
        self._address = self._untried.pop(0) if self._untried else None


class RedisConnector(_OneClient):
    """The connector of a redis.Redis, with or without Sentinel."""

    def __init__(self, client: Any) -> None:
        super().__init__()
        self._own_pool = client.connection_pool
        self._other_pool: Any = None

    def pool(self) -> Any:
        """Return the client's own pool, or a pool for the fallback node."""
        if self._address is None:
            return self._own_pool
        if self._other_pool is None:
            self._other_pool = _pool_at(self._own_pool, *self._address)
        return self._other_pool

    def failed(self, error: Exception) -> None:
        """Close the fallback pool, if any, and choose the next node."""
        former, self._other_pool = self._other_pool, None
        if former is not None:
            former.disconnect()
        super().failed(error)

    def _other_nodes(self) -> list[Address]:
        return _sentinels(self._own_pool)


class AsyncRedisConnector(_OneClient):
    """The connector of a redis.asyncio.Redis, with or without Sentinel.

    Each command to a fallback node opens a new connection, because nothing would ever close a pool.
    """

    def __init__(self, client: Any) -> None:
        super().__init__()
        self._own_pool = client.connection_pool
        self._to_close: set[Any] = set()

    @property
    def wait_slots(self) -> WaitSlots:
        """The quota for waiting commands in the client's own pool."""
        return wait_slots(self._own_pool)

    async def take(self) -> Any:
        """Borrow a connection from the client's own pool, or open one to the fallback node."""
        if self._address is None:
            return await self._own_pool.get_connection()
        settings = _settings_at(self._own_pool, *self._address)
        connection = _connection_class(self._own_pool)(**settings)
        await connection.connect()
        self._to_close.add(connection)
        return connection

    async def give_back(self, connection: Any) -> None:
        """Return the connection to its pool, or close it if it is not pooled."""
        if connection in self._to_close:
            self._to_close.remove(connection)
            await connection.disconnect()
        else:
            await self._own_pool.release(connection)

    async def new_connection(self) -> Any:
        """Create a push-capable connection to the current node, outside the pool."""
        pool = self._own_pool
        if self._address is None:
            return extra_connection(pool)
        return _connection_class(pool)(**_with_pushes(_settings_at(pool, *self._address)))

    def _other_nodes(self) -> list[Address]:
        return _sentinels(self._own_pool)


class _OneCluster(_OneClient):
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

    def _other_nodes(self) -> list[Address]:
        """Return all nodes that the client knows, except the presumed leader."""
        client = self._client
        try:
            leader = client.get_node_from_key("")
        except RedisClusterException:
            leader = None
        known = client.get_nodes() or client.nodes_manager.startup_nodes.values()
        return [(node.host, node.port) for node in known if node != leader]


class ClusterConnector(_OneCluster):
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


class AsyncClusterConnector(_OneCluster):
    """The connector of a redis.asyncio.RedisCluster."""

    def __init__(self, client: Any) -> None:
        super().__init__(client)
        self._is_map_stale = True  # an asyncio client loads the map on first use
        self._nodes: dict[Any, Any] = {}
        """Maps each borrowed connection to its node."""
        self.wait_slots = WaitSlots(client.connection_kwargs["max_connections"] // 2)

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

    async def give_back(self, connection: Any) -> None:
        """Return the connection to its node."""
        self._nodes.pop(connection).release(connection)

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


# --- several clients, one for each node ----------------------------------------------------------


class SeveralClients(Generic[SomeConnector]):
    """Chooses from a list of clients, one per node."""

    def __init__(self, connectors: Sequence[SomeConnector]) -> None:
        if not connectors:
            raise ValueError("the list of clients is empty")
        self._connectors = connectors

    @property
    def current(self) -> SomeConnector:
        """The connector of the client that failed least recently."""
        return min(self._connectors, key=lambda each: each.last_failure)


# --- the connector of a client -------------------------------------------------------------------


def connector_for(client: Any) -> Clients[Connector]:
    """Return the connector shared by all locks of a client, or a `SeveralClients` for a list of clients.

    Raises TypeError if `client` is not a sync client, and ValueError for an empty list.
    """
    if isinstance(client, (list, tuple)):
        return SeveralClients([connector_for(each).current for each in client])
    _check_client(client)
    return get_or_make(_connectors, client, _first_connector)


def _first_connector(client: Any) -> Connector:
    if isinstance(client, (redis.asyncio.Redis, redis.asyncio.RedisCluster)):
        raise TypeError(
            "this client is from redis.asyncio: use it with AsyncLock and the other Async classes"
        )
    return _new_connector(client)


def new_connector(client: Any) -> Clients[Connector]:
    """Return a private connector, whose failures do not move the client's locks to another node. It inherits
    the shared connector's last failure.
    """
    if isinstance(client, (list, tuple)):
        return SeveralClients([_new_connector(each) for each in client])
    return _new_connector(client)


def _new_connector(client: Any) -> Connector:
    is_cluster = isinstance(client, redis.RedisCluster)
    made = ClusterConnector(client) if is_cluster else RedisConnector(client)
    return _informed(made, _connectors.get(client))


def async_connector_for(client: Any) -> Clients[AsyncConnector]:
    """Return the shared connector of an asyncio client. See `connector_for`."""
    if isinstance(client, (list, tuple)):
        return SeveralClients([async_connector_for(each).current for each in client])
    _check_client(client)
    return get_or_make(_async_connectors, client, _first_async_connector)


def _first_async_connector(client: Any) -> AsyncConnector:
    if isinstance(client, (redis.Redis, redis.RedisCluster)):
        raise TypeError(
            "this client is not from redis.asyncio: use it with Lock and the other classes without Async"
        )
    return _new_async_connector(client)


def new_async_connector(client: Any) -> Clients[AsyncConnector]:
    """Return a private connector for an asyncio client. See `new_connector`."""
    if isinstance(client, (list, tuple)):
        return SeveralClients([_new_async_connector(each) for each in client])
    return _new_async_connector(client)


def _new_async_connector(client: Any) -> AsyncConnector:
    is_cluster = isinstance(client, redis.asyncio.RedisCluster)
    made = AsyncClusterConnector(client) if is_cluster else AsyncRedisConnector(client)
    return _informed(made, _async_connectors.get(client))


def _informed(made: SomeConnector, known: AnyConnector | None) -> SomeConnector:
    """Copy the last failure from `known` to the new connector `made`, and return `made`."""
    if known is not None:
        made.last_failure = known.last_failure
    return made


def _check_client(client: Any) -> None:
    if not (hasattr(client, "connection_pool") or hasattr(client, "nodes_manager")):
        wanted = "a redis.Redis, a redis.RedisCluster, or a list of clients"
        raise TypeError(f"the first argument of a lock is {wanted}; this is {client!r}")


def get_or_make(
    values: weakref.WeakKeyDictionary[Any, Value], key: Any, make: Callable[[Any], Value]
) -> Value:
    """Return the value for `key`, creating it if it is missing. All threads get the same value."""
    value = values.get(key)
    return values.setdefault(key, make(key)) if value is None else value


_failures = itertools.count(1)
_connectors: weakref.WeakKeyDictionary[Any, Connector] = weakref.WeakKeyDictionary()
_async_connectors: weakref.WeakKeyDictionary[Any, AsyncConnector] = weakref.WeakKeyDictionary()
_wait_slots: weakref.WeakKeyDictionary[Any, WaitSlots] = weakref.WeakKeyDictionary()


# --- redis-py's pools ----------------------------------------------------------------------------


def wait_slots(pool: Any) -> WaitSlots:
    """Return the pool's quota for waiting commands: half of its connections. The rest stay available so that
    holders can renew and release the locks that the waiters need.
    """
    return get_or_make(_wait_slots, pool, lambda _: WaitSlots(pool.max_connections // 2))


def extra_connection(pool: Any) -> Any:
    """Create a push-capable connection with the pool's settings, without counting it against the pool."""
    return pool.connection_class(**_with_pushes(pool.connection_kwargs))


def packed(connection: Any, words: tuple[Any, ...]) -> Any:
    """Encode a command for `send_packed_command`.

    hiredis is about four times as fast as redis-py's encoder, which inspects each argument.
    """
    encoder = getattr(connection, "encoder", None)
    if pack_command is not None and encoder is not None and encoder.encoding == "utf-8":
        try:
            return [pack_command(words)]
        except TypeError:
            pass  # let redis-py raise its own error
    return connection.pack_command(*words)


def _with_pushes(settings: dict[str, Any]) -> dict[str, Any]:
    """Return the settings for a connection that can receive pushes at any time."""
    return {**settings, "protocol": 3, "health_check_interval": 0}


def _sentinels(pool: Any) -> list[Address]:
    """Return the addresses of the pool's sentinels, except the leader. Each sentinel is a cluster node."""
    manager = getattr(pool, "sentinel_manager", None)
    if manager is None:
        return []
    asked = [each.connection_pool.connection_kwargs for each in manager.sentinels]
    nodes = [(each["host"], each["port"]) for each in asked]
    return [node for node in nodes if node != pool.master_address]


def _pool_at(pool: Any, host: str, port: int) -> Any:
    """Create a pool with the same settings as `pool` for another node."""
    kind = redis.ConnectionPool if isinstance(pool, SentinelConnectionPool) else type(pool)
    return kind(connection_class=_connection_class(pool), **_settings_at(pool, host, port))


def _connection_class(pool: Any) -> Any:
    """Return the pool's connection class or, for a Sentinel pool, its base class that connects directly."""
    kind = pool.connection_class
    if not hasattr(kind, "connect_to"):
        return kind
    return next(base for base in kind.__mro__ if not hasattr(base, "connect_to"))


def _settings_at(pool: Any, host: str, port: int) -> dict[str, Any]:
    """Return the pool's connection settings with another node's address."""
    settings = {**pool.connection_kwargs, "host": host, "port": port}
    settings.pop("connection_pool", None)  # set only by Sentinel pools
    return settings
