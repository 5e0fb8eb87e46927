"""`Store`: the SQLite file of one node's history, with its schema, writes and retention.

I/O layer, for the worker thread only. Methods raise `sqlite3.Error` or `OSError`.

The `sqlite3` module releases the GIL for every row and column, and getting it back from a busy event loop can
take milliseconds. So rows pass in both directions as one JSON array per statement.

Operators can query the `holds` view and the `waits` table of a stopped node; a running one locks the file. In
a full file, the `successors` table has releases that `holds` no longer has. Each byte of a name is stored as
one Latin-1 character.

Invariant: a transaction that deletes records, or advances the progress past missing ones, declares a gap.
"""

import os
import shutil
import sqlite3
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from resplock.keys.patterns import in_fair_order
from resplock.server.history.files import FILE_NAME
from resplock.server.history.rows import (
    SEPARATOR,
    ContentionRow,
    GapKeysRow,
    GapRow,
    HoldRow,
    Progress,
    SupersededRow,
    WaitRow,
    WithinLimitRow,
    from_text,
    gap_row,
    to_text,
)
from resplock.state.journal.prefixes import Prefixes
from resplock.state.journal.records import (
    EVERYTHING,
    LOST,
    MINUTE_MS,
    RANKING,
    RELEASED,
    WAITS,
    Gap,
)

HOUR_MS: Final = 60 * MINUTE_MS
DAY_MS: Final = 24 * HOUR_MS
ZONE_MS: Final = 10 * MINUTE_MS
"""The `zones` table has the positions and the last end of the records that started in each such period."""
_FORMAT: Final = 1
"""0.5.0 deletes a file with any other number. It ignores tables that it does not know, but not columns."""
_PAGE_BYTES: Final = 4096
_FILE_BYTES_MIN: Final = 256 * 1024
"""The size limit on a full disk. An empty file needs about a third of it."""
_ROW_BYTES: Final = 256
"""The typical size of a row, with its index entries."""
_PRUNE_ROWS: Final = 2_000
_EACH_ROW: Final = "(SELECT value FROM json_each(?) LIMIT -1 OFFSET 0)"
"""The rows in a JSON array. The OFFSET keeps SQLite from flattening this subquery, which would convert a row
to text again for each of its columns.
"""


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


# The conflict clauses. A lost hold is written again after each late attempt, a gap grows to cover another one
# of its period, and a later copy of a minute's totals replaces the earlier one.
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
_ADD_KEYS: Final = f"""{_assign("prefixes")},
    ended_at = max(ended_at, excluded.ended_at), count = count + excluded.count"""
_TOTALS: Final = _assign("waited_ms", "waits", "longest_ms", "holders")

RELEASED_HOLDS: Final = Table("released", HoldRow, 4, RELEASED, "NOTHING", "acquired_at")
LOST_HOLDS: Final = Table("lost", HoldRow, 4, LOST, _LATE, "acquired_at")
SUCCESSORS: Final = Table("successors", HoldRow, 4, RELEASED, "NOTHING", "acquired_at")
"""Copies of the released holds that followed a loss, which outlast the originals in a full file."""
SUPERSEDED: Final = Table("superseded", SupersededRow, 3, 0, "NOTHING")
WITHIN_LIMIT: Final = Table("within_limit", WithinLimitRow, 3, 0, _assign("late_last_at"))
ENDED_WAITS: Final = Table("waits", WaitRow, 5, WAITS, "NOTHING", "started_at")
MINUTES: Final = Table("contention_minutes", ContentionRow, 5, RANKING, _TOTALS)
HOURS: Final = Table("contention_hours", ContentionRow, 5, RANKING, _TOTALS)
DAYS: Final = Table("contention_days", ContentionRow, 5, RANKING, _TOTALS)
GAPS: Final = Table("gaps", GapRow, 4, EVERYTHING, _WIDEN)
GAP_KEYS: Final = Table("gap_keys", GapKeysRow, 4, 0, _ADD_KEYS)
_WEIGHTS: Final = {
    LOST_HOLDS: 1,
    SUCCESSORS: 1,
    SUPERSEDED: 1,
    WITHIN_LIMIT: 1,
    RELEASED_HOLDS: 10,
    ENDED_WAITS: 30,
    GAPS: 30,
    GAP_KEYS: 30,
    MINUTES: 60,
    HOURS: 60,
    DAYS: 60,
}
"""How readily each table gives up space. A full file keeps up to ten lost holds for each released one."""


class State(NamedTuple):
    """How far the log is recorded, and what the next run must know if this one ends here."""

    progress: Progress
    has_diverged: bool
    has_pollers: bool


class _HoldId(msgspec.Struct, array_like=True, gc=False):
    version: int
    key: str
    late_count: int


class ForeignFile(sqlite3.DatabaseError):
    """The file is intact, but its records are not this node's, or cannot be trusted."""


class CorruptRow(sqlite3.DatabaseError):
    """Corruption within a row, which SQLite does not detect."""

    sqlite_errorcode = sqlite3.SQLITE_CORRUPT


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
            self.state = self._prepare(origin)
            """The last committed `write_state`."""
        except BaseException:
            self.connection.close()
            raise

    def _prepare(self, origin: str) -> State:
        """Configure the connection, create any missing tables, and return the stored state."""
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
                for statement in _SCHEMA:
                    self.connection.execute(statement)
                self.connection.execute("INSERT INTO progress VALUES (?, 0, 0, 0, 0, 0)", (origin,))
        if self.value("PRAGMA user_version") != _FORMAT:
            raise ForeignFile("it has an unknown format")
        if self.value("SELECT origin FROM progress") != origin:
            raise ForeignFile("it belongs to another data directory")
        if self.value("SELECT has_diverged FROM progress"):
            raise ForeignFile("it was recorded from a state that had diverged")
        with self.transaction():  # A file from an earlier release lacks these tables.
            for table in (SUCCESSORS, SUPERSEDED, WITHIN_LIMIT, GAP_KEYS):
                for statement in _create(table):
                    self.connection.execute(statement)
        [progress] = self.select(Progress, "SELECT * FROM progress")
        return State(progress, False, bool(self.value("SELECT has_pollers FROM progress")))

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

    def select[T](
        self, row_type: type[T], sql: str, parameters: Mapping[str, object] | Sequence[object] = ()
    ) -> list[T]:
        """Return a statement's rows in any order. It must have a column for each field of `row_type`."""
        columns = ", ".join(
            "json(holders)" if name == "holders" else f'"{name}"'
            for name in row_type.__struct_fields__  # type: ignore[attr-defined]
        )
        array = f"CAST(json_group_array(json_array({columns})) AS BLOB)"
        encoded = self.value(f"SELECT {array} FROM ({sql})", parameters)
        try:
            return msgspec.json.decode(encoded, type=list[row_type])  # type: ignore[valid-type]
        except (msgspec.DecodeError, UnicodeDecodeError) as error:
            raise CorruptRow(f"a record is corrupt: {error}") from error

    # --- writes ----------------------------------------------------------------------------------

    def insert(self, table: Table, rows: Sequence[Any]) -> None:
        """Add rows to a table, and update its zones or stale rollups. Call this in a transaction."""
        if not rows:
            return
        # `WHERE true` below keeps SQLite from parsing `ON CONFLICT` as the `ON` of a join.
        values = [f"json_extract(value, '$[{at}]')" for at in range(len(table.columns))]
        self.connection.execute(
            f"""INSERT INTO {table.name} SELECT {", ".join(values)} FROM {_EACH_ROW} WHERE true
            ON CONFLICT ({table.primary_key}) DO {table.on_conflict}""",
            (msgspec.json.encode(rows).decode(),),
        )
        if table.started:
            spans = list(map(attrgetter("position", table.started, "ended_at"), rows))
            position, started, ended = values[:3]
            self.connection.execute(
                f"""INSERT INTO zones
                SELECT ?, {started} / {ZONE_MS} * {ZONE_MS}, min({position}), max({position}), max({ended})
                FROM {_EACH_ROW} GROUP BY 2
                ON CONFLICT (name, started_at) DO UPDATE SET
                    lowest = min(lowest, excluded.lowest),
                    highest = max(highest, excluded.highest),
                    ended_at = max(ended_at, excluded.ended_at)""",
                (table.name, msgspec.json.encode(spans).decode()),
            )
        elif table is MINUTES:
            self.connection.executemany(
                "INSERT OR IGNORE INTO stale_rollups VALUES (?, ?)",
                {(ms, row.started_at // ms * ms) for row in rows for ms in (HOUR_MS, DAY_MS)},
            )

    def declare(self, *gaps: Gap) -> None:
        """Add gaps."""
        rows = [gap_row(gap) for gap in gaps]
        self.insert(GAPS, rows)
        # The permanent gaps, with a negative period, concern any key.
        periods = str(sorted({row.period for row in rows if row.period >= 0}))
        if periods == "[]":
            return
        sql = "SELECT * FROM gap_keys WHERE period IN (SELECT value FROM json_each(?))"
        known = {
            (row.period, row.reason, row.kinds, row.pattern): row.prefixes
            for row in self.select(GapKeysRow, sql, (periods,))
        }
        keys: list[GapKeysRow] = []
        for gap, row in zip(gaps, rows, strict=True):
            if row.period >= 0:
                id = row.period, row.reason, row.kinds, row.pattern
                earlier = known.get(id, "").split(SEPARATOR)[1:-1]
                both = Prefixes([*map(from_text, earlier), *gap.prefixes])
                known[id] = SEPARATOR.join(["", *sorted(map(to_text, both.found)), ""])
                keys.append(GapKeysRow(*id, row.ended_at, row.count, known[id]))
        self.insert(GAP_KEYS, keys)

    def write_state(self, state: State) -> None:
        """Replace the stored state. Call this in a transaction."""
        progress, has_diverged, has_pollers = state
        self.connection.execute(
            'UPDATE progress SET "index" = ?, clock_ms = ?, at = ?, has_diverged = ?, has_pollers = ?',
            (progress.index, progress.clock_ms, progress.at, has_diverged, has_pollers),
        )

    # --- retention -------------------------------------------------------------------------------

    def expire(self, before_ms: int) -> bool:
        """Delete some records that ended before a time, and return whether there may be more."""
        return max(self._delete(table, before_ms - 1) for table in _WEIGHTS) == _PRUNE_ROWS

    def make_room(self, new_rows: int) -> None:
        """Enforce the size limit, and delete the oldest records until there is room for `new_rows` more."""
        size = self.value("PRAGMA page_count") * _PAGE_BYTES
        available = shutil.disk_usage(self._directory).free + size
        # The Raft log shares this disk, so take at most 10% of the space that it could use.
        limit = max(min(self._max_bytes, available // 10), _FILE_BYTES_MIN)
        # Leave room for the new rows, twice over for page splits, but never delete more than half.
        target = max(limit * 9 // 10 - 2 * new_rows * _ROW_BYTES, limit // 2)
        if self._used_bytes() > target:
            self._shrink(target - limit // 100)  # 1% more, so that not every batch has to delete
        if size > limit:
            self.connection.executescript(
                f"PRAGMA incremental_vacuum({(size - limit) // _PAGE_BYTES + 1})"
            )
        self.value(f"PRAGMA max_page_count = {limit // _PAGE_BYTES}")

    def _used_bytes(self) -> int:
        pages: int = self.value("PRAGMA page_count") - self.value("PRAGMA freelist_count")
        return pages * _PAGE_BYTES

    def _shrink(self, target_bytes: int) -> None:
        """Delete the oldest rows of the tables that have the most, by weight."""
        counts = {table: self.value(f"SELECT count(*) FROM {table.name}") for table in _WEIGHTS}
        while self._used_bytes() > target_bytes:
            table = max(counts, key=lambda each: counts[each] * _WEIGHTS[each])
            oldest = min(counts[table] // 10 + 1, 2 * _PRUNE_ROWS)
            # Delete through the median end of the oldest rows, so that a few long holds survive the short
            # ones that were granted around them. Negative positions are gaps that must stay.
            through_ms = self.value(
                f"""SELECT ended_at FROM (
                    SELECT ended_at FROM {table.name} WHERE {table.position} >= 0
                    ORDER BY {table.position} LIMIT {oldest})
                ORDER BY 1 LIMIT 1 OFFSET {oldest // 2}"""
            )
            spared = self._spared(table, oldest) if table in (LOST_HOLDS, SUCCESSORS) else []
            deleted = 0 if through_ms is None else self._delete(table, through_ms, spared)
            # A table that yields nothing counts as empty, so that the loop ends.
            counts[table] = counts[table] - deleted if deleted else 0
            if not any(counts.values()):
                return

    def _spared(self, table: Table, oldest: int) -> list[str]:
        """Choose a quarter of the oldest holds to keep, so that a busy key pattern displaces only itself.

        Within a pattern, holds with late attempts come first, and then the newest. Each is returned as
        `VERSION KEY`, the form that `_delete` compares.
        """
        rows = self.select(_HoldId, f"SELECT * FROM {table.name} ORDER BY version LIMIT {oldest}")
        rows.sort(key=lambda row: (not row.late_count, -row.version))
        order = in_fair_order([from_text(row.key) for row in rows])
        return [f"{rows[at].version} {rows[at].key}" for at in order[: oldest // 4]]

    def _delete(self, table: Table, through_ms: int, spared: Sequence[str] = ()) -> int:
        """Delete up to `_PRUNE_ROWS` rows that ended by a time, and return their number.

        Rows with a negative position are never deleted: they are the gaps that declare these deletions.
        """
        exceptions = ""
        if spared:
            exceptions = (
                """AND version || ' ' || "key" NOT IN (SELECT value FROM json_each(:spared))"""
            )
        # `ended_at` has no index, so limit the scan by position. Without zones, a position is a start time.
        highest = ":through"
        if table.started:
            highest = """(SELECT max(highest) FROM zones
                WHERE name = :name AND (started_at <= :through OR ended_at <= :through))"""
        parameters = {
            "name": table.name,
            "through": through_ms,
            "spared": msgspec.json.encode(spared).decode(),
        }
        with self.transaction():
            count = self.connection.execute(
                f"""DELETE FROM {table.name} WHERE ({table.primary_key}) IN (
                    SELECT {table.primary_key} FROM {table.name}
                    WHERE {table.position} BETWEEN 0 AND {highest} AND ended_at <= :through
                    {exceptions} LIMIT {_PRUNE_ROWS})""",
                parameters,
            ).rowcount
            if count and table.kinds:
                self.declare(Gap("retention", table.kinds, 0, through_ms))
            if count and table.started:
                self.connection.execute(
                    f"""DELETE FROM zones WHERE name = :name AND NOT EXISTS (
                        SELECT 1 FROM {table.name} WHERE {table.position} BETWEEN lowest AND highest)
                    AND started_at <= :through""",
                    parameters,
                )
        return count


def _create(table: Table) -> Iterator[str]:
    name, columns = table.name, ", ".join(table.columns)
    yield f"CREATE TABLE IF NOT EXISTS {name} ({columns}, PRIMARY KEY ({table.primary_key})) WITHOUT ROWID"
    for column in ("key", "owner") if table.started else ():
        yield f'CREATE INDEX IF NOT EXISTS {name}_by_{column} ON {name} ("{column}", {table.position})'


_SCHEMA: Final = (
    *(statement for table in _WEIGHTS for statement in _create(table)),
    """CREATE TABLE zones (
        name, started_at, lowest, highest, ended_at, PRIMARY KEY (name, started_at)) WITHOUT ROWID""",
    """CREATE TABLE stale_rollups (
        length_ms, started_at, PRIMARY KEY (length_ms, started_at)) WITHOUT ROWID""",
    'CREATE TABLE progress (origin, "index", clock_ms, at, has_diverged, has_pollers)',
    "CREATE VIEW holds AS SELECT * FROM released UNION ALL SELECT * FROM lost",
    f"PRAGMA user_version = {_FORMAT}",
)
