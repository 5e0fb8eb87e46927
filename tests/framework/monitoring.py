"""Query a server's HTTP metrics port, and evaluate an alert."""

import http.client
import json
import subprocess
from pathlib import Path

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


def assert_pattern_alerts(
    rules: Path, job: str, ages: dict[tuple[str, str], int], firing: list[str]
) -> None:
    """Check with promtool which patterns alert, given the lock age for each instance and pattern."""
    name = "ResplockLockHeldTooLongByPattern"
    metric = "resplock_oldest_lock_age_by_pattern_seconds"
    series = [
        {
            "series": f'{metric}{{job="{job}",instance="{instance}",pattern={json.dumps(pattern)}}}',
            "values": f"{age}x5",
        }
        for (instance, pattern), age in ages.items()
    ]
    check = {
        "expr": f'count by (pattern) (ALERTS{{alertname="{name}",alertstate="firing"}})',
        "eval_time": "3m",
        "exp_samples": [
            {"labels": f"{{pattern={json.dumps(each)}}}", "value": 1} for each in firing
        ],
    }
    test = {"interval": "1m", "input_series": series, "promql_expr_test": [check]}
    file = rules.with_name("tests.json")
    file.write_text(json.dumps({"rule_files": [str(rules)], "tests": [test]}))
    done = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
