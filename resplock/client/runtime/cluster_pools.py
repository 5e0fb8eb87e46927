"""Find the connection pool of a node of a RedisCluster."""

from typing import Any

import redis.asyncio
from redis.exceptions import ConnectionError, RedisClusterException

from resplock.client.protocol.discovery import Address
from resplock.client.runtime import tls
from resplock.client.runtime.driver import resolved
from resplock.client.runtime.nodes import Endpoint, Node


def known_pool(endpoint: Endpoint) -> Any:
    """Return the pool of the node in use, without I/O."""
    client: Any = endpoint.pool()
    try:
        found = _find_node(client, endpoint.address) or client.get_node_from_key("")
    except RedisClusterException:  # the slot map is not loaded
        found = next(iter(client.nodes_manager.startup_nodes.values()))
    return _pool_of(client, found)


async def find_pool(node: Node) -> Any:
    """Return the pool of a fallback node, or else of the leader. May reload the slot map."""
    client: Any = node.endpoint.pool()
    try:
        if (found := _find_node(client, node.address)) is None:
            if isinstance(client, redis.asyncio.RedisCluster):  # it loads the slot map on first use
                await client.initialize()
            if node.endpoint.is_slot_map_stale:
                with tls.handshake(known_pool(node.endpoint).connection_class):
                    await resolved(client.nodes_manager.initialize())
                node.endpoint.is_slot_map_stale = False
            found = client.get_node_from_key("")
        return _pool_of(client, found)
    except RedisClusterException as error:
        raise ConnectionError(str(error)) from error


def all_pools(endpoint: Endpoint) -> list[Any]:
    """Return the pools of all known nodes, without I/O."""
    client: Any = endpoint.pool()
    nodes = (*client.get_nodes(), *client.nodes_manager.startup_nodes.values())
    return [_pool_of(client, each) for each in nodes]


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
        self.get_encoder = client.get_encoder
        self.release = cluster_node.release

    @property
    def _available_connections(self) -> list[Any]:
        return list(reversed(self._node._free))  # the node has a queue, and a pool has a stack

    async def get_connection(self) -> Any:
        connection = self._node.acquire_connection()
        try:
            await connection.connect()
        except BaseException:
            self.release(connection)
            raise
        return connection
