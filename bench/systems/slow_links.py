"""Network namespaces connected by delayed links, to simulate distant machines.

Each namespace has one TUN device. A thread in this process reads packets from each device and
writes them to the destination's device after the delay. Requires Linux, root and `ip`.
"""

import ctypes
import fcntl
import heapq
import itertools
import os
import select
import struct
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Self

from bench.systems import namespaces
from bench.systems.namespaces import ip
from bench.systems.servers import BenchError

_NETWORK = "198.18.0"
"""A subnet of the range that RFC 2544 reserves for benchmarks. It exists only inside the namespaces."""
_PACKET_BYTES_MAX = 65_536
_TUNSETIFF = 0x400454CA
_IFF_TUN, _IFF_NO_PI = 0x0001, 0x1000
_CLONE_NEWNET = 0x40000000
_DESTINATION_LAST_BYTE = 19
"""The offset of the last byte of the destination address in an IPv4 header."""


class SlowLinks:
    """A context manager that creates `count` namespaces, numbered from 1, and deletes them on exit."""

    def __init__(
        self, count: int, delay_s: float, delays_s: Mapping[tuple[int, int], float] | None = None
    ) -> None:
        """`delay_s` is the one-way delay between two namespaces, unless `delays_s` has one for that pair."""
        self._delay_s = delay_s
        self._delays_s = {frozenset(pair): delay for pair, delay in (delays_s or {}).items()}
        self._names = [f"bench{os.getpid()}n{number}" for number in range(1, count + 1)]
        self._devices: dict[int, int] = {}
        self._stopped = threading.Event()
        self._relay = threading.Thread(target=self._relay_packets, daemon=True)

    def __enter__(self) -> Self:
        """Create the namespaces. Raises BenchError if the system does not allow it."""
        if sys.platform != "linux" or os.geteuid() != 0:
            raise BenchError("delayed links require network namespaces: run this on Linux as root")
        try:
            for number, name in enumerate(self._names, 1):
                self._devices[number] = self._add(number, name)
        except (OSError, subprocess.CalledProcessError) as error:
            self._remove()
            why = getattr(error, "stderr", None) or error
            raise BenchError(f"cannot create a network namespace: {why}") from error
        self._relay.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopped.set()
        self._relay.join()
        self._remove()

    def address(self, number: int) -> str:
        """Return the IP address of a namespace."""
        return f"{_NETWORK}.{number}"

    def inside(self, number: int) -> tuple[str, ...]:
        """Return the command prefix that runs a program in a namespace."""
        return namespaces.inside(self._names[number - 1])

    @contextmanager
    def entered(self, number: int) -> Iterator[None]:
        """Move the calling thread into a namespace for the block, so that new sockets belong to it."""
        here = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        there = os.open(f"/run/netns/{self._names[number - 1]}", os.O_RDONLY)
        try:
            _enter(there)
            yield
        finally:
            _enter(here)
            os.close(here)
            os.close(there)

    def _add(self, number: int, name: str) -> int:
        device = os.open("/dev/net/tun", os.O_RDWR)
        try:
            request = struct.pack("16sH14x", f"{name}t".encode()[-15:], _IFF_TUN | _IFF_NO_PI)
            link = fcntl.ioctl(device, _TUNSETIFF, request)[:16].rstrip(b"\0").decode()
            namespaces.add(name)
            ip("link", "set", link, "netns", name)
            ip("-n", name, "address", "add", f"{self.address(number)}/24", "dev", link)
            ip("-n", name, "link", "set", link, "up")
        except BaseException:
            os.close(device)
            raise
        return device

    def _remove(self) -> None:
        for device in self._devices.values():
            os.close(device)
        for name in self._names:
            if Path("/run/netns", name).exists():
                namespaces.delete(name)

    def _relay_packets(self) -> None:
        """Relay packets until exit. A link's delay is constant, so its packets stay in order."""
        under_way: list[tuple[float, int, int, bytes]] = []
        serials = itertools.count()
        numbers = {device: number for number, device in self._devices.items()}
        devices = list(numbers)
        while not self._stopped.is_set():
            wait_s = 0.1
            while under_way:
                due, _, device, packet = under_way[0]
                wait_s = due - time.monotonic()
                if wait_s > 0:
                    break
                heapq.heappop(under_way)
                os.write(device, packet)
                wait_s = 0.1
            for readable in select.select(devices, (), (), wait_s)[0]:
                packet = os.read(readable, _PACKET_BYTES_MAX)
                to = (
                    self._devices.get(packet[_DESTINATION_LAST_BYTE])
                    if packet[0] >> 4 == 4
                    else None
                )
                if to is not None:
                    pair = frozenset((numbers[readable], numbers[to]))
                    due = time.monotonic() + self._delays_s.get(pair, self._delay_s)
                    heapq.heappush(under_way, (due, next(serials), to, packet))


def _enter(namespace: int) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(namespace, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns failed")
