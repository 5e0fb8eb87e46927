"""The age of the oldest held lock: the metric, and the command with which its runbook finds that lock."""

from __future__ import annotations

import time

import pytest
import redis

from tests.framework.fixtures import MakeCluster
from tests.framework.monitoring import scrape
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually

METRIC = "resplock_oldest_lock_age_seconds"


@pytest.mark.slow
def test_nodes_report_renewed_lock_until_its_release(
    make_cluster: MakeCluster, ports: Ports
) -> None:
    cluster = make_cluster(2)
    metrics = [ports.take() for _ in cluster]
    for node, port in zip(cluster, metrics, strict=True):
        node.options += (f"--metrics-port={port}", "--history-days=0")
    cluster.start()

    def ages() -> list[float]:
        return [scrape(port).get(METRIC, -1) for port in metrics]

    with redis.Redis("127.0.0.1", cluster["n1"].port, db=3) as client:
        client.incr("visits")
        started = time.time()
        lock = client.lock("reports/daily", timeout=600)
        assert lock.acquire()
        eventually(lambda: lock.reacquire() and min(ages()) > 2, "an age on both nodes")
        assert max(ages()) <= time.time() - started + 1
        url = f"redis://127.0.0.1:{cluster['n2'].port}/3"
        assert "reports/daily" in run(*COMMAND, "history", "--url", url, "--open", "1s").output
        lock.release()
        eventually(lambda: ages() == [0, 0], "only the counter is left")
    cluster["n2"].kill9()
    eventually(lambda: METRIC not in scrape(metrics[0]), "no age without a leader")
