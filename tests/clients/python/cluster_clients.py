"""The ways in which an application can connect to a cluster. `CONNECT` lists them all."""

from collections.abc import Callable
from typing import Any

import redis.asyncio.cluster
import redis.asyncio.sentinel
import redis.cluster
import redis.sentinel

from tests.clients.python.pools import wrapping_pool
from tests.clients.python.programs import Program
from tests.framework.cluster import Cluster

type Connect = Callable[[Program, Cluster], Any]


def follower(program: Program, cluster: Cluster) -> Any:
    """One client, connected to a follower."""
    return program.client(cluster.followers()[0].port)


def every_node(program: Program, cluster: Cluster) -> Any:
    """A client for each node, the leader first."""
    nodes = [cluster.leader(), *cluster.followers()]
    return [program.client(node.port) for node in nodes]


def every_node_wrapped(program: Program, cluster: Cluster) -> Any:
    """Like `every_node`, with pools that override `get_connection`."""
    nodes = [cluster.leader(), *cluster.followers()]
    pools = [wrapping_pool(program, host=node.host, port=node.port) for node in nodes]
    return [program.keep(program.module.Redis.from_pool(pool)) for pool in pools]


def cluster_client(program: Program, cluster: Cluster) -> Any:
    module = redis.asyncio.cluster if program.is_async else redis.cluster
    nodes = [module.ClusterNode(node.host, node.port) for node in cluster]
    return program.keep(module.RedisCluster(startup_nodes=nodes))


def sentinel_client(program: Program, cluster: Cluster) -> Any:
    module = redis.asyncio.sentinel if program.is_async else redis.sentinel
    nodes = [(node.host, node.port) for node in cluster]
    sentinel = module.Sentinel(nodes)
    for each in sentinel.sentinels:
        program.keep(each)
    return program.keep(sentinel.master_for("resplock"))


CONNECT = [follower, every_node, cluster_client, sentinel_client, every_node_wrapped]
