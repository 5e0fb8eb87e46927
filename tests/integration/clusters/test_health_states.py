"""The health states that a node reports while it cannot serve."""

from tests.framework.cluster import ClusterNode
from tests.framework.fixtures import MakeCluster
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply


def health(node: ClusterNode) -> dict[str, object]:
    return node.try_map("RAFT.HEALTH") or {}


def test_node_reports_forming_until_all_members_start(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(3)
    n1, n2, n3 = cluster
    n1.spawn()
    n2.spawn()
    eventually(lambda: "n3 at" in str(health(n1).get("message")), "n1 waits for n3")
    assert n1.call("PING") == "PONG"
    assert (health(n1)["status"], health(n1)["state"]) == ("NOT_SERVING", "forming")
    refused = n1.call("SET", "a", "b")
    assert isinstance(refused, ErrorReply)
    assert refused.startswith("CLUSTERDOWN the cluster has not formed yet: n3 at")
    shown = run(*COMMAND, "status", "--port", str(n2.port))
    assert shown.status == 1
    assert "start all nodes in the --cluster list" in shown.output
    n3.spawn()
    for node in cluster:
        node.wait_until_ready()
    cluster.wait_until_healthy()
    assert {health(node)["status"] for node in cluster} == {"SERVING"}


def test_wiped_member_started_standalone_rejects_writes(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(3).start()
    node = cluster.followers()[0]
    assert node.call("LOCK.ACQUIRE", "a", "me", "TTL", 0)[b"status"] == b"granted"
    options = node.options
    node.kill9()
    node.wipe()
    node.options = (f"--node-id={node.id}", f"--peer-port={node.peer_port}")
    node.start()
    eventually(lambda: health(node).get("state") == "claimed", "it is told whose it is")
    refused = node.call("LOCK.ACQUIRE", "a", "thief")
    assert isinstance(refused, ErrorReply)
    assert f"lists {node.id} as a member of its cluster" in refused
    node.kill9()
    node.start()
    assert health(node)["state"] == "claimed", "from the start, after a restart"
    node.kill9()
    node.options += ("--alone",)
    node.start()
    assert node.call("GET", "a") is None, "somebody has said that it is right"
    node.kill9()
    node.wipe()
    node.options = options
    cluster.start()
    assert node.call("GET", "a") == b"me"
