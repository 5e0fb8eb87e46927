"""Start the cluster that a scenario asks for."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from resplock.server.membership import restore
from tests.conformance.driver import TIMEOUT_S
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.ports import Ports
from tests.releases.checkout import check_out


class Setup(NamedTuple):
    nodes: int = 1
    options: tuple[str, ...] = ()
    """Additional flags for `resplock serve`."""
    password: str | None = None
    """The password of the default user."""
    tls: bool = False
    """Whether a single node also has a TLS port, with `certificates.shared()`."""
    certificate_host: str | None = None
    """If set, the node's certificate is valid only for this host, and is signed by `Servers.ca_file`."""
    last_token: int | None = None
    """The fencing token after which a single node starts."""
    release: str | None = None
    """The release to run instead of this checkout."""


class Servers(NamedTuple):
    cluster: Cluster
    nodes: list[ClusterNode]
    """The nodes, starting with the initial leader."""
    unused_port: int
    """A port that rejects connections."""
    tls_port: int
    ca_file: Path | None
    password: str | None
    directory: Path


@contextmanager
def start(setup: Setup) -> Iterator[Servers]:
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="conformance-")))
        ports = Ports()
        cleanup.callback(ports.release)
        unused_port, tls_port = ports.take(), ports.take()
        cluster = Cluster(directory, setup.nodes, "--election-timeout-ms=1000", *setup.options)
        cleanup.callback(cluster.discard)
        ca_file = None
        if setup.nodes == 1:
            node = cluster["n1"]
            # It announces an unused port, so that a client cannot discover a way around the proxy.
            node.options = (*cluster.options, f"--peer-port={node.peer_port}")
            node.options += (f"--announce-port={unused_port}",)
            if setup.tls:
                node.options += (f"--tls-port={tls_port}", *certificates.shared().flags)
            if setup.certificate_host:
                authority = certificates.CertificateAuthority(directory / "ca")
                files, ca_file = authority.issue("node", setup.certificate_host), authority.file
                node.options += tuple(f"--{k.replace('_', '-')}={v}" for k, v in files.items())
            if setup.last_token:
                with mock.patch.object(
                    restore, "_fencing_token_floor", return_value=setup.last_token
                ):
                    restore.restore_into(node.data_dir, node.id, None)
        if setup.release:
            source = check_out(setup.release, directory, "resplock")
            for node in cluster:
                node.settings = {"PYTHONPATH": str(source)}
        for node in cluster:
            node.spawn()
        for node in cluster:
            node.wait_until_ready(TIMEOUT_S)
        cluster.wait_until_healthy(TIMEOUT_S)
        cluster.wait_for_newest_level()
        leader = cluster.leader()
        if setup.release:
            assert f"resplock {setup.release} " in leader.start_line, leader.start_line
        if setup.password:
            assert leader.call("ACL", "SETUSER", "default", f">{setup.password}") == "OK"
        nodes = sorted(cluster, key=lambda node: node is not leader)
        yield Servers(cluster, nodes, unused_port, tls_port, ca_file, setup.password, directory)
