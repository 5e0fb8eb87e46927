"""The schedule, the aging, the tables and the command line of bench.deployed."""

import argparse
import signal
import sys
from pathlib import Path

import pytest

from bench import publish
from bench.compare import SETTLE_S
from bench.deployed import __main__ as command_line
from bench.deployed import aging, plan, report
from bench.deployed.delays import NotDelayedError
from bench.deployed.runner import measure_survivors
from bench.output.dataset import (
    ARRIVALS,
    CHECKOUT_PREFIX,
    COMPILED_CLUSTER,
    CONNECTIONS,
    ETCD,
    GO_SDK,
    LEADER_ONLY,
    LIBRARIES,
    REDISRAFT,
    Dataset,
    SyncDelays,
    part_name,
)
from bench.output.report import Point, Run
from bench.output.tables import workload_tables
from bench.systems.servers import BenchError


def empty_results(rounds: int = 3) -> Dataset:
    return Dataset(date="2026-01-02", machine="", rounds=rounds, seconds=1, warmup_s=0.5)


def steady_run(setup: plan.Setup, point: Point, _: float = 0) -> Run:
    is_ours = setup.system == plan.OURS
    return Run(setup.label, str(point), 1500 if is_ours else 1000, 3 if is_ours else 4, 9, [1])


def connections_at(*points: Point) -> plan.Workload:
    return plan.workloads(list(points), is_slow=False)[0]


@pytest.fixture
def results() -> Dataset:
    """The default plan's results, with half the throughput on the slow disk."""
    parts = {}
    for is_slow in (False, True):
        for workload in plan.workloads(None, is_slow):
            part = parts[part_name(workload.name, is_slow)] = empty_results()
            part.versions = {
                each.label: "resplock, version 1.2, compiled" for each in workload.setups
            }
            part.omitted, part.sync_delay_ms = workload.omitted, 2 * is_slow
            measure_survivors(steady_run, workload, part)
            if is_slow:
                part.runs = [run._replace(cycles_per_s=run.cycles_per_s / 2) for run in part.runs]
                part.sync_delays = {REDISRAFT: SyncDelays(10, 5000, 10.5, 0.1)}
    outer = parts.pop(CONNECTIONS)
    outer.parts = parts
    return outer


@pytest.mark.parametrize(
    "row",
    [
        "| System | 1 | 16 | 64 | 256 | 1000 | 16 x 16 |",
        "| System | 1 | 16 | 64 | 256 |",
        "| etcd, 3 nodes | 500 | Not measured | Not measured | 500 |",
        f"| {LEADER_ONLY} | {REDISRAFT} |" + " **1.50** (1.50 to 1.50) |" * 4,
        "| RedisRaft, 3 nodes | 500 | 2.10 ms | 1.0% |",
        "| Syncs +2 ms | resplock, 3 nodes | 3.00 / 9.00 | **0.75** (0.75 to 0.75) |",
        "| Syncs +2 ms | 64 | 750 | 500 | **1.50** (1.50 to 1.50) | 3.00 / 9.00 | 4.00 / 9.00 |",
    ],
)
def test_tables_contain_expected_row(results: Dataset, row: str) -> None:
    assert row in report.sections(results).splitlines()


def test_headline_shows_both_disks_and_where_clients_connect(results: Dataset) -> None:
    rows = report.headline(results).splitlines()
    assert (
        "| resplock, 3 nodes | The leader | 3.00 ms | 3.00 ms | 1,500 (1.50) | 750 (1.50) |" in rows
    )
    assert "| RedisRaft, 3 nodes | The leader | 4.00 ms | 4.00 ms | 1,000 | 500 |" in rows
    rows = report.headline(results, with_ratios=False).splitlines()
    assert "| resplock, 3 nodes | The leader | 3.00 ms | 3.00 ms | 1,500 | 750 |" in rows


def test_each_section_names_its_command_and_release(results: Dataset) -> None:
    results.arguments = "--rounds 3"
    sections = [report.headline(results), *report.sections(results).split("### ")[1:]]
    assert len(sections) == 5
    for section in sections:
        text = " ".join(section.split())
        assert '`make bench-deployed ARGS="--rounds 3"`, for resplock 1.2, compiled' in text


def test_chosen_points_apply_to_all_systems() -> None:
    fast, slow = (plan.workloads([Point(64), Point(4000)], each)[0] for each in (False, True))
    assert (fast.points, slow.points) == ([Point(64), Point(4000)], [Point(64)])
    assert fast.omitted == slow.omitted == []


def test_other_checkouts_are_compared_on_the_leader() -> None:
    label = f"{CHECKOUT_PREFIX}old"
    [workload] = plan.workloads([Point(64)], is_slow=True, checkouts=[label])
    results, settled = empty_results(), set()

    def run(setup: plan.Setup, point: Point, settle_s: float) -> Run:
        settled.update([setup.label] if settle_s else [])
        return steady_run(setup, point, settle_s)

    results.versions = {setup.label: "" for setup in workload.setups}
    measure_survivors(run, workload, results)
    assert list(results.versions) == [label, LEADER_ONLY, REDISRAFT]
    assert settled == {label, LEADER_ONLY}
    assert f"| {LEADER_ONLY} | {label} | **" in workload_tables(results)


def test_many_connections_get_fewer_rounds() -> None:
    results = empty_results(rounds=9)
    measure_survivors(steady_run, connections_at(Point(256), Point(1000)), results)
    assert [len(results.runs_of(REDISRAFT, point)) for point in ("256", "1000")] == [9, 6]


def test_resplock_settles_before_another_system_runs() -> None:
    waits = []

    def run(setup: plan.Setup, point: Point, settle_s: float) -> Run:
        waits.append(settle_s)
        return steady_run(setup, point)

    measure_survivors(run, connections_at(Point(1)), empty_results(rounds=2))
    assert waits == [0, 0, 0, SETTLE_S, 0, 0, 0, 0, 0, 0, SETTLE_S, 0]


@pytest.mark.parametrize(("failures", "runs"), [(1, 3), (2, 0)])
def test_system_that_fails_twice_has_no_result_at_that_point(failures: int, runs: int) -> None:
    results = empty_results()

    def run(setup: plan.Setup, point: Point, _: float) -> Run:
        if setup.label == ETCD and len(results.discarded) < failures:
            raise BenchError("request timed out")
        return steady_run(setup, point)

    measure_survivors(run, connections_at(Point(64)), results)
    results.versions = {LEADER_ONLY: "resplock 1", ETCD: "etcd 3"}
    assert len(results.runs_of(ETCD, "64")) == runs
    assert ("| etcd, 3 nodes | Failed |" in report.sections(results)) == (runs == 0)
    assert f"discarded: {failures}" in " ".join(report.sections(results).split())
    assert command_line.problems_of(results) == []


def test_undelayed_syncs_end_the_benchmark() -> None:
    def run(*_: object) -> Run:
        raise NotDelayedError

    with pytest.raises(NotDelayedError):
        measure_survivors(run, connections_at(Point(1)), empty_results())


class Publisher:
    """Runs `--load FILE --publish`, with a temporary file in place of the docs."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.saved, self.published = directory / "saved.json", directory / "published.json"
        monkeypatch.setattr(publish, "DEPLOYED_DATA", self.published)
        monkeypatch.setattr(publish, "publish", lambda: None)
        monkeypatch.setattr(signal, "signal", lambda *_: None)
        monkeypatch.setattr(sys, "argv", ["deployed", "--load", str(self.saved), "--publish"])

    def publish(self, results: Dataset) -> int:
        results.save(self.saved)
        return command_line.main()


@pytest.fixture
def publisher(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Publisher:
    return Publisher(tmp_path, monkeypatch)


def test_saved_results_can_be_published(results: Dataset, publisher: Publisher) -> None:
    assert publisher.publish(results) == 0
    assert Dataset.load(publisher.published) == results


def test_unfinished_results_are_not_published(results: Dataset, publisher: Publisher) -> None:
    results.unpublishable = "the benchmark did not finish"
    assert publisher.publish(results) == 2
    assert not publisher.published.exists()


def test_failure_of_resplock_is_not_published(results: Dataset, publisher: Publisher) -> None:
    results.parts[LIBRARIES].failed = [(GO_SDK, "64")]
    assert publisher.publish(results) == 1
    assert not publisher.published.exists()


def test_costly_delays_are_not_published(results: Dataset, publisher: Publisher) -> None:
    results.parts[part_name(ARRIVALS, is_slow=True)].sync_delays[REDISRAFT].cpu_s = 1.1
    assert publisher.publish(results) == 1
    assert not publisher.published.exists()


@pytest.mark.parametrize("content", ["", "[]", "{}", '{"runs": [1]}'])
def test_other_files_are_rejected(publisher: Publisher, content: str) -> None:
    publisher.saved.write_text(content)
    assert command_line.main() == 2


class AgingLoad:
    """A load whose runs complete a fifth of the aging, on a virtual clock."""

    def __init__(self, run_s):
        self.now, self.runs, self._run_s = 0, 0, run_s
        self._aging = aging.Aging(self._run, lambda: self.now)

    def _run(self, _):
        self.now += self._run_s
        self.runs += 1
        return aging.AGING_CYCLES / 5

    def count(self, label, cycles):
        self._aging.count(argparse.Namespace(system=label), self.now, cycles)

    def top_up(self, label):
        self._aging.top_up(argparse.Namespace(system=label))
        return self.runs


@pytest.mark.parametrize(("label", "runs"), [(COMPILED_CLUSTER, 5), (ETCD, 1)])
def test_only_other_systems_may_stop_aging_early(label: str, runs: int) -> None:
    assert AgingLoad(run_s=30).top_up(label) == runs


def test_aging_replaces_replies_before_they_expire() -> None:
    load = AgingLoad(run_s=10)
    assert [load.top_up(COMPILED_CLUSTER), load.top_up(COMPILED_CLUSTER)] == [5, 5]
    load.now += aging.RECENT_S
    assert load.top_up(COMPILED_CLUSTER) == 10


def test_aging_fails_if_the_cache_cannot_fill() -> None:
    with pytest.raises(BenchError, match="expire"):
        AgingLoad(run_s=200).top_up(COMPILED_CLUSTER)


def test_measured_runs_count_as_aging() -> None:
    load = AgingLoad(run_s=10)
    load.count(COMPILED_CLUSTER, aging.AGING_CYCLES * 3 / 5)
    assert load.top_up(COMPILED_CLUSTER) == 2
