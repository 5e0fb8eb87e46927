"""Snapshots between nodes, over real sockets and files."""

import asyncio
import contextlib
import os
import random
import threading
import zlib
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.operations import Acquire
from resplock.raft import snapshot_transfer
from resplock.raft.entries import Configuration, SnapshotMeta
from resplock.server.disk import snapshot_files
from resplock.server.disk.files import make_directory
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.server.peers.dialer import dial_member
from resplock.server.peers.handshake import ConnectionKind, Hello
from resplock.server.peers.snapshots import SnapshotTransfers
from resplock.server.peers.stream import Stream
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.types import Index, NodeId, TimestampMs, lock_name
from tests.unit.server.peers.nodes import Node, eventually, nodes, on_uvloop

pytestmark = pytest.mark.standard


LOCKS = 12_000
"""About 1.5 MB, which is a few chunks."""


class SnapshotNode(Node):
    """A node that sends and receives snapshots."""

    def __init__(self, id: str, directory: Path) -> None:
        super().__init__(id)
        self.directory = directory / id / "snapshots"
        make_directory(self.directory)
        self.transfers = SnapshotTransfers(self.peers, self.directory, self, self.fatal)
        self.tables: dict[int, LockTable] = {}
        self.committed = 0

    def fatal(self, error: Exception) -> None:
        raise AssertionError("a write failed") from error

    def take_snapshot(self, index: int, seed: int = 0, locks: int = LOCKS) -> SnapshotMeta:
        """Write one with this many locks."""
        configuration = Configuration(voters=(self.member,))
        meta = SnapshotMeta(index, 1, 5, configuration)
        rng, table = random.Random(seed), LockTable()
        names = [lock_name(0, b"%d/%d" % (number, rng.getrandbits(60))) for number in range(locks)]
        operations = [Acquire(name, rng.randbytes(60), 1000) for name in names]
        table.apply(Index(1), TimestampMs(1), operations)
        writer = SnapshotWriter(self.directory, meta)
        for chunk in iter(TableSnapshot(table).next_chunk, None):
            writer.write(chunk)
        writer.commit()
        self.tables[index] = table
        return meta

    def file(self, meta: SnapshotMeta) -> Path:
        return snapshot_files.snapshot_path(self.directory, meta)

    # --- SnapshotEvents --------------------------------------------------------------------------

    def snapshot_wanted(self, meta: SnapshotMeta) -> bool:
        return meta.index > self.committed

    def snapshot_complete(self, meta: SnapshotMeta) -> None:
        assert not list(self.directory.glob(f"*{meta.index}-*")), "before it has its name"
        self.events.append(("complete", meta))

    def snapshot_arrived(self, meta: SnapshotMeta, table: LockTable) -> None:
        self.tables[meta.index] = table
        self.events.append(("arrived", meta))

    def snapshot_sent(self, peer_id: NodeId, index: int, ok: bool) -> None:
        self.events.append(("sent", peer_id, index, ok))

    def snapshot_corrupt(self, meta: SnapshotMeta) -> None:
        self.events.append(("damaged", meta))


@contextlib.asynccontextmanager
async def snapshot_nodes(directory: Path, *ids: str) -> AsyncIterator[list[SnapshotNode]]:
    found = [SnapshotNode(id, directory) for id in ids]
    async with nodes(*found):
        try:
            yield found
        finally:
            for holder in found:
                await holder.transfers.close()


def content(table: LockTable) -> list[bytes]:
    return list(iter(TableSnapshot(table).next_chunk, None))


class Cuts:
    """Aborts the snapshot stream once for each number in `after`, after that many chunks."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, after: list[int]) -> None:
        self.left = after
        self.offsets: list[int] = []
        self._seen = 0
        send = Stream.send

        def send_or_cut(stream: Stream, payload: bytes) -> None:
            try:
                message = snapshot_transfer.decode_from_sender(payload)
            except Exception:  # noqa: BLE001 - other streams are not ours
                return send(stream, payload)
            if isinstance(message, snapshot_transfer.Chunk):
                self.offsets.append(message.offset)
                self._seen += 1
                if self.left and self._seen > self.left[0]:
                    self.left.pop(0)
                    self._seen = 0
                    assert stream.transport is not None
                    stream.transport.abort()
                    return None
            return send(stream, payload)

        monkeypatch.setattr(Stream, "send", send_or_cut)


@on_uvloop
async def test_received_snapshot_is_stored_and_loaded_intact(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        meta = one.take_snapshot(100)
        one.transfers.send(two.member, meta)
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, True)]
        assert two.events_of("arrived") == [("arrived", meta)]
        assert two.file(meta).read_bytes() == one.file(meta).read_bytes()
        assert snapshot_files.verify(two.file(meta)) == meta
        assert content(two.tables[100]) == content(one.tables[100])
        assert not list((two.directory / "incoming").iterdir())
        assert two.file(meta).stat().st_mode & 0o777 == 0o600


@on_uvloop
async def test_receiver_gets_snapshot_before_sender_sees_success(
    tmp_path: Path,
) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        order = []
        one.snapshot_sent = lambda *_: order.append("sent")  # type: ignore[method-assign]
        two.snapshot_arrived = lambda *_: order.append("arrived")  # type: ignore[method-assign]
        one.transfers.send(two.member, one.take_snapshot(100, locks=10))
        await eventually(lambda: len(order) == 2)
        assert order == ["arrived", "sent"]


@pytest.mark.parametrize("seed", range(6))
@on_uvloop
async def test_transfer_resumes_after_broken_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    monkeypatch.setattr("resplock.raft.snapshot_transfer.SNAPSHOT_CHUNK_BYTES_MAX", 16 * 1024)
    rng = random.Random(seed)
    cuts = Cuts(monkeypatch, [rng.randrange(1, 30) for _ in range(3)])
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        meta = one.take_snapshot(100, seed)
        one.transfers.send(two.member, meta)
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, True)]
        assert not cuts.left
        assert two.file(meta).read_bytes() == one.file(meta).read_bytes()
        size = one.file(meta).stat().st_size
        assert len(cuts.offsets) < 2 * size / (16 * 1024) + 3 * 40
        assert cuts.offsets.count(0) <= 2  # it did not restart from offset 0 each time


@on_uvloop
async def test_newer_snapshot_replaces_partial_older_transfer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2", "n3") as (one, two, three):
        with monkeypatch.context() as patched:
            patched.setattr(limits, "SNAPSHOT_ATTEMPTS_MAX", 1)
            cuts = Cuts(patched, [2])
            one.transfers.send(two.member, one.take_snapshot(100))
            await eventually(lambda: one.events_of("sent"))
            assert one.events_of("sent") == [("sent", "n2", 100, False)]
            assert not cuts.left
        assert len(list((two.directory / "incoming").iterdir())) == 1
        newer = three.take_snapshot(200, seed=2)
        three.transfers.send(two.member, newer)
        await eventually(lambda: three.events_of("sent"))
        assert three.events_of("sent") == [("sent", "n2", 200, True)]
        assert [file.index for file in snapshot_files.list_snapshots(two.directory)] == [200]
        assert not list((two.directory / "incoming").iterdir())


@on_uvloop
async def test_snapshot_that_receiver_does_not_need_counts_as_sent(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        two.committed = 100
        one.transfers.send(two.member, one.take_snapshot(100, locks=10))
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, True)]
        assert two.events_of("arrived") == []
        assert snapshot_files.list_snapshots(two.directory) == []


@on_uvloop
async def test_corrupt_local_snapshot_is_reported_and_not_sent(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        meta = one.take_snapshot(100)
        data = bytearray(one.file(meta).read_bytes())
        data[len(data) // 2] ^= 1
        one.file(meta).write_bytes(data)
        one.transfers.send(two.member, meta)
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("damaged", "sent") == [("damaged", meta), ("sent", "n2", 100, False)]
        assert two.events_of("arrived") == []


@on_uvloop
async def test_corrupt_received_snapshot_is_discarded_and_retry_succeeds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The sender's file is corrupted after its check, so each chunk has a valid checksum."""
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        meta, read = one.take_snapshot(100), os.pread

        def read_damaged(file: int, length: int, offset: int) -> bytes:
            data = bytearray(read(file, length, offset))
            if offset == limits.SNAPSHOT_CHUNK_BYTES_MAX:
                data[77] ^= 16
            return bytes(data)

        with monkeypatch.context() as patched, capture_logs() as logs:
            patched.setattr(os, "pread", read_damaged)
            one.transfers.send(two.member, meta)
            await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, False)]
        assert two.events_of("arrived") == []
        assert snapshot_files.list_snapshots(two.directory) == []
        assert not (two.directory / "incoming").exists()
        assert {"received an unusable snapshot", "peer rejected a snapshot"} <= {
            line["event"] for line in logs
        }
        one.transfers.send(two.member, meta)
        await eventually(lambda: len(one.events_of("sent")) == 2)
        assert one.events_of("sent")[1] == ("sent", "n2", 100, True)


@on_uvloop
async def test_snapshot_to_unreachable_peer_reports_one_failure(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        meta, member = one.take_snapshot(100, locks=10), two.member
        two.peers.close()
        one.transfers.send(member, meta)
        one.transfers.send(member, meta)
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, False)]
        assert one.events_of("damaged") == []


@on_uvloop
async def test_raft_messages_flow_during_snapshot_transfer(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        await one.linked(two)
        one.transfers.send(two.member, one.take_snapshot(100))
        number = 0
        while not one.events_of("sent"):
            assert one.send(two, number)
            number += 1
            await asyncio.sleep(0)
        await eventually(lambda: two.received_from("n1") == list(range(number)))
        assert one.events_of("down") == two.events_of("down") == []


@on_uvloop
async def test_partial_incoming_snapshot_is_removed_at_startup(tmp_path: Path) -> None:
    incoming = tmp_path / "n1" / "snapshots" / "incoming"
    make_directory(incoming)
    (incoming / "00000000000000000007-00000000000000000001.snapshot").write_bytes(b"half")
    async with snapshot_nodes(tmp_path, "n1"):
        assert not incoming.exists()


@on_uvloop
async def test_garbage_closes_only_the_snapshot_stream(tmp_path: Path) -> None:
    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        await one.linked(two)
        for number in range(30):
            rng = random.Random(number)
            stream, _ = await stream_to(one, two)
            for _ in range(3):
                stream.send(rng.randbytes(rng.randrange(1, 2000)))
            stream.resume()
            await eventually(lambda stream=stream: stream.close_reason)
        assert two.events_of("arrived", "down") == []
        one.transfers.send(two.member, one.take_snapshot(100, locks=10))
        await eventually(lambda: one.events_of("sent"))
        assert one.events_of("sent") == [("sent", "n2", 100, True)]


@on_uvloop
async def test_new_transfer_waits_for_file_write_of_previous_transfer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each new connection cancels the previous one, but must not open the file during its slow write."""
    writing, opened = threading.Event(), threading.Event()
    overlapped: list[bool] = []

    def write(_: snapshot_transfer.Chunk) -> None:
        writing.set()
        overlapped.append(opened.wait(0.5))

    async with snapshot_nodes(tmp_path, "n1", "n2") as (one, two):
        monkeypatch.setattr(two.transfers.incoming, "write", write)
        offer = snapshot_transfer.encode(
            snapshot_transfer.Offer(one.take_snapshot(100, locks=10), 1000, 0)
        )
        streams = [(await stream_to(one, two))[0]]
        streams[0].send(offer)
        streams[0].send(
            snapshot_transfer.encode(snapshot_transfer.Chunk(0, zlib.crc32(b"x"), b"x"))
        )
        await eventually(writing.is_set)
        monkeypatch.setattr(two.transfers.incoming, "open", lambda *_: opened.set())
        for _ in range(3):
            streams.append((await stream_to(one, two))[0])
            streams[-1].send(offer)
        await eventually(opened.is_set)
        for stream in streams:
            stream.abort("the test is over")
        assert overlapped == [False]


async def stream_to(one: SnapshotNode, two: SnapshotNode) -> tuple[Stream, Hello]:
    return await dial_member(one.peers, two.member, ConnectionKind.SNAPSHOT)
