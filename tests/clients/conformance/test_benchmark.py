"""The benchmark of waiting tasks, on a small scale."""

from __future__ import annotations

import argparse

import pytest

from tests.clients.conformance import benchmark

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(300)]


def test_benchmark_reports_connections_cpu_and_memory() -> None:
    options = argparse.Namespace(clients=["asyncio"], waiters=5, seconds=0)
    results = {line.what: line.value for line in benchmark.measure(options)}
    assert 1 <= results["asyncio: connections"] <= results["asyncio: TLS handshakes"]
    assert results["asyncio, all handoffs: time"] > 0
    assert {"asyncio: added memory", "asyncio, waiting: client CPU time"} <= results.keys()
