"""A test network with one Linux network namespace per node, for injecting partitions.

    host --- router --- n1, n2, n3 ...

Each node's namespace has one link to the router, which is also a namespace. The router forwards packets
between the nodes, and between the nodes and the host, where the clients run. A cut is a routing rule on the
router that silently drops the packets from one node to another, so partitions can be one-way. Requires Linux
and root; `skip_reason` reports what is missing. Deleting the namespaces removes all links and rules.
"""

import ctypes
import fcntl
import os
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import permutations
from pathlib import Path
from typing import TextIO

from bench.systems import namespaces
from bench.systems.namespaces import ip

SUBNETS = range(256)
"""The values of N in 198.18.N.0/24, part of the range that RFC 2544 reserves for network tests."""
NETNS_CONFIG_DIR = Path("/etc/netns")
"""`ip netns exec NAME` mounts the files in this directory's NAME subdirectory over those in /etc."""


def skip_reason() -> str:
    """Return why a `Network` cannot be created on this host, or an empty string if it can."""
    if sys.platform != "linux":
        return "network namespaces are Linux's"
    if os.geteuid() != 0:
        return "making network namespaces needs root"
    if shutil.which("ip") is None:
        return "making network namespaces needs `ip`, of the package iproute2"
    network = Network(["probe"])
    try:
        network.up()
    except subprocess.CalledProcessError as error:
        return f"this kernel or container refuses `{' '.join(error.cmd)}`: {error.stderr.strip()}"
    finally:
        network.down()
    return ""


class Network:
    """A router and its nodes. `up` creates the network, and `down` deletes it, even if `up` failed."""

    def __init__(self, ids: Iterable[str]) -> None:
        self.ids = list(ids)
        self._numbers = {id: number for number, id in enumerate(self.ids, 1)}
        self._subnet, self._lock = _reserve_subnet()
        self._name = f"resplock{self._subnet}"
        self._cuts: set[tuple[str, str]] = set()

    def up(self) -> None:
        """Create the namespaces, links and routes. Raises CalledProcessError if a command fails."""
        self._delete()  # a test run that was killed leaves its namespaces behind
        router = self._router
        namespaces.add(router)
        forward = "/proc/sys/net/ipv4/ip_forward"
        ip("netns", "exec", router, "sh", "-c", f"echo 1 > {forward}")
        here = f"{self._name}c"
        self._link(router, here, "", 0)
        ip("route", "add", f"{self._prefix}.0/24", "via", self._gateway(0))
        for id in self.ids:
            namespace = self._namespace(id)
            namespaces.add(namespace)
            self._connect(id)

    def _connect(self, id: str) -> None:
        """Link a node to the router, and set its address and default route."""
        namespace, number = self._namespace(id), self._numbers[id]
        self._link(self._router, "eth0", namespace, number)
        ip("-n", namespace, "route", "add", "default", "via", self._gateway(number))

    def _link(self, router: str, name: str, namespace: str, number: int) -> None:
        """Create a veth pair from the router to `namespace`, or to the host if `namespace` is empty."""
        end = f"to{number}"
        there = ("-n", namespace) if namespace else ()
        place = namespace or str(os.getpid())
        ip("-n", router, "link", "add", end, "type", "veth", "peer", "name", name, "netns", place)
        ip("-n", router, "address", "add", f"{self._gateway(number)}/30", "dev", end)
        ip("-n", router, "link", "set", end, "up")
        ip(*there, "address", "add", f"{self._address(number)}/30", "dev", name)
        ip(*there, "link", "set", name, "up")

    def down(self) -> None:
        self._delete()
        self._lock.close()

    def _delete(self) -> None:
        # The kernel deletes a namespace's links asynchronously, and the next network may reuse this name.
        subprocess.run(["ip", "link", "delete", f"{self._name}c"], capture_output=True)
        for namespace in [*map(self._namespace, self.ids), self._router]:
            namespaces.delete(namespace)
            shutil.rmtree(NETNS_CONFIG_DIR / namespace, ignore_errors=True)

    # --- node addresses and links ---

    @property
    def hosts(self) -> dict[str, str]:
        """The IP address of each node, by node ID."""
        return {id: self._address(number) for id, number in self._numbers.items()}

    def move(self, id: str) -> None:
        """Give a stopped node a new, previously unused address."""
        ip("-n", self._namespace(id), "link", "delete", "eth0")
        self._numbers[id] = max(self._numbers.values()) + 1
        self._connect(id)

    def unplug(self, id: str) -> None:
        """Take a node's link down. Its connections stay open, but no packets get through."""
        self._set_link_state(id, "down")

    def plug(self, id: str) -> None:
        """Bring a node's link back up."""
        self._set_link_state(id, "up")

    def _set_link_state(self, id: str, state: str) -> None:
        ip("-n", self._router, "link", "set", f"to{self._numbers[id]}", state)

    def publish_names(self, names: Mapping[str, str]) -> None:
        """Write each node's /etc/hosts, so that `names` (by node ID) resolve to the current addresses."""
        lines = [f"{address} {names[id]}\n" for id, address in self.hosts.items()]
        for id in self.ids:
            file = NETNS_CONFIG_DIR / self._namespace(id) / "hosts"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text("".join(["127.0.0.1 localhost\n", *lines]))

    def use_local_name_server(self) -> None:
        """Make processes that start later ask 127.0.0.1 before /etc/hosts. Call `publish_names` first."""
        for id in self.ids:
            directory = NETNS_CONFIG_DIR / self._namespace(id)
            (directory / "nsswitch.conf").write_text("hosts: dns files\n")
            (directory / "resolv.conf").write_text("nameserver 127.0.0.1\noptions attempts:1\n")

    @property
    def through(self) -> dict[str, Sequence[str]]:
        """The command prefix that runs a process in each node's namespace, by node ID."""
        return {id: namespaces.inside(self._namespace(id)) for id in self.ids}

    def enter(self, id: str) -> Sequence[str]:
        """Return the command prefix that runs a process in a node's network, but with the host's /etc."""
        return ("nsenter", f"--net=/run/netns/{self._namespace(id)}")

    def move_thread_to(self, id: str) -> None:
        """Move the calling thread, and the threads that it starts later, into a node's network."""
        with Path("/run/netns", self._namespace(id)).open() as namespace:
            if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), 0):
                raise OSError(ctypes.get_errno(), f"cannot enter the network namespace of {id}")

    @property
    def _prefix(self) -> str:
        return f"198.18.{self._subnet}"

    def _gateway(self, number: int) -> str:
        return f"{self._prefix}.{4 * number + 1}"

    def _address(self, number: int) -> str:
        return f"{self._prefix}.{4 * number + 2}"

    @property
    def _router(self) -> str:
        return f"{self._name}r"

    def _namespace(self, id: str) -> str:
        return f"{self._name}{id}"

    # --- faults ---

    @contextmanager
    def dead_name_server(self) -> Iterator[None]:
        """Make each lookup take 5 s, with a silent name server; see `use_local_name_server`."""

        def bind(id: str) -> socket.socket:
            self.move_thread_to(id)
            server = socket.socket(type=socket.SOCK_DGRAM)
            server.bind(("127.0.0.1", 53))
            return server

        with ExitStack() as servers, ThreadPoolExecutor(1) as thread:
            for server in thread.map(bind, self.ids):
                servers.enter_context(server)
            yield

    def limit_bandwidth(self, id: str, bytes_per_s: int) -> None:
        """Limit all traffic to a node, with a queue of 100 ms."""
        rule = f"dev to{self._numbers[id]} root tbf rate {bytes_per_s}bps burst 16k latency 100ms"
        ip("netns", "exec", self._router, "tc", "qdisc", "replace", *rule.split())

    def cut(self, from_id: str, to_id: str) -> None:
        """Drop all packets from `from_id` to `to_id`. The opposite direction is not affected."""
        self._set_cuts(self._cuts | {(from_id, to_id)})

    def partition(self, *groups: Iterable[str]) -> None:
        """Drop all packets between nodes in different groups."""
        sides = {id: number for number, group in enumerate(groups) for id in group}
        pairs = {
            (one, other) for one, other in permutations(sides, 2) if sides[one] != sides[other]
        }
        self._set_cuts(self._cuts | pairs)

    def heal(self) -> None:
        """Undo all cuts."""
        self._set_cuts(set())

    def _set_cuts(self, cuts: set[tuple[str, str]]) -> None:
        """Change all rules with one process, so that they take effect together even on a busy machine."""
        hosts = self.hosts
        rules = "".join(
            f"rule {'add' if (one, other) in cuts else 'delete'} "
            f"from {hosts[one]} to {hosts[other]} blackhole\n"
            for one, other in sorted(cuts ^ self._cuts)
        )
        self._cuts = cuts
        if rules:
            ip("-n", self._router, "-batch", "-", input=rules)


def _reserve_subnet() -> tuple[int, TextIO]:
    """Reserve a subnet that no other test on this host uses.

    Return its number and a locked file. Closing the file releases the subnet.
    """
    directory = Path(tempfile.gettempdir()) / "resplock-test-subnets"
    directory.mkdir(exist_ok=True)
    for number in SUBNETS:
        lock = (directory / str(number)).open("w")
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError:
            lock.close()
            continue
        return number, lock
    raise AssertionError("no subnet is free")
