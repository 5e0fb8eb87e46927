"""Create a redis-py client of the configured type: standalone, cluster or sentinel."""

import os
from typing import Any

import redis
from redis.cluster import ClusterNode, RedisCluster
from redis.sentinel import Sentinel
from telling import RUN


def connect(**options: Any) -> Any:
    """Return a new client with its own connection pool."""
    login = _login()
    options = {**login, **options}
    if db := int(os.environ.get("COMPAT_DB", "0")):
        options["db"] = db
    match RUN["way"]:
        case "cluster":
            nodes = [ClusterNode(host, port) for host, port in RUN["addresses"]]
            return RedisCluster(startup_nodes=nodes, **options)
        case "sentinel":
            nodes = [(host, port) for host, port in RUN["addresses"]]
            return Sentinel(nodes, sentinel_kwargs=login).master_for("resplock", **options)
        case _:
            return redis.Redis(RUN["host"], RUN["port"], **options)


def _login() -> dict[str, Any]:
    """Return the credentials and TLS options of the production setup, if it is in use."""
    if "COMPAT_USER" not in os.environ:
        return {}
    return {
        "username": os.environ["COMPAT_USER"],
        "password": os.environ["COMPAT_PASSWORD"],
        "ssl": True,
        "ssl_ca_certs": RUN["tls"]["ca"],
    }
