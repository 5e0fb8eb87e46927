"""What a node has promised outlasts its settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from resplock.errors import StorageError
from resplock.server.lease_promise import LeasePromise


def test_a_shorter_promise_counts_once_the_longer_one_is_over(tmp_path: Path) -> None:
    assert LeasePromise(tmp_path, 800).previous_ms == 0
    for _ in range(2):  # it may be restarted again meanwhile
        shorter = LeasePromise(tmp_path, 0)
        assert shorter.previous_ms == 800
    shorter.expire_previous()
    assert LeasePromise(tmp_path, 0).previous_ms == 0


def test_a_longer_promise_counts_at_once(tmp_path: Path) -> None:
    LeasePromise(tmp_path, 800)
    LeasePromise(tmp_path, 1600).expire_previous()
    assert LeasePromise(tmp_path, 800).previous_ms == 1600


def test_a_damaged_file_is_named(tmp_path: Path) -> None:
    (tmp_path / "promise").write_text("?")
    with pytest.raises(StorageError, match="promise: is corrupt"):
        LeasePromise(tmp_path, 0)
