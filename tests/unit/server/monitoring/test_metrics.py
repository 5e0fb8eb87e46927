"""A node's Prometheus metrics."""

import time
from http import HTTPStatus

import pytest
from prometheus_client.parser import text_string_to_metric_families

from resplock.server.clients.listener import bind
from resplock.server.monitoring import MonitoringServer
from tests.unit.server.fakes import FakeServer
from tests.unit.server.monitoring.readings import samples, without_labels


def scrape(monitor: MonitoringServer) -> dict[str, float]:
    page = monitor.handle("/metrics")
    assert page.status == HTTPStatus.OK
    return without_labels(text_string_to_metric_families(page.body.decode()))


async def test_starting_node_serves_metrics_with_stable_start_time(
    server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise it would look down while starting, or restarted once it serves."""
    monitor = MonitoringServer(await bind("127.0.0.1", 0))
    starting = scrape(monitor)
    assert starting["resplock_serving"] == starting["resplock_has_leader"] == 0
    later = time.time_ns() + 3_600_000_000_000
    monkeypatch.setattr(time, "time_ns", lambda: later)
    monitor.mark_serving(server.context)
    serving = scrape(monitor)
    monitor.close()
    assert starting.keys() < serving.keys()
    assert starting["process_start_time_seconds"] == serving["process_start_time_seconds"]


def test_lock_counters_are_omitted_until_caught_up(server: FakeServer) -> None:
    server.engine.node.is_caught_up = False
    assert "resplock_acquisitions_total" not in samples(server)
    server.engine.node.is_caught_up = True
    assert "resplock_acquisitions_total" in samples(server)
