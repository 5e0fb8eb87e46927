"""The cluster survives an internal error while applying a command, on some nodes or on all.

The error is injected by a wrapper that replaces a handler before it runs the server.
"""

import re
import sys
from threading import Thread
from typing import Any

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.poison import POISONED_SERVER, expect_poison_tracebacks
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.waiting import DEADLINE_S, eventually
from tests.framework.wire import ErrorReply, by_field

THROUGH = (sys.executable, "-c", POISONED_SERVER)
SKIPPED = (
    "ERR the command had no effect: it caused an internal error on every node, so it was skipped"
)


def error_of(node: ServerProcess, *words: object) -> str:
    answer = node.call(*words)
    assert isinstance(answer, ErrorReply)
    return str(answer)


def is_consistent(cluster: Cluster) -> bool:
    ended = run(*COMMAND, "compare", f"--port={cluster['n1'].port}")
    return (ended.status, ended.errors) == (0, "")


def append_around_poison(node: ClusterNode) -> list[Any] | None:
    """Pipeline a poison command between two others. Return the replies, or None if leadership moved.

    A stuck leader transfers leadership unless the others report the same error within two ticks.
    """
    replies = [node.call("SET", "a", node.id)]
    if replies == ["OK"]:
        with node.wire() as wire:
            replies = wire.pipeline(("APPEND", "a", "+"), ("APPEND", "poison", "x"), ("GET", "a"))
    codes = {reply.code for reply in replies if isinstance(reply, ErrorReply)}
    return None if codes & {"INDOUBT", "CLUSTERDOWN"} else replies


def test_command_that_fails_on_all_nodes_is_skipped(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, through=dict.fromkeys(("n1", "n2", "n3"), THROUGH)).start()
    cluster.wait_for_newest_level()
    with expect_poison_tracebacks(*cluster):
        for node in cluster:
            answers = eventually(lambda node=node: append_around_poison(node), "definite replies")
            assert [answers[0], str(answers[1]), answers[2]] == [
                3,
                SKIPPED,
                f"{node.id}+".encode(),
            ]
        assert node.call_when_available("EXISTS", "poison") == 0
        for node in cluster:
            node.kill9()
        cluster.start()
        assert node.call_when_available("GET", "a") == b"n3+"
        assert node.call("EXISTS", "poison") == 0
        assert is_consistent(cluster)


def test_only_stuck_node_steps_down_and_resyncs(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, through={"n1": THROUGH}).start()
    cluster.wait_for_newest_level()
    cluster.move_leadership("n1")
    with expect_poison_tracebacks(cluster["n1"]):
        assert cluster["n2"].call("APPEND", "poison", "x") in (1, "INDOUBT")
        assert cluster["n2"].call("GET", "poison") == b"x"
        assert cluster.leader() is not cluster["n1"]
        cluster["n1"].wait_for_log("resynced the state from the leader's snapshot")
        cluster.wait_until_healthy()
        assert is_consistent(cluster)


@pytest.mark.slow
def test_node_that_is_stuck_repeatedly_compacts_its_log(make_cluster: MakeCluster) -> None:
    """It resyncs each time, and so never applies enough to take a snapshot of its own."""
    cluster = make_cluster(3, through={"n1": THROUGH}).start()
    cluster.wait_for_newest_level()
    cluster.move_leadership("n2")
    stuck = cluster["n1"]
    with expect_poison_tracebacks(stuck):
        for count in (1, 2):
            cluster["n2"].call_when_available("APPEND", "poison", "x")
            eventually(lambda count=count: stuck.log().count("resynced the state") >= count)
        assert stuck.terminate() == 0
        cluster.start()
        *_, first_index = re.findall(r"log opened.* first_index=(\d+)", stuck.log())
        assert int(first_index) > 1
        assert is_consistent(cluster)


@pytest.mark.slow
def test_skip_needs_operator_while_node_is_down(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(3, through=dict.fromkeys(("n1", "n2", "n3"), THROUGH)).start()
    cluster.wait_for_newest_level()
    cluster["n3"].kill9()
    leader = cluster.leader()
    client = Thread(target=leader.call, args=("APPEND", "poison", "x"))
    client.start()
    with expect_poison_tracebacks(cluster["n1"], cluster["n2"]):
        advice = eventually(lambda: advice_of(cluster), "the advice of a leader that stands still")
        assert "there is no connection to n3, which may have applied it" in advice
        index = int(advice.rpartition(" ")[2])
        assert cluster["n1"].call("RAFT.SKIP", index) == "OK"
        assert cluster["n1"].call("SET", "a", "b") == "OK"
        client.join(DEADLINE_S)
        cluster.start()
        assert cluster["n3"].call("GET", "a") == b"b"
        assert is_consistent(cluster)


def advice_of(cluster: Cluster) -> str:
    for node in cluster:
        status = node.status()
        if status and (status["state"], status["role"]) == ("stuck", "leader"):
            advice = str(status["advice"])
            if "RAFT.SKIP" in advice:
                return advice
    return ""


def test_command_applied_before_restart_needs_operator_to_skip(make_server: MakeServer) -> None:
    """An upgrade introduced the bug. The operator can log in, although the ACL entry is not applied yet."""
    node = make_server().start()
    assert node.call("APPEND", "poison", "x") == 1
    assert node.call("ACL", "SETUSER", "admin", "on", ">secret", "~*", "+@all") == "OK"
    assert node.call("ACL", "SETUSER", "default", "off") == "OK"
    node.kill9()
    node.through = THROUGH
    with expect_poison_tracebacks(node):
        node.start()

        def ask(*words: object) -> object:
            with node.wire() as wire:
                assert wire.call("AUTH", "admin", "secret") == "OK"
                return wire.call(*words)

        advice = eventually(lambda: advice_in(ask("RAFT.HEALTH")), "advice")
        assert "it may have been applied before a restart" in advice
        assert ask("RAFT.SKIP", int(advice.rpartition(" ")[2])) == "OK"
        eventually(lambda: ask("EXISTS", "poison") == 0, "a table without the key")
        node.restart()
        assert eventually(lambda: ask("SET", "a", "b") == "OK", "a write")


def test_command_applied_in_first_turn_needs_operator_to_skip(make_server: MakeServer) -> None:
    """A stuck node restarts on a release that applies its log, and is later rolled back."""
    node = make_server().start()
    assert node.call("SET", "a", "b") == "OK"
    index = by_field(node.call("RAFT.STATUS"))["last_applied"]
    node.kill9()
    (node.data_dir / "unapplied").write_text(f"{index}\n")  # as if it had failed at that entry
    node.start()
    assert node.call("APPEND", "poison", "x") == 1
    node.kill9()
    node.through = THROUGH
    with expect_poison_tracebacks(node):
        node.start()
        advice = eventually(lambda: advice_in(node.call("RAFT.HEALTH")), "advice")
        assert "it may have been applied before a restart" in advice


def advice_in(health: object) -> str:
    advice = by_field(health).get("advice", b"") if not isinstance(health, ErrorReply) else b""
    return advice.decode() if b"RAFT.SKIP" in advice else ""


def test_single_node_skips_failing_command(make_server: MakeServer) -> None:
    node = make_server(through=THROUGH).start()
    with expect_poison_tracebacks(node):
        assert node.call("SET", "a", "b") == "OK"
        assert error_of(node, "APPEND", "poison", "x") == SKIPPED
        node.restart()
        assert node.call("GET", "a") == b"b"
        assert error_of(node, "APPEND", "poison", "x") == SKIPPED
        assert node.call("GET", "a") == b"b"


def test_node_that_snapshotted_skipped_command_resyncs(make_cluster: MakeCluster) -> None:
    """n3 has the command in its snapshot, and is down when the operator skips it."""
    cluster = make_cluster(3).start()
    cluster.wait_for_newest_level()
    n1, n2, n3 = cluster
    assert n1.call("APPEND", "poison", "x") == 1
    cluster.wait_until_healthy()
    assert not isinstance(n3.call("RAFT.SNAPSHOT"), ErrorReply)
    for node in (n3, n1, n2):
        node.kill9()
    with expect_poison_tracebacks(n1, n2):
        for node in (n1, n2):
            node.through = THROUGH
            node.start()
        advice = eventually(lambda: advice_of(cluster), "the advice of a stuck leader")
        assert n1.call("RAFT.SKIP", int(advice.rpartition(" ")[2])) == "OK"
        eventually(lambda: n1.call("SET", "poison", "first", "NX") == "OK", "a grant")
        n3.start()
        n3.wait_for_log("resynced the state from the leader's snapshot")
        assert "it has applied the skipped command" in n3.log()
        for _ in range(2):
            cluster.wait_until_healthy()
            cluster.move_leadership("n3")
            assert n3.call_when_available("GET", "poison") == b"first"
            assert is_consistent(cluster)
            n3.restart()
