"""Persisting the acknowledgment watermarks of peers, and a node's own staleness."""

import os
from pathlib import Path

import pytest
from msgspec.structs import replace

from resplock.errors import StorageError
from resplock.raft.entries import Configuration
from resplock.raft.log_reports import AckWatermark, LogReport
from resplock.server.disk import small_files
from resplock.server.disk.datadir import DataDirectory
from resplock.server.disk.file_contents import Watermarks
from resplock.server.recovery import ack_watermarks
from resplock.server.recovery.ack_watermarks import AckWatermarkStore
from resplock.types import NodeId
from tests.unit.raft.cluster import Cluster
from tests.unit.server.peers.nodes import Node, eventually, nodes, on_uvloop

pytestmark = pytest.mark.standard


MARKS = (AckWatermark("u-n1", 2, 9), AckWatermark("u-n2", 2, 7), AckWatermark("u-n3"))


def fail(error: Exception) -> None:
    raise error


def store_for(
    path: Path, cluster: Cluster, id: str = "n2", node: Node | None = None
) -> AckWatermarkStore:
    return AckWatermarkStore(path, cluster.core(id), node.peers if node else None, fail)  # type: ignore[arg-type]


@on_uvloop
async def test_watermarks_survive_restart(tmp_path: Path) -> None:
    cluster = Cluster(3)
    cluster.core("n2").merge_watermarks(MARKS)
    before = store_for(tmp_path, cluster)
    await before.store()
    (tmp_path / "marks").rename(tmp_path / "kept")
    await before.store()
    assert not (tmp_path / "marks").exists(), "nothing is new"
    (tmp_path / "kept").rename(tmp_path / "marks")
    cluster.crash("n2")
    cluster.restart("n2")
    store_for(tmp_path, cluster).load()
    assert cluster.core("n2").log_report().watermarks == MARKS


@on_uvloop
async def test_single_node_stores_no_watermarks(tmp_path: Path) -> None:
    cluster = Cluster(1)
    cluster.elect("n1")
    await store_for(tmp_path, cluster, "n1").store()
    assert os.listdir(tmp_path) == []


def test_stale_flag_survives_restart_until_caught_up(tmp_path: Path, monkeypatch) -> None:
    # The UUIDs of this cluster are not hexadecimal.
    monkeypatch.setattr(ack_watermarks, "STALE", replace(small_files.STALE, codec=(bytes, bytes)))
    cluster = Cluster(3)
    cluster.core("n2").merge_watermarks(MARKS)
    store_for(tmp_path, cluster).store_staleness()
    cluster.crash("n2")
    cluster.restart("n2")
    recollection = store_for(tmp_path, cluster)
    recollection.load()
    recollection.store_staleness()
    assert cluster.core("n2").has_stale_log
    assert (tmp_path / "stale").read_bytes() == b"u-n2"
    cluster.elect("n1")
    cluster.tick(count=2)
    recollection.store_staleness()
    assert os.listdir(tmp_path) == []


def test_stale_file_of_earlier_uuid_is_ignored(tmp_path: Path) -> None:
    (tmp_path / "stale").write_bytes(b"0" * 32)
    cluster = Cluster(3)
    store_for(tmp_path, cluster).load()
    assert not cluster.core("n2").has_stale_log


def test_watermark_file_without_identity_does_not_block_start(tmp_path: Path) -> None:
    small_files.MARKS.write(tmp_path, Watermarks(marks=MARKS))
    DataDirectory.open(tmp_path, NodeId("n1")).close()


@on_uvloop
async def test_watermarks_are_fetched_from_leader(tmp_path: Path) -> None:
    async with nodes("n1", "n2", acquainted=False) as (leader, follower):
        cluster = Cluster(3)
        cluster.elect("n1")
        core = cluster.core("n2")
        configuration = Configuration(
            tuple(
                replace(voter, peer_address=leader.member.peer_address)
                for voter in core.configuration.voters
            )
        )
        core.membership.configuration = configuration
        leader.report = LogReport(2, 2, 9, MARKS)
        asking = store_for(tmp_path, cluster, "n2", follower)
        await asking.fetch_from_leader()
        assert core.log_report().watermarks == MARKS
        leader.peers.close()
        await asking.fetch_from_leader()  # the leader does not reply


@on_uvloop
async def test_leaderless_node_probes_a_peer_that_may_be_stale(tmp_path: Path) -> None:
    async with nodes(Node("n1", "u-n1"), "n2", acquainted=False) as (stale, asking):
        cluster = Cluster(3)
        core = cluster.core("n2")
        first, *others = core.configuration.voters
        voters = (replace(first, peer_address=stale.member.peer_address), *others)
        core.membership.configuration = Configuration(voters)
        core.on_log_report("u-n1", stale.report)
        core.merge_watermarks(MARKS[:1])
        assert core.stale_voters() == []
        store_for(tmp_path, cluster, "n2", asking).poll()
        await eventually(lambda: core.stale_voters() == ["n1"])


@on_uvloop
async def test_failed_write_raises_storage_error(tmp_path: Path) -> None:
    cluster = Cluster(3)
    cluster.core("n2").merge_watermarks(MARKS)
    with pytest.raises(StorageError, match="marks"):
        await store_for(tmp_path / "missing", cluster).store()
