"""Drive the client's choice of a node, without a server."""

import redis

from resplock.client.runtime.nodes import Endpoint, Node
from tests.clients.python.fakes import DISCONNECTED

UNUSED_POOL = redis.ConnectionPool()  # never connects


def fail_over(endpoints: list[Endpoint], error: Exception = DISCONNECTED) -> Node:
    """Fail the current node, and return the next one."""
    node = Node(endpoints)
    node.endpoint.failed(node, error)
    return Node(endpoints)
