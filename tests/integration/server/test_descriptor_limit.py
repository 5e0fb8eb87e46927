"""Under a hard limit on open files, connections to any port leave the node the descriptors that it needs."""

import resource
import socket
import struct
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest

from tests.framework import certificates
from tests.framework.fixtures import MakeServer
from tests.framework.platforms import needs_linux
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess, with_resource_limit
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ConnectionClosed, Wire, by_field

LIMIT = 256
MAXCLIENTS = 128
"""What the limit allowed in earlier releases too."""


class Node:
    """A server with every port that clients can reach, on IPv4 and IPv6."""

    def __init__(self, make_server: MakeServer, ports: Ports, stack: ExitStack) -> None:
        self.tls_port, self.metrics_port = ports.take(), ports.take()
        self.server: ServerProcess = make_server(
            f"--tls-port={self.tls_port}",
            f"--metrics-port={self.metrics_port}",
            *certificates.shared().flags,
            "--host=localhost",
            port=ports.take(),
            through=with_resource_limit("RLIMIT_NOFILE", LIMIT),
        ).start()
        self._stack = stack

    def connect(self, port: int, count: int) -> list[socket.socket]:
        """Open connections that send nothing."""
        address = ("127.0.0.1", port)
        return [
            self._stack.enter_context(socket.create_connection(address, DEADLINE_S))
            for _ in range(count)
        ]

    def is_alive(self) -> bool:
        url = f"http://127.0.0.1:{self.metrics_port}/livez"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, timeout=DEADLINE_S) as reply:
            return bool(reply.status == 200)


@pytest.fixture
def node(make_server: MakeServer) -> Iterator[Node]:
    with ExitStack() as stack:
        ports = Ports()
        stack.callback(ports.release)
        yield Node(make_server, ports, stack)


def stat(wire: Wire, name: str) -> int:
    return int(wire.call("INFO").split(f"\n{name}:".encode())[1].split()[0])


def take_snapshot(wire: Wire) -> None:
    assert wire.call("INCR", "counter") > 0
    assert "index" in by_field(wire.call("RAFT.SNAPSHOT"))


def test_maxclients_is_reached_and_node_keeps_working(node: Node) -> None:
    with node.server.wire() as wire:
        assert wire.call("CONFIG", "SET", "maxclients", MAXCLIENTS) == "OK"
        eventually(lambda: stat(wire, "connected_clients") == 1, "the startup check disconnects")
        *_, last = node.connect(node.server.port, LIMIT)
        assert last.recv(100) == b"-ERR max number of clients reached\r\n"
        assert stat(wire, "connected_clients") == MAXCLIENTS
        take_snapshot(wire)
        assert node.is_alive()


def test_handshakes_clients_and_scrapers_together_leave_descriptors(node: Node) -> None:
    """Each kind stays within its own limit, but their sum exceeds the limit on open files."""
    with node.server.wire() as wire:
        take_snapshot(wire)
        node.connect(node.tls_port, MAXCLIENTS)
        *_, last = node.connect(node.server.port, LIMIT)
        assert last.recv(100) == b"-ERR max number of clients reached\r\n"
        assert node.is_alive()
        *_, last = node.connect(node.metrics_port, 100)
        with suppress(ConnectionResetError):
            assert last.recv(1) == b""
        take_snapshot(wire)
        assert stat(wire, "rejected_connections") >= LIMIT - MAXCLIENTS
    assert "open file limit (ulimit -n) is almost reached" in node.server.log()


def test_connections_that_are_reset_before_they_are_accepted_leave_nothing(node: Node) -> None:
    node.server.pause()
    for port in (node.server.port, node.tls_port, node.metrics_port):
        for each in node.connect(port, 100):
            each.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            each.close()
    node.server.resume()

    def is_only_client() -> bool:
        with suppress(OSError, ConnectionClosed), node.server.wire() as wire:
            return wire.call("PING") == "PONG" and stat(wire, "connected_clients") == 1
        return False

    eventually(is_only_client)
    assert "Traceback" not in node.server.log()


@needs_linux
def test_port_accepts_again_after_descriptors_ran_out(node: Node) -> None:
    with node.server.wire() as wire:
        take_snapshot(wire)
        resource.prlimit(node.server.pid, resource.RLIMIT_NOFILE, (8, LIMIT))
        (waiting,) = node.connect(node.server.port, 1)
        waiting.sendall(b"PING\r\n")
        for _ in range(2):  # a whole turn has then seen the connection
            assert wire.call("PING") == "PONG"
        resource.prlimit(node.server.pid, resource.RLIMIT_NOFILE, (LIMIT, LIMIT))
        assert waiting.recv(100) == b"+PONG\r\n"
