"""Find a node's connection pool. A RedisCluster has one for each node, and any other client only one.

A pool that overrides `get_connection` is copied for each fallback node, because the override may choose the
database, and must therefore still apply after a failover.
"""

from __future__ import annotations

from typing import Any

import redis.asyncio
from redis.exceptions import ConnectionError, RedisClusterException

from resplock.client.protocol.discovery import Address
from resplock.client.runtime.driver import resolved
from resplock.client.runtime.nodes import Endpoint, Node

_ATTACHED = ("_resplock_pool", "disconnect", "reset", "make_connection")
"""The state and the wrappers that `clients` sets on a pool. They belong to the original, not to a copy."""


def known_pool(endpoint: Endpoint) -> Any:
    """Return the pool of the node in use, without I/O."""
    client: Any = endpoint.pool()
    if not endpoint.is_cluster:
        return _pool_at(endpoint, endpoint.address)
    try:
        found = _find_node(client, endpoint.address) or client.get_node_from_key("")
    except RedisClusterException:  # the slot map is not loaded
        found = next(iter(client.nodes_manager.startup_nodes.values()))
    return _pool_of(client, found)


async def find_pool(node: Node) -> Any:
    """Return the pool of a fallback node, or else of the leader. May reload the slot map."""
    client: Any = node.endpoint.pool()
    if not node.endpoint.is_cluster:
        return _pool_at(node.endpoint, node.address)
    try:
        if (found := _find_node(client, node.address)) is None:
            if isinstance(client, redis.asyncio.RedisCluster):  # it loads the slot map on first use
                await client.initialize()
            if node.endpoint.is_slot_map_stale:
                await resolved(client.nodes_manager.initialize())
                node.endpoint.is_slot_map_stale = False
            found = client.get_node_from_key("")
        return _pool_of(client, found)
    except RedisClusterException as error:
        raise ConnectionError(str(error)) from error


def all_pools(endpoint: Endpoint) -> list[Any]:
    """Return the pools of all known nodes, without I/O."""
    client: Any = endpoint.pool()
    if not endpoint.is_cluster:
        return [client, *endpoint.copies.values()]
    nodes = (*client.get_nodes(), *client.nodes_manager.startup_nodes.values())
    return [_pool_of(client, each) for each in nodes]


def is_copyable(endpoint: Endpoint) -> bool:
    """Return whether the pool has an override of `get_connection` that a copy can apply on another node."""
    pool = endpoint.pool()
    # A wrapper on the instance is bound to the original, and a Sentinel pool has no fixed address.
    is_bound = "get_connection" in vars(pool) or hasattr(pool, "sentinel_manager")
    return endpoint.overrides_get_connection and not is_bound


def _pool_at(endpoint: Endpoint, address: Address | None) -> Any:
    pool: Any = endpoint.pool()
    if address is None or not is_copyable(endpoint):
        return pool
    copy = endpoint.copies.get(address) or endpoint.copies.setdefault(address, _empty_copy(pool))
    # The application can change these at any time, and the override may select by any of them.
    attributes = vars(pool).copy()
    vars(copy).update({name: attributes[name] for name in attributes.keys() - copy._resplock_own})
    copy.connection_kwargs = dict(pool.connection_kwargs, host=address[0], port=address[1])
    return copy


def _empty_copy(pool: Any) -> Any:
    """Return a pool of the same class. The application's constructor may take any arguments, so skip it."""
    base: Any = next(each for each in type(pool).__mro__ if each.__module__.startswith("redis."))
    copy = base(connection_class=pool.connection_class, max_connections=pool.max_connections)
    copy._resplock_own = {*vars(copy), *_ATTACHED}
    copy.__class__ = type(pool)
    return copy


def _find_node(client: Any, address: Address | None) -> Any:
    if address is None:
        return None
    name = "{}:{}".format(*address)
    return client.get_node(*address) or client.nodes_manager.startup_nodes.get(name)


def _pool_of(client: Any, cluster_node: Any) -> Any:
    if isinstance(client, redis.asyncio.RedisCluster):
        return _AsyncNodePool(client, cluster_node)
    return client.get_redis_connection(cluster_node).connection_pool


class _AsyncNodePool:
    """The interface of a pool for an asyncio `ClusterNode`, which manages its connections itself."""

    def __init__(self, client: Any, cluster_node: Any) -> None:
        self._node = cluster_node
        self.connection_class = cluster_node.connection_class
        self.connection_kwargs = cluster_node.connection_kwargs
        self.max_connections = cluster_node.max_connections
        self.get_encoder = client.get_encoder
        self.release = cluster_node.release
        self._connections = cluster_node._connections

    @property
    def _available_connections(self) -> list[Any]:
        return list(reversed(self._node._free))  # the node has a queue, and a pool has a stack

    async def get_connection(self) -> Any:
        connection = self._node.acquire_connection()
        try:
            if connection.is_connected and connection._reader.at_eof():
                await connection.disconnect()
            await connection.connect()
        except BaseException:
            self.release(connection)
            raise
        return connection
