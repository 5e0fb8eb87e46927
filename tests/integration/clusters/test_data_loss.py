"""A majority of the nodes loses acknowledged entries: no token repeats, and the advised commands work."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.corruption import write_ahead_log
from tests.framework.fixtures import MakeCluster
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, by_field
from tests.framework.write_ahead_log import truncate_half

NO_LEADER = "no leader can be elected"


def acquire(node: ClusterNode, name: str) -> int:
    return int(by_field(node.call("LOCK.ACQUIRE", name, "me", "TTL", 0))["version"])


def grant(cluster: Cluster, prefix: str) -> int:
    """Take some locks, wait until every node has them, and return the highest token."""
    leader = cluster.leader()
    token = max(acquire(leader, f"{prefix}/{number}") for number in range(20))
    cluster.wait_until_healthy()
    return token


def health(node: ClusterNode, field: str) -> str:
    return str((node.try_map("RAFT.HEALTH") or {}).get(field, ""))


def wait_for_message(node: ClusterNode, text: str) -> None:
    eventually(lambda: text in health(node, "message"), f"{node.id} reports {text!r}")


def status_at(node: ClusterNode) -> str:
    shown = run(*COMMAND, "status", "--port", str(node.port))
    assert shown.status == 1, shown
    return shown.output


def follow_advice(cluster: Cluster, node: ClusterNode) -> None:
    """Run the command that the node advises, start it as a new cluster, and add the other nodes."""
    advised = eventually(
        lambda: re.search(r"`resplock (restore /[^`]+)`", health(node, "advice")),
        f"{node.id} advises a restore",
    )
    others = [each for each in cluster if each is not node]
    for each in cluster:
        each.discard()
    new = node.directory / "restored"
    ended = run(*COMMAND, *shlex.split(advised[1].replace("NEW_DIR", str(new))))
    assert ended.status == 0, ended
    node.data_dir = new
    for other in others:
        other.wipe()
    cluster.grow()


def take_image(cluster: Cluster, node: ClusterNode) -> Path:
    """Copy the node's directory. Reconnecting first tells it what the others have acknowledged."""
    node.terminate()
    cluster.start()
    node.terminate()
    image = Path(shutil.copytree(node.data_dir, node.directory / "image"))
    cluster.start()
    return image


@pytest.mark.slow
def test_restore_from_stale_disk_images_repeats_no_token(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster().start()
    n1, n2, n3 = cluster
    images = {}
    for node in cluster:
        grant(cluster, node.id)
        images[node.id] = take_image(cluster, node)
    highest = grant(cluster, "lost")
    for node in cluster:
        node.kill9()
    for node in cluster:
        node.wipe()
        images[node.id].rename(node.data_dir)
    cluster.start_nodes(*cluster)

    for node in cluster:
        wait_for_message(node, f"{NO_LEADER}: n1 and n2 do not vote")
        assert f"resplock restore {node.data_dir} " in health(node, "advice")
    rejected = n3.call("LOCK.ACQUIRE", "lost/0", "you")  # waits for two election timeouts
    assert isinstance(rejected, ErrorReply)
    assert rejected.code == "CLUSTERDOWN"
    shown = status_at(n1)
    assert "no leader is known; n3 has the newest log" in shown
    assert f"resplock restore {n3.data_dir} " in shown

    n2.kill9()
    n1.kill9()
    n3.kill9()
    n2.start()
    assert "n2 does not vote" in health(n2, "message"), "it remembers without any peer"
    cluster.start_nodes(*cluster)

    follow_advice(cluster, n3)
    assert by_field(n1.call("LOCK.GET", "n3/0"))["owner"] == b"me"
    assert acquire(n1, "lost/0") > highest


@pytest.mark.slow
def test_stale_single_node_copy_cannot_rejoin_grown_cluster(make_cluster: MakeCluster) -> None:
    """The copy elects itself in a term that the cluster has used, so its log looks like a prefix."""
    cluster = make_cluster(1).start()
    n1 = cluster["n1"]
    image = take_image(cluster, n1)
    alone = n1.options
    cluster.grow("n2", "n3")
    highest = grant(cluster, "later")
    for node in cluster.followers():  # reconnecting tells it what n1 has acknowledged
        node.terminate()
        cluster.start()
    n1.terminate()
    n1.wipe()
    image.rename(n1.data_dir)
    n1.options = alone
    n1.spawn()
    assert n1.wait() == 1
    n1.spawn()
    assert n1.wait() == 1
    assert "stale copy from a time when n1 was the only voter" in n1.log()

    n1.wipe()
    n1.options = ("--node-id=n1", *cluster.options, f"--join={cluster['n2'].address}")
    n1.options += (f"--host={n1.host}", f"--peer-port={n1.peer_port}")
    n1.start()
    eventually(lambda: n1.call("LOCK.CHECK", "later/19", highest) == 1, "n1 has rejoined")


@pytest.mark.slow
@pytest.mark.parametrize("count", [2, 3])
def test_restore_after_majority_loses_log_tail_repeats_no_token(
    make_cluster: MakeCluster, count: int
) -> None:
    cluster = make_cluster().start()
    cluster.wait_for_newest_level()
    grant(cluster, "kept")
    highest = grant(cluster, "lost")
    nodes = list(cluster)
    truncated, intact = nodes[:count], nodes[count:]
    for node in cluster:
        node.kill9()
    for node in truncated:
        truncate_half(write_ahead_log(node))
    cluster.start_nodes(*cluster)

    for node in truncated:
        command = f"resplock restore {node.data_dir}/damaged-1 --accept-data-loss"
        assert health(node, "state") == "joining"
        assert command in health(node, "advice")
        assert command in node.log()
    shown = status_at(truncated[0])
    assert "damaged-1 --accept-data-loss" in shown
    assert "RAFT.ADD" not in shown
    assert "has the newest log" not in shown
    for node in intact:
        wait_for_message(node, f"{NO_LEADER}: n1 and n2 do not vote")
        assert "n3 has the newest log" in status_at(node)
    truncated[0].restart()  # the advice outlives the process that set the data aside

    follow_advice(cluster, truncated[0])
    assert by_field(nodes[2].call("LOCK.GET", "kept/0"))["owner"] == b"me"
    assert acquire(nodes[2], "lost/19") > highest
