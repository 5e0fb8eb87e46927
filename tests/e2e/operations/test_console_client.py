"""The console's cluster client. This is not in test_console.py, whose browser occupies the event loop."""

from __future__ import annotations

import contextlib
import socket

from resplock.console.client import ClusterClient
from resplock.console.nodes import Node, Nodes
from tests.framework.process import ServerProcess

HOST = "127.0.0.1"


async def test_client_reaches_live_node_after_four_silent_nodes(server: ServerProcess) -> None:
    """The silent nodes accept connections but never reply, so sequential timeouts would fail the command."""
    with contextlib.ExitStack() as stack:
        gone = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(4)]
        ports = [*(each.getsockname()[1] for each in gone), server.port]
        client = ClusterClient(Nodes({Node(HOST, port): {} for port in ports}), None)
        try:
            assert await client.execute("PING")
        finally:
            await client.close()
