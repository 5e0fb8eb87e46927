"""Taking a snapshot: it is finished, or the process ends. It never just stops."""

from __future__ import annotations

import asyncio
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from resplock import limits
from resplock.errors import StorageError
from resplock.operations import ClientId, SetString
from resplock.raft.entries import SnapshotMeta
from resplock.server.disk import snapshot_files
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.server.disk.snapshot_job import SnapshotJob, SnapshotTaken
from resplock.state.records import Hold, HoldTerms, Lock, Mode
from resplock.state.snapshots import TableSnapshot, restore
from resplock.types import Index, LockName, NodeId, lock_name
from tests.node.servers import Server


class Bench:
    """A job, the node that it takes snapshots of, and what came of one."""

    def __init__(self, directory: Path) -> None:
        self.node = Server().lead().node
        self.directory = directory
        self.compacted: list[SnapshotMeta] = []
        self.failure: Exception | None = None
        self.is_deleted = False
        self.told: list[SnapshotTaken | Exception] = []

    def compact(self, meta: SnapshotMeta, *, through: Index) -> None:
        assert through == 0
        self.compacted.append(meta)
        if self.failure is not None:
            raise self.failure

    async def _take(self) -> SnapshotTaken | Exception:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda *_: None)  # what is raised is also given to `fatal`
        end: asyncio.Future[SnapshotTaken | Exception] = loop.create_future()
        log = SimpleNamespace(
            snapshot_directory=self.directory,
            compact=self.compact,
            abandon_lost_files=lambda: self.is_deleted,
        )
        job = SnapshotJob(self.node, log, end.set_result)  # type: ignore[arg-type]

        def tell(outcome: SnapshotTaken | Exception) -> None:
            self.told.append(outcome)
            end.set_result(outcome)

        loop.call_soon(job.start, tell)
        return await asyncio.wait_for(end, 30)

    def take(self) -> SnapshotTaken | Exception:
        """The snapshot, or what would have ended the process."""
        return asyncio.run(self._take())


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path / "snapshots")


def test_long_values(bench: Bench) -> None:
    """More than CHUNK_BYTES_MAX of them in any 256 records."""
    names = [lock_name(0, b"%d" % key) for key in range(300)]
    table = bench.node.table
    table.apply(
        bench.node.core.applied_index + 1,
        99_000,
        [SetString(name, b"x" * 65_536) for name in names],
    )
    taken = bench.take()
    assert isinstance(taken, SnapshotTaken)
    [meta] = bench.compacted
    copy = restore(snapshot_files.read(bench.directory, meta))
    assert list(copy.locks) == list(table.locks)


def test_it_is_due_when_a_start_would_apply_commands_for_long(bench: Bench) -> None:
    async def make() -> SnapshotJob:
        return SnapshotJob(bench.node, SimpleNamespace(), fail)  # type: ignore[arg-type]

    job = asyncio.run(make())
    job.applied_ns = limits.REPLAY_MS_MAX * 1_000_000
    assert not job.is_due
    job.applied_ns += 1
    assert job.is_due
    job.last = SnapshotTaken(index=1, term=1, bytes=1, duration_ms=limits.REPLAY_MS_MAX)
    assert not job.is_due, "snapshots would take much of the time"
    job.applied_ns *= 5
    assert job.is_due


def fail(*_: object) -> None:
    raise AssertionError("a bug")


@pytest.mark.parametrize(
    ("owner", "method"),
    [(SnapshotWriter, "write"), (SnapshotWriter, "commit"), (TableSnapshot, "next_chunk")],
)
def test_a_bug_ends_the_process(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, owner: type, method: str
) -> None:
    monkeypatch.setattr(owner, method, fail)
    assert str(bench.take()) == "a bug"


def test_a_log_that_cannot_be_compacted_ends_the_process(bench: Bench) -> None:
    bench.failure = OSError("the disk is gone")
    assert bench.take() is bench.failure


@pytest.mark.parametrize("is_deleted", [False, True])
def test_who_waits_is_told_of_a_failure_if_the_process_lives_on(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    error = StorageError("there is no place for it")

    def fail(*_: object) -> None:
        raise error

    monkeypatch.setattr(SnapshotWriter, "commit", fail)
    bench.is_deleted = is_deleted
    assert bench.take() is error
    assert bench.told == ([error] if is_deleted else [])


def test_a_failed_snapshot_leaves_no_chunks_for_the_next_one(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    chunks = iter([b"chunk"] * 1_000)  # more than the writer's queue holds

    def fail(*_: object) -> None:
        raise StorageError("the data directory was deleted")

    monkeypatch.setattr(TableSnapshot, "next_chunk", lambda _: next(chunks, None))
    monkeypatch.setattr(SnapshotWriter, "write", fail)
    bench.is_deleted = True
    assert isinstance(bench.take(), StorageError)
    assert next(chunks, None) is None


def test_the_longest_record_fits_into_a_chunk() -> None:
    client = ClientId(NodeId("n" * 64), limits.INTEGER_MAX, limits.INTEGER_MAX)
    most = limits.INTEGER_MAX
    key, value = b"k" * limits.METADATA_KEY_BYTES_MAX, b"v" * limits.METADATA_VALUE_BYTES_MAX
    hold = Hold(
        owner=b"o" * limits.OWNER_BYTES_MAX,
        version=most,
        deadline_ms=most,
        ttl_ms=most,
        acquired_ms=most,
        acquired_at=most,
        modified_at=most,
        metadata=((key, value),) * limits.METADATA_PAIRS_MAX,
        terms=HoldTerms(most, most, most, client, is_unconfirmed=True, claim_deadline_ms=most),
    )
    lock = Lock((hold,) * limits.HOLDERS_PER_LOCK, most, Mode.SHARED)
    name = LockName(b"n" * limits.KEY_BYTES_MAX)
    assert len(msgspec.msgpack.encode((name, lock))) < snapshot_files.CHUNK_BYTES_MAX - 100
