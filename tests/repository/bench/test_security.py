"""The load generator against servers that require TLS and a login."""

import argparse
import subprocess
from pathlib import Path

import pytest

from bench.clients.lockbench import OFFICIAL_CLIENTS, REDIS_PY, REDISSON, Lockbench
from bench.compare import measure
from bench.output.report import Point
from bench.systems.security import Security
from bench.systems.servers import Resplock

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.skipif(not Path("/usr/include/openssl/ssl.h").exists(), reason="needs libssl-dev"),
]


def test_workloads_run_as_restricted_user(tmp_path: Path) -> None:
    security = Security(tmp_path / "certs")
    lockbench, options = Lockbench(security), argparse.Namespace(seconds=1.5, warmup=0)
    with Resplock(tmp_path).secured(security) as server:
        for workload in (OFFICIAL_CLIENTS, REDIS_PY, REDISSON):
            assert (
                measure(lockbench, options, server, Point(2, 2), scripts=workload).cycles_per_s > 0
            )
        command = lockbench.command(server, Point(1), options.seconds, 0, OFFICIAL_CLIENTS)
        for flags, error in ((["-a", "wrong"], "WRONGPASS"), (["-k", "other"], "NOPERM")):
            done = subprocess.run([*command, *flags], capture_output=True, text=True, check=False)
            assert done.returncode
            assert error in done.stdout + done.stderr
