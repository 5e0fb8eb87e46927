"""Corrupt a node's log or state, as failing hardware would."""

from collections.abc import Callable
from pathlib import Path

import msgspec

from resplock.server.disk import snapshot_files
from resplock.server.disk.snapshot_files import SnapshotWriter
from resplock.state.snapshots.chunks import CollectionsChunk, chunk_decoder
from tests.framework.process import ServerProcess
from tests.framework.write_ahead_log import flip_bit, newest_file, truncate_half

CORRUPTIONS: dict[str, Callable[[Path], None]] = {
    "a flipped bit": flip_bit,
    "the end cut off": truncate_half,
}


def write_ahead_log(node: ServerProcess) -> Path:
    """Return the node's active write-ahead log file, which has the latest writes."""
    return newest_file(node.data_dir / "log" / "rocksdb")


def change_lists(node: ServerProcess, change: Callable[[list[bytes]], None]) -> None:
    """Make a node diverge: stop it, change the items of each list in its snapshot, and start it again."""
    assert isinstance(node.call("RAFT.SNAPSHOT"), dict)
    node.terminate()
    directory = node.data_dir / "snapshots"
    meta = snapshot_files.verify(snapshot_files.list_snapshots(directory)[-1].path)
    chunks = list(snapshot_files.read(directory, meta))
    writer = SnapshotWriter(directory, meta)
    for number, encoded in enumerate(chunks):
        chunk = chunk_decoder.decode(encoded) if number else None  # the first one is the head
        if isinstance(chunk, CollectionsChunk):
            for record in chunk.items:
                change(record.items)
            encoded = msgspec.msgpack.encode(chunk)
        writer.write(encoded)
    writer.commit()
    node.start()
