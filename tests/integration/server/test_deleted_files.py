"""Delete each file of the data directory in turn, under one running node and under all of them.

The oracle follows "Deleted files" in docs/recovery.md, and knows only what clients were told. There are two
correct outcomes, whatever the file:

- The nodes keep serving. After more writes, a crash and a restart, every acknowledged write is there, and no
  node has set data aside or advised a destructive step.
- The node reports `deleted` within seconds, names the file, and acknowledges nothing more. The runbook then
  recovers every acknowledged write.
"""

import itertools
import re
import time
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster, ClusterNode
from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.platforms import needs_linux
from tests.framework.process import COMMAND, ServerProcess, run, unprivileged
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, by_field

NOTICE_S = 5
"""What the docs mean by "within seconds"."""
WAL = "log/rocksdb/N.log"
ROTATED = (WAL, "log/rocksdb/N.sst", "log/rocksdb/MANIFEST-N")
"""The kinds of files that RocksDB uses again when a memtable is full."""
KINDS = (
    *ROTATED,
    "cluster",
    "history/history.db",
    "history/history.db-wal",
    "identity",
    "lock",
    "log/mark",
    "log/rocksdb/CURRENT",
    "log/rocksdb/IDENTITY",
    "log/rocksdb/LOCK",
    "log/rocksdb/LOG",
    "log/rocksdb/LOG.old.N",
    "log/rocksdb/OPTIONS-N",
    "log/rocksdb/rocksdict-config.json",
    "log/vote",
    "marks",
    "promise",
    "provenance",
    "snapshots/N-N.snapshot",
    "users",
    "ballast",
)
"""The files of a node, with N for a number. Each case fails if a real directory has other kinds."""
DESTRUCTIVE_ADVICE = re.compile(
    r"resplock restore|empty (data )?directory|corrupt|lost acknowledged"
)


def files_by_kind(node: ServerProcess) -> dict[str, list[Path]]:
    """Return the files in a node's data directory, oldest first."""
    found: dict[str, list[Path]] = {}
    for path in sorted(node.data_dir.rglob("*")):
        if path.is_file():
            kind = re.sub(r"\d{2,}", "N", str(path.relative_to(node.data_dir)))
            found.setdefault(kind, []).append(path)
    return found


def health(node: ServerProcess) -> dict[str, str]:
    fields = by_field(node.call("RAFT.HEALTH"))
    return {name: value.decode() for name, value in fields.items() if isinstance(value, bytes)}


class Client:
    """Writes distinct keys, and remembers which writes were acknowledged."""

    def __init__(self) -> None:
        self.acknowledged: list[str] = []
        self._numbers = itertools.count()

    def write(self, node: ServerProcess, size_bytes: int = 1) -> bool:
        key = f"key{next(self._numbers)}"
        try:
            is_acknowledged = node.call("SET", key, "v" * size_bytes) == "OK"
        except OSError, ConnectionClosed:
            return False
        if is_acknowledged:
            self.acknowledged.append(key)
        return is_acknowledged

    def fill_memtables(self, node: ServerProcess, count: int) -> None:
        """Write enough to fill `count` memtables of 1 MiB."""
        for _ in range(22 * count):
            eventually(lambda: self.write(node, 50_000), "the cluster accepts a write")

    def assert_nothing_lost(self, node: ServerProcess) -> None:
        eventually(lambda: isinstance(node.call("DBSIZE"), int), "the cluster accepts a read")
        # A command has at most 1,024 arguments.
        for start in range(0, len(self.acknowledged), 1000):
            keys = self.acknowledged[start : start + 1000]
            assert node.call("EXISTS", *keys) == len(keys)


def start_with_every_kind_of_file(make_cluster: MakeCluster, client: Client) -> Cluster:
    # The disk size gives memtables of 1 MiB.
    cluster = make_cluster(3, "--disk-size=100mb", "--leader-lease", "--history-days=1").start()
    assert cluster.leader().call_when_available("ACL", "SETUSER", "app", "on", ">secret") == "OK"
    client.fill_memtables(cluster.leader(), 1)
    for _ in range(2):  # the second snapshot compacts the log
        eventually(lambda: client.write(cluster.leader()), "the cluster accepts a write")
        cluster.wait_until_healthy()
        for node in cluster:
            assert "index" in by_field(node.call("RAFT.SNAPSHOT"))
    for node in cluster:
        node.terminate()  # which writes `marks`
    cluster.start()
    eventually(lambda: client.write(cluster.leader()), "the cluster accepts a write")
    cluster.wait_until_healthy()
    for node in cluster:
        try:
            eventually(lambda node=node: set(files_by_kind(node)) == set(KINDS))
        except AssertionError:
            assert set(files_by_kind(node)) == set(KINDS)
    return cluster


def write_until_noticed(client: Client, deleted: dict[ClusterNode, list[Path]], kind: str) -> None:
    """Write for `NOTICE_S`, or until each node has reported the deletion or replaced the files."""
    deadline = time.monotonic() + NOTICE_S

    def has_noticed(node: ClusterNode) -> bool:
        is_replaced = kind in files_by_kind(node) and all(
            str(path) in node.log() for path in deleted[node]
        )
        return is_replaced or health(node)["state"] == "deleted"

    def is_done() -> bool:
        if all(map(has_noticed, deleted)) or time.monotonic() > deadline:
            return True
        client.write(next(iter(deleted)))
        return False

    eventually(is_done, deadline_s=10 * NOTICE_S)


def check_nothing_is_lost(cluster: Cluster, client: Client, memtables: int) -> None:
    client.fill_memtables(cluster.leader(), memtables)
    for node in cluster:
        eventually(lambda node=node: client.write(node), f"{node.id} accepts a write")
    cluster.wait_until_healthy()
    for node in cluster:
        node.kill9()
    cluster.start_nodes(*cluster)
    for node in cluster:
        assert not DESTRUCTIVE_ADVICE.search(node.log() + str(health(node)))
        assert not list(node.data_dir.glob("damaged-*"))
    cluster.wait_until_healthy()
    client.assert_nothing_lost(cluster.leader())


def check_loss_is_reported(client: Client, node: ClusterNode, deleted: list[Path]) -> None:
    report = health(node)
    assert report["state"] == "deleted"
    assert any(path.name in report["message"] for path in deleted), report
    assert not client.write(node)


def check_node_rejoins(cluster: Cluster, client: Client, node: ClusterNode) -> None:
    node.restart()
    assert list(node.data_dir.glob("damaged-*")), "the node gave up a directory that was usable"
    cluster.wait_until_healthy()
    client.assert_nothing_lost(node)


def check_backups_have_everything(cluster: Cluster, client: Client, fresh: ServerProcess) -> None:
    newest = max(cluster, key=lambda node: (node.status() or {})["last_applied"])
    backup = str(cluster.directory / "backup")
    assert run(*COMMAND, "backup", backup, f"--port={newest.port}").status == 0
    assert run(*COMMAND, "restore", backup, f"--data-dir={fresh.data_dir}").status == 0
    client.assert_nothing_lost(fresh.start())
    fresh.kill9()


def delete_and_check(
    make_cluster: MakeCluster,
    make_server: MakeServer,
    kind: str,
    which: slice,
    *,
    on_all_nodes: bool,
    memtables: int = 0,
) -> int:
    """Delete some files of a kind in a new cluster, and check the outcome. Return how many there were."""
    client = Client()
    cluster = start_with_every_kind_of_file(make_cluster, client)
    nodes = list(cluster) if on_all_nodes else [cluster.leader()]
    found = {node: files_by_kind(node)[kind] for node in nodes}
    deleted = {node: files[which] or files[-1:] for node, files in found.items()}
    for path in itertools.chain(*deleted.values()):
        path.unlink(missing_ok=True)  # a compaction may have just removed it
    write_until_noticed(client, deleted, kind)
    reporting = [node for node in nodes if health(node)["state"] == "deleted"]
    for node in reporting:
        check_loss_is_reported(client, node, deleted[node])
    if not reporting:
        check_nothing_is_lost(cluster, client, memtables)
    elif len(reporting) == 1:
        check_node_rejoins(cluster, client, *reporting)
    else:
        check_backups_have_everything(cluster, client, make_server())
    cluster.assert_clean_logs()
    for node in cluster:
        node.kill9()
    return max(map(len, found.values()))


def test_cleanup_of_log_files_on_all_nodes_loses_nothing(
    make_cluster: MakeCluster, make_server: MakeServer
) -> None:
    assert delete_and_check(make_cluster, make_server, WAL, slice(None), on_all_nodes=True) > 1


@needs_linux
@pytest.mark.slow
@pytest.mark.parametrize(("part", "mode"), [("log/rocksdb", 0o300), (".", 0)])
def test_inaccessible_files_are_not_reported_as_deleted(
    make_server: MakeServer, part: str, mode: int
) -> None:
    server, client = make_server(through=unprivileged()).start(), Client()
    (server.data_dir / part).chmod(mode)
    try:
        deadline = time.monotonic() + NOTICE_S
        while time.monotonic() < deadline:
            assert client.write(server)
    finally:
        (server.data_dir / part).chmod(0o700)
    assert "deleted" not in server.log()
    server.kill9()
    client.assert_nothing_lost(server.start())


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize("on_all_nodes", [False, True], ids=["leader", "all"])
@pytest.mark.parametrize(
    ("kind", "memtables"), [*((kind, 0) for kind in KINDS), *((kind, 3) for kind in ROTATED)]
)
def test_deleted_file_is_harmless_or_reported(
    make_cluster: MakeCluster,
    make_server: MakeServer,
    kind: str,
    memtables: int,
    on_all_nodes: bool,
) -> None:
    """Delete all files of a kind, as a cleanup job does, and then each of them alone."""

    def check(which: slice) -> int:
        return delete_and_check(
            make_cluster, make_server, kind, which, on_all_nodes=on_all_nodes, memtables=memtables
        )

    if (count := check(slice(None))) > 1:
        for position in range(count):
            check(slice(position, position + 1))
