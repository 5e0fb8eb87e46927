"""A TCP proxy that replies to chosen requests itself, instead of forwarding them to the server."""

from __future__ import annotations

import select
import socket
import socketserver
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


def hide_other_nodes(request: bytes) -> bytes | None:
    """Reject node discovery, so that the client depends on the proxy."""
    return b"-NOPERM no permissions\r\n" if b"\nCLUSTER\r" in request else None


@contextmanager
def proxy(server_port: int, intercept: Callable[[bytes], bytes | None]) -> Iterator[int]:
    """Yield the proxy's port. `intercept` gets each request, and returns a reply or None to forward it."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            client = self.request
            with socket.create_connection(("127.0.0.1", server_port)) as server, suppress(OSError):
                while data := (source := select.select([client, server], [], [])[0][0]).recv(65536):
                    reply = intercept(data) if source is client else data
                    if reply is None:
                        server.sendall(data)
                    else:
                        client.sendall(reply)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as listener:
        listener.daemon_threads = True  # a connection may outlive the block
        threading.Thread(target=listener.serve_forever, args=[0.02]).start()
        try:
            yield listener.server_address[1]
        finally:
            listener.shutdown()
