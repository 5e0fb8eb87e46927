"""The graceful shutdown of a cluster node leaves no command in doubt."""

from contextlib import suppress
from threading import Thread

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, Wire

CLIENTS = 8


class Counter(Thread):
    """Sends INCR in a loop and counts the replies, until the connection closes."""

    def __init__(self, wire: Wire, key: str) -> None:
        super().__init__(daemon=True)
        self.key = key
        self.answered = 0
        self._wire = wire

    def run(self) -> None:
        with self._wire, suppress(ConnectionClosed, OSError):
            while True:
                assert self._wire.call("INCR", self.key) == self.answered + 1
                self.answered += 1


def stop_under_load(cluster: Cluster, node: ClusterNode, begin: int) -> None:
    """Stop the node, and check that every executed INCR got its reply."""
    counters = [Counter(node.wire(), f"count/{begin + number}") for number in range(CLIENTS)]
    for counter in counters:
        counter.start()
    eventually(lambda: all(counter.answered > 20 for counter in counters), "the clients count")
    assert node.terminate() == 0
    for counter in counters:
        counter.join(20)
    other = next(each for each in cluster if each.running)
    counted = {counter.key: int(other.call("GET", counter.key)) for counter in counters}
    assert counted == {counter.key: counter.answered for counter in counters}
    node.start()
    cluster.wait_until_healthy()


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_stopping_node_replies_to_every_executed_command(cluster: Cluster, role: str) -> None:
    for number in range(4):
        leader = cluster.leader()
        node = leader if role == "leader" else cluster.followers()[0]
        stop_under_load(cluster, node, number * CLIENTS)
        with leader.wire() as wire:
            wire.call("FLUSHALL")
