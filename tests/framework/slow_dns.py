"""Slow DNS lookups inside the test's process."""

import socket
import time
from typing import Any

import pytest


def resolve_slowly(patch: pytest.MonkeyPatch, delay_s: float, *ips: str) -> list[str]:
    """Make `localhost` resolve to `ips` after a delay. Return a list that gets an item for each lookup."""
    real, lookups = socket.getaddrinfo, []

    def getaddrinfo(host: str, *args: Any, **options: Any) -> Any:
        if host != "localhost":
            return real(host, *args, **options)
        lookups.append(host)
        time.sleep(delay_s)
        if not ips:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [each for ip in ips for each in real(ip, *args, **options)]

    patch.setattr(socket, "getaddrinfo", getaddrinfo)
    return lookups
