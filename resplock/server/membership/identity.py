"""Who this node is: its addresses and its cluster, as it presents them to its peers and stores them.

I/O layer. A server has its identity before it has loaded its node, so that peers can already probe it.
"""

import secrets
from collections.abc import Callable

import structlog
from msgspec.structs import replace

from resplock.cluster.addresses import Address
from resplock.config import Settings
from resplock.errors import ConfigError, StorageError
from resplock.raft.entries import Member
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import ClusterFile
from resplock.server.membership import bootstrap, peer_port
from resplock.server.membership.formation import Obstacle
from resplock.server.peers import Identity, Peers
from resplock.types import NodeId

logger = structlog.get_logger()

LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")
"""Values of --host that make the server unreachable from other machines."""


class OwnIdentity:
    """The handshake's `Identity` and the `cluster` file, which change together."""

    def __init__(
        self,
        settings: Settings,
        directory: DataDirectory,
        peers: Peers,
        known: ClusterFile | None,
        fail: Callable[[Exception], None],
    ) -> None:
        """known: the cluster recorded in the data directory, or None."""
        self._settings = settings
        self._directory = directory
        self._peers = peers
        self._fail = fail
        self.current = peers.identity
        """What this node presents to its peers. `open_peer_port` adds the addresses and the incarnation."""
        self.cluster = known or ClusterFile("")
        """The contents of the `cluster` file. The cluster ID is empty while this node has no cluster."""
        self.loopback_warning = ""
        """Why other machines cannot reach this node, if its host name is the cause."""

    async def open_peer_port(self, *, is_empty: bool) -> None:
        """Open the peer port. is_empty: whether this node has never stored an entry or a vote.

        The port may be open, so it accepts peers on other machines only if the settings or the
        cluster file call for peers. A standalone node still inspects incoming handshakes, to detect a
        cluster that lists it as a member.
        """
        settings, peers = self._settings, self._peers
        wants_peers = peer_port.expects_peers(settings, self.cluster)
        peers.is_local_only = not wants_peers
        known_port = peer_port.advertised_port(settings, self.cluster)
        port = settings.peer_port_for(known_port)
        try:
            port = await peer_port.listen(peers, settings, port)
        except ConfigError as error:
            if wants_peers or not port:
                raise
            # Any port works: only nodes that are told the port need to find a standalone node.
            port = await peers.listen("127.0.0.1", 0)
            logger.info(
                "the peer port is not available, using another one", port=port, reason=str(error)
            )
        announced = settings.announce_host or settings.host
        reached_at = settings.announce_port or known_port
        own = settings.own_address or Address(announced, reached_at, port)
        member = Member(
            NodeId(settings.node_id), self._directory.uuid, own.client_address, own.peer_address
        )
        self.current = Identity(
            member,
            # Never 0, which means "no incarnation" in the log.
            incarnation=secrets.randbits(63) | 1,
            empty=is_empty,
            tls_port=settings.announce_tls_port or settings.tls_port,
        )
        peers.identity = self.current
        # Last, because peers can connect during the lookup, and must get the identity.
        self.loopback_warning = await peer_port.loopback_warning(settings)
        if self.loopback_warning:
            logger.warning(self.loopback_warning)

    async def find_cluster(
        self, report_waiting: Callable[[Obstacle], None] = lambda _: None
    ) -> ClusterFile:
        """Determine which cluster this node belongs to, and its initial members."""
        cluster = await bootstrap.find_cluster(
            self._directory.path,
            self._settings,
            self.current.member,
            self._peers,
            self.current.empty,
            report_waiting,
        )
        self.cluster = cluster
        self.current = replace(
            self.current, cluster_id=cluster.cluster_id, initial=cluster.initial, empty=False
        )
        return cluster

    def adopt_cluster(self, cluster_id: str) -> None:
        """Persist the ID of the cluster that has added this node."""
        self.persist_cluster(ClusterFile(cluster_id, (), self.current.member))
        self.current = replace(self.current, cluster_id=cluster_id)

    def persist_voter_count(self, voters: int) -> None:
        """Persist the number of voters, so that the next start knows whether the data is replicated."""
        cluster = self.cluster
        if cluster.cluster_id and voters and voters != cluster.size:
            self.persist_cluster(replace(cluster, voters=voters))

    def persist_cluster(self, cluster: ClusterFile) -> None:
        """Persist the cluster file. A write error is fatal."""
        try:
            bootstrap.write_cluster(self._directory.path, cluster)
        except StorageError as error:
            self._fail(error)
        self.cluster = cluster
