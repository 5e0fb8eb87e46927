"""Query a server's HTTP metrics port."""

from __future__ import annotations

import http.client

from prometheus_client.parser import text_string_to_metric_families


def fetch(port: int, path: str) -> tuple[int, str]:
    """Return the HTTP status and body for `path`."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def scrape(port: int) -> dict[str, float]:
    """Return the samples from /metrics, keyed by the name followed by any label values."""
    status, text = fetch(port, "/metrics")
    assert status == 200, text
    return {
        " ".join([sample.name, *sample.labels.values()]): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }
