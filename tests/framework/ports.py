"""Reserve TCP ports, so that a restarted server finds its port still free."""

import fcntl
import os
import random
import socket
import tempfile
from pathlib import Path
from typing import TextIO

PORTS = range(11_000, 20_000)
"""Below the ports of bench/ and the kernel's ephemeral range, which could take a port during a restart."""
_ADDRESS = "127.0.0.1"


class Ports:
    """Reserves free ports against all other tests of this user, until `release`."""

    def __init__(self) -> None:
        self._locks: list[TextIO] = []
        self._directory = Path(tempfile.gettempdir()) / f"resplock-test-ports-{os.getuid()}"
        self._directory.mkdir(exist_ok=True)

    def take(self) -> int:
        """Reserve and return a free port."""
        for port in random.Random().sample(PORTS, len(PORTS)):
            lock = (self._directory / str(port)).open("w")
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _bind(port)
            except OSError:
                lock.close()
                continue
            self._locks.append(lock)
            return port
        raise AssertionError("no port is free")

    def release(self) -> None:
        """Release all reserved ports."""
        for lock in self._locks:
            lock.close()
        self._locks.clear()


def free_ports(count: int) -> int:
    """Return the first of `count` consecutive free ports whose peer ports (+10000) are also free.

    They are not reserved, but are below the ephemeral range, so that no outgoing connection takes one.
    """
    for first in random.Random().sample(range(PORTS.stop, 22_768 - count), 200):
        try:
            for port in range(first, first + count):
                _bind(port)
                _bind(port + 10_000)
        except OSError:
            continue
        return first
    raise AssertionError("no ports are free")


def _bind(port: int) -> None:
    """Raise OSError if the port is in use."""
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((_ADDRESS, port))
