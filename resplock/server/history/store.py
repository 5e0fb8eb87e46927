"""`Store`: the SQLite file of one node's history, with its schema, writes and retention.

I/O layer, for the worker thread only. Methods raise `sqlite3.Error` or `OSError`.

The `sqlite3` module releases the GIL for every row and column, and getting it back from a busy event loop can
take milliseconds. So rows pass in both directions as one JSON array per statement.

Invariant: a transaction that deletes records, or advances the progress past missing ones, declares a gap.
"""

from __future__ import annotations

import os
import shutil
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple, TypeVar

import msgspec

from resplock.server.history.rows import ContentionRow, GapRow, HoldRow, Progress, WaitRow, gap_row
from resplock.state.journal.records import (
    EVERYTHING,
    LOST,
    MINUTE_MS,
    RANKING,
    RELEASED,
    WAITS,
    Gap,
)

T = TypeVar("T")

FILE_NAME: Final = "history.db"
HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
ZONE_MS: Final = 10 * MINUTE_MS
"""The `zones` table has the positions and the last end of the records that started in each such period."""
_FORMAT: Final = 1
_PAGE_BYTES: Final = 4096
_FILE_BYTES_MIN: Final = 256 * 1024
"""The size limit on a full disk. An empty file needs about a third of it."""
_ROW_BYTES: Final = 256
"""The typical size of a row, with its index entries."""
_PRUNE_ROWS: Final = 2_000


class Table(NamedTuple):
    """A table. Its columns are the fields of `row_type`, and the first `key_length` are its primary key.

    kinds: the kinds of gap that deleting its rows leaves.
    started: the column with a record's start, if the table can be searched by key, owner and time.
    on_conflict: what to do with a row that is already stored.
    """

    name: str
    row_type: type[msgspec.Struct]
    key_length: int
    kinds: int
    on_conflict: str
    started: str = ""

    @property
    def columns(self) -> list[str]:
        return [f'"{name}"' for name in self.row_type.__struct_fields__]

    @property
    def position(self) -> str:
        """The column by which the table is ordered."""
        return self.columns[0]

    @property
    def primary_key(self) -> str:
        return ", ".join(self.columns[: self.key_length])


def _assign(*columns: str) -> str:
    return "UPDATE SET " + ", ".join(f"{name} = excluded.{name}" for name in columns)


_LATE: Final = """UPDATE SET
    late_count = max(late_count, excluded.late_count),
    late_first_at = coalesce(late_first_at, excluded.late_first_at),
    late_last_at = excluded.late_last_at,
    late_action = excluded.late_action
    WHERE excluded.late_last_at >= coalesce(late_last_at, 0)"""
_WIDEN: Final = """UPDATE SET
    from_ms = min(from_ms, excluded.from_ms),
    ended_at = max(ended_at, excluded.ended_at),
    since_ms = min(since_ms, excluded.since_ms),
    count = count + excluded.count,
    threshold_ms = max(threshold_ms, excluded.threshold_ms)"""
_TOTALS: Final = _assign("waited_ms", "waits", "longest_ms", "holders")

RELEASED_HOLDS: Final = Table("released", HoldRow, 4, RELEASED, "NOTHING", "acquired_at")
LOST_HOLDS: Final = Table("lost", HoldRow, 4, LOST, _LATE, "acquired_at")
ENDED_WAITS: Final = Table("waits", WaitRow, 5, WAITS, "NOTHING", "started_at")
MINUTES: Final = Table("contention_minutes", ContentionRow, 5, RANKING, _TOTALS)
HOURS: Final = Table("contention_hours", ContentionRow, 5, RANKING, _TOTALS)
DAYS: Final = Table("contention_days", ContentionRow, 5, RANKING, _TOTALS)
GAPS: Final = Table("gaps", GapRow, 4, EVERYTHING, _WIDEN)
_TABLES: Final = (RELEASED_HOLDS, ENDED_WAITS, MINUTES, HOURS, DAYS, GAPS, LOST_HOLDS)
"""All tables of records, in the order in which they give up space."""


class ForeignFile(sqlite3.DatabaseError):
    """The file is intact, but its records are not this node's, or cannot be trusted."""


class Store:
    """An open history file."""

    def __init__(self, directory: Path, origin: str, max_bytes: int) -> None:
        """Open or create the file. Raises ForeignFile.

        origin: the data directory's UUID. Log indexes and fencing tokens of another one mean something else.
        """
        self._directory = directory
        self._max_bytes = max_bytes
        directory.mkdir(mode=0o700, exist_ok=True)
        os.close(os.open(directory / FILE_NAME, os.O_CREAT | os.O_RDWR, 0o600))
        self.connection = sqlite3.connect(directory / FILE_NAME, timeout=0, isolation_level=None)
        try:
            self.progress = self._prepare(origin)
            """How far the log is recorded."""
        except BaseException:
            self.connection.close()
            raise

    def _prepare(self, origin: str) -> Progress:
        # Exclusive locking avoids a memory-mapped file, where a disk error would be a fatal SIGBUS. It also
        # keeps out other readers, which could make the WAL grow without bound.
        self.connection.executescript(f"""
            PRAGMA locking_mode = EXCLUSIVE;
            PRAGMA page_size = {_PAGE_BYTES};
            PRAGMA auto_vacuum = INCREMENTAL;
            PRAGMA journal_mode = WAL;
            PRAGMA synchronous = NORMAL;
            PRAGMA journal_size_limit = {1000 * _PAGE_BYTES};
            PRAGMA temp_store = MEMORY;
            PRAGMA cell_size_check = ON;
        """)
        if not self.value("SELECT count(*) FROM sqlite_master"):
            with self.transaction():
                for statement in _schema():
                    self.connection.execute(statement)
                self.connection.execute("INSERT INTO progress VALUES (?, 0, 0, 0, 0, 0)", (origin,))
        if self.value("PRAGMA user_version") != _FORMAT:
            raise ForeignFile("it has an unknown format")
        if self.value("SELECT origin FROM progress") != origin:
            raise ForeignFile("it belongs to another data directory")
        if self.value("SELECT has_diverged FROM progress"):
            raise ForeignFile("it was recorded from a state that had diverged")
        return self.select(Progress, 'SELECT "index", clock_ms, at FROM progress')[0]

    def close(self) -> None:
        with suppress(sqlite3.Error):
            self.connection.close()

    # --- statements ------------------------------------------------------------------------------

    @contextmanager
    def transaction(self) -> Iterator[None]:
        self.connection.execute("BEGIN")
        with self.connection:
            yield

    def value(self, sql: str, parameters: Mapping[str, object] | Sequence[object] = ()) -> Any:
        """Return the first column of a statement's first row, or None."""
        rows = self.connection.execute(sql, parameters).fetchall()
        return rows[0][0] if rows else None

    def select(
        self, row_type: type[T], sql: str, parameters: Mapping[str, object] | Sequence[object] = ()
    ) -> list[T]:
        """Return a statement's rows in any order. It must have a column for each field of `row_type`."""
        columns = ", ".join(
            "json(holders)" if name == "holders" else f'"{name}"'
            for name in row_type.__struct_fields__  # type: ignore[attr-defined]
        )
        text = self.value(
            f"SELECT json_group_array(json_array({columns})) FROM ({sql})", parameters
        )
        return msgspec.json.decode(text, type=list[row_type])  # type: ignore[valid-type]

    # --- writes ----------------------------------------------------------------------------------

    def insert(self, table: Table, rows: Sequence[Any]) -> None:
        """Add rows to a table. Call this in a transaction."""
        if not rows:
            return
        text = msgspec.json.encode(rows).decode()
        values = [f"json_extract(value, '$[{at}]')" for at in range(len(table.columns))]
        self.connection.execute(
            f"""INSERT INTO {table.name} SELECT {", ".join(values)} FROM json_each(?) WHERE true
            ON CONFLICT ({table.primary_key}) DO {table.on_conflict}""",
            (text,),
        )
        if table.started:
            started, ended = (
                values[table.columns.index(f'"{name}"')] for name in (table.started, "ended_at")
            )
            self.connection.execute(
                f"""INSERT INTO zones
                SELECT ?, {started} / {ZONE_MS} * {ZONE_MS}, min({values[0]}), max({values[0]}), max({ended})
                FROM json_each(?) GROUP BY 2
                ON CONFLICT (name, started_at) DO UPDATE SET
                    lowest = min(lowest, excluded.lowest),
                    highest = max(highest, excluded.highest),
                    ended_at = max(ended_at, excluded.ended_at)""",
                (table.name, text),
            )
        elif table is MINUTES:
            self.connection.executemany(
                "INSERT OR IGNORE INTO stale_rollups VALUES (?, ?)",
                {(ms, row.started_at // ms * ms) for row in rows for ms in (HOUR_MS, DAY_MS)},
            )

    def declare(self, *gaps: Gap) -> None:
        """Add gaps."""
        self.insert(GAPS, [gap_row(gap) for gap in gaps])

    def set_progress(self, progress: Progress, has_diverged: bool, has_pollers: bool) -> None:
        """Store how far the log is recorded, and what the next run must know if this one ends here."""
        self.connection.execute(
            'UPDATE progress SET "index" = ?, clock_ms = ?, at = ?, has_diverged = ?, has_pollers = ?',
            (progress.index, progress.clock_ms, progress.at, has_diverged, has_pollers),
        )

    # --- retention -------------------------------------------------------------------------------

    def expire(self, before_ms: int) -> bool:
        """Delete some records that ended before a time, and return whether there may be more."""
        return max(self._delete(table, before_ms - 1) for table in _TABLES) == _PRUNE_ROWS

    def make_room(self, new_rows: int) -> None:
        """Enforce the size limit, and delete the oldest records until there is room for `new_rows` more."""
        size = self.value("PRAGMA page_count") * _PAGE_BYTES
        available = shutil.disk_usage(self._directory).free + size
        limit = max(min(self._max_bytes, available // 10), _FILE_BYTES_MIN)
        target = max(limit * 9 // 10 - 2 * new_rows * _ROW_BYTES, limit // 2)
        # A table gives up space only while it has more than its share, so that none is emptied for another.
        share = limit // _ROW_BYTES // 20
        while share and self._used_bytes() > target:
            table = next((each for each in _TABLES if self._has_more_rows(each, share)), None)
            if table is None:
                share //= 2
                continue
            # The median, so that a few long holds survive the short ones that were granted around them.
            count = min(share, _PRUNE_ROWS)
            through_ms = self.value(
                f"""SELECT ended_at FROM (
                    SELECT ended_at FROM {table.name} WHERE {table.position} >= 0
                    ORDER BY {table.position} LIMIT {count})
                ORDER BY 1 LIMIT 1 OFFSET {count // 2}"""
            )
            if not self._delete(table, through_ms):
                break
        if size > limit:
            self.connection.executescript(
                f"PRAGMA incremental_vacuum({(size - limit) // _PAGE_BYTES + 1})"
            )
        self.value(f"PRAGMA max_page_count = {limit // _PAGE_BYTES}")

    def _used_bytes(self) -> int:
        pages: int = self.value("PRAGMA page_count") - self.value("PRAGMA freelist_count")
        return pages * _PAGE_BYTES

    def _has_more_rows(self, table: Table, count: int) -> bool:
        sql = f"SELECT 1 FROM {table.name} WHERE {table.position} >= 0 LIMIT 1 OFFSET {count}"
        return self.value(sql) is not None

    def _delete(self, table: Table, through_ms: int) -> int:
        """Delete up to `_PRUNE_ROWS` rows that ended by a time, and return their number."""
        highest = ":through"
        if table.started:
            highest = """(SELECT max(highest) FROM zones
                WHERE name = :name AND (started_at <= :through OR ended_at <= :through))"""
        parameters = {"name": table.name, "through": through_ms}
        with self.transaction():
            count = self.connection.execute(
                f"""DELETE FROM {table.name} WHERE ({table.primary_key}) IN (
                    SELECT {table.primary_key} FROM {table.name}
                    WHERE {table.position} BETWEEN 0 AND {highest} AND ended_at <= :through
                    LIMIT {_PRUNE_ROWS})""",
                parameters,
            ).rowcount
            if count:
                self.declare(Gap("retention", table.kinds, 0, through_ms))
            if count and table.started:
                self.connection.execute(
                    f"""DELETE FROM zones WHERE name = :name AND NOT EXISTS (
                        SELECT 1 FROM {table.name} WHERE {table.position} BETWEEN lowest AND highest)
                    AND started_at <= :through""",
                    parameters,
                )
        return count


def _schema() -> Iterator[str]:
    for table in _TABLES:
        columns = ", ".join(table.columns)
        yield f"CREATE TABLE {table.name} ({columns}, PRIMARY KEY ({table.primary_key})) WITHOUT ROWID"
        for column in ("key", "owner") if table.started else ():
            yield f'CREATE INDEX {table.name}_by_{column} ON {table.name} ("{column}", {table.position})'
    yield """CREATE TABLE zones (
        name, started_at, lowest, highest, ended_at, PRIMARY KEY (name, started_at)) WITHOUT ROWID"""
    yield """CREATE TABLE stale_rollups (
        length_ms, started_at, PRIMARY KEY (length_ms, started_at)) WITHOUT ROWID"""
    yield 'CREATE TABLE progress (origin, "index", clock_ms, at, has_diverged, has_pollers)'
    yield "CREATE VIEW holds AS SELECT * FROM released UNION ALL SELECT * FROM lost"
    yield f"PRAGMA user_version = {_FORMAT}"


def delete_files(directory: Path) -> None:
    """Delete a closed history file, if there is one."""
    for suffix in ("-wal", "-shm", "-journal", ""):
        (directory / (FILE_NAME + suffix)).unlink(missing_ok=True)
