"""Corrupt a node's log, as a failing disk would."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

from tests.e2e.process import ServerProcess
from tests.write_ahead_log import cut, damage, newest

DAMAGES: dict[str, Callable[[Path], None]] = {"a flipped bit": damage, "the end cut off": cut}


def write_ahead_log(node: ServerProcess) -> Path:
    """Return the node's active write-ahead log file, which has the latest writes."""
    return newest(node.data_dir / "log" / "rocksdb")
