"""Fake name resolution. As a program, this runs `resplock` with the names in its first argument."""

import ipaddress
import json
import runpy
import socket
import sys
from typing import Any


def install(hosts: dict[str, list[str]]) -> None:
    """Resolve these names to their addresses, in this order, and no other name."""
    real = socket.getaddrinfo

    def getaddrinfo(host: str, *args: Any, **options: Any) -> list[Any]:
        addresses = hosts.get(host) or [str(ipaddress.ip_address(host))]
        return [each for address in addresses for each in real(address, *args, **options)]

    socket.getaddrinfo = getaddrinfo


if __name__ == "__main__":
    install(json.loads(sys.argv.pop(1)))
    runpy.run_module("resplock", run_name="__main__")
