"""The endurance benchmark fails a cluster that degrades or breaks."""

import threading

import pytest

from bench.clients.client import Client
from bench.endurance import runner
from bench.endurance.timeline import Sample, Timeline
from bench.systems.security import Security
from bench.systems.servers import ROOT
from tests.framework.waiting import eventually

FLAT = {
    "cycles_per_s": 6000,
    "acquire_p99_ms": 90,
    "cpu_us": 200,
    "generator_cpu_us": 80,
    "memory_mb": 250,
    "disk_mb": 300,
}


def timeline_of(factors=(), *fields):
    """Return a run with one sample per factor, by which the sample's `fields` are multiplied."""
    samples = [Sample(**FLAT | {name: FLAT[name] * each for name in fields}) for each in factors]
    return Timeline(date="2026-01-02", machine="", version="1", cycles=10_000, samples=samples)


def missed(timeline):
    return {each.what for each in timeline.measurements() if each.missed}


@pytest.mark.parametrize(
    ("factors", "fields", "expected"),
    [
        ((0.3, 1, 1.09, 0.91, 1), ["cpu_us", "memory_mb"], set()),
        ((1, 1, 1.04, 1.08, 1.12), ["memory_mb"], {"Drift of memory"}),
        ((1, 1, 1, 1.12, 1), ["cpu_us"], {"Drift of CPU time, relative to the load generator"}),
        # The whole machine has become slower.
        ((1, 1, 1, 2, 2), ["cpu_us", "generator_cpu_us"], set()),
    ],
)
def test_drift_after_warmup_is_limited(factors, fields, expected):
    assert missed(timeline_of(factors, *fields)) == expected


def test_nodes_have_resources_of_chart():
    manifest = (ROOT / "deploy" / "kubernetes.yaml").read_text()
    assert f"limits:\n              memory: {runner.CHART_MEMORY_MIB}Mi" in manifest
    for flag, value in zip(runner.CHART_FLAGS[::2], runner.CHART_FLAGS[1::2], strict=True):
        assert f"RESPLOCK_{flag[2:].upper().replace('-', '_')}, value: {value} " in manifest


@pytest.mark.timing
@pytest.mark.timeout(300)  # the first run compiles the load generator
def test_short_run_has_no_errors(tmp_path):
    security, timeline = Security(tmp_path / "certs"), timeline_of()
    timeline.cycles = 1_000
    with runner.chart_cluster(tmp_path, security) as cluster:
        runner.record(timeline, cluster, runner.generator_command(cluster, security, held=10), 2)
    assert (len(timeline.samples), timeline.errors, timeline.lost_locks) == (2, 0, 0)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        (("RAFT.TRANSFER",), {"Elections"}),
        (("CONFIG", "SET", "maxmemory", "1mb"), {"Errors"}),
        (("FLUSHALL",), {"Lost locks"}),
    ],
    ids=["election", "oom", "flush"],
)
def test_fault_on_real_nodes_is_reported(tmp_path, fault, expected):
    security, timeline = Security(tmp_path / "certs"), timeline_of()
    timeline.cycles = 30_000
    with runner.chart_cluster(tmp_path, security) as cluster:
        command = runner.generator_command(cluster, security, held=100)
        run = threading.Thread(target=runner.record, args=(timeline, cluster, command, 5))
        run.start()
        eventually(lambda: timeline.samples, "the first sample")
        with Client(cluster.leader().connect()) as client:
            client.call(*fault)
        run.join()
    assert len(timeline.samples) == 5
    assert expected <= missed(timeline)
