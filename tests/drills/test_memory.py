"""The memory limit on a real cluster: settings, clients, failover and recovery."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import redis

from resplock import Lock
from tests.drills.memory import capped_cluster, wait_for


@pytest.mark.timeout(180)
def test_the_smallest_voter_limits_the_cluster_even_while_it_is_down(tmp_path: Path) -> None:
    with capped_cluster(tmp_path) as cluster:
        smallest = cluster.leader()
        node = (smallest + 1) % 3
        client, url = cluster.clients[node], f"redis://127.0.0.1:{cluster.ports[node]}"
        cluster.clients[smallest].config_set("maxmemory", "1MB")
        assert cluster.clients[smallest].config_get("maxmemory") == {"maxmemory": "1048576"}
        wait_for(lambda: cluster.memory(node)["maxmemory_effective"] == 1 << 20)
        client.execute_command("LOCK.ACQUIRE", "held", "me", "TTL", 600_000)
        cluster.flood(node, "large values")
        cluster.kill(smallest)
        wait_for(lambda: client.execute_command("LOCK.RENEW", "held", "me"))

        with pytest.raises(redis.OutOfMemoryError, match="memory limit"):
            Lock(client, "new").acquire()
        resplock = [sys.executable, "-m", "resplock"]
        run = [*resplock, "run", "--url", url]
        result = subprocess.run(
            [*run, "--lock", "new", "--", "true"], capture_output=True, check=False
        )
        assert (result.returncode, b"memory limit" in result.stderr) == (125, True), result.stderr
        assert b"are rejected" in subprocess.check_output([*resplock, "status", "--url", url])

        client.flushall()
        fill = f"import redis; redis.from_url('{url}').mset({{n: bytes(60000) for n in range(17)}})"
        fill += f"; redis.from_url('{url}').set('last', bytes(60000))"
        subprocess.run(
            [*run, "--once", "1", "--lock", "job", "--", sys.executable, "-c", fill], check=True
        )
        assert client.exists("job:once:1")
        wait_for(lambda: cluster.memory(node)["maxmemory_state"] == "full")
