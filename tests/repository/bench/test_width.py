"""bench.width: its load generator, its recordings and its tables."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.clients.client import Client
from bench.systems.servers import BenchError, Redis, Resplock
from bench.width import __main__ as program
from bench.width import loads, report
from bench.width.recording import generalize
from bench.width.replay import CONNECTION, ID, NOW, Plan, Replay, Step, pipelined, step
from bench.width.report import OURS, REDIS, REDISRAFT, Results, Row, Run
from bench.width.runner import Runner
from tests import ROOT

needs_tools = pytest.mark.skipif(
    sys.platform != "linux" or not shutil.which("gcc"), reason="needs Linux and gcc"
)
NOW_MS = 1_800_000_000_000


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Resplock]:
    with Resplock(tmp_path_factory.mktemp("width")) as running:
        yield running


@pytest.fixture
def client(server: Resplock) -> Iterator[Client]:
    with Client(server.connect()) as connected:
        connected.call("FLUSHALL")
        yield connected


def results_of(**rows: Row) -> Results:
    versions = {OURS: "resplock 1", REDISRAFT: "RedisRaft 2"}
    return Results("2027-01-01", "two cores", 1, 1, versions, rows=rows, unpublishable="")


def row_of(ours: int, theirs: int) -> Row:
    runs = {OURS: [Run(ours, 1, [0.5, 0.25, 0.25])], REDISRAFT: [Run(theirs, 1, [0.1, 0.1, 0.1])]}
    return Row("A load", is_program=False, runs=runs)


@needs_tools
@pytest.mark.parametrize("reconnects", [False, True])
def test_counts_the_cycles_that_the_server_ran(
    server: Resplock, client: Client, reconnects: bool
) -> None:
    cycle = [loads.set_nx(f"cycle:{ID}", NOW), step(f"SET connection:{CONNECTION} 1", loads.OK)]
    cycles, _ = Replay().run(server, Plan(cycle, connections=4, reconnects=reconnects), cycles=50)
    assert cycles == len(client.call("KEYS", "cycle:*")) == 50
    assert len(client.call("KEYS", "connection:*")) == 4
    written_ms = int(client.call("GET", client.call("KEYS", "cycle:*")[0].decode()))
    assert abs(written_ms / 1000 - int(client.call("TIME")[0])) < 60


@needs_tools
@pytest.mark.usefixtures("client")
@pytest.mark.parametrize(
    ("failing", "reply"),
    [
        (loads.acquire("contested"), "held"),
        (loads.set_nx("contested"), r"\$-1"),
        (loads.release(loads.FRESH), "-NOTHELD"),
        (step(f"EVALSHA {'0' * 40} 0", "~"), "-NOSCRIPT"),
        (step("EVAL return{err='BUSY'} 0", "~"), "BUSY"),
        (step("EVAL return(10) 0", loads.ONE), ":10"),
        (step("EVAL return{1} 0", loads.ONE), r"\*1"),
        (pipelined(step("PING", "+PONG "), step("DEL missing", loads.ONE)), ":0"),
    ],
)
def test_unexpected_reply_fails_the_run(server: Resplock, failing: Step, reply: str) -> None:
    with pytest.raises(BenchError, match=f"but got .*{reply}"):
        Replay().run(server, Plan([failing], connections=2), cycles=4)


@needs_tools
@pytest.mark.usefixtures("client")
def test_scan_must_find_every_key(server: Resplock) -> None:
    replay, (page,) = Replay(), loads.scan().cycle
    replay.run(server, Plan([loads.set_nx(loads.FRESH, ID, loads.HOUR_MS)]), cycles=1500)
    complete, incomplete = (
        Plan([page._replace(scanned_keys=keys)], connections=1) for keys in (1500, 1501)
    )
    assert replay.run(server, complete, cycles=2)[0] == 2
    with pytest.raises(BenchError, match="missed keys"):
        replay.run(server, incomplete, cycles=1)


@needs_tools
def test_load_that_a_peer_cannot_run_is_reported(server: Resplock, tmp_path: Path) -> None:
    results = Results("", "", 2, 0.01, {OURS: "resplock", REDIS: "Redis"})
    with Redis(tmp_path) as peer:
        runner = Runner({OURS: server, REDIS: peer}, results, None)
        runner.measure_load("native", loads.Load("A load", loads.lock_cycle))
    assert {label: len(runs) for label, runs in results.rows["native"].runs.items()} == {OURS: 2}
    text = report.sections(results)
    assert "| Failed |" in text
    assert "native failed on Redis" in text
    assert "unknown command" in text


def test_recorded_ids_and_times_become_placeholders() -> None:
    first = [["EVAL", "1", "latch:0123456789abcdef", "0123456789abcdef:1", str(NOW_MS), "17512"]]
    second = [["EVAL", "1", "latch:fedcba9876543210", "fedcba9876543210:1", str(NOW_MS + 9), "9"]]
    assert generalize(first, second, NOW_MS) == [
        ["EVAL", "1", f"latch:{ID}cdef", f"{ID}cdef:1", NOW, "17512"]
    ]


@pytest.mark.parametrize(
    ("first", "second"),
    [([], []), ([["GET", "a"]], [["GET", "a"], ["GET", "a"]]), ([["GET", "a"]], [["GET", "b"]])],
)
def test_irregular_recording_is_rejected(first: list[list[str]], second: list[list[str]]) -> None:
    with pytest.raises(BenchError):
        generalize(first, second, NOW_MS)


def test_worst_ratio_is_first() -> None:
    failed = Row("A load", is_program=False, failures={OURS: "BUSY"})
    results = results_of(ahead=row_of(1000, 500), behind=row_of(2000, 8000), failed=failed)
    lines = report.sections(results).splitlines()
    assert [line for line in lines if "A load" in line] == [
        "| failed | A load | Failed | Not measured |",
        "| behind | A load | 2,000 | **0.25** (0.25 to 0.25) |",
        "| ahead | A load | 1,000 | **2.00** (2.00 to 2.00) |",
    ]
    assert "| ahead | 500.0 (1,000.0) | 200.0 (600.0) |" in lines


def test_publishes_only_complete_results(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    page = Path(shutil.copy(program.PAGE, tmp_path))
    monkeypatch.setattr(program, "PAGE", page)
    monkeypatch.setattr(program, "DATA", tmp_path / "width.json")
    monkeypatch.setattr(program.publish, "ROOT", tmp_path)
    results = results_of(behind=row_of(1, 4))
    program.publish_results(results)
    assert report.sections(results) in page.read_text()
    assert program.load(program.DATA) == results
    results.unpublishable = "it does not have every load"
    with pytest.raises(BenchError, match="every load"):
        program.publish_results(results)


@needs_tools
@pytest.mark.timeout(600)
def test_smoke(tmp_path: Path) -> None:
    path = tmp_path / "width.json"
    command = [sys.executable, "-m", "bench.width", "--smoke", "--json", str(path)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    results = program.load(path)
    assert list(results.rows) == program.SMOKE_LOADS
    assert [row.failures for row in results.rows.values() if row.failures] == []
    assert results.unpublishable
    assert done.stdout == report.sections(results) + "\n"
