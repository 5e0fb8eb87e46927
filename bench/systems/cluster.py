"""A local cluster for the benchmarks. Each node is a process with its own data directory."""

import signal
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self, override

from bench.clients.client import Client
from bench.systems.security import Security
from bench.systems.servers import CHECKOUT, BenchError, Build, Resplock, Server, free_port

STATUS_TIMEOUT_S = 2.0
CONVERGENCE_DEADLINE_S = 60.0
"""How long to wait for all nodes to agree on a leader and apply the same log."""
POLL_S = 0.01


class Status(NamedTuple):
    """The fields of a node's RAFT.STATUS that the benchmarks use."""

    id: str
    role: str
    term: int
    leader_id: str | None
    last_log_index: int
    last_applied: int


class Member(Server):
    """A server process that is a member of a Raft cluster of any kind."""

    id: str

    def status(self) -> Status | None:
        """Return the member's Raft status, or None if it does not reply."""
        raise NotImplementedError


class Node(Resplock, Member):
    """A resplock server that is a member of a `Cluster`."""

    def __init__(self, parent: Path, node_id: str, build: Build = CHECKOUT) -> None:
        super().__init__(parent, build)
        self.id = node_id
        self.name = f"resplock {node_id}"
        self.port = free_port()
        self.peer_port = free_port()

    @override
    def command(self) -> list[str]:
        return [*super().command(), "--node-id", self.id]

    @override
    def status(self) -> Status | None:
        try:
            with Client(self.connect(STATUS_TIMEOUT_S)) as client:
                return status_of(client.call_map("RAFT.STATUS"))
        except OSError, BenchError:
            return None


class RaftCluster[MemberT: Member]:
    """A context manager that starts the nodes, waits for a leader, and stops the nodes on exit."""

    def __init__(self, label: str, nodes: list[MemberT]) -> None:
        self.label = label
        self.name = f"{label}, {len(nodes)} nodes"
        self.nodes = nodes

    def secured(self, security: Security | None) -> Self:
        """Call `Server.secured` on every node, and return the cluster."""
        for node in self.nodes:
            node.secured(security)
        return self

    def __enter__(self) -> Self:
        try:
            for node in self.nodes:
                node.make_directory()
                node.spawn()
            for node in self.nodes:
                node.wait_until_ready()
            self._bootstrap()
            self.wait_until_healthy()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            node.stop(signal.SIGTERM)
        for node in self.nodes:
            node.remove_directory()

    def version(self) -> str:
        """Return the server version and the number of nodes, for the report header."""
        return f"{self.nodes[0].version()}, {len(self.nodes)} nodes"

    def processes(self) -> list[Server]:
        """Return the nodes, with the leader first."""
        leader = self.leader()
        return [leader, *(node for node in self.nodes if node is not leader)]

    def leader(self) -> MemberT:
        """Wait until all nodes agree on a leader, and return it."""
        return self._wait(agreed_leader, "the nodes do not agree on a leader")

    def wait_until_healthy(self) -> MemberT:
        """Wait until every node has applied the leader's whole log, and return the leader.

        No client may write in the meantime.
        """
        return self._wait(converged_leader, "the nodes' logs have not converged")

    def terms(self) -> dict[str, int]:
        """Return the term of each node that replies, by node ID."""
        return {status.id: status.term for status in self._statuses() if status is not None}

    def _bootstrap(self) -> None:
        """Form the cluster, if the running nodes do not form it by themselves."""

    def _statuses(self) -> list[Status | None]:
        return [node.status() for node in self.nodes]

    def _wait(self, leader_in: Callable[[list[Status | None]], str | None], why: str) -> MemberT:
        deadline = time.monotonic() + CONVERGENCE_DEADLINE_S
        while True:
            statuses = self._statuses()
            leader_id = leader_in(statuses)
            if leader_id is not None:
                return self.nodes[[status and status.id for status in statuses].index(leader_id)]
            if time.monotonic() > deadline:
                raise BenchError(f"{why} after {CONVERGENCE_DEADLINE_S:.0f} s: {statuses}")
            time.sleep(POLL_S)


class Cluster(RaftCluster[Node]):
    """A resplock cluster."""

    def __init__(
        self,
        parent: Path,
        nodes: int,
        *options: str,
        kind: Callable[[Path, str], Node] = Node,
    ) -> None:
        """`options` are additional `resplock serve` flags for every node; `kind` is the node factory."""
        super().__init__("resplock", [kind(parent, f"n{number + 1}") for number in range(nodes)])
        members = ",".join(
            f"{node.id}={node.host}:{node.port}@{node.peer_port}" for node in self.nodes
        )
        for node in self.nodes:
            node.options = ["--cluster", members, *options]


def resplock_of(parent: Path, nodes: int, build: Build = CHECKOUT) -> Resplock | Cluster:
    """Return a single server or a cluster with default settings, not yet started."""
    if nodes == 1:
        return Resplock(parent, build)
    return Cluster(parent, nodes, kind=partial(Node, build=build))


def status_of(reply: dict[str, Any]) -> Status:
    """Convert a RAFT.STATUS reply to a `Status`."""
    leader_id = reply["leader_id"]
    return Status(
        id=reply["id"].decode(),
        role=reply["role"].decode(),
        term=reply["term"],
        leader_id=None if leader_id is None else leader_id.decode(),
        last_log_index=reply["last_log_index"],
        last_applied=reply["last_applied"],
    )


def agreed_leader(statuses: list[Status | None]) -> str | None:
    """Return the leader's ID if all nodes replied and agree on the leader and term, otherwise None."""
    found = [status for status in statuses if status is not None]
    if len(found) < len(statuses):
        return None
    if len({(status.term, status.leader_id) for status in found}) > 1:
        return None
    return next((status.id for status in found if status.role == "leader"), None)


def converged_leader(statuses: list[Status | None]) -> str | None:
    """Return the agreed leader's ID if all nodes have applied equally long logs in full, else None."""
    ends = {index for status in statuses if status for index in status[-2:]}
    return agreed_leader(statuses) if len(ends) == 1 else None
