"""The generated tables and chart."""

import argparse
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench import compare, figures, publish, scaling
from bench.clients.lockbench import REDIS_PY, REDISSON
from bench.output import chart, tables
from bench.output.dataset import COMPILED_CLUSTER, ETCD, REDIS, REDISRAFT, Dataset, Failover
from bench.output.report import Point, Run, confidence_interval
from bench.systems.servers import PURE_PYTHON, BenchError
from tests.repository.bench.timelines import timeline_of

SVG = "{http://www.w3.org/2000/svg}"
TIMELINE = timeline_of([1] * 5)
SCRIPT_RUNS = [Run(REDIS, "64", 800, 1, 2, [20]), Run(COMPILED_CLUSTER, "64", 320, 3, 4, [9, 9, 9])]


@pytest.fixture
def results() -> Dataset:
    return Dataset(
        date="2026-01-02",
        machine="2 cores & ext4",
        rounds=3,
        seconds=1,
        warmup_s=0.5,
        versions={REDIS: "redis-server 7", COMPILED_CLUSTER: "resplock 1"},
        skipped={ETCD: "--etcd was not given"},
        runs=[
            *(Run(REDIS, "64", rate, 1, 2, [20]) for rate in (1000, 2000, 1000)),
            *(Run(COMPILED_CLUSTER, "64", rate, 3, 4, [30, 10, 5]) for rate in (500, 1200, 700)),
        ],
        failovers={COMPILED_CLUSTER: Failover(500, {"kill": [9, 1, 2], "pause": [600, 1400, 700]})},
    )


def test_results_survive_saving(results: Dataset, tmp_path: Path) -> None:
    results.script_runs = SCRIPT_RUNS
    results.save(tmp_path / "figures.json")
    assert Dataset.load(tmp_path / "figures.json") == results


@pytest.mark.parametrize(
    "row",
    [
        "| etcd, 3 nodes | Skipped: --etcd was not given |",
        "| resplock, 3 nodes | 700 |",
        # The median of the ratios, not the ratio of the medians (0.70).
        "| resplock, 3 nodes | Redis, 1 node | **0.60** (0.50 to 0.70) |",
        "| resplock, 3 nodes | 3.00 / 4.00 |",
        "| Redis, 1 node | 20 |",
        "| resplock, 3 nodes | 30 (45) |",
        "| resplock, 3 nodes | 500 ms | 3 | 2 ms | 9 ms | 700 ms | 1,400 ms |",
    ],
)
def test_generated_tables_contain_expected_row(results: Dataset, row: str) -> None:
    assert row in "\n".join(publish.sections(results).values()).splitlines()


def test_readme_shows_throughput_endurance_and_failover(results: Dataset) -> None:
    summary = publish.summary_section(results, results, TIMELINE)
    assert "| Redis, 1 node | Its one node | 1,000 |" in summary
    assert "| resplock, 3 nodes | All nodes | 700 |" in summary
    assert "6,000" in summary
    assert "after 2 ms" in summary


def test_pipelining_is_compared_with_redisraft_at_equal_cycles_in_flight(results: Dataset) -> None:
    results.runs = [
        Run(COMPILED_CLUSTER, "2x8", 900, 1, 2, [1]),
        Run(REDISRAFT, "2x8", 100, 1, 2, [1]),
    ]
    assert tables.ratio_cell(results, COMPILED_CLUSTER, REDISRAFT, "2x8") == "Not measured"
    results.runs.append(Run(REDISRAFT, "16", 450, 1, 2, [1]))
    assert tables.ratio_cell(results, COMPILED_CLUSTER, REDISRAFT, "2x8").startswith("**2.00**")


def test_points_with_equal_cycles_in_flight_share_their_rounds() -> None:
    servers = [argparse.Namespace(label=label) for label in "ab"]
    runs = compare.schedule(servers, [Point(4), Point(9), Point(2, 2)], 2)
    order = " ".join(f"{server.label}{point}" for server, point in runs)
    assert order == "a4 a2x2 b4 b2x2 b4 b2x2 a4 a2x2 a9 b9 b9 a9"


def test_ten_rounds_give_a_confidence_interval(results: Dataset) -> None:
    results.rounds = 10
    results.runs = [Run(COMPILED_CLUSTER, "64", rate, 1, 2, [1]) for rate in range(1, 11)]
    results.runs += [Run(REDIS, "64", 10, 1, 2, [1])] * 10
    text = tables.workload_tables(results)
    assert "95% confidence interval" in text
    assert "**0.55** (0.20 to 0.90)" in text


def test_busiest_node_may_be_a_follower(results: Dataset) -> None:
    results.runs = [Run(COMPILED_CLUSTER, "64", 900, 1, 2, [20, 70, 10])]
    assert tables.cpu_cell(results, COMPILED_CLUSTER, "64") == "70 (100)"


def test_chart_bars_are_proportional_within_a_panel(results: Dataset) -> None:
    svg = ElementTree.fromstring(chart.render(results))
    _, *bars = (int(bar.attrib["width"]) / chart.BAR_WIDTH_MAX for bar in svg.iter(f"{SVG}rect"))
    assert bars == pytest.approx([1, 0.7, 0.5, 1, 1, 1], abs=0.01)
    assert {REDIS, "1,000", "700", "4.0"} <= {text.text for text in svg.iter(f"{SVG}text")}


def test_only_text_between_the_markers_is_replaced(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text("a\n<!-- begin generated x -->\nold\n<!-- end generated x -->\nb\n")
    expected = "a\n<!-- begin generated x -->\n\nnew\n\n<!-- end generated x -->\nb\n"
    assert publish.with_sections(page, {"x": "new"}) == expected
    with pytest.raises(BenchError, match="must contain <!-- begin generated y -->"):
        publish.with_sections(page, {"y": "new"})


def test_docs_have_marker_for_each_generated_section(results: Dataset) -> None:
    details, summary, readme, *_ = publish.generated_files(results, results, TIMELINE).values()
    assert all(section in details + summary for section in publish.sections(results).values())
    assert f"({publish.CHART})" in readme


@pytest.mark.skipif(not publish.DATA.exists(), reason="no results have been published")
def test_docs_match_the_published_results() -> None:
    for path, content in publish.generated_files(*publish.stored_results()).items():
        assert path.read_text() == content, "run `python -m bench.publish`"


def test_missing_systems_are_skipped(results: Dataset, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(figures, "Lockbench", lambda _: None)
    monkeypatch.setattr("bench.systems.servers.Build.is_compiled", lambda _: False)
    monkeypatch.setattr("bench.systems.servers.Build.version", lambda _: "resplock 1")
    results.skipped.clear()
    options = argparse.Namespace(etcd=None, redisraft_module=Path("x.so"), redisraft_server=None)
    systems = figures.find_systems(options, results)
    assert results.skipped[ETCD] == "--etcd was not given"
    assert results.skipped[REDISRAFT] == "--redisraft-server was not given"
    assert "make compile" in results.skipped[COMPILED_CLUSTER]
    assert systems.keys().isdisjoint(results.skipped)


def test_pure_python_build_is_never_compiled() -> None:
    assert not PURE_PYTHON.is_compiled()


@pytest.mark.parametrize(
    ("count", "expected"), [(1, (1, 1)), (6, (1, 6)), (10, (2, 9)), (12, (3, 10)), (20, (6, 15))]
)
def test_confidence_interval_of_median_uses_sign_test_ranks(
    count: int, expected: tuple[int, int]
) -> None:
    assert confidence_interval(list(range(count, 0, -1))) == expected


def test_script_workload_gets_own_tables_and_panel(results: Dataset) -> None:
    assert "EVALSHA" not in publish.throughput_section(results) + chart.render(results)
    results.versions[ETCD] = "etcd 3"
    results.runs += [Run(ETCD, "64", 100, 1, 2, [5, 5, 5])] * 3
    results.script_runs = SCRIPT_RUNS
    _, text = publish.throughput_section(results).split("### Redis lock libraries")
    assert "| resplock, 3 nodes | Redis, 1 node | **0.40** (0.40 to 0.40) |" in text
    assert ETCD not in text
    [panel] = [each for each in chart.panels(results) if "EVALSHA" in each.heading]
    assert panel.values == {REDIS: 800, COMPILED_CLUSTER: 320}


def test_check_bounds_follow_published_ratios(results: Dataset) -> None:
    assert compare.bounds_for(results, 3, ()) == {Point(64): pytest.approx(0.9 * 0.6)}
    assert compare.bounds_for(results, 3, REDIS_PY) == {}
    results.script_runs = SCRIPT_RUNS
    assert compare.bounds_for(results, 3, REDIS_PY) == {Point(64): pytest.approx(0.9 * 0.4)}
    assert compare.bounds_for(results, 3, REDISSON) == compare.bounds_for(results, 5, ()) == {}


def test_capacity_estimate_follows_busiest_node() -> None:
    runs = {(3, "Leader"): [[50.0, 20, 10]], (3, "Followers"): [[20.0, 30, 40]]}
    assert scaling.format_table(runs).splitlines()[2:] == [
        "| 3 | Leader | 50 | 20 | 20,000 |",
        "| 3 | Followers | 20 | 40 | 25,000 |",
    ]


def test_connections_are_spread_evenly() -> None:
    assert scaling.spread(256, 3) == [86, 85, 85]
