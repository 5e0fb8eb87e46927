"""A proxy in front of each node's peer port, which stalls traffic without dropping packets.

Its kernel keeps acknowledging data, so unlike in a partition, TCP timeouts do not break the links.
"""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Iterable

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network


class PeerProxy:
    """Relays all links of a cluster that lists its nodes by host name. Create it before they start."""

    def __init__(self, cluster: Cluster, network: Network) -> None:
        host = network.host_address
        network.publish_names({node.id: node.host for node in cluster}, proxy=host)
        self._ids = {address: id for id, address in network.hosts.items()}
        self._stalled: set[tuple[str, str]] = set()
        self._changed = threading.Condition()
        self._listeners = [socket.create_server((host, node.peer_port)) for node in cluster]
        for node, listener in zip(cluster, self._listeners, strict=True):
            node.host = network.hosts[node.id]  # only the nodes can resolve the names
            threading.Thread(target=self._accept, args=(listener, node), daemon=True).start()

    def stall(self, directions: Iterable[tuple[str, str]]) -> None:
        """Hold back the bytes between these (sender, receiver) IDs, and deliver all others."""
        with self._changed:
            self._stalled = set(directions)
            self._changed.notify_all()

    def close(self) -> None:
        self.stall([])
        for listener in self._listeners:
            listener.shutdown(socket.SHUT_RDWR)  # interrupts `accept`
            listener.close()

    def _accept(self, listener: socket.socket, node: ClusterNode) -> None:
        with contextlib.suppress(OSError):
            while True:
                near, _ = listener.accept()
                threading.Thread(target=self._relay, args=(near, node), daemon=True).start()

    def _relay(self, near: socket.socket, node: ClusterNode) -> None:
        address = node.host, node.peer_port
        with contextlib.suppress(OSError), near, socket.create_connection(address) as far:
            dialer = self._ids[near.getpeername()[0]]
            back = threading.Thread(target=self._copy, args=(far, near, (node.id, dialer)))
            back.start()
            self._copy(near, far, (dialer, node.id))
            back.join()

    def _copy(self, source: socket.socket, sink: socket.socket, direction: tuple[str, str]) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                with self._changed:
                    self._changed.wait_for(lambda: direction not in self._stalled)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
