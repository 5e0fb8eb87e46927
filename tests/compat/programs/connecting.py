"""Create a redis-py client of the configured type: standalone, cluster or sentinel."""

from __future__ import annotations

from typing import Any

import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel
from telling import RUN


def connect(**options: Any) -> Any:
    """Return a new client with its own connection pool."""
    match RUN["way"]:
        case "cluster":
            nodes = [ClusterNode(host, port) for host, port in RUN["addresses"]]
            return RedisCluster(startup_nodes=nodes, **options)
        case "sentinel":
            nodes = [(host, port) for host, port in RUN["addresses"]]
            return Sentinel(nodes).master_for("resplock", **options)
        case _:
            return redis.Redis(RUN["host"], RUN["port"], **options)
