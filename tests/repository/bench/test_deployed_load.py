"""The delayed syncs and the open loop of bench.deployed, on a real server."""

import argparse
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench.clients.lockbench import OFFICIAL_CLIENTS, Lockbench, random_arrivals
from bench.compare import measure
from bench.deployed.delays import NotDelayedError, SlowSystem
from bench.output.dataset import SyncDelays
from bench.output.report import Point, Run
from bench.systems.servers import Resplock

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(
        sys.platform != "linux" or not shutil.which("gcc"), reason="needs Linux and gcc"
    ),
]
DELAY_MS = 20
Site = tuple[Resplock, SlowSystem]


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    server = Resplock(tmp_path)
    disks = SlowSystem([server], tmp_path / "disks")
    with server:
        yield server, disks


def run_load(server: Resplock, connections: int = 1, rate: int = 0) -> Run:
    scripts = random_arrivals(OFFICIAL_CLIENTS, rate) if rate else OFFICIAL_CLIENTS
    durations = argparse.Namespace(seconds=1.5, warmup=0)
    return measure(Lockbench(), durations, server, Point(connections), scripts=scripts)


def test_delayed_syncs_are_counted_and_checked(site: Site) -> None:
    server, disks = site
    disks.delay(DELAY_MS)
    run, totals = run_load(server), SyncDelays()
    disks.end_run(run, totals)
    assert totals.syncs >= 2 * run.cycles_per_s
    assert totals.delayed_s / totals.syncs >= DELAY_MS / 1000
    with pytest.raises(NotDelayedError, match="did not wait"):
        disks.end_run(run._replace(acquire_p50_ms=DELAY_MS / 2), totals)
    disks.delay(0)
    server.kill9()  # no late sync can follow
    server.start()
    disks.start_run()
    with pytest.raises(NotDelayedError, match="quorum"):
        disks.end_run(run, totals)


def test_server_that_bypasses_the_delay_is_detected(tmp_path: Path) -> None:
    server = Resplock(tmp_path)
    disks = SlowSystem([server], tmp_path / "disks")
    disks.delay(DELAY_MS)
    server.wrapper = ()
    with server, pytest.raises(NotDelayedError, match="no sync"):
        disks.end_run(run_load(server), SyncDelays())


def test_open_loop_keeps_its_rate(site: Site) -> None:
    # 300 arrivals are expected, with a standard deviation of 17.
    assert run_load(site[0], connections=64, rate=200).cycles_per_s == pytest.approx(200, rel=0.4)


def test_open_loop_latency_includes_the_wait_for_a_connection(site: Site) -> None:
    server, disks = site
    disks.delay(DELAY_MS)
    assert run_load(server, connections=1, rate=1000).acquire_p50_ms > 10 * DELAY_MS
