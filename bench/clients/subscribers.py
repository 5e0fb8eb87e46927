"""Pub/Sub subscribers that read and discard all of their messages in a background thread."""

import os
import selectors
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from bench.clients.client import Client
from bench.systems.servers import BenchError, Server

READ_BYTES = 1 << 18


@contextmanager
def listening(server: Server, commands: list[tuple[str, str]]) -> Iterator[None]:
    """Keep one subscriber connected for each command, such as `SUBSCRIBE channel`, while the block runs.

    Raises BenchError if a subscriber was disconnected.
    """
    failures: list[BaseException] = []
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        clients = [stack.enter_context(Client(server.connect())) for _ in commands]
        for client, command in zip(clients, commands, strict=True):
            client.call(*command)
            selector.register(client.connection, selectors.EVENT_READ)
        stop, stopping = os.pipe()
        selector.register(stop, selectors.EVENT_READ)
        thread = threading.Thread(
            target=_drain, args=(selector, clients, failures), name="subscribers"
        )
        thread.start()
        try:
            yield
        finally:
            os.close(stopping)
            thread.join()
            os.close(stop)
    if failures:
        raise BenchError(f"a subscriber failed: {failures[0]}")


def _drain(
    selector: selectors.BaseSelector, clients: list[Client], failures: list[BaseException]
) -> None:
    """Read and discard messages until the stop pipe, which is also registered in `selector`, is closed."""
    connections = {client.connection.fileno(): client.connection for client in clients}
    while True:
        for key, _ in selector.select():
            connection = connections.get(key.fd)
            if connection is None:
                return
            try:
                if not connection.recv(READ_BYTES):
                    raise ConnectionResetError("the server closed its connection")
            except OSError as error:
                failures.append(error)
                return
