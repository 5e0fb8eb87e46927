"""Corrupt a node's log, as a failing disk would."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.e2e.process import ServerProcess
from tests.write_ahead_log import flip_bit, newest_file, truncate_half

CORRUPTIONS: dict[str, Callable[[Path], None]] = {
    "a flipped bit": flip_bit,
    "the end cut off": truncate_half,
}


def write_ahead_log(node: ServerProcess) -> Path:
    """Return the node's active write-ahead log file, which has the latest writes."""
    return newest_file(node.data_dir / "log" / "rocksdb")
