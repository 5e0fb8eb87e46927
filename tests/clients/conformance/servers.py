"""Start the cluster that a scenario asks for."""

import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import NamedTuple
from unittest import mock

from bench.systems.slow_syncs import SlowDisk
from resplock.server.membership import restore
from tests.clients.conformance.driver import TIMEOUT_S
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.ports import Ports
from tests.framework.releases import check_out
from tests.framework.users import password_hash


class Setup(NamedTuple):
    nodes: int = 1
    options: tuple[str, ...] = ()
    """Additional flags for `resplock serve`."""
    password: str | None = None
    """The password of the default user."""
    has_users_file: bool = False
    """Whether the nodes get their users from a file. See `write_users`. It needs `password`."""
    tls: bool = False
    """Whether each node also has a TLS port, with `certificates.shared()`."""
    is_secure: bool = False
    """Whether drivers use TLS and the password, without the scenario asking for them. See `secured`."""
    certificate_host: str | None = None
    """If set, the node's certificate is valid only for this host, and is signed by `Servers.ca_file`."""
    client_ca_file: Path | None = None
    """The CA of client certificates, if it is not the shared one."""
    last_token: int | None = None
    """The fencing token after which a single node starts."""
    release: str | None = None
    """The release to run instead of this checkout, as a negative control."""
    has_slow_disks: bool = False
    """Whether `Servers.disks` can delay each node's syncs. It needs Linux and a C compiler."""

    def secured(self) -> Setup:
        """Return this setup with a password and TLS for every driver, unless it has its own TLS."""
        if self.tls:
            return self
        return self._replace(
            options=(*self.options, "--tls-auth-clients=no"),
            password=self.password or "a-password",
            tls=True,
            is_secure=True,
        )


class Servers(NamedTuple):
    cluster: Cluster
    nodes: list[ClusterNode]
    """The nodes, starting with the initial leader."""
    unused_port: int
    """A port that rejects connections."""
    tls_ports: dict[int, int]
    """Each node's TLS port, by its plaintext port."""
    ca_file: Path | None
    password: str | None
    directory: Path
    is_secure: bool
    disks: dict[str, SlowDisk]
    """By node ID, if the setup has slow disks."""

    @property
    def tls_port(self) -> int:
        return self.tls_ports[self.nodes[0].port]


@contextmanager
def start(setup: Setup) -> Iterator[Servers]:
    with ExitStack() as cleanup:
        directory = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="conformance-")))
        ports = Ports()
        cleanup.callback(ports.release)
        unused_port = ports.take()
        cluster = Cluster(directory, setup.nodes, "--election-timeout-ms=1000", *setup.options)
        cleanup.callback(cluster.discard)
        ca_file, tls_ports = None, {node.port: ports.take() for node in cluster}
        if setup.nodes == 1:
            node = cluster["n1"]
            # It announces an unused port, so that a client cannot discover a way around the proxy.
            node.options = (*cluster.options, f"--peer-port={node.peer_port}")
            node.options += (f"--announce-port={unused_port}",)
            if setup.is_secure:
                node.options += (f"--announce-tls-port={unused_port}",)
            if setup.last_token:
                with mock.patch.object(
                    restore, "_fencing_token_floor", return_value=setup.last_token
                ):
                    restore.restore_into(node.data_dir, node.id, None)
        for node in cluster if setup.tls else ():
            node.options += (f"--tls-port={tls_ports[node.port]}", *certificates.shared().flags)
            if setup.client_ca_file:
                node.options += (f"--tls-ca-cert-file={setup.client_ca_file}",)
            if setup.certificate_host:
                authority = certificates.CertificateAuthority(directory / "ca")
                files, ca_file = authority.issue("node", setup.certificate_host), authority.file
                node.options += tuple(f"--{k.replace('_', '-')}={v}" for k, v in files.items())
        for node in cluster if setup.password else ():
            node.password = setup.password
            if setup.has_users_file:
                node.options += (f"--users-file={write_users(directory, 1, setup.password)}",)
            else:
                node.options += (f"--requirepass={setup.password}",)
        if setup.release:
            source = check_out(setup.release, directory, "resplock")
            for node in cluster:
                node.settings = {"PYTHONPATH": str(source)}
        disks = {node.id: _add_slow_disk(node) for node in cluster if setup.has_slow_disks}
        for node in cluster:
            node.spawn()
        for node in cluster:
            node.wait_until_ready(TIMEOUT_S)
        cluster.wait_until_healthy(TIMEOUT_S)
        cluster.wait_for_newest_level()
        leader = cluster.leader()
        if setup.release:
            assert f"resplock {setup.release} " in leader.start_line, leader.start_line
        nodes = sorted(cluster, key=lambda node: node is not leader)
        yield Servers(
            cluster,
            nodes,
            unused_port,
            tls_ports,
            ca_file,
            setup.password,
            directory,
            setup.is_secure,
            disks,
        )


def write_users(directory: Path, revision: int, default_password: str, *passwords: str) -> Path:
    """Replace the users file. The user `shipping` has the commands that docs/production.md gives it."""

    def hashes(*texts: str) -> str:
        return " ".join(map(password_hash, texts))

    lines = [f"revision {revision}", f"user default on {hashes(default_password)} ~* &* +@all"]
    if passwords:
        lines.append(f"user shipping on {hashes(*passwords)} ~lock-of-* &* +@all -@dangerous")
    draft = directory / "users.new"
    draft.write_text("\n".join(lines) + "\n")
    return draft.replace(directory / "users.acl")


def _add_slow_disk(node: ClusterNode) -> SlowDisk:
    disk = SlowDisk(node.directory / "sync-delay")
    node.through = disk.prefix
    return disk
