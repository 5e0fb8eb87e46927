"""The system under test: a cluster of three resplock nodes."""

from __future__ import annotations

import random
from pathlib import Path

from tests.e2e.cluster import Cluster, ClusterNode
from tests.e2e.cluster_load import ClusterLoad, holds_at
from tests.e2e.history import State
from tests.e2e.network import Network
from tests.e2e.waiting import eventually
from tests.safety.rounds import NODE_IDS, RECOVERY_DEADLINE_S

SNAPSHOT_ENTRIES = 3_000
"""Low, so that nodes restart from snapshots, and that a lagging follower needs the leader's."""
_WITHOUT_FORK_SERVER = ("env",)
"""A command prefix. Ctrl-C would kill the fork server, after which its processes cannot be waited for."""


class ResplockNodes:
    """Implements `rounds.System`."""

    def __init__(self, directory: Path, network: Network | None) -> None:
        options = [f"--snapshot-entries={SNAPSHOT_ENTRIES}"]
        if network:
            options.append("--no-protected-mode")  # the clients are not in the nodes' namespaces
        self._cluster = Cluster(
            directory,
            len(NODE_IDS),
            *options,
            hosts=network.hosts if network else None,
            through=network.through if network else dict.fromkeys(NODE_IDS, _WITHOUT_FORK_SERVER),
        )
        self.nodes = list(self._cluster)

    def start(self) -> str:
        self.restart(self.nodes)
        self.wait_until_healthy()
        self._cluster.wait_for_newest_level()
        status = eventually(self.nodes[0].status, "a status", deadline_s=RECOVERY_DEADLINE_S)
        return f"{status['version']} ({status['build']})"

    def restart(self, nodes: list[ClusterNode]) -> None:
        self._cluster.start_nodes(*nodes)

    def wait_until_healthy(self) -> None:
        for node in self.nodes:
            assert node.running, f"{node.id} exited unexpectedly; see {node.log_file}"
        self._cluster.wait_until_healthy(RECOVERY_DEADLINE_S)

    def leader(self) -> ClusterNode:
        return self._cluster.leader(RECOVERY_DEADLINE_S)

    def start_clients(self, rng: random.Random) -> ClusterLoad:
        return ClusterLoad(lambda: self.nodes, rng)

    def final_state(self) -> State:
        def read() -> list[State]:
            try:
                return [holds_at(self.leader())]
            except (OSError, ValueError):  # a timeout, or an error reply during an election
                return []

        return eventually(read, "a reply to LOCK.LIST", deadline_s=RECOVERY_DEADLINE_S)[0]

    def check_logs(self) -> None:
        for node in self.nodes:
            assert "Traceback" not in node.log(), f"{node.log_file} contains a traceback"

    def discard(self) -> None:
        self._cluster.discard()
