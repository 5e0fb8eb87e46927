"""PUBLISH and SPUBLISH: pub/sub messages, delivered in log order.

Pure and deterministic. Each node sends a message to its own subscribers once the entry is committed, so a
lock release and its notification are atomic.
"""

from resplock.operations import Publish, PublishedMessage
from resplock.state.store import Store


def publish(store: Store, operation: Publish) -> None:
    """Apply PUBLISH or SPUBLISH: queue the message for this node's subscribers."""
    store.publish(PublishedMessage(operation.channel, operation.message, operation.is_sharded))
