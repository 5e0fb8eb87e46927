"""Fixtures for the lock history's tests."""

import sqlite3
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from resplock import limits
from tests.unit.server.history import old_sqlite
from tests.unit.server.history.replica import MakeReplica, Replica


@pytest.fixture(autouse=True)
def generous_time_limits(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("SCAN", "STATEMENT", "ANSWER", "OPEN_CLOSE"):
        monkeypatch.setattr(limits, f"HISTORY_{name}_MS", 50_000)


@pytest.fixture(autouse=True)
def only_sqlite_3_26(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Fail any test in which the history uses SQL that the oldest supported SQLite lacks."""
    violations: list[str] = []
    monkeypatch.setattr(sqlite3, "connect", partial(old_sqlite.connect, violations))
    yield
    assert not violations


@pytest.fixture
def make_replica(tmp_path: Path) -> Iterator[MakeReplica]:
    made: list[Replica] = []

    def make(**options: int) -> Replica:
        made.append(Replica(tmp_path / f"n{len(made) + 1}", **options))
        return made[-1]

    yield make
    for each in made:
        each.recorder.stop()


@pytest.fixture
def replica(make_replica: MakeReplica) -> Replica:
    return make_replica()
