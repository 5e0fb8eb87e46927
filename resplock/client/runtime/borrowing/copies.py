"""Find the pool to borrow from for a node.

A pool that overrides `get_connection` is copied for each fallback node, because the override may choose the
database, and must therefore still apply after a failover.
"""

from __future__ import annotations

from typing import Any

from resplock.client.protocol.discovery import Address
from resplock.client.runtime import cluster_pools
from resplock.client.runtime.borrowing.lender import Lender
from resplock.client.runtime.nodes import Node

_ATTACHED = ("_resplock_pool", "disconnect", "reset", "make_connection")
"""The state and the wrappers that locks set on a pool. They belong to the original, not to a copy."""


def known_pool(lender: Lender) -> Any:
    """Return the pool of the node in use, without I/O."""
    if lender.is_cluster:
        return cluster_pools.known_pool(lender)
    return _pool_at(lender, lender.address)


async def find_pool(lender: Lender, node: Node) -> Any:
    """Return the pool of one of the lender's nodes. May reload the slot map of a RedisCluster."""
    if lender.is_cluster:
        return await cluster_pools.find_pool(node)
    return _pool_at(lender, node.address)


def is_copyable(lender: Lender) -> bool:
    """Return whether the pool has an override of `get_connection` that a copy can apply on another node."""
    pool = lender.pool()
    # A wrapper on the instance is bound to the original, and a Sentinel pool has no fixed address.
    is_bound = "get_connection" in vars(pool) or hasattr(pool, "sentinel_manager")
    return lender.overrides_get_connection and not is_bound


def _pool_at(lender: Lender, address: Address | None) -> Any:
    pool: Any = lender.pool()
    if address is None or not is_copyable(lender):
        return pool
    copy = lender.copies.get(address) or lender.copies.setdefault(address, _empty_copy(pool))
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


def detach_inherited_streams(lender: Lender) -> None:
    """Make the idle connections of a pool reconnect after a fork, which redis.asyncio does not detect.

    The streams are never closed, because that would unregister them from the parent's selector.
    """
    pools = cluster_pools.all_pools(lender) if lender.is_cluster else [lender.pool()]
    for pool in (*pools, *lender.copies.values()):
        for connection in getattr(pool, "_available_connections", ()):
            _inherited_streams.append(connection._writer)
            connection._reader = connection._writer = None


_inherited_streams: list[Any] = []
