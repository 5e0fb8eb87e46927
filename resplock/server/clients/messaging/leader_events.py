"""Publishes leader changes to Sentinel clients, as this node observes them.

I/O layer. Each event has its own channel and uses Sentinel's message format. It is published once for
each master name, here `resplock`:

    +switch-master   resplock <old host> <old port> <new host> <new port>
    +slave           slave <host:port> <host> <port> @ resplock <new host> <new port>, for the old leader
    +sdown, +odown   master resplock <host> <port>, when the leader is lost
    -sdown, -odown   master resplock <host> <port>, when the same leader returns
"""

from collections.abc import Callable, Sequence

from resplock.server.clients.messaging.pubsub import PubSub
from resplock.server.clients.topology import ClusterView, NodeView


class LeaderEvents:
    """Polls the cluster view, and publishes the leader changes since the previous poll."""

    def __init__(
        self,
        view: Callable[[], ClusterView],
        pubsub: PubSub,
        names: Sequence[str],
        is_tls: bool | None = None,
    ) -> None:
        """view: returns this node's current view of the cluster.
        names: the master names.
        is_tls: publish only to TLS clients (True) or plaintext clients (False), whose ports differ.
        """
        self._is_tls = is_tls
        self._view = view
        self._names = names
        self._pubsub = pubsub
        self._last_view: ClusterView | None = None
        self._leader: NodeView | None = None  # the last known leader
        self._is_down = False

    def publish_changes(self) -> None:
        """Publish the changes since the last call. Nearly free if the view is unchanged."""
        view = self._view()
        if view is self._last_view:
            return
        self._last_view = view
        if view.leader is None:
            self._leader_lost()
        else:
            self._leader_found(view.leader)

    def _leader_lost(self) -> None:
        if self._leader is None or self._is_down:
            return
        self._is_down = True
        for event in (b"+sdown", b"+odown"):
            self._publish(event, "master ", _endpoint(self._leader))

    def _leader_found(self, leader: NodeView) -> None:
        old, self._leader = self._leader, leader
        was_down, self._is_down = self._is_down, False
        if old is None:
            return  # the first leader is not a failover
        if (old.host, old.port) != (leader.host, leader.port):
            self._publish(b"+switch-master", "", f"{_endpoint(old)} {_endpoint(leader)}")
            replica = f"slave {old.address} {_endpoint(old)}"
            self._publish(b"+slave", f"{replica} @ ", _endpoint(leader))
        elif was_down:
            for event in (b"-sdown", b"-odown"):
                self._publish(event, "master ", _endpoint(leader))

    def _publish(self, event: bytes, before_name: str, after_name: str) -> None:
        for name in self._names:
            self._pubsub.publish(event, f"{before_name}{name} {after_name}".encode(), self._is_tls)


def _endpoint(node: NodeView) -> str:
    return f"{node.host} {node.port}"
