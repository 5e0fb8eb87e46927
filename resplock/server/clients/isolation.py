"""Makes the clients of an isolated node reconnect, so that they find a node that can serve them.

I/O layer, but does no I/O. Stock clients retry CLUSTERDOWN on the same connection forever, and consult their
load balancer or their Sentinels only when they connect. An isolated node (`Node.isolated_ms`) therefore
closes a connection after it has replied CLUSTERDOWN, and closes subscribers, which would wait in vain. Other
connections stay open, so that an operator can inspect the node.

A node cannot tell its own isolation from an outage of the whole cluster, in which reconnecting only costs TLS
handshakes. So it backs off: the later in the isolation a connection was opened, the longer it stays open.
"""

from typing import Final

from resplock.node import Node
from resplock.server.clients.messaging.pubsub import Subscriptions

_LIFETIME_MS_MIN: Final = 2_000
_LIFETIME_MS_MAX: Final = 60_000
_SENTINEL_CHANNEL_PREFIXES: Final = (b"+", b"-")


def should_reconnect(node: Node, age_ms: int) -> bool:
    """Return whether to close a connection that needs a leader, and was opened `age_ms` ago."""
    isolated_ms = node.isolated_ms
    if isolated_ms is None:
        return False
    # A removed node never serves again, and its removal shows that the other nodes have a quorum.
    if node.core.is_removed:
        return True
    opened_after_ms = isolated_ms - age_ms
    return age_ms >= min(max(opened_after_ms // 2, _LIFETIME_MS_MIN), _LIFETIME_MS_MAX)


def needs_leader(subscriptions: Subscriptions) -> bool:
    """Return whether a client awaits messages other than Sentinel's, which each node publishes by itself."""
    names = (*subscriptions.channels, *subscriptions.patterns, *subscriptions.shard_channels)
    return not all(name.startswith(_SENTINEL_CHANNEL_PREFIXES) for name in names)
