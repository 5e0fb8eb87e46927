"""The age of the oldest held lock: the metric, and the command with which its runbook finds that lock."""

import time
from pathlib import Path

import pytest
import redis

from tests.framework.fixtures import MakeCluster, MakeServer
from tests.framework.monitoring import fetch, scrape
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run
from tests.framework.waiting import eventually

METRIC = "resplock_oldest_lock_age_seconds"
BY_PATTERN = "resplock_oldest_lock_age_by_pattern_seconds"


@pytest.mark.slow
def test_nodes_report_renewed_lock_until_its_release(
    make_cluster: MakeCluster, ports: Ports
) -> None:
    cluster = make_cluster(2)
    metrics = [ports.take() for _ in cluster]
    for node, port in zip(cluster, metrics, strict=True):
        node.options += (f"--metrics-port={port}", "--history-days=0", "--lock-age-patterns=*")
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
    assert f"{BY_PATTERN} *" not in scrape(metrics[0])


@pytest.mark.slow
def test_pattern_reveals_job_behind_older_lock(
    make_server: MakeServer, ports: Ports, tmp_path: Path
) -> None:
    port, config = ports.take(), tmp_path / "resplock.toml"
    config.write_text("""lock-age-patterns = ["jobs/*", "cron/*", 'ü"\\*', "jobs/*"]""", "utf-8")
    server = make_server(f"--metrics-port={port}", f"--config={config}").start()
    server.call("LOCK.ACQUIRE", "secret-leader", "me", "TTL", 600_000)
    once = ("--url", f"redis://127.0.0.1:{server.port}", "--lock", "cron/a", "--once", "1", "true")
    assert run(*COMMAND, "run", *once).status == 0
    server.call("LOCK.ACQUIRE", "jobs/secret", "me", "TTL", 600_000)
    eventually(lambda: scrape(port).get(f"{BY_PATTERN} jobs/*"), "an age for the job")
    samples = scrape(port)
    ages = {name.split()[1]: age for name, age in samples.items() if name.startswith(BY_PATTERN)}
    assert 0 < ages.pop("jobs/*") < samples[METRIC]
    assert ages == {"cron/*": 0, 'ü"\\*': 0}
    assert "secret" not in fetch(port, "/metrics")[1]


@pytest.mark.parametrize(
    ("value", "error"),
    [
        (repr(" ".join(f"{n:0128}" for n in range(32))), ""),
        (repr([f"{n}*" for n in range(33)]), "at most 32 patterns"),
        (repr("a" * 129), "at most 128 bytes"),
        ('"a\\u0000"', "printable"),
        (repr(["my jobs/*"]), "? for a comma or a space"),
    ],
    ids=["at the limits", "too many", "too long", "unprintable", "space"],
)
def test_patterns_are_validated(value: str, error: str, ports: Ports, tmp_path: Path) -> None:
    config = tmp_path / "resplock.toml"
    config.write_text(f"lock-age-patterns = {value}")
    done = run(
        *COMMAND, "serve", "--check", f"--config={config}", f"--port={ports.take()}", cwd=tmp_path
    )
    assert bool(done.status) == bool(error), done.errors
    assert error in " ".join((done.output + done.errors).split())
