"""Outages under load: snapshots, `kill -9`, restarts and pauses.

Afterward, each node's data is compared with the clients' replies, and with the other nodes.
"""

import random
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from threading import Thread

from tests.campaigns.drills.traces import Observations, anomalies, data_of
from tests.campaigns.drills.workload import LIBRARY, Workload
from tests.framework.cluster import Cluster, ClusterNode, paused
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed

_ITEM = " " * 1000
"""A filler item, which contains no token."""


RunLoad = Callable[[], None]
"""Lets the clients run for a while."""
Outage = Callable[[Cluster, ClusterNode, RunLoad], None]
"""A fault that is applied to one node."""


class Outages:
    """A cluster under outages, and the replies that its clients received."""

    def __init__(self, cluster: Cluster, rng: random.Random, lists: int) -> None:
        """lists: the number of 10 KB lists to create, which slow down snapshots."""
        self.cluster = cluster
        self.rng = rng
        self.observed = Observations()
        self._clients = 0
        with cluster.leader().wire() as wire:
            assert wire.call("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"traces"
            for number in range(lists):
                assert wire.call("RPUSH", f"bulk/{number}", *[_ITEM] * 10) == 10

    def run(self, outages: Iterable[Outage], answers: int) -> None:
        """Apply the outages to one node after another, under load.

        answers: the number of replies to wait for between steps.
        """
        with Workload(list(self.cluster), self.rng, self._clients) as works:
            for happens in outages:
                works.wait_for_replies(answers)
                node = self.rng.choice(list(self.cluster))
                happens(self.cluster, node, lambda: works.wait_for_replies(answers))
                self.cluster.wait_until_healthy()
            works.wait_for_replies(answers)
        for client in works.clients:
            self.observed.add(client.notes)
        self._clients += len(works.clients)

    def restart_all(self) -> None:
        """Restart every node from its disk."""
        for node in self.cluster:
            node.kill9()
        self.cluster.start()

    def check(self) -> None:
        """Compare each node's data with the clients' replies, and with the other nodes."""
        eventually(self._has_ended, "the expiry of all temporary tokens")
        self.cluster.wait_until_healthy()
        found = {node.id: anomalies(self.observed, data_of(node)) for node in self.cluster}
        assert not any(found.values()), found
        compared = run(*COMMAND, "compare", f"--port={self.cluster['n1'].port}")
        assert compared.status == 0, compared

    def _has_ended(self) -> bool:
        there = data_of(self.cluster.leader()).tokens
        return self.observed.ending.isdisjoint(there)


def snapshot_and_kill(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Restart a node from a new snapshot and the log after it."""
    assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
    run_load()
    node.kill9()
    run_load()
    node.start()


def kill_during_snapshot(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Kill a node while it takes a snapshot, so that it restarts from an earlier one."""

    def ask() -> None:
        with suppress(OSError, ConnectionClosed):
            node.call("RAFT.SNAPSHOT")

    asking = Thread(target=ask)
    asking.start()
    node.kill9()
    asking.join()
    run_load()
    node.start()


def kill_all(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Kill all nodes, so that only the data on disk survives."""
    for each in cluster:
        each.kill9()
    cluster.start_nodes(*cluster)


def stand_still(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Pause a node, which may be the leader, while the others continue."""
    with paused(node):
        run_load()


def stop(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Shut a node down gracefully."""
    assert node.terminate() == 0
    run_load()
    node.start()


def lead(cluster: Cluster, node: ClusterNode, run_load: RunLoad) -> None:
    """Transfer leadership if possible, and take a snapshot on the new leader."""
    node.call("RAFT.TRANSFER", node.id)
    assert isinstance(node.call("RAFT.SNAPSHOT"), dict)


OUTAGES: Sequence[Outage] = (
    snapshot_and_kill,
    snapshot_and_kill,
    kill_during_snapshot,
    kill_all,
    stand_still,
    stop,
    lead,
)
