"""Choose the node for a new connection. Pure, but it reads the settings of redis-py's objects.

A pool leads to its configured node or, with Sentinel or RedisCluster, to the leader. Every node forwards
commands to the leader, so when that default node fails, the other known nodes are tried in turn, instead of
waiting for redis-py to discover the new leader. Redirects are followed. Of several nodes, clients or IP
addresses of one host name, the one that failed least recently is used.
"""

import itertools
import weakref
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Any

from redis.exceptions import ConnectionError, MovedError, RedisClusterException

from resplock.client.protocol.discovery import Address, MemberList

type Peer = Address | str
"""A host and a port, or the path of a Unix socket."""

_failure_sequence = itertools.count(1)


class Endpoint:
    """What locks know about one redis-py pool, or one RedisCluster, which counts as its own pool."""

    def __init__(self, pool: Any) -> None:
        self.pool: weakref.ref[Any] = weakref.ref(pool)
        """Weak, because a cycle would keep the sockets of a discarded pool open."""
        self.clients: weakref.WeakValueDictionary[int, Any] = weakref.WeakValueDictionary()
        self.is_cluster = hasattr(pool, "nodes_manager")
        self.last_failure = 0
        """The sequence number of the last failure, counted across all endpoints."""
        self.address: Address | None = None
        """The fallback or redirect address in use, or None for the default node."""
        self.members: MemberList | None = None
        """The discovered members of the cluster, or None if discovery is off."""
        self.prefers_leader = False
        self.is_slot_map_stale = False
        self.make_connection: Callable[[], Any] | None = None
        """The application's override of that method of the pool, if any."""
        self._failures: dict[Address | None, int] = {}
        self._ip_failures: dict[Address | None, dict[str, int]] = {}

    @property
    def node_count(self) -> int:
        """How many nodes are tried in turn."""
        return max(len(self._ip_failures.get(None, ())), 1) + len(self._fallbacks())

    def enable_discovery(self) -> None:
        """Also fail over to the nodes that the configured node reports, unless redis-py finds them."""
        pool: Any = self.pool()
        if self.members or self.is_cluster or hasattr(pool, "sentinel_manager"):
            return
        if "path" not in (settings := pool.connection_kwargs):
            host, port = settings.get("host", "localhost"), int(settings.get("port", 6379))
            self.members = MemberList((host, port))

    def sort_ips(self, node: Node, ips: Sequence[str]) -> list[str]:
        """Return the distinct IP addresses of a node's host name, in the order in which to try them."""
        known = self._ip_failures.get(node.address, {})
        failures = self._ip_failures[node.address] = {ip: known.get(ip, 0) for ip in ips}
        return sorted(failures, key=failures.__getitem__)

    def try_last(self, node: Node, ip: str) -> None:
        """Make later connections prefer the other IP addresses of a node's host name."""
        self._ip_failures[node.address][ip] = next(_failure_sequence)

    def failed(self, node: Node, error: Exception) -> None:
        """Follow a -MOVED redirect, or else switch to the node that failed least recently."""
        self.is_slot_map_stale = self.is_cluster
        if isinstance(error, MovedError):  # a redirect does not count as a failure
            self.address = (error.host, error.port)
            return
        self.last_failure = next(_failure_sequence)
        if node.ip is not None:
            self.try_last(node, node.ip)
        self._failures[node.address] = self.last_failure
        if node.address != self.address:  # another connection has already reported this node
            return
        # Discovered members alternate with the configured node. They may all be unreachable, and trying
        # them in a row could use up a lock's TTL after a transient error.
        others = [] if self.members and self.address else self._fallbacks()
        self.address = min((None, *others), key=lambda each: self._failures.get(each, 0))

    def _fallbacks(self) -> list[Address]:
        """Return the known nodes other than the default one."""
        pool: Any = self.pool()
        if self.members is not None:
            return self.members.others
        if hasattr(pool, "nodes_manager"):
            try:
                leader = pool.get_node_from_key("")  # it owns all hash slots
            except RedisClusterException:
                leader = None
            known = pool.get_nodes() or list(pool.nodes_manager.startup_nodes.values())
            return [(node.host, node.port) for node in known if node != leader]
        if hasattr(pool, "sentinel_manager"):  # each sentinel is a node of the cluster
            sentinels = pool.sentinel_manager.sentinels
            settings = [each.connection_pool.connection_kwargs for each in sentinels]
            nodes = [(each["host"], each["port"]) for each in settings]
            return [node for node in nodes if node != pool.master_address]
        return []


class Node:
    """The destination of one connection."""

    def __init__(self, endpoints: Sequence[Endpoint]) -> None:
        """Choose the next node to try."""
        self.endpoint = next_endpoint(endpoints)
        self.address = self.endpoint.address
        self.ip: str | None = None
        """The IP address in use, once the host name has been resolved."""
        self.name = "the server"
        """The address for messages, once redis-py has chosen it."""
        self.probed: set[Peer] | None = None
        """For a probe, the addresses that its search has already tried."""
        self.has_unprobed_ips = False

    @classmethod
    def for_probe(cls, endpoint: Endpoint, probed: set[Peer]) -> Node:
        """Return the destination of a probe: the first configured address that is not in `probed`."""
        node = cls([endpoint])
        node.address, node.probed = None, probed
        return node

    def choose_ips(self, connection: Any, ips: Sequence[str]) -> list[str]:
        """Return which of its host's IP addresses a connection tries, in order. A probe tries only one.

        Raises ConnectionError if a probe has no address left.
        """
        ips = self.endpoint.sort_ips(self, ips)
        if self.probed is None:
            return ips
        left = [ip for ip in ips or [""] if peer_of(connection, ip) not in self.probed]
        if not left:
            raise ConnectionError(f"each address of {self.name} has been probed")
        self.probed.add(peer_of(connection, left[0]))
        self.has_unprobed_ips = len(left) > 1
        return left[:1] if ips else []

    def is_same(self, other: Node) -> bool:
        return (self.endpoint, self.name, self.ip) == (other.endpoint, other.name, other.ip)


def next_endpoint[EndpointT: Endpoint](endpoints: Sequence[EndpointT]) -> EndpointT:
    """Return the endpoint that failed least recently."""
    return min(endpoints, key=attrgetter("last_failure"))


def name_of(connection: Any) -> str:
    """Return the address of a redis-py connection, for messages."""
    return getattr(connection, "path", None) or f"{connection.host}:{connection.port}"


def peer_of(connection: Any, ip: str | None) -> Peer:
    """Return where a redis-py connection leads, given the IP address of its host name, if known."""
    return getattr(connection, "path", None) or (ip or connection.host, int(connection.port))


def pool_of(client: Any) -> Any:
    """Return a client's current pool. The application may replace it."""
    return getattr(client, "connection_pool", client)
