"""The check for a usable SQLite, and the guard against SQL that 3.26 lacks."""

import sqlite3
from contextlib import closing, suppress

import pytest

from resplock.server.history.files import sqlite_problem
from tests.unit.server.history import old_sqlite

uncached_problem = sqlite_problem.__wrapped__


def test_sqlite_older_than_3_26_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 26, 0))
    assert uncached_problem() is None
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 25, 3))
    assert "older than 3.26" in uncached_problem()


def test_sqlite_without_json_functions_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    connection = sqlite3.connect(":memory:")
    connection.set_authorizer(lambda action, *_: int(action == sqlite3.SQLITE_FUNCTION))  # denies
    monkeypatch.setattr(sqlite3, "connect", lambda _: connection)
    assert "without JSON functions" in uncached_problem()


@pytest.mark.skipif(sqlite3.sqlite_version_info < (3, 32), reason="SQLite itself rejects these")
@pytest.mark.parametrize(
    "sql", ["SELECT iif(1, 2, 3)", "SELECT '[1]' ->> 0", "SELECT 1 ORDER BY 1 NULLS LAST"]
)
def test_guard_detects_newer_sql(sql: str) -> None:
    violations: list[str] = []
    with closing(old_sqlite.connect(violations, ":memory:")) as connection, suppress(sqlite3.Error):
        connection.execute(sql)
    assert violations
