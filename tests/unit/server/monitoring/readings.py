"""Reads what a fake server reports about itself: INFO fields and Prometheus samples."""

from collections.abc import Iterable

from prometheus_client.metrics_core import Metric

from resplock.server.monitoring.metrics import NodeMetrics
from tests.unit.server.fakes import FakeServer


def info_fields(text: bytes) -> dict[str, str]:
    """The fields of INFO."""
    return dict(line.split(":", 1) for line in text.decode().splitlines() if ":" in line)


def samples(server: FakeServer) -> dict[str, float]:
    """The samples without labels, by name."""
    return without_labels(NodeMetrics(server.context, 0).collect())


def without_labels(metrics: Iterable[Metric]) -> dict[str, float]:
    return {
        sample.name: sample.value
        for metric in metrics
        for sample in metric.samples
        if not sample.labels
    }
