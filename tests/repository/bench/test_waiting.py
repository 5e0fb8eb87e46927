import argparse
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from bench import waiting
from bench.clients.client import Client
from bench.clients.lockbench import SHARED_NAMES, Lockbench
from bench.clients.subscribers import listening
from bench.clients.waiters import Handover
from bench.output.report import Point
from bench.output.results import Measurement
from bench.systems.cluster import Cluster
from bench.systems.servers import BenchError
from bench.waiting import (
    cost_percent,
    latency_lines,
    measure_chain,
    measure_expiry,
    measure_rejections,
    run_lockbench,
)

pytestmark = pytest.mark.slow


def value_of(lines: list[Measurement], what: str) -> float:
    (value,) = (line.value for line in lines if what in line.what)
    return value


def test_handoff_latency_is_measured_from_send_and_from_ack() -> None:
    handovers = [Handover(1.0, 1.002, 1.005), Handover(2.0, 2.004, 2.003)]
    lines = list(latency_lines("2 waiters", 2.0, handovers))
    assert value_of(lines, "acknowledged to next grant, p50") == pytest.approx(-1)
    assert value_of(lines, "acknowledged to next grant, p99") == pytest.approx(3)
    assert value_of(lines, "sent to next grant, p50") == pytest.approx(3)
    assert value_of(lines, "sent to next grant, p99") == pytest.approx(5)
    assert {line.at_most for line in lines} == {None, 4.0}
    assert not any(line.missed for line in lines)


def test_cost_is_median_over_paired_runs() -> None:
    assert cost_percent([100, 200, 100], [90, 100, 120]) == pytest.approx(10)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path, 3) as cluster:
        yield cluster


def test_benchmark_reports_handoff_rates(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "BASELINE_S", 0.1)
    monkeypatch.setattr(waiting, "LISTEN_S", 0.02)
    options = argparse.Namespace(waiters=12)
    lines = list(measure_chain(lambda: Cluster(tmp_path, 3), options))
    assert [line.value for line in lines if "woken" in line.what] == [1, 1, 1, 1]
    rates = [line for line in lines if "handoffs" in line.what]
    assert [line.what for line in rates] == [
        "handoffs per second, 12 waiters on the leader",
        "handoffs per second, 12 waiters on all nodes",
    ]
    assert all(line.value > 0 and line.at_least for line in rates)


def test_rejection_benchmark_reports_ratio_to_grants(tmp_path: Path) -> None:
    options = argparse.Namespace(connections=4, pairs=1, seconds=0.2)
    lines = list(measure_rejections(lambda: Cluster(tmp_path, 3), options))
    granted, refused = (
        value_of(lines, what) for what in ("granted and released", "acquires rejected")
    )
    assert granted > 0
    assert value_of(lines, "ratio of rejected") == pytest.approx(refused / granted)


def test_unexpected_rejections_fail_benchmark(cluster: Cluster) -> None:
    leader = cluster.leader()
    with Client(leader.connect()) as client:
        for number in range(SHARED_NAMES):
            client.call("SET", f"held:{number}", "somebody")
    command = Lockbench().command(leader, Point(1), 0.1, 0.0, held="held")
    assert run_lockbench(command, refused=True)["refusals"] > 0
    with pytest.raises(BenchError, match="unexpected replies"):
        run_lockbench(command)


@pytest.mark.timing
def test_mass_expiry_benchmark_reports_delay_and_no_election(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(waiting, "EXPIRY_AHEAD_MS", 2500)
    options = argparse.Namespace(locks=200)
    lines = list(measure_expiry(lambda: Cluster(tmp_path, 3), options))
    assert 0 <= value_of(lines, "until every node") < 10
    assert value_of(lines, "elections") == 0
    assert value_of(lines, "PING during expiry, leader: p99") > 0


def test_listening_helper_subscribes_to_each_pattern(cluster: Cluster) -> None:
    leader = cluster.leader()
    with Client(leader.connect()) as client:
        patterns = [("PSUBSCRIBE", f"__key*{each}") for each in range(3)]
        with listening(leader, patterns):
            assert client.call("PUBSUB", "NUMPAT") == 3
        client.call("LOCK.ACQUIRE", "unheard", "me")


def test_disconnected_subscriber_fails_benchmark(cluster: Cluster) -> None:
    leader = cluster.leader()

    def cut_off() -> None:
        with listening(leader, [("SUBSCRIBE", "heard")]), Client(leader.connect()) as client:
            assert client.call("CLIENT", "KILL", "TYPE", "pubsub") == 1
            for thread in threading.enumerate():
                if thread.name == "subscribers":
                    thread.join(10)

    with pytest.raises(BenchError, match="closed its connection"):
        cut_off()
