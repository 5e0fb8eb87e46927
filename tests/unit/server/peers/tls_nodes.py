"""Nodes with their own certificates, and clients that impersonate nodes."""

from typing import Any

import pytest

from resplock.config import Settings, TlsCluster
from resplock.server.peers import HandshakeRejected
from resplock.server.peers.handshake import ConnectionKind, hello
from resplock.server.tls import TlsReloader
from tests.framework import certificates
from tests.framework.certificates import Certificates
from tests.unit.server.peers.nodes import CLUSTER, Node


class TlsNode(Node):
    """A node with a certificate and TLS settings, or a client that impersonates one."""

    def __init__(
        self,
        id: str,
        files: dict[str, Any],
        uuid: str = "",
        cluster_id: str = CLUSTER,
        **settings: Any,
    ) -> None:
        self.files = files
        self.keeper = TlsReloader(Settings(tls_cluster="yes", **files, **settings))
        super().__init__(id, uuid, cluster_id, tls=("yes", self.keeper))

    def use(self, **settings: Any) -> None:
        """Reload the settings, as on SIGHUP."""
        self.keeper.reload(Settings(tls_cluster="yes", **self.files, **settings))


async def rejection(client: Node, port: int, id: str, kind: ConnectionKind) -> str:
    """Return the final rejection from the node at `port`, after it has consulted its peers."""
    mine = hello(client.identity, kind, id, 1)
    while True:
        with pytest.raises(HandshakeRejected) as caught:
            await client.peers.dial(await client.peers.resolve("127.0.0.1", port), mine, id)
        if "is verifying the identity of" not in str(caught.value):
            return str(caught.value)


def node_in_tls_mode(
    id: str, mode: TlsCluster, files: Certificates | None = None, **more: Any
) -> Node:
    """A node whose certificate names 127.0.0.1."""
    used = (files or certificates.shared()).settings
    return Node(id, tls=(mode, TlsReloader(Settings(**{**used, "tls_cluster": mode}))), **more)
