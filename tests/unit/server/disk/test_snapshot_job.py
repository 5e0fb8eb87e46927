"""The snapshot job either finishes or exits the process; it never stops silently."""

import asyncio
import errno
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace

import msgspec
import pytest

from resplock import limits
from resplock.errors import StorageError
from resplock.operations import ClientId, SetString
from resplock.raft.entries import SnapshotMeta
from resplock.server.disk import snapshot_files, snapshot_job
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.server.disk.snapshot_job import SnapshotJob, SnapshotTaken
from resplock.state.components.records import Hold, HoldTerms, Lock, Mode, Reacquisition
from resplock.state.snapshots import TableSnapshot, restore
from resplock.types import Index, LockName, NodeId, lock_name
from tests.unit.node.servers import Server

pytestmark = pytest.mark.standard


class Bench:
    """A job, the node that it takes snapshots of, and what came of one."""

    def __init__(self, directory: Path) -> None:
        self.server = Server().lead()
        self.node = self.server.node
        self.directory = directory
        self.compacted: list[SnapshotMeta] = []
        self.failure: Exception | None = None
        self.is_deleted = False
        self.is_short: Callable[[bool], bool] = lambda _: False
        """Whether space is short, given `may_rewrite`."""
        self.is_compaction_stalled = False
        self.reclaims = 0
        self.told: list[SnapshotTaken | Exception] = []

    def compact(self, meta: SnapshotMeta, *, through: Index | None = None) -> None:
        self.through = through
        self.compacted.append(meta)
        if self.failure is not None:
            raise self.failure

    def is_short_of_space(self, *, may_rewrite: bool) -> bool:
        return self.is_short(may_rewrite)

    def reclaim_space(self) -> Iterator[None]:
        self.reclaims += 1
        return iter(())

    def add_values(self, count: int) -> None:
        """Commit `count` values of 60 kB."""
        for key in range(count):
            self.server.do(SetString(lock_name(0, b"%d" % key), bytes(60_000)))

    def indexes(self) -> list[int]:
        return [file.index for file in snapshot_files.list_snapshots(self.directory)]

    async def _take(self) -> SnapshotTaken | Exception:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda *_: None)  # what is raised is also given to `fatal`
        end: asyncio.Future[SnapshotTaken | Exception] = loop.create_future()
        log = SimpleNamespace(
            snapshot_directory=self.directory,
            compact=self.compact,
            abandon_lost_files=lambda: self.is_deleted,
            is_short_of_space=self.is_short_of_space,
            is_closed=False,
            is_compaction_stalled=lambda: self.is_compaction_stalled,
            reclaim_space=self.reclaim_space,
        )
        job = self.job = SnapshotJob(self.node, log, end.set_result)  # type: ignore[arg-type]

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


def test_snapshot_of_long_values_round_trips(bench: Bench) -> None:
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
    assert (bench.through, bench.reclaims) == (0, 0)
    copy = restore(snapshot_files.read(bench.directory, meta))
    assert list(copy.locks) == list(table.locks)


def test_snapshot_is_due_when_replay_would_take_long(bench: Bench) -> None:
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
def test_exception_during_snapshot_is_fatal(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, owner: type, method: str
) -> None:
    monkeypatch.setattr(owner, method, fail)
    assert str(bench.take()) == "a bug"


def test_failed_compaction_is_fatal(bench: Bench) -> None:
    bench.failure = OSError("the disk is gone")
    assert bench.take() is bench.failure


@pytest.mark.parametrize("is_deleted", [False, True])
def test_requester_gets_error_if_failure_is_not_fatal(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    error = StorageError("there is no place for it")

    def fail(*_: object) -> None:
        raise error

    monkeypatch.setattr(SnapshotWriter, "commit", fail)
    bench.is_deleted = is_deleted
    assert bench.take() is error
    assert bench.told == ([error] if is_deleted else [])


def test_failed_snapshot_leaves_no_chunks_for_the_next_one(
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


def take_two(bench: Bench) -> list[int]:
    """Take two snapshots, add more data, and return their indexes."""
    for _ in range(2):
        bench.add_values(20)
        bench.take()
    bench.add_values(40)
    return bench.indexes()


def test_snapshot_deletes_fallback_to_make_room(bench: Bench) -> None:
    fallback, current = take_two(bench)
    seen: list[list[int]] = []

    def is_short(_: bool) -> bool:
        seen.append(bench.indexes())
        return fallback in seen[-1]

    bench.is_short = is_short
    taken = bench.take()
    assert isinstance(taken, SnapshotTaken)
    assert seen[:2] == [[fallback, current], [current]]
    assert bench.indexes() == [current, taken.index]


def test_snapshot_without_room_is_canceled_and_retried_later(bench: Bench) -> None:
    _, current = take_two(bench)
    bench.is_short = lambda _: True
    error = bench.take()
    assert "almost full" in str(error)
    assert bench.told[-1] is error, "the process does not exit"
    assert (bench.indexes(), len(list(bench.directory.iterdir()))) == ([current], 1)
    assert bench.job.lacks_space
    assert bench.job.is_due
    bench.job.start()
    assert not bench.job.running, "the next attempt waits"


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EIO])
def test_write_error_cancels_snapshot_only_if_disk_is_full(
    bench: Bench, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    def write_chunk(fd: int, data: bytes) -> None:
        if len(data) > 10_000:
            raise OSError(code, os.strerror(code))
        os.write(fd, data)

    bench.add_values(1)
    monkeypatch.setattr(snapshot_files, "write_all", write_chunk)
    assert isinstance(bench.take(), StorageError)
    assert bench.job.lacks_space == bool(bench.told) == (code != errno.EIO)
    assert list(bench.directory.iterdir()) == []


def test_low_space_compacts_log_through_newest_snapshot(bench: Bench) -> None:
    take_two(bench)
    bench.is_short = lambda may_rewrite: may_rewrite
    taken = bench.take()
    assert isinstance(taken, SnapshotTaken)
    assert (bench.indexes(), bench.through, bench.reclaims) == ([taken.index], None, 1)


def test_snapshot_reclaims_space_after_failed_compaction(bench: Bench) -> None:
    """Even if nothing was written since the last snapshot, and the disk has room again."""
    bench.take()
    bench.is_compaction_stalled = True
    bench.take()
    assert (len(bench.compacted), bench.reclaims) == (1, 1)


@pytest.mark.parametrize(("interval_bytes", "is_urgent"), [(1 << 30, False), (100_000, True)])
def test_slices_get_longer_only_while_log_grows_too_fast(
    request: pytest.FixtureRequest,
    monkeypatch: pytest.MonkeyPatch,
    interval_bytes: int,
    is_urgent: bool,
) -> None:
    """In simulated time, a chunk takes 1 ms, and each turn takes 10 ms and logs 60 kB."""
    monkeypatch.setattr(limits, "SNAPSHOT_LOG_BYTES_MIN", interval_bytes)
    bench: Bench = request.getfixturevalue("bench")  # a node reads the limit when it starts
    now_ms, chunks, turns = 0, iter([b"chunk"] * 60), 0
    clock = SimpleNamespace(monotonic=lambda: now_ms / 1000)
    monkeypatch.setattr(snapshot_job, "time", clock)
    is_encoding = True

    def turn() -> None:
        nonlocal now_ms, turns
        if is_encoding:
            now_ms, turns = now_ms + 10, turns + 1
            bench.add_values(1)
            asyncio.get_running_loop().call_soon(turn)

    def next_chunk(_: TableSnapshot) -> bytes | None:
        nonlocal now_ms, is_encoding
        if now_ms == 0:
            asyncio.get_running_loop().call_soon(turn)
        now_ms += 1
        chunk = next(chunks, None)
        is_encoding = chunk is not None
        return chunk

    monkeypatch.setattr(TableSnapshot, "next_chunk", next_chunk)
    assert isinstance(bench.take(), SnapshotTaken)
    assert turns <= 3 if is_urgent else turns >= 19


def test_longest_record_fits_into_a_chunk() -> None:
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
        terms=HoldTerms(
            *(most, most, most, client, True, most, most, most, most),
            copy_clients=(client,) * (limits.ONCLOSE_CLIENTS_PER_SHARED_HOLD - 1),
            reacquisitions=(Reacquisition(most, most, most, most),)
            * limits.REACQUISITIONS_PER_HOLD,
            request_connection=most,
            renewal_sequence=most,
        ),
        sender=b"s" * 3 * limits.SENDER_FIELD_BYTES_MAX,
    )
    lock = Lock((hold,) * limits.HOLDERS_PER_LOCK, most, Mode.SHARED)
    name = LockName(b"n" * limits.KEY_BYTES_MAX)
    others_bytes = 33 * 1024  # the records that can precede it in its chunk
    assert len(msgspec.msgpack.encode((name, lock))) + others_bytes < snapshot_files.CHUNK_BYTES_MAX
