"""`resplock remove`."""

import pytest

from tests.framework.cluster import ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.process import COMMAND, ProcessResult, run
from tests.framework.waiting import eventually
from tests.framework.wire import by_field


def remove(node: ClusterNode, *arguments: str) -> ProcessResult:
    return run(*COMMAND, "remove", f"--port={node.port}", *arguments)


def members(node: ClusterNode) -> int:
    return len(by_field(node.call("RAFT.STATUS"))["members"])


def test_removes_leader_and_stopped_node_through_leader(make_cluster: MakeCluster) -> None:
    cluster = make_cluster(4).start()
    cluster.move_leadership("n3")
    version = by_field(cluster["n3"].call("LOCK.ACQUIRE", "a", "me", "TTL", 600_000))["version"]
    cluster.forget(cluster["n4"])
    ended = remove(cluster["n3"], "n3", "n4", "n5")
    assert (ended.status, ended.output) == (0, "removed n4\nremoved n3\nmembers: n1, n2\n"), ended
    assert cluster["n1"].call_when_available("LOCK.CHECK", "a", version) == 1
    repeated = remove(cluster["n1"], "n3", "n4")
    assert (repeated.status, repeated.output) == (0, "members: n1, n2\n")


def test_refuses_while_remaining_node_is_down(make_cluster: MakeCluster) -> None:
    """RAFT.REMOVE would accept this, because two of the three remaining nodes are a quorum."""
    cluster = make_cluster(4).start()
    cluster.move_leadership("n1")
    cluster["n2"].kill9()
    ended = remove(cluster["n1"], "--wait=1", "n4")
    assert (ended.status, ended.output) == (1, "")
    assert "refusing to remove n4" in ended.errors
    assert "n2 at " in ended.errors
    assert members(cluster["n1"]) == 4

    cluster["n3"].kill9()
    eventually(lambda: by_field(cluster["n1"].call("RAFT.STATUS"))["role"] != b"leader")
    ended = remove(cluster["n1"], "--wait=0", "n9")  # only a leader knows that n9 is not a member
    assert ended.status == 1
    assert "cannot find the leader" in ended.errors


@pytest.mark.parametrize(("ids", "message"), [(["n1"], "all nodes"), ([], "Missing argument")])
def test_rejects_all_nodes_and_none(make_server: MakeServer, ids: list[str], message: str) -> None:
    ended = remove(make_server().start(), *ids)
    assert ended.status == 2
    assert message in ended.errors
