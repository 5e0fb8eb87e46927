"""SKIP entries exclude earlier commands from being applied. They take effect once committed."""

import pytest

from resplock.raft import codec
from resplock.raft.entries import Entry, SkippedRange, SnapshotMeta, skip, skipped_range_of
from resplock.raft.messages import AppendRequest, PeerError
from resplock.types import Index, NodeId, Term, TimestampMs
from tests.unit.raft.cluster import Cluster


def led_by_n1(**settings: object) -> Cluster:
    cluster = Cluster(3, **settings)
    cluster.elect("n1")
    return cluster


def skip_command(cluster: Cluster, skipped: SkippedRange, id: str = "n1") -> Entry:
    entry = cluster.core(id).propose_skip(skipped)
    assert entry is not None
    return entry


def test_skipped_range_is_replicated_and_survives_restart() -> None:
    cluster = led_by_n1()
    entry = cluster.commit("n1", commands=3)
    skipped = SkippedRange(entry.first + 1, entry.first + 1)
    skip_command(cluster, skipped)
    cluster.settle()
    cluster.tick(count=2)
    cluster.crash("n3")
    cluster.restart("n3")
    cluster.tick(count=2)
    for core in cluster.cores():
        assert core.skips.offsets_in(entry, core.commit_index) == [1]


def test_uncommitted_skip_has_no_effect_and_can_be_overwritten() -> None:
    cluster = led_by_n1()
    entry = cluster.commit("n1")
    cluster.tick()
    cluster.isolate("n1")
    skip_command(cluster, SkippedRange(entry.first, entry.last))
    core = cluster.core("n1")
    assert core.skips.is_skipped(entry.first, core.last_index)
    assert not core.skips.is_skipped(entry.first, core.commit_index)
    cluster.elect("n2")
    cluster.heal()
    cluster.commit("n2")
    cluster.tick(count=3)
    assert not core.skips, "the next leader did not have it"


def test_leader_proposes_skip_despite_uncommitted_bytes_limit() -> None:
    cluster = led_by_n1(uncommitted_bytes_max=1)
    core = cluster.core("n1")
    core.is_suspended = core.is_degraded = True
    entry = cluster.propose("n1")
    assert entry is not None
    cluster.settle()
    assert core.is_busy
    assert core.propose_clock(core.clock_ms) is None
    skip_command(cluster, SkippedRange(entry.first, entry.last))


def test_follower_and_transferring_leader_reject_skip() -> None:
    cluster = led_by_n1()
    entry = cluster.commit("n1")
    skipped = SkippedRange(entry.first, entry.last)
    assert cluster.core("n2").propose_skip(skipped) is None
    cluster.core("n1").transfer(NodeId("n2"))
    assert cluster.core("n1").propose_skip(skipped) is None


def test_compaction_discards_skips_covered_by_snapshot() -> None:
    cluster = led_by_n1()
    entry = cluster.commit("n1")
    skip_command(cluster, SkippedRange(entry.first, entry.last))
    cluster.settle()
    core = cluster.core("n1")
    kept = core.skips.copy()
    core.compact(SnapshotMeta(core.applied_index, core.term))
    assert not core.skips
    assert kept


def encoded_skip_append(skipped: SkippedRange) -> bytes:
    entry = skip(Term(1), Index(8), TimestampMs(0), skipped)
    request = AppendRequest(1, NodeId("n1"), NodeId("n2"), 7, 1, 7, 0, (entry,))
    return codec.encode(request)


def test_skip_entry_with_invalid_range_raises_peer_error() -> None:
    good = codec.decode(encoded_skip_append(SkippedRange(5, 7)))
    assert isinstance(good, AppendRequest)
    assert skipped_range_of(good.entries[0]) == (5, 7)
    for wrong in (SkippedRange(0, 3), SkippedRange(5, 4), SkippedRange(5, 8)):
        with pytest.raises(PeerError, match="the entry at index 8 skips"):
            codec.decode(encoded_skip_append(wrong))
