"""A node's promise to honor the leader lease outlasts a change of its settings."""

from pathlib import Path

import pytest

from resplock.server.disk.lease_promise import LeasePromise

pytestmark = pytest.mark.standard


def test_longer_promise_is_remembered_until_it_expires(tmp_path: Path) -> None:
    assert LeasePromise(tmp_path, 800).previous_ms == 0
    for _ in range(2):  # it may be restarted again meanwhile
        shorter = LeasePromise(tmp_path, 0)
        assert shorter.previous_ms == 800
    shorter.expire_previous()
    assert LeasePromise(tmp_path, 0).previous_ms == 0


def test_longer_promise_is_stored_immediately(tmp_path: Path) -> None:
    LeasePromise(tmp_path, 800)
    LeasePromise(tmp_path, 1600).expire_previous()
    assert LeasePromise(tmp_path, 800).previous_ms == 1600
