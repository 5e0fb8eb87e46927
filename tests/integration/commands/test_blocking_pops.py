"""Blocking pops on a real cluster: FIFO order across nodes, and no lost items when a waiter disappears."""

import itertools
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, Wire

type Wait = Callable[..., Wire]


def blocked(node: ClusterNode) -> int:
    """How many of a node's clients are blocked."""
    lines = node.call("INFO", "clients").decode().split()
    return int(next(line for line in lines if line.startswith("blocked_clients:")).split(":")[1])


@pytest.fixture
def wait() -> Iterator[Wait]:
    """Return a function that opens a connection and blocks it on a key (with BLPOP by default)."""
    with ExitStack() as opened:

        def begin(node: ClusterNode, key: str, *command: str | int) -> Wire:
            wire = opened.enter_context(node.wire())
            before = blocked(node)
            wire.send(*(command or ("BLPOP", key, 0)))
            eventually(lambda: blocked(node) == before + 1)
            node.call("SET", "behind it", "in the log")
            return wire

        yield begin


def test_blpop_waiters_on_all_nodes_share_one_fifo_queue(cluster: Cluster, wait: Wait) -> None:
    nodes = list(itertools.islice(itertools.cycle(cluster), 7))
    waiting = [wait(node, "queue") for node in nodes]
    assert cluster.leader().call("RPUSH", "queue", *range(5)) == 5
    assert [wire.receive() for wire in waiting[:5]] == [
        [b"queue", b"%d" % number] for number in range(5)
    ]
    waiting[5].close()
    eventually(lambda: blocked(nodes[5]) == (nodes[5] is nodes[6]))
    assert cluster.followers()[0].call("RPUSH", "queue", "last") == 1
    assert waiting[6].receive() == [b"queue", b"last"]
    assert cluster.leader().call("EXISTS", "queue") == 0


def test_list_and_sorted_set_of_same_key_have_separate_queues(cluster: Cluster, wait: Wait) -> None:
    leader, (one, other) = cluster.leader(), cluster.followers()
    several = wait(one, "due", "BZMPOP", 0, 1, "due", "MIN", "COUNT", 2)
    of_a_list = wait(leader, "due", "BLMPOP", 0, 1, "due", "LEFT", "COUNT", 9)
    gone, last = [wait(node, "due", "BZPOPMAX", "due", 0) for node in (other, one)]
    gone.close()
    assert leader.call("ZADD", "due", 1, "a", 2, "b", 3, "c") == 3
    assert several.receive() == [b"due", [[b"a", b"1"], [b"b", b"2"]]]
    assert last.receive() == [b"due", b"c", b"3"]
    assert leader.call("RPUSH", "due", "x", "y") == 2
    assert of_a_list.receive() == [b"due", [b"x", b"y"]]


def test_item_for_waiter_on_killed_node_goes_to_next_waiter(cluster: Cluster, wait: Wait) -> None:
    lost, leader = cluster.followers()[0], cluster.leader()
    first, second = wait(lost, "jobs"), wait(leader, "jobs")
    lost.kill9()
    assert leader.call("RPUSH", "jobs", "a") == 1
    assert second.receive() == [b"jobs", b"a"]
    with pytest.raises(ConnectionClosed):
        first.receive()


def test_waiters_keep_queue_position_when_leader_is_killed(cluster: Cluster, wait: Wait) -> None:
    follower, former = cluster.followers()[0], cluster.leader()
    waiting = [wait(follower, "places") for _ in range(2)]
    former.kill9()
    assert cluster.leader().call("RPUSH", "places", 1, 2) == 2
    assert [wire.receive() for wire in waiting] == [[b"places", b"1"], [b"places", b"2"]]


def test_graceful_stop_loses_no_popped_item(cluster: Cluster) -> None:
    """Items that the stopping node cannot deliver are pushed back to the list."""
    stopped, leader = cluster.followers()[0], cluster.leader()
    got: list[bytes] = []
    pushed = [b"%d" % number for number in range(400)]

    def work() -> None:
        with suppress(ConnectionClosed), stopped.wire() as wire:
            while isinstance(reply := wire.call("BLPOP", "stopped", 0), list):
                got.append(reply[1])

    workers = [threading.Thread(target=work, daemon=True) for _ in range(20)]
    for worker in workers:
        worker.start()
    eventually(lambda: blocked(stopped) == len(workers))
    with leader.wire() as wire:
        for number, item in enumerate(pushed):
            wire.call("RPUSH", "stopped", item)
            if number == len(pushed) // 2:
                stopping = threading.Thread(target=stopped.terminate)
                stopping.start()
        stopping.join()
        for worker in workers:
            worker.join()
        left = wire.call("LRANGE", "stopped", 0, -1)
    assert len(left) < len(pushed)
    assert sorted(got + left) == sorted(pushed)
