"""No member has settings with which it would form a second cluster after losing its disk."""

from tests.framework.process import COMMAND, run


def test_grown_node_forms_no_second_cluster_after_losing_its_disk(make_cluster):
    cluster = make_cluster(1).start()
    first, new = cluster["n1"], cluster.join("n2")
    assert first.call("SET", "job", "first", "NX") == "OK"
    assert "--auto-join" in str(first.call("RAFT.ADD", new.id, new.address))

    cluster.grow("n3")
    assert new.call_when_available("GET", "job") == b"first"
    for node in cluster:
        node.kill9()
    first.wipe()
    first.spawn()
    first.wait_for_log("waiting for the cluster to form")
    cluster.start_nodes(new, cluster["n3"])
    first.wait_until_ready()
    assert first.call_when_available("SET", "job", "second", "NX") is None


def test_member_that_names_no_other_node_does_not_start(make_cluster):
    cluster = make_cluster(2).start()
    node = cluster["n1"]
    alone = ("--node-id=n1", f"--host={node.host}", f"--peer-port={node.peer_port}")
    joining = (*alone, f"--join={cluster['n2'].address}")
    check = (*COMMAND, "serve", "--check", f"--data-dir={node.data_dir}", f"--port={node.port}")
    check += (f"--cluster-secret={node.secret}",)
    rejected = run(*check, *alone)  # beside the running node
    assert rejected.status == 1
    assert "second cluster" in rejected.output
    assert run(*check, *joining).status == 0

    node.terminate()
    node.options = alone
    node.spawn()
    assert node.wait() != 0
    assert "second cluster" in node.log()
    node.options = (*joining, *cluster.options)
    assert node.start().call_when_available("SET", "key", "value") == "OK"
