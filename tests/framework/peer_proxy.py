"""A proxy in front of each node's peer port, which stalls links, and resets or delays single connections.

Unlike in a partition, the proxy's kernel keeps acknowledging data, so TCP timeouts do not break a stalled
link. The other connections of a link can overtake a delayed one, and bytes can arrive after their sender has
given the connection up.
"""

import random
import socket
import sys
import threading
import time
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from pathlib import Path

from resplock.server.peers import handshake
from resplock.server.peers.framing import PREFIX_BYTES
from tests.framework.cluster import ClusterNode
from tests.framework.network import Network
from tests.framework.ports import Ports

DELAYS_S = (0.1, 0.4, 1.2)
"""From less than an election timeout to more than two."""
_ACTIVE_S = 0.2
"""A connection counts as in use for this long after it has carried data."""


class _Flow:
    """One direction of a connection."""

    def __init__(
        self, source: socket.socket, target: socket.socket, path: tuple[object, ...]
    ) -> None:
        """path: the sender's ID, the receiver's ID and the session, which has two such flows."""
        self.source, self.target, self.path = source, target, path
        self.delayed_until = self.used_at = 0.0

    def receive(self) -> bytes:
        """Return the next data once its delay is over, or b"" at the end of the connection."""
        data = b""
        with suppress(OSError):
            data = self.source.recv(1 << 16)
        self.used_at = time.monotonic()
        if self.delayed_until > self.used_at:
            time.sleep(self.delayed_until - self.used_at)
        return data

    def reset_sender(self) -> None:
        _shut_down(self.source)


class PeerProxy:
    """Relays the links of one cluster. It reads their handshakes, so they must not use TLS."""

    def __init__(self, network: Network | None) -> None:
        self._network = network
        self._ports = Ports()
        self._listeners: list[socket.socket] = []
        self._flows: list[_Flow] = []
        self._stalled: set[tuple[str, str]] = set()
        self._stalls_changed = threading.Condition()

    def add(self, node: ClusterNode) -> tuple[str, ...]:
        """Take over the peer port of a node that has not started.

        Return a command prefix for the node, which only Python's own command line may follow.
        """
        port = self._ports.take()
        _start_thread(self._serve, node, port)
        script = Path(__file__).with_name("move_port.py")
        return sys.executable, "-P", str(script), str(node.peer_port), str(port)

    def stall(self, directions: Iterable[tuple[str, str]]) -> None:
        """Hold back the bytes between these (sender, receiver) IDs, and deliver all others."""
        with self._stalls_changed:
            self._stalled = set(directions)
            self._stalls_changed.notify_all()

    def disturb(self, action: str, ids: Collection[str], rng: random.Random) -> bool:
        """Reset or delay one connection of these nodes. Return False if they have none."""
        now = time.monotonic()
        flows = [each for each in self._flows[:] if each.path[0] in ids or each.path[1] in ids]
        if action == "delay":
            flows = [each for each in flows if each.used_at > now - _ACTIVE_S]
        if not flows:
            return False
        flow, delay_s = rng.choice(flows), rng.choice(DELAYS_S)
        if action == "reset":
            flow.reset_sender()
        elif rng.random() < 0.3:
            flow.delayed_until = now + delay_s
        else:
            # The sender gives up. The session's other connection would tell the receiver, so delay it too.
            for each in self._flows[:]:
                if each.path == flow.path:
                    each.delayed_until = now + delay_s
            threading.Timer(delay_s / 4, flow.reset_sender).start()
        return True

    def close(self) -> None:
        """Stop listening. The connections end with the nodes."""
        self.stall([])
        for listener in self._listeners:
            _shut_down(listener)
        self._ports.release()

    def _serve(self, node: ClusterNode, port: int) -> None:
        if self._network:
            self._network.move_thread_to(node.id)  # so that partitions still apply
        with socket.create_server((node.host, node.peer_port)) as listener, suppress(OSError):
            self._listeners.append(listener)
            while True:
                _start_thread(self._relay, listener.accept()[0], node, port)

    def _relay(self, dialer: socket.socket, node: ClusterNode, port: int) -> None:
        with dialer, suppress(OSError), socket.create_connection((node.host, port)) as acceptor:
            for end in (dialer, acceptor):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            prefix = dialer.recv(PREFIX_BYTES, socket.MSG_WAITALL)
            payload = dialer.recv(int.from_bytes(prefix), socket.MSG_WAITALL)
            if not payload:
                return
            hello = handshake.decode(payload)
            session = hello.incarnation, hello.session
            inbound = _Flow(dialer, acceptor, (hello.server.id, node.id, session))
            outbound = _Flow(acceptor, dialer, (node.id, hello.server.id, session))
            self._flows += inbound, outbound
            thread = _start_thread(self._forward, outbound)
            self._send(inbound, prefix + payload)
            self._forward(inbound)
            thread.join()
            self._flows.remove(inbound)
            self._flows.remove(outbound)

    def _forward(self, flow: _Flow) -> None:
        """Forward the data, and then the end of the connection."""
        while data := flow.receive():
            self._send(flow, data)
        _shut_down(flow.target)

    def _send(self, flow: _Flow, data: bytes) -> None:
        with self._stalls_changed:
            self._stalls_changed.wait_for(lambda: flow.path[:2] not in self._stalled)
        with suppress(OSError):  # the opposite flow reports this, after its own delay
            flow.target.sendall(data)


def _start_thread(function: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


def _shut_down(end: socket.socket) -> None:
    with suppress(OSError):
        end.shutdown(socket.SHUT_RDWR)
