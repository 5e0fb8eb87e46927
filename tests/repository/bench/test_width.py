"""bench.width runs its loads on real servers, and prints its tables."""

import subprocess
import sys
from pathlib import Path

import pytest

from bench.clients.client import Client
from bench.systems.servers import Resplock
from bench.width import __main__ as program
from bench.width import report
from bench.width.loads import LOADS
from bench.width.replay import Replay
from bench.width.report import OURS, Results, Row, Run
from tests import ROOT
from tests.framework.platforms import needs_linux


@needs_linux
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


@needs_linux
def test_pipelined_cycles_each_release_their_own_lock(tmp_path: Path) -> None:
    with Resplock(tmp_path) as server, Client(server.connect()) as client:
        before_s = server.cpu_s()
        run = Replay().run([server], LOADS["official-pipelined"].ours(), cycles=100)
        assert run.cycles == 128
        assert client.call_map("LOCK.STATS")["acquisitions"] == 128
        assert client.call("DBSIZE") == 0
        assert 0 < run.cpu_s[0] < server.cpu_s() - before_s


def test_cpu_time_is_compared_within_rounds() -> None:
    # The machine is slow in the later rounds, and one round is an outlier for the checkout alone.
    ours = [Run(200, 1, [speed, speed]) for speed in (1, 1, 1, 5, 5, 5, 5)]
    theirs = [Run(100, 1, [speed, speed / 4]) for speed in (1, 1, 5, 5, 5, 5, 5)]
    row = Row("", is_program=False, runs={OURS: ours, "before": theirs})
    results = Results("", "", 7, 0.15, {OURS: "", "before": ""}, rows={"plain": row})
    expected = "| plain | **0.50** (0.10 to 0.50) | **0.80** (0.16 to 0.80) |"
    assert expected in report.sections(results)
