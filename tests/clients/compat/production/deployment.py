"""The checklist's cluster, with a network namespace for each node, and the routes from clients to it."""

import os
import shutil
from collections.abc import Iterable
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from bench.systems.process import Process
from resplock.config import Settings
from tests.clients.compat.production import documented
from tests.clients.compat.servers import Address
from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.network import Network
from tests.framework.ports import Ports
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, Wire, by_field

ROUTES = {
    "direct": "standalone",
    "sentinel": "sentinel",
    "cluster": "cluster",
    "haproxy": "standalone",
}
"""The client type for each route. A direct client knows only n1."""
_START_DEADLINE_S = 60.0


class Deployment:
    """Three running nodes, and one route to them. `cleanup` stops everything."""

    def __init__(
        self, directory: Path, route: str, libraries: Iterable[str], python: str, cleanup: ExitStack
    ) -> None:
        """python: the interpreter that runs the servers."""
        self.directory = directory
        self.route = route
        self.database = 0 if route == "cluster" else 3
        self.network = Network(["n1", "n2", "n3"])
        cleanup.callback(self.network.down)
        self.network.up()
        self.certificates = certificates.make(directory, "127.0.0.1", *self.network.hosts.values())
        (directory / "users.acl").write_text(documented.users_file(libraries))
        self.cluster = self._configure(python)
        cleanup.callback(self.cluster.discard)
        self.start_nodes(*self.network.ids)
        self.wait_until_serving()
        # Clients try their addresses in order, so the faults hit the first one.
        self.addresses: tuple[Address, ...] = tuple((node.host, node.port) for node in self.cluster)
        if route == "haproxy":
            self.addresses = (self._start_haproxy(cleanup),)

    def _configure(self, python: str) -> Cluster:
        config = self.directory / "resplock.toml"
        config.write_text(documented.server_settings(self.directory))
        with_python = ("sh", "-c", 'shift; exec "$0" "$@"', python)
        cluster = Cluster(
            self.directory,
            3,
            f"--config={config}",
            # These two undo the harness's own flags.
            "--port=0",
            f"--election-timeout-ms={Settings().election_timeout_ms}",
            hosts=self.network.hosts,
            through={id: (*inside, *with_python) for id, inside in self.network.through.items()},
        )
        for node in cluster:
            node.options += (f"--tls-port={node.port}",)
            node.user, node.password = documented.ADMINISTRATOR, documented.PASSWORD
            node.tls = self.certificates.context(with_certificate=False)
        return cluster

    def _start_haproxy(self, cleanup: ExitStack) -> Address:
        program = shutil.which("haproxy", path=f"{os.environ['PATH']}:/usr/sbin")
        assert program, "HAProxy is missing: install the package haproxy"
        ports = Ports()
        cleanup.callback(ports.release)
        port = ports.take()
        config = self.directory / "haproxy.cfg"
        nodes = {node.id: f"{node.host}:{node.port}" for node in self.cluster}
        config.write_text(documented.haproxy_settings(port, nodes))
        haproxy = Process()
        haproxy.name, haproxy.log_file = "HAProxy", self.directory / "haproxy.log"
        cleanup.callback(haproxy.discard)
        haproxy.launch([program, "-db", "-f", str(config)], self.directory)

        def forwards() -> bool:
            try:
                Wire(port, tls=self.cluster["n1"].tls).close()
            except OSError, ConnectionClosed:
                return False
            return True

        haproxy.wait_until(forwards)
        return "127.0.0.1", port

    def start_nodes(self, *ids: str) -> None:
        """Start these nodes, and wait until they listen."""
        for id in ids:
            self.cluster[id].spawn()
        for id in ids:
            self.cluster[id].wait_for_start_line(_START_DEADLINE_S)

    def wait_until_serving(self) -> None:
        """Wait until every node serves clients."""

        def is_serving(node: ClusterNode) -> bool:
            try:
                with node.wire(password="") as wire:
                    wire.call("AUTH", node.user, node.password)  # fails until the users are loaded
                    return wire.call("EXISTS", "any") == 0
            except OSError, ConnectionClosed:
                return False

        for node in self.cluster:
            eventually(partial(is_serving, node), f"{node.id} serves", deadline_s=_START_DEADLINE_S)

    def has_key(self, key: str) -> bool:
        """Return whether the key exists in the clients' database."""

        def count() -> list[int]:
            with self.cluster.leader().wire() as wire:
                assert wire.call("SELECT", self.database) == "OK"
                reply = wire.call("EXISTS", key)
            return [reply] if isinstance(reply, int) else []  # an election causes errors

        return eventually(count, f"a reply to EXISTS {key}") == [1]

    def denials(self, user: str) -> set[str]:
        """Return the commands, keys and channels that the nodes have denied a user since they started."""
        entries = [by_field(each) for node in self.cluster for each in node.call("ACL", "LOG", 128)]
        return {each["object"].decode() for each in entries if each["username"] == user.encode()}
