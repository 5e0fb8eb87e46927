"""Client traffic statistics, from the kernel's socket counters."""

import socket
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest

from resplock.server.clients import traffic
from resplock.server.clients.traffic import Traffic
from tests.framework.platforms import needs_linux
from tests.framework.waiting import eventually

pytestmark = needs_linux


@dataclass(eq=False)
class Client:
    """Both ends of a connection."""

    socket: Any
    other: socket.socket


@pytest.fixture
def clients() -> Iterator[list[Client]]:
    made = []
    with socket.create_server(("127.0.0.1", 0)) as server:
        for _ in range(3):
            other = socket.create_connection(server.getsockname())
            made.append(Client(server.accept()[0], other))
    yield made
    for client in made:
        client.other.close()
        if client.socket is not None:
            client.socket.close()


def totals(counted: Traffic) -> tuple[int, int]:
    counted.poll()
    return counted.received, counted.sent


def test_traffic_totals_include_open_and_closed_connections(clients: list[Client]) -> None:
    counted = Traffic()
    for size, client in enumerate(clients, 1):
        counted.add(client)
        client.other.sendall(b"x" * size)
        client.socket.sendall(b"x" * 100 * size)
    eventually(lambda: totals(counted) == (6, 600))
    clients[0].other.sendall(b"x" * 10)
    eventually(lambda: traffic.socket_byte_counts(clients[0].socket) == (100, 11))
    counted.remove(clients[0])
    clients[0].socket.close()
    clients[0].socket = None
    counted.remove(clients[0])  # it is not counted twice
    assert totals(counted) == (16, 600)
    counted.reset()
    assert totals(counted) == (0, 0)
    clients[1].other.sendall(b"x")
    eventually(lambda: totals(counted) == (1, 0))


def test_each_poll_reads_limited_number_of_sockets(
    clients: list[Client], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(traffic, "SOCKETS_MAX", 1)
    counted = Traffic()
    for client in clients:
        counted.add(client)
        client.other.sendall(b"x")
        eventually(lambda each=client: traffic.socket_byte_counts(each.socket) == (0, 1))
    assert [totals(counted)[0] for _ in range(4)] == [1, 2, 3, 3]
