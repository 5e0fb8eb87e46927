"""Fills a history store directly with SQL, which is much faster than recording that many locks."""

from resplock.server.history import ranking
from resplock.server.history.store import DAY_MS, HOUR_MS, ZONE_MS, Store
from resplock.state.journal.records import LOST, MINUTE_MS, RANKING, RELEASED, WAITS

SPAN_MS = 14 * DAY_MS - HOUR_MS
_HOLD_BYTES = 185
_CONTENTION_BYTES = 520


def fill(store: Store, size_bytes: int, now_ms: int) -> None:
    """Generate about this much history, evenly over the last 14 days.

    Half of the holds are on the key `hot`, and each other one has its own key. So has each contended lock,
    except for `hot`. The key `rare/1` and the owner `rare` have one hold each, among the oldest.
    """
    start = (now_ms - SPAN_MS) // MINUTE_MS * MINUTE_MS

    def insert(table: str, count: int, values: str) -> None:
        store.connection.execute(
            f"""WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count})
            INSERT OR IGNORE INTO {table} SELECT {values}
            FROM (SELECT n, {start} + n * {SPAN_MS} / {count} AS at FROM numbers)"""
        )

    key = "CASE WHEN n = 3 THEN 'rare/1' WHEN n % 2 THEN 'orders/' || n ELSE 'hot' END"
    owner = "CASE WHEN n = 5 THEN 'rare' ELSE 'job-' || n END"
    client = "'shipping', 'importer-' || (n % 50), '10.0.0.7:' || (30000 + n % 9999)"
    releases = size_bytes * 63 // 100 // _HOLD_BYTES
    for table, end, step in (("released", "released", 1), ("lost", "expired", 10)):
        insert(
            table,
            releases // step,
            f"""n * {2 * step} + {step // 10}, 0, {key}, '', {owner}, 0, 'exclusive', {client},
            at, null, at + 500, 500, '{end}', null, null, null, null, n, n * {2 * step} + 1,
            0, null, null, null, null, null""",
        )
    insert(
        "waits",
        releases // 10,
        f"at, 0, {key}, {owner}, at + 2000, 0, {client}, 2000, 'queued', null, 'granted', 'importer', n",
    )
    minute = f"at / {MINUTE_MS} * {MINUTE_MS}"
    holders = ", ".join(
        f"'job-' || (n + {k}) || char(257) || 'shipping', {k + 100}" for k in range(16)
    )
    insert(
        "contention_minutes",
        min(size_bytes * 8 // 100 // _CONTENTION_BYTES, 32 * SPAN_MS // MINUTE_MS),
        f"""{minute}, 0, CASE WHEN n % 32 THEN 'orders/' || n ELSE 'hot' END, 0, 0,
        {minute} + {MINUTE_MS - 1},
        2000 + n % 977, 3, 900, json_object({holders})""",
    )
    minutes = min(SPAN_MS // MINUTE_MS, releases // 100)
    for reason, kinds in (("sampled", RELEASED), ("sampled", WAITS), ("contention", RANKING)):
        insert("gaps", minutes, f"{minute}, '{reason}', {kinds}, '', at, at + 999, at, 50, 64")
    pattern = "char(256) || 'cache-' || (n % 64) || '/*'"
    insert("gaps", minutes, f"{minute}, 'limit', {LOST}, {pattern}, at, at + 999, at, 50, 0")
    for table, position, started in (
        ("released", "version", "acquired_at"),
        ("lost", "version", "acquired_at"),
        ("waits", "started_at", "started_at"),
    ):
        store.connection.execute(
            f"""INSERT INTO zones SELECT '{table}', {started} / {ZONE_MS} * {ZONE_MS},
            min({position}), max({position}), max(ended_at) FROM {table} GROUP BY 2"""
        )
    for length_ms in (HOUR_MS, DAY_MS):
        store.connection.execute(
            f"""INSERT INTO stale_rollups
            SELECT DISTINCT {length_ms}, started_at / {length_ms} * {length_ms} FROM contention_minutes"""
        )
    while ranking.roll_up(store, now_ms):
        pass
