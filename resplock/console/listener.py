"""Binds the console's port and runs its HTTP server."""

from __future__ import annotations

import socket
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import uvicorn

from resplock.console.app import make_app
from resplock.console.client import ClusterClient, Login
from resplock.console.nodes import Node, Nodes
from resplock.console.observer import Observer
from resplock.console.people import People, Person

_BACKLOG = 128
_FAREWELL_S = 2
"""The grace period for in-flight requests after a shutdown signal."""


def bind(host: str, port: int) -> socket.socket:
    """Return a listening socket. Raises OSError."""
    family, _, _, _, address = socket.getaddrinfo(
        host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE
    )[0]
    return socket.create_server(address[:2], family=family, backlog=_BACKLOG)


def serve(
    listener: socket.socket,
    given: Mapping[Node, Mapping[str, Any]],
    ready: Callable[[], None],
    *,
    requires_login: bool,
) -> None:
    """Serve the console until SIGINT or SIGTERM.

    given: the seed nodes, each with its redis-py connection arguments.
    ready: called just before the server starts; the socket is already listening.
    requires_login: see `make_app`.
    """
    nodes = Nodes(given)
    database = next(iter(given.values())).get("db", 0)

    def meet(login: Login | None) -> Person:
        client = ClusterClient(nodes, login)
        return Person(login, client, Observer(client, nodes, database))

    app = make_app(People(meet), listener.getsockname()[1], requires_login=requires_login)
    config = uvicorn.Config(
        app,
        log_level="warning",
        access_log=False,
        server_header=False,
        timeout_graceful_shutdown=_FAREWELL_S,
    )
    ready()
    with suppress(KeyboardInterrupt):  # uvicorn re-raises SIGINT after it has shut down
        uvicorn.Server(config).run(sockets=[listener])
