"""The Redis exporter for Prometheus derives correct metrics from INFO."""

import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.monitoring import scrape
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

PROGRAM = "prometheus-redis-exporter"


@pytest.fixture
def server(make_server: MakeServer) -> ServerProcess:
    return make_server().start()


@pytest.fixture
def exporter(server: ServerProcess, ports: Ports, tmp_path: Path) -> Iterator[int]:
    """The port of an exporter for the server."""
    program = shutil.which(PROGRAM) or pytest.skip(f"{PROGRAM} is missing: install it")
    port = ports.take()
    with (tmp_path / "exporter.log").open("w") as log:
        process = subprocess.Popen(
            [
                program,
                f"-redis.addr=redis://127.0.0.1:{server.port}",
                f"-web.listen-address=127.0.0.1:{port}",
            ],
            stdout=log,
            stderr=log,
        )
        try:
            yield port
        finally:
            process.kill()
            process.wait()


def test_exporter_metrics_match_server_state(server: ServerProcess, exporter: int) -> None:
    def metrics() -> dict[str, float] | None:
        try:
            return scrape(exporter)
        except OSError:
            return None  # it is still starting

    with server.wire() as wire:
        wire.call("SET", "endless", "x" * 1000)
        wire.call("LOCK.ACQUIRE", "a", "me", "TTL", 600_000)
        wire.call("LOCK.ACQUIRE", "b", "me", "TTL", 300_000)
        wire.call("CONFIG", "SET", "timeout", "x")
        before = eventually(metrics, "the exporter's first answer")
        for _ in range(10):
            wire.call("GET", "endless")
        after = metrics()
        assert after is not None

    assert after["redis_up"] == 1
    assert after["redis_exporter_last_scrape_error "] == 0
    assert after["redis_db_keys db0"] == 3
    assert after["redis_db_keys_expiring db0"] == 2
    assert after["redis_db_avg_ttl_seconds db0"] == pytest.approx(450, abs=60)
    assert after["redis_connected_clients"] == 2
    assert after["redis_start_time_seconds"] == pytest.approx(
        before["redis_start_time_seconds"], abs=1
    )
    assert after["redis_commands_processed_total"] - before["redis_commands_processed_total"] >= 10
    sent, received = (f"redis_net_{way}_bytes_total" for way in ("output", "input"))
    assert 10_000 < after[sent] - before[sent] < 100_000
    assert 200 < after[received] - before[received] < 10_000
    assert after["redis_commands_total config|set"] == 1
    assert after["redis_commands_failed_calls_total config|set"] == 1
    assert "redis_keyspace_hits_total" not in after  # they are not counted
