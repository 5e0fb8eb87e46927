"""Probes of the limits on the log, snapshots and other files."""

from unittest.mock import Mock, patch

import msgspec

from resplock import limits
from resplock.errors import ConfigError, StorageError
from resplock.raft.entries import Configuration, HardState, Member, SnapshotMeta
from resplock.raft.log import entry_bytes
from resplock.server.clients import users_file
from resplock.server.disk import snapshot_files, snapshot_job
from resplock.server.disk.vote_and_mark import encode_vote
from resplock.server.membership import bootstrap, cluster_list
from resplock.server.recovery import differences
from tests.framework.platforms import DATA_SYNC
from tests.unit.limits.probes.harness import (
    each,
    new_directory,
    probe,
    succeeds,
)
from tests.unit.limits.probes.state import table_after
from tests.unit.server.disk.tools import all_entries, make, meta_at, opened, run, take_snapshot


@probe("server.disk.log.TAIL_BYTES_MAX", 2_000)
def cached_entries(n: int) -> bool:
    entries = [run(1, payload=bytes(n + 1 - 2 * entry_bytes(run(2)))), run(2)]
    with opened(make(new_directory())) as log:
        log.save(HardState(1), entries)
        assert all_entries(log) == entries
        return log._tail.has(1)


@probe("server.disk.vote_and_mark.VOTE_BYTES_MAX")
def vote_bytes(n: int) -> bool:
    overhead = len(msgspec.msgpack.encode(HardState(1, "n" * n))) - n
    return succeeds(StorageError, encode_vote, HardState(1, "n" * (n - overhead)))


@probe("server.disk.snapshot_files.SNAPSHOTS_KEPT")
def kept_snapshots(n: int) -> bool:
    directory = new_directory()
    for index in range(1, n + 1):
        take_snapshot(directory, meta_at(index))
    snapshot_files.remove_old(directory)
    files = snapshot_files.list_snapshots(directory)
    assert files[-1].index == n
    return len(files) == n


@probe("server.disk.snapshot_files.CHUNK_BYTES_MAX", 2_000)
def chunk_bytes(n: int) -> bool:
    directory = new_directory()
    with patch.object(snapshot_files, "CHUNK_BYTES_MAX", n):
        take_snapshot(directory, meta_at(1), [bytes(n)])
    return succeeds(StorageError, list, snapshot_files.read(directory, meta_at(1)))


@probe("server.disk.snapshot_files._META_BYTES_MAX", 2_000)
def snapshot_header_bytes(n: int) -> bool:
    def with_address(size: int) -> SnapshotMeta:
        return SnapshotMeta(1, 1, 1, Configuration(voters=(Member("n1", "uuid", "a" * size),)))

    directory = new_directory()
    meta = with_address(2 * n - len(msgspec.msgpack.encode(with_address(n))))
    take_snapshot(directory, meta)
    return succeeds(StorageError, lambda: list(snapshot_files.read(directory, meta)))


@probe("server.disk.snapshot_files.SYNC_EVERY_BYTES", 2_000, is_threshold=True)
def unsynced_snapshot_bytes(n: int) -> bool:
    writer = snapshot_files.SnapshotWriter(new_directory(), meta_at(1))
    with patch(DATA_SYNC) as sync:
        writer.write(bytes(n - writer._bytes - 8))  # the length and checksum precede a chunk
    writer.abort()
    return not sync.called


@probe("server.disk.snapshot_job._SPACE_CHECK_BYTES", is_threshold=True)
def unchecked_snapshot_bytes(n: int) -> bool:
    job = Mock(_log=Mock(snapshot_directory=new_directory()))
    assert snapshot_job.SnapshotJob._write_file(job, meta_at(2), meta_at(1), iter([bytes(n)])) > n
    return not job._make_room.called


@probe("server.disk.snapshot_job._QUEUED_CHUNKS")
async def chunks_for_stalled_writer(n: int) -> bool:
    chunks = [*each("chunk@", n - 1), None]
    node, snapshot = Mock(), Mock(next_chunk=Mock(side_effect=chunks))
    node.snapshots = Mock(logged_bytes=0, interval_bytes=4, start=lambda: (meta_at(1), snapshot))
    job = snapshot_job.SnapshotJob(node, Mock(), Mock())
    with patch("threading.Thread"), patch.object(limits, "SNAPSHOT_SLICE_MS", 60_000):
        job._start_writing()
        taken = [job._chunks.get() for _ in range(job._chunks.qsize())]
        if taken != chunks:
            job._slice(snapshot)
    assert [*taken, *job._chunks.queue] == chunks
    return taken == chunks


@probe("server.membership.bootstrap._QUARANTINE_DIRECTORIES_MAX")
def quarantines(n: int) -> bool:
    directory = new_directory()
    for _ in range(n - 1):
        bootstrap._next_quarantine_path(directory).mkdir()
    return succeeds(StorageError, bootstrap._next_quarantine_path, directory)


@probe("server.membership.cluster_list._BYTES_MAX")
def cluster_file_bytes(n: int) -> bool:
    path = new_directory() / "cluster"
    path.write_text("n1=localhost:7379".ljust(n))
    return succeeds(ConfigError, cluster_list.read_list, path)


@probe("USERS_FILE_BYTES_MAX")
def users_file_bytes(n: int) -> bool:
    path = new_directory() / "users"
    path.write_bytes(b"#" * n)
    return users_file._read(path) == b"#" * n


def saved_differences(*lines: str) -> bytes:
    return differences.save(new_directory(), table_after(*lines), table_after(), 1).read_bytes()


probe("DIFF_KEYS_MAX", 5)(lambda n: b"has_more" not in saved_differences(*each("SET k@ v", n)))


@probe("DIFF_BYTES_MAX", 900)
def difference_bytes(n: int) -> bool:
    overhead = len(saved_differences("SET k v")) - len("k\n")
    return b"has_more" not in saved_differences(f"SET {'k' * (n - overhead)} v")


@probe("DIFF_FILES_MAX")
def difference_files(n: int) -> bool:
    directory, table = new_directory(), table_after()
    paths = [differences.save(directory, table, table, 8 + at) for at in range(n)]
    assert all(path.exists() for path in paths[1:])
    return paths[0].exists()
