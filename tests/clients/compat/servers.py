"""The servers under test: one node, three nodes, and Redis as the reference."""

import shutil
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Protocol

import redis

from tests.framework import certificates
from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess
from tests.framework.redis_process import RedisProcess
from tests.framework.waiting import eventually

ONE_NODE, THREE_NODES, REDIS = "one node", "three nodes", "redis-server"
THREE_NODES_TLS = "three nodes, TLS"

Address = tuple[str, int]


class Server(Protocol):
    """A server that runs until `stop`."""

    @property
    def address(self) -> Address:
        """The address for a client that knows only one node."""

    @property
    def addresses(self) -> tuple[Address, ...]:
        """The addresses of all nodes."""

    def do(self, what: str) -> None:
        """Execute a program's request: `kill leader`, `restore`, `pause entry` or `resume entry`.

        A single node restarts immediately. The *entry* is the cluster's node at `address`.
        """

    def restore(self) -> None:
        """Undo all faults."""

    def stop(self) -> None:
        """Stop the server."""


class OneNode:
    """A single resplock node. The service is unavailable while the node restarts."""

    def __init__(self, directory: Path) -> None:
        self._process = ServerProcess(directory).start()

    @property
    def address(self) -> Address:
        return self._process.host, self._process.port

    @property
    def addresses(self) -> tuple[Address, ...]:
        return (self.address,)

    def do(self, what: str) -> None:
        match what:
            case "kill leader":
                self._process.restart()
            case "restore":
                self.restore()
            case _:
                raise ValueError(what)

    def restore(self) -> None:
        if not self._process.running:
            self._process.discard()
            self._process.start()

    def stop(self) -> None:
        self._process.discard()


class ThreeNodes:
    """A three-node cluster. A client with one address connects to a follower, which forwards to the
    leader."""

    def __init__(self, directory: Path) -> None:
        self._cluster = Cluster(directory)
        self._prepare(self._cluster)
        try:
            self._cluster.start()
        except BaseException:
            self._cluster.discard()
            raise
        self._entry, *self._others = self._cluster

    def _prepare(self, cluster: Cluster) -> None:
        """A hook for adding flags to the nodes."""

    def _address(self, node: ClusterNode) -> Address:
        return node.host, node.port

    @property
    def address(self) -> Address:
        return self._address(self._entry)

    @property
    def addresses(self) -> tuple[Address, ...]:
        return tuple(map(self._address, self._cluster))

    def do(self, what: str) -> None:
        match what:
            case "kill leader":
                self._cluster.restore()  # a failed case may not have requested this
                self._spared_leader().kill9()
            case "pause entry":
                self._entry.pause()
            case "resume entry":
                self._entry.resume()
            case "restore":
                self.restore()
            case _:
                raise ValueError(what)

    def restore(self) -> None:
        self._cluster.restore()
        self._spared_leader()

    def stop(self) -> None:
        self._cluster.discard()

    def _spared_leader(self) -> ClusterNode:
        """Make the node with the single known address a follower, and return the leader."""
        if (leader := self._cluster.leader()) is not self._entry:
            return leader
        self._entry.call("RAFT.TRANSFER", self._others[0].id)
        eventually(lambda: self._cluster.leader() is not self._entry, "another node leads")
        return self._cluster.leader()


class ThreeNodesTls(ThreeNodes):
    """A cluster that uses TLS between nodes and for clients, and requires client certificates."""

    def __init__(self, directory: Path) -> None:
        self._ports = Ports()
        self._tls_ports: dict[str, int] = {}
        super().__init__(directory)

    def _prepare(self, cluster: Cluster) -> None:
        for node in cluster:
            port = self._tls_ports[node.id] = self._ports.take()
            node.options += (
                f"--tls-port={port}",
                "--tls-cluster=yes",
                *certificates.shared().flags,
            )

    def _address(self, node: ClusterNode) -> Address:
        return node.host, self._tls_ports[node.id]

    def stop(self) -> None:
        super().stop()
        self._ports.release()


class Redis:
    """A redis-server without persistence."""

    def __init__(self, _: Path) -> None:
        self._ports = Ports()
        port = self._ports.take()
        self.address: Address = ("127.0.0.1", port)
        self.addresses: tuple[Address, ...] = (self.address,)
        self._process = RedisProcess("notify-keyspace-events KEA", port=port)

    def do(self, what: str) -> None:
        raise ValueError(what)

    def restore(self) -> None:
        """Do nothing, because Redis gets no faults."""

    def stop(self) -> None:
        self._process.stop()
        self._ports.release()


_KINDS: dict[str, Callable[[Path], Server]] = {
    ONE_NODE: OneNode,
    THREE_NODES: ThreeNodes,
    THREE_NODES_TLS: ThreeNodesTls,
    REDIS: Redis,
}


class Servers:
    """The servers of a run, each started on first use."""

    def __init__(self) -> None:
        self._directory = Path(tempfile.mkdtemp(prefix="resplock-compat-"))
        self.has_failed = False
        """Whether the run has failed, so that the servers' logs and data must be kept."""
        self._running: dict[str, Server] = {}

    def __enter__(self) -> Servers:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        for server in self._running.values():
            server.stop()
        if self.has_failed or error_type is not None:
            sys.stdout.write(f"The servers' logs are in {self._directory}\n")
        else:
            shutil.rmtree(self._directory)

    def get(self, kind: str) -> Server:
        """Return a healthy server of this kind, without keys or scripts."""
        if kind not in self._running:
            path = self._directory / kind.replace(" ", "-")
            self._running[kind] = _KINDS[kind](path)
        server = self._running[kind]
        server.restore()
        more = certificates.shared().redis_py if kind == THREE_NODES_TLS else {}
        with redis.Redis(*server.address, **more) as client:
            client.flushall()
            client.script_flush()
        if kind != REDIS:  # a killed node then replays only this suite's commands
            for address in server.addresses:
                with redis.Redis(*address, **more) as client:
                    client.execute_command("RAFT.SNAPSHOT")
        return server
