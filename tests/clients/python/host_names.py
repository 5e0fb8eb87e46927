"""A host name that resolves to several proxies of one server."""

import socket
import ssl
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any
from unittest.mock import patch

from tests.framework.proxy import Proxy

HOST = "locks.test"


class HostName:
    """Resolves every name under `.test`."""

    def __init__(self, nodes: list[Proxy]) -> None:
        self.nodes = nodes
        self.port = nodes[0].port
        self.ips = [each.server_address[0] for each in nodes]
        self.lookup_s = 0.0
        self.lookups = 0
        self._look_up = socket.getaddrinfo

    def getaddrinfo(self, host: str, *rest: Any, **options: Any) -> Any:
        if not host.endswith(".test"):
            return self._look_up(host, *rest, **options)
        self.lookups += 1
        time.sleep(self.lookup_s)
        return [found for ip in self.ips for found in self._look_up(ip, *rest, **options)]


@contextmanager
def host_name(port: int, count: int, tls: ssl.SSLContext | None = None) -> Iterator[HostName]:
    """Serve the server on `port` at `count` addresses, from 127.0.0.3 on."""
    with ExitStack() as stack:
        nodes: list[Proxy] = []
        for number in range(count):
            address = (f"127.0.0.{3 + number}", nodes[0].port if nodes else 0)
            nodes.append(stack.enter_context(Proxy([port], tls, address=address)))
        host = HostName(nodes)
        with patch.object(socket, "getaddrinfo", host.getaddrinfo):
            yield host
