"""A local RedisRaft cluster, started from a redis-server binary and a module that the user provides."""

import time
from pathlib import Path
from typing import override

from bench.clients.client import Client
from bench.systems.cluster import (
    CONVERGENCE_DEADLINE_S,
    POLL_S,
    STATUS_TIMEOUT_S,
    Member,
    RaftCluster,
    Status,
)
from bench.systems.security import PASSWORD
from bench.systems.servers import BenchError, free_port, output_of

ELECTION_TIMEOUT_MS = 1000
"""RedisRaft's default."""


class RedisRaftNode(Member):
    """A redis-server with the RedisRaft module. It syncs its log before it replies."""

    mode = "redis"

    def __init__(self, parent: Path, number: int, server: Path, module: Path) -> None:
        super().__init__(parent)
        self.id = str(number)
        self.name = f"RedisRaft node {number}"
        self.port = free_port()
        self._server, self._module = server, module

    @override
    def command(self) -> list[str]:
        command = [
            *(str(self._server), "--port", str(self.port), "--bind", self.host),
            *("--dir", str(self.directory), "--loadmodule", str(self._module)),
            *("--raft.id", self.id, "--raft.addr", f"{self.host}:{self.port}"),
            *("--raft.log-fsync", "yes", "--raft.election-timeout", str(ELECTION_TIMEOUT_MS)),
        ]
        if self.security:
            command += ["--raft.tls-enabled", "yes", "--raft.cluster-password", PASSWORD]
            command += self.security.redis_flags(self.port)
        return command

    @override
    def version(self) -> str:
        redis = output_of([str(self._server), "--version"]).split()[2].removeprefix("v=")
        return f"RedisRaft on Redis {redis}"

    def info(self) -> dict[str, str]:
        """Return the fields of INFO raft, without their prefix. Empty if the node does not reply."""
        try:
            with Client(self.connect(STATUS_TIMEOUT_S)) as client:
                lines = client.call("INFO", "raft").decode().splitlines()
        except OSError, BenchError:
            return {}
        return dict(line.removeprefix("raft_").split(":", 1) for line in lines if ":" in line)

    @override
    def status(self) -> Status | None:
        info = self.info()
        if info.get("state") != "up":
            return None
        return Status(
            id=self.id,
            role=info["role"],
            term=int(info["current_term"]),
            leader_id=info["leader_id"],
            last_log_index=int(info["current_index"]),
            last_applied=int(info["last_applied_index"]),
        )

    @override
    def _is_ready(self) -> bool:
        return bool(self.info())  # PING is rejected until the cluster has formed


class RedisRaftCluster(RaftCluster[RedisRaftNode]):
    """A RedisRaft cluster with default settings."""

    def __init__(self, parent: Path, nodes: int, server: Path, module: Path) -> None:
        members = [RedisRaftNode(parent, number + 1, server, module) for number in range(nodes)]
        super().__init__("RedisRaft", members)

    @override
    def _bootstrap(self) -> None:
        first = self.nodes[0]
        for voters, node in enumerate(self.nodes, 1):
            action = ("INIT",) if node is first else ("JOIN", f"{first.host}:{first.port}")
            with Client(node.connect()) as client:
                client.call("RAFT.CLUSTER", *action)
            # A new node has no vote until it has caught up, and a quorum of fewer nodes would be faster.
            deadline = time.monotonic() + CONVERGENCE_DEADLINE_S
            while node.info().get("num_voting_nodes") != str(voters):
                if time.monotonic() > deadline:
                    raise BenchError(f"{node.name} did not become a voter: {node.info()}")
                time.sleep(POLL_S)
