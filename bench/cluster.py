"""A local cluster for the benchmarks. Each node is a process with its own data directory."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Any, NamedTuple, Self

from bench.client import Client
from bench.servers import BenchError, Resplock, Server, free_port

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


class Node(Resplock):
    """A server process that is a member of a `Cluster`."""

    def __init__(self, parent: Path, node_id: str) -> None:
        super().__init__(parent)
        self.id = node_id
        self.name = f"resplock {node_id}"
        self.port = free_port()
        self.peer_port = free_port()
        self.options: list[str] = []
        """Additional flags for `resplock serve`."""

    def command(self) -> list[str]:
        return [*super().command(), "--node-id", self.id, *self.options]

    def status(self) -> Status | None:
        """Return the node's RAFT.STATUS, or None if the node does not reply."""
        try:
            with Client(self.connect(STATUS_TIMEOUT_S)) as client:
                return status_of(client.call_map("RAFT.STATUS"))
        except (OSError, BenchError):
            return None


class Cluster:
    """A context manager that starts the nodes, waits for a leader, and stops the nodes on exit."""

    mode = label = "resplock"

    def __init__(
        self,
        parent: Path,
        nodes: int,
        *options: str,
        kind: Callable[[Path, str], Node] = Node,
    ) -> None:
        """`options` are additional `resplock serve` flags for every node; `kind` is the node factory."""
        self.name = f"resplock, {nodes} nodes"
        self.nodes = [kind(parent, f"n{number + 1}") for number in range(nodes)]
        members = ",".join(
            f"{node.id}={node.host}:{node.port}@{node.peer_port}" for node in self.nodes
        )
        for node in self.nodes:
            node.options = ["--cluster", members, *options]

    def __enter__(self) -> Self:
        try:
            for node in self.nodes:
                node.make_directory()
                node.spawn()
            for node in self.nodes:
                node.wait_until_ready()
            self.wait_until_healthy()
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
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

    def leader(self) -> Node:
        """Wait until all nodes agree on a leader, and return it."""
        return self._wait(agreed_leader, "the nodes do not agree on a leader")

    def wait_until_healthy(self) -> Node:
        """Wait until every node has applied the leader's whole log, and return the leader.

        No client may write in the meantime.
        """
        return self._wait(converged_leader, "the nodes' logs have not converged")

    def terms(self) -> dict[str, int]:
        """Return the term of each node that replies, by node ID."""
        return {status.id: status.term for status in self._statuses() if status is not None}

    def _statuses(self) -> list[Status | None]:
        return [node.status() for node in self.nodes]

    def _wait(self, leader_in: Callable[[list[Status | None]], str | None], why: str) -> Node:
        deadline = time.monotonic() + CONVERGENCE_DEADLINE_S
        while True:
            statuses = self._statuses()
            leader_id = leader_in(statuses)
            if leader_id is not None:
                return next(node for node in self.nodes if node.id == leader_id)
            if time.monotonic() > deadline:
                raise BenchError(f"{why} after {CONVERGENCE_DEADLINE_S:.0f} s: {statuses}")
            time.sleep(POLL_S)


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
