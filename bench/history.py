"""Measure the lock history: its CPU cost, and queries over a full store. `make bench-history` runs this.

cpu      server CPU time per command, in pairs of runs with --history-days 0 and the default. Clients
         pipeline their commands, which makes the history's share larger than with typical clients.
queries  the slowest kinds of query over a generated store of 14 days, on an idle and on a saturated
         server. `stall` is the slowest PING on the idle server while the query runs.
"""

from __future__ import annotations

import argparse
import json
import socket
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from signal import SIGTERM
from typing import Any

import redis

from bench.output.report import confidence_interval
from bench.output.terminal import progress
from bench.systems.servers import BenchError, Resplock, benchmark, data_parent, report_header
from resplock.server.history import ranking
from resplock.server.history.store import DAY_MS, HOUR_MS, ZONE_MS, Store
from resplock.state.journal.records import LOST, MINUTE_MS, RANKING, RELEASED, WAITS

CONNECTIONS = 16
PIPELINE_DEPTH = 16
SPAN_MS = 14 * DAY_MS - HOUR_MS
_BATCHES_PER_TURN = 16 * CONNECTIONS
_END_OF_BATCH = b"end-of-batch"
_HOLD_BYTES = 185
_CONTENTION_BYTES = 520

WORKLOADS: dict[str, Callable[[int], list[str]]] = {
    "grant and release": lambda n: [
        f"LOCK.ACQUIRE orders/{n} owner-{n}",
        f"LOCK.RELEASE orders/{n} owner-{n}",
    ],
    "grant and expiry": lambda n: [f"SET orders/{n} token-{n} NX PX 100"],
    "rejection, same tokens": lambda n: [f"SET held/{n % 8} token-{n % 256} NX PX 30000"],
    "rejection, new tokens": lambda n: [f"SET held/{n % 8} token-{n} NX PX 30000"],
}


class Server(Resplock):
    """A resplock server with extra flags."""

    def __init__(self, parent: Path, *flags: str) -> None:
        super().__init__(parent)
        self.flags = flags

    def command(self) -> list[str]:
        return [*super().command(), *self.flags]


# --- CPU -----------------------------------------------------------------------------------------


def _encode(line: str) -> bytes:
    words = line.encode().split()
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in words)


def _pipeline(lines: list[str]) -> bytes:
    return b"".join(map(_encode, [*lines, f"ECHO {_END_OF_BATCH.decode()}"]))


def batches_of(
    workload: str, commands: int, first: int = 0, depth: int = PIPELINE_DEPTH
) -> list[bytes]:
    """Return pipelines of about this many commands in total."""
    make = WORKLOADS[workload]
    lines = [line for n in range(first, first + commands // len(make(0))) for line in make(n)]
    return [_pipeline(lines[at : at + depth]) for at in range(0, len(lines), depth)]


def send(port: int, batches: list[bytes]) -> None:
    """Send each connection one pipeline at a time, and wait for the replies."""
    with ExitStack() as stack:
        address = ("127.0.0.1", port)
        links = [stack.enter_context(socket.create_connection(address)) for _ in range(CONNECTIONS)]
        for at in range(0, len(batches), CONNECTIONS):
            busy = list(zip(links, batches[at : at + CONNECTIONS], strict=False))
            for link, batch in busy:
                link.sendall(batch)
            for link, _ in busy:
                replies = b""
                while not replies.endswith(_END_OF_BATCH + b"\r\n"):
                    if not (data := link.recv(1 << 16)):
                        raise BenchError("the server closed a connection")
                    replies += data


def measure_cpu(parent: Path, options: argparse.Namespace) -> None:
    print("CPU microseconds per command   off     on  ratio  interval")
    for workload in WORKLOADS:
        with Server(parent, "--history-days=0") as off, Server(parent) as on:
            costs: dict[Server, list[float]] = {off: [], on: []}
            for server in costs:
                send(server.port, [_pipeline([f"SET held/{n} holder" for n in range(8)])])
            # The first pair is not counted: it uses up the bursts that the history keeps in full.
            for pair in range(options.pairs + 1):
                progress(f"{workload}, pair {pair} of {options.pairs}")
                batches = batches_of(
                    workload, options.commands, pair * options.commands, options.depth
                )
                before_s = {server: server.cpu_s() for server in costs}
                # Short turns expose both servers to the same variations in the machine's speed.
                for at in range(0, len(batches), _BATCHES_PER_TURN):
                    for server in (off, on) if pair % 2 else (on, off):
                        send(server.port, batches[at : at + _BATCHES_PER_TURN])
                time.sleep(1.2)  # until the locks have expired and the records are written
                for server in costs if pair else ():
                    spent_s = server.cpu_s() - before_s[server]
                    costs[server].append(spent_s * 1e6 / options.commands)
        progress("")
        ratios = [two / one for one, two in zip(costs[off], costs[on], strict=True)]
        low, high = confidence_interval(ratios)
        medians = [statistics.median(each) for each in (costs[off], costs[on], ratios)]
        print(
            f"{workload:27}{medians[0]:7.2f}{medians[1]:7.2f}{medians[2]:7.3f}  {low:.3f} to {high:.3f}",
            flush=True,
        )


# --- queries -------------------------------------------------------------------------------------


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


def worst_queries(now_ms: int) -> Iterator[str]:
    old = now_ms - 13 * DAY_MS
    yield "LOCK.HISTORY COUNT 1000"
    yield "LOCK.HISTORY KEY rare/1"
    yield f"LOCK.HISTORY KEY hot FROM {old} TO {old}"
    yield f"LOCK.HISTORY FROM {old} TO {old + HOUR_MS} COUNT 1000"
    yield "LOCK.HISTORY MATCH rare/*"
    yield "LOCK.HISTORY OWNER rare LOST"
    yield "LOCK.HISTORY MATCH *rare*"
    yield "LOCK.HISTORY KEY hot OWNER rare"
    yield "LOCK.WAITS LIST COUNT 1000"
    yield "LOCK.WAITS LIST OWNER *rare"
    yield "LOCK.WAITS"
    yield f"LOCK.WAITS FROM {old - old % DAY_MS + MINUTE_MS} COUNT 1000"
    yield "LOCK.WAITS KEY hot"


@contextmanager
def repeating(action: Callable[[], object]) -> Iterator[None]:
    """Call a function again and again in a thread."""
    is_over = threading.Event()

    def repeat() -> None:
        while not is_over.is_set():
            action()

    thread = threading.Thread(target=repeat)
    thread.start()
    try:
        yield
    finally:
        is_over.set()
        thread.join()


def timed(port: int, line: str) -> float:
    """Return the milliseconds until the first byte of a command's reply."""
    with socket.create_connection(("127.0.0.1", port)) as link:
        started = time.monotonic()
        link.sendall(_encode(line))
        if (reply := link.recv(100)).startswith(b"-"):
            raise BenchError(f"{line}: {reply.decode()}")
        return (time.monotonic() - started) * 1000


def pages(client: redis.Redis, line: str) -> tuple[int, int]:
    """Return the number of pages until a query has 100 records or is done, and the number of records."""
    count = found = cursor = 0
    while not count or (cursor and found < 100):
        reply: Any = client.execute_command(*line.split(), "CURSOR", cursor)  # type: ignore[no-untyped-call]
        gaps = [each[b"reason"] for each in reply[b"gaps"]]
        if reply[b"nodes"][0][b"status"] != b"ok" or b"timeout" in gaps:
            raise BenchError(f"{line}: the query timed out")
        count, found, cursor = count + 1, found + len(next(iter(reply.values()))), reply[b"cursor"]
    return count, found


def measure_queries(parent: Path, options: argparse.Namespace) -> None:
    size_bytes, now_ms = options.megabytes << 20, time.time_ns() // 1_000_000
    with Server(parent, f"--history-max-size={size_bytes}") as server:
        server.stop(SIGTERM)
        progress("generating the history")
        uuid = json.loads((server.directory / "identity").read_text())["uuid"]
        with closing(Store(server.directory / "history", uuid, size_bytes)) as store:
            store.connection.execute("PRAGMA cache_size = -200000")
            fill(store, size_bytes * 9 // 10, now_ms)
            store.make_room(0)
            holds = store.value("SELECT count(*) FROM holds")
        progress("")
        server.start()
        file_mib = (server.directory / "history/history.db").stat().st_size >> 20
        print(f"{holds:,} holds in {file_mib} MiB. Milliseconds for the first page, median of 3:")
        print(" idle  busy stall pages records  query")
        load = batches_of("grant and release", 4096)
        pings: list[float] = []

        def ping() -> None:
            pings.append(timed(server.port, "PING"))
            time.sleep(0.002)

        with redis.Redis(port=server.port, protocol=3) as client:
            for line in worst_queries(now_ms):
                pings.clear()
                with repeating(ping):
                    idle = statistics.median(timed(server.port, line) for _ in range(3))
                with repeating(lambda: send(server.port, load)):
                    busy = statistics.median(timed(server.port, line) for _ in range(3))
                count, found = pages(client, line)
                print(
                    f"{idle:5.0f} {busy:5.0f} {max(pings):5.0f} {count:5} {found:7}  {line}",
                    flush=True,
                )


@benchmark
def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.history", description=__doc__)
    parser.formatter_class = argparse.RawDescriptionHelpFormatter
    parser.add_argument("--only", choices=("cpu", "queries"))
    parser.add_argument("--commands", type=int, default=300_000, help="per run (default: 300,000)")
    parser.add_argument(
        "--depth", type=int, default=PIPELINE_DEPTH, help="commands per pipeline (default: 16)"
    )
    parser.add_argument("--pairs", type=int, default=8, help="pairs of runs (default: 8)")
    parser.add_argument("--megabytes", type=int, default=1024, help="store size (default: 1024)")
    options = parser.parse_args()
    parent = data_parent()
    print(report_header(parent, Resplock(parent).version()))
    if options.only != "queries":
        measure_cpu(parent, options)
    if options.only != "cpu":
        measure_queries(parent, options)
    return 0


if __name__ == "__main__":
    sys.exit(main())
