"""Choose and open the peer port. The server and `resplock serve --check` share these rules.

I/O layer.
"""

import asyncio
import socket

from resplock.cluster.addresses import PEER_PORT_OFFSET, WILDCARD_HOSTS, is_loopback, split_host
from resplock.config import Settings
from resplock.errors import ConfigError
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.peers import Peers


def expects_peers(settings: Settings, cluster: ClusterFile) -> bool:
    """Return whether other nodes must reach the peer port. A standalone node can use any free port."""
    has_peers = cluster.cluster_id and not cluster.is_standalone
    return bool(has_peers or settings.cluster or settings.join or settings.peer_port)


def advertised_port(settings: Settings, cluster: ClusterFile) -> int:
    """Return this node's client port in the cluster's configuration, even if that port is now closed."""
    if not settings.is_plain_port_closed:
        return settings.port
    if cluster.me is None or cluster.is_standalone:
        return settings.tls_port
    return split_host(cluster.me.client_address)[1]


async def listen(peers: Peers, settings: Settings, port: int) -> int:
    """Open the peer port, and return its number. Raises ConfigError, which names a conflicting setting."""
    if port and port == settings.tls_port:  # bound but not listening yet, so the bind would succeed
        raise _conflict("--tls-port", port)
    try:
        return await peers.listen(settings.host, port)
    except ConfigError as error:
        if port and port == settings.metrics_port:
            raise _conflict("--metrics-port", port) from error
        raise


async def loopback_warning(settings: Settings) -> str:
    """Return a warning if this node's host name makes it listen only on loopback, or an empty string.

    Debian maps a machine's own name to 127.0.1.1.
    """
    host = settings.host
    is_local = is_loopback(host) or host.rpartition(".")[2] == "localhost"
    has_remote_peers = settings.join or any(each.address.host != host for each in settings.cluster)
    if is_local or host in WILDCARD_HOSTS or not has_remote_peers:
        return ""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError:
        return ""  # binding the ports reports this
    addresses = sorted({str(each[4][0]) for each in found})
    if not all(map(is_loopback, addresses)):
        return ""
    return (
        f"this node listens only on {' and '.join(addresses)}, which other machines cannot reach, because "
        f"{host} resolves to it here: set --host 0.0.0.0, or correct /etc/hosts"
    )


def _conflict(flag: str, port: int) -> ConfigError:
    return ConfigError(
        f"{flag} {port} is also the default peer port (the client port + {PEER_PORT_OFFSET}): "
        "choose another port, or specify --peer-port"
    )
