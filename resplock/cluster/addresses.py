"""Parse and format node addresses (`host:port@peerport`), as used in settings and RAFT.ADD.

Pure. Clients connect to `port`, and other nodes to `peer_port`. A host is a name or an IP address. IPv6
addresses go in brackets: `[::1]:7379`.
"""

import ipaddress
import re
from collections import Counter
from typing import override

import msgspec

from resplock.errors import ConfigError

PEER_PORT_OFFSET = 10_000
"""The default peer port is the client port plus this offset, as in Redis Cluster."""

WILDCARD_HOSTS = ("0.0.0.0", "::", "*")
"""Wildcard hosts, valid for listening but not for connecting: all IPv4, all IPv6, and both."""

_PORT_MAX = 65_535
_NODE_ID = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
_ADDRESS = re.compile(
    r"(?:\[(?P<six>[0-9A-Fa-f:.]+(?:%\w+)?)\]|(?P<host>[A-Za-z0-9_.-]+))"
    r":(?P<port>[0-9]{1,5})(?:@(?P<peer_port>[0-9]{1,5}))?"
)


class Address(msgspec.Struct, frozen=True):
    """A node's host, client port and peer port."""

    host: str
    """The host, without brackets."""
    port: int
    peer_port: int

    @property
    def client_address(self) -> str:
        """The address for clients, `host:port`, as in Member.client_address."""
        return join_host(self.host, self.port)

    @property
    def peer_address(self) -> str:
        """The address for other nodes, `host:port`, as in Member.peer_address."""
        return join_host(self.host, self.peer_port)

    @override
    def __str__(self) -> str:
        return f"{self.client_address}@{self.peer_port}"


class ClusterNode(msgspec.Struct, frozen=True):
    """One node in the bootstrap list (`--cluster`)."""

    id: str
    address: Address

    @override
    def __str__(self) -> str:
        return f"{self.id}={self.address}"


def join_host(host: str, port: int) -> str:
    """Return `host:port`, with brackets around an IPv6 host."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def connectable_host(host: str) -> str:
    """Return the host at which a local client reaches a server that listens on `host`.

    That is the loopback address of the same family for a wildcard address, and otherwise `host` itself.
    """
    try:
        address = ipaddress.ip_address("0.0.0.0" if host == "*" else host)
    except ValueError:
        return host
    if not address.is_unspecified:
        return host
    return "127.0.0.1" if address.version == 4 else "::1"


def is_loopback(host: str) -> bool:
    """Return whether `host` is an IPv4 or IPv6 loopback address. False for host names."""
    try:
        address = ipaddress.ip_address(host.partition("%")[0])
    except ValueError:
        return False
    # An IPv4-mapped address, such as ::ffff:127.0.0.1, is judged by its IPv4 address.
    mapped = getattr(address, "ipv4_mapped", None)
    return (mapped or address).is_loopback


def split_host(address: str) -> tuple[str, int]:
    """Split `host:port` into the host, without brackets, and the port. Return ("", 0) if empty."""
    host, _, port = address.rpartition(":")
    return host.removeprefix("[").removesuffix("]"), int(port or 0)


def check_node_id(text: str) -> str:
    """Return `text` if it is a valid node ID. Raises ConfigError."""
    if not _NODE_ID.fullmatch(text):
        raise ConfigError(
            f"{text!r} is not a valid node ID: expected 1 to 64 letters, digits, '_', '.' or '-', "
            "starting with a letter or digit"
        )
    return text


def parse_address(text: str) -> Address:
    """Parse `host:port[@peerport]`. Raises ConfigError."""
    match = _ADDRESS.fullmatch(text)
    if match is None:
        raise ConfigError(f"{text!r} is not an address: expected host:port[@peerport]")
    host = match["six"] or match["host"]
    if host in WILDCARD_HOSTS:
        raise ConfigError(
            f"{text!r}: {host} is a wildcard address; specify an address that other nodes can reach"
        )
    port = _parse_port(text, match["port"])
    if match["peer_port"]:
        peer_port = _parse_port(text, match["peer_port"])
    else:
        peer_port = port + PEER_PORT_OFFSET
        if peer_port > _PORT_MAX:
            raise ConfigError(
                f"{text!r}: {port} + {PEER_PORT_OFFSET} is not a valid port: add @peerport"
            )
    if port == peer_port:
        raise ConfigError(f"{text!r}: the client port and the peer port must differ")
    return Address(host, port, peer_port)


def parse_cluster(text: str) -> tuple[ClusterNode, ...]:
    """Parse `id=host:port[@peerport],...`, and return the nodes sorted by ID.

    Raises ConfigError if the syntax is invalid, or if an ID or a client or peer address appears twice.
    """
    nodes = []
    for part in text.split(","):
        name, equals, address = part.strip().partition("=")
        if not equals:
            raise ConfigError(f"{part.strip()!r} does not have the form id=host:port[@peerport]")
        nodes.append(ClusterNode(check_node_id(name), parse_address(address)))
    if duplicate := _first_duplicate([node.id for node in nodes]):
        raise ConfigError(f"duplicate node ID {duplicate}")
    addresses = [each.address for each in nodes]
    endpoints = [address.client_address for address in addresses] + [
        address.peer_address for address in addresses
    ]
    if duplicate := _first_duplicate(endpoints):
        raise ConfigError(f"duplicate address {duplicate}")
    return tuple(sorted(nodes, key=lambda node: node.id))


def _parse_port(text: str, digits: str) -> int:
    port = int(digits)
    if not 1 <= port <= _PORT_MAX:
        raise ConfigError(f"{text!r}: {port} is not a valid port: expected 1 to {_PORT_MAX}")
    return port


def _first_duplicate(values: list[str]) -> str | None:
    return next((word for word, count in Counter(values).items() if count > 1), None)
