"""A running node whose data directory is deleted or moved stops serving, but can still be backed up."""

import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.process import COMMAND, ServerProcess, run
from tests.framework.waiting import eventually
from tests.framework.wire import ErrorReply, by_field


def delete(directory: Path) -> None:
    """Delete a directory in which a running node may create files meanwhile, such as its history."""

    def is_deleted() -> bool:
        shutil.rmtree(directory, ignore_errors=True)
        return not directory.exists()

    assert directory.is_dir()
    eventually(is_deleted)


DELETIONS: dict[str, Callable[[Path], object]] = {
    "deleted": delete,
    "moved": lambda path: path.rename(path.with_name("moved")),
    "its log deleted": lambda path: delete(path / "log" / "rocksdb"),
}


def state(node: ServerProcess) -> str:
    return by_field(node.call("RAFT.HEALTH"))["state"].decode()


def held_by(node: ServerProcess, name: str) -> str:
    return by_field(node.call("LOCK.GET", name))["owner"].decode()


def backed_up(node: ServerProcess, to: Path) -> Path:
    """Run `resplock backup`, and return the file."""
    ended = run(*COMMAND, "backup", str(to), f"--port={node.port}")
    assert (ended.status, ended.errors) == (0, "")
    return to


@pytest.mark.slow
@pytest.mark.parametrize("harm", DELETIONS)
def test_leader_steps_down_and_rejoins_after_restart(make_cluster: MakeCluster, harm: str) -> None:
    cluster = make_cluster().start()
    node = cluster.leader()
    node.call("LOCK.ACQUIRE", "a", "me", "TTL", 0)
    DELETIONS[harm](node.data_dir)
    eventually(lambda: state(node) == "deleted", "it notices")
    other = eventually(lambda: _other_leader(cluster, node), "another one leads")
    node.wait_for_log("was deleted or moved while")
    assert held_by(other, "a") == "me"
    _wait_for_status_warning(other, node)
    assert isinstance(node.call("LOCK.ACQUIRE", "b", "me"), ErrorReply)
    node.terminate()
    node.assert_clean_log()
    if node.data_dir.exists():
        node.wipe()
    cluster.start()
    assert held_by(node, "a") == "me"


@pytest.mark.slow
def test_node_stays_deleted_after_its_cluster_has_formed(make_cluster: MakeCluster) -> None:
    n1, *others = make_cluster()
    n1.spawn()
    n1.wait_for_log("waiting for the cluster to form")
    delete(n1.data_dir / "log")
    eventually(lambda: state(n1) == "deleted", "it notices")
    for node in others:
        node.spawn()
    n1.wait_for_log("cluster formed")
    assert state(n1) == "deleted"


def _other_leader(cluster: Cluster, node: ClusterNode) -> ClusterNode | None:
    found = [each for each in cluster if each is not node and each.status()["role"] == "leader"]
    return found[0] if found else None


def _wait_for_status_warning(asked: ClusterNode, node: ClusterNode) -> None:
    def shown() -> bool:
        ended = run(*COMMAND, "status", f"--port={asked.port}")
        return f"the data directory of {node.id} was deleted" in ended.output

    eventually(shown, "`resplock status` says so")


@pytest.mark.slow
def test_backup_works_after_all_directories_are_deleted(
    make_cluster: MakeCluster, make_server: MakeServer
) -> None:
    """The only remaining copy of the state is in the nodes' memory."""
    cluster = make_cluster().start()
    leader = cluster.leader()
    leader.call("LOCK.ACQUIRE", "a", "me", "TTL", 0)
    leader.call("RAFT.SNAPSHOT")  # the snapshot file is deleted too
    for node in cluster:
        delete(node.data_dir)
    for node in cluster:
        eventually(lambda node=node: state(node) == "deleted", f"{node.id} notices")
    fresh = make_server()
    backup = backed_up(leader, cluster.directory / "backup")
    ended = run(*COMMAND, "restore", str(backup), f"--data-dir={fresh.data_dir}")
    assert (ended.status, ended.errors) == (0, "")
    assert held_by(fresh.start(), "a") == "me"
    for node in cluster:
        node.terminate()


def test_single_node_allows_backup_but_no_writes(make_server: MakeServer, tmp_path: Path) -> None:
    """A write would be lost at the next start."""
    server = make_server().start()
    server.call("SET", "before", "x" * 1000)
    delete(server.data_dir)
    eventually(lambda: state(server) == "deleted", "it notices")
    assert isinstance(server.call("SET", "after", "y"), ErrorReply)
    assert b"x" * 1000 in backed_up(server, tmp_path / "backup").read_bytes()
    server.terminate()
