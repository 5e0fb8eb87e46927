"""The modes in which libraries connect: cluster size, client type and protocol version."""

from dataclasses import replace

from tests.clients.compat.servers import ONE_NODE, REDIS, THREE_NODES, THREE_NODES_TLS
from tests.clients.compat.suite import Mode, Suite

BOTH_SIZES = (Mode("one node", ONE_NODE), Mode("three nodes", THREE_NODES))
BOTH_SIZES_AND_PROTOCOLS = tuple(
    Mode(f"{size}, RESP{protocol}", size, protocol)
    for size in (ONE_NODE, THREE_NODES)
    for protocol in (2, 3)
)

WAYS = ("standalone", "cluster", "sentinel")
EACH_WAY = (
    Mode(f"standalone, {ONE_NODE}", ONE_NODE),
    *(Mode(f"{way}, {THREE_NODES}", THREE_NODES, way=way) for way in WAYS),
)


WITH_SENTINEL = (*BOTH_SIZES, Mode(f"sentinel, {THREE_NODES}", THREE_NODES, way="sentinel"))
"""The modes for libraries that accept a redis-py client, which may use Sentinel."""

WITH_TLS = tuple(Mode(f"{way}, {THREE_NODES_TLS}", THREE_NODES_TLS, way=way) for way in WAYS)
"""The modes for programs that read the `tls` files in COMPAT_RUN."""


def ways(*protocols: int) -> tuple[Mode, ...]:
    """Return a mode for each client type against three nodes, and a standalone mode against one node."""
    three = [
        Mode(f"{way}, {THREE_NODES}, RESP{protocol}", THREE_NODES, protocol, way)
        for way in WAYS
        for protocol in protocols
    ]
    one = [Mode(f"standalone, {ONE_NODE}, RESP{each}", ONE_NODE, each) for each in protocols]
    return (*one, *three)


def beside_redis(suite: Suite) -> Suite:
    """Return the suite with an additional mode that runs it against redis-server."""
    protocol = suite.modes[0].protocol
    return replace(suite, modes=(Mode(REDIS, REDIS, protocol), *suite.modes))
