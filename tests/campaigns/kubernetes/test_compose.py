"""deploy/compose.yaml, run by Podman in the drill's private namespaces, with the image already built."""

import os
import re
import secrets
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import redis

from tests import ROOT
from tests.campaigns.kubernetes.site import DIRECT, IMAGE, drill_directory, until

pytestmark = pytest.mark.nightly

Shell = Callable[[str], str]

COMPOSE = f"podman-compose -f {ROOT}/deploy/compose.yaml -p resplock"
PORTS = (7501, 7502, 7503)


@pytest.fixture
def shell(tmp_path: Path) -> Iterator[Shell]:
    """Runs commands with a Podman that has private storage, and creates no cgroups."""
    archives = (drill_directory() / "images").iterdir()
    (archive,) = (each for each in archives if each.name.startswith(("current", "pure")))
    (tmp_path / "storage.conf").write_text(
        f'[storage]\ndriver = "overlay"\ngraphroot = "{tmp_path}/root"\nrunroot = "/run/podman"\n'
    )
    # The cluster's runc works without cgroups, but does not know the flag by which Podman asks for that.
    runtime = tmp_path / "runtime"
    runtime.write_text(
        '#!/bin/bash\nwords=()\nwhile (($#)); do [ "$1" = --cgroup-manager ] && shift || words+=("$1"); '
        f'shift; done\nexec {drill_directory()}/runc "${{words[@]}}"\n'
    )
    runtime.chmod(0o755)
    (tmp_path / "containers.conf").write_text(
        '[containers]\ncgroups = "disabled"\ndefault_ulimits = []\npids_limit = 0\n'
        f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{tmp_path}/networks"\n'
        '[engine]\ncgroup_manager = "cgroupfs"\nevents_logger = "none"\nlock_type = "file"\n'
        'runtime = "drill"\nruntime_supports_nocgroup = ["drill", "runtime"]\n'
        f'[engine.runtimes]\ndrill = ["{runtime}"]\n'
    )
    environment = os.environ | {
        "CONTAINERS_CONF": str(tmp_path / "containers.conf"),
        "CONTAINERS_STORAGE_CONF": str(tmp_path / "storage.conf"),
        "RESPLOCK_REQUIREPASS": "secret",
        "RESPLOCK_CLUSTER_SECRET": secrets.token_hex(),
    }

    def run(script: str) -> str:
        done = subprocess.run(
            ["bash", "-ec", script], env=environment, capture_output=True, text=True
        )
        output = done.stdout + done.stderr
        assert done.returncode == 0, f"{script}\n{output}"
        # podman-compose exits with 0 even if a container does not start.
        assert not re.search(r"^exit code: [1-9]", output, re.MULTILINE), f"{script}\n{output}"
        return output

    run(f"podman load --input {archive}; podman tag {IMAGE} resplock")
    yield run
    run(f"{COMPOSE} down --volumes")


def acquire(port: int, owner: str) -> dict[bytes, object]:
    """Return a node's reply to LOCK.ACQUIRE, once the cluster serves."""

    def attempt() -> dict[bytes, object]:
        try:
            with redis.Redis("127.0.0.1", port, password="secret", protocol=3) as client:
                return client.execute_command("LOCK.ACQUIRE", "a", owner, "TTL", 0)
        except redis.RedisError:
            return {}

    return until(attempt, f"a reply on port {port}")


def test_cluster_keeps_locks_across_down_and_up(shell: Shell) -> None:
    shell(f"{COMPOSE} up --detach --no-build")
    (token,) = {acquire(port, "me")[b"version"] for port in PORTS}

    def is_console_listening() -> bool:
        try:
            return DIRECT.open("http://127.0.0.1:7400/", timeout=30).status == 200
        except OSError:
            return False

    until(is_console_listening, "the console")
    login = urllib.request.Request(
        "http://127.0.0.1:7400/api/login",
        b'{"user": "default", "password": "secret"}',
        {"Content-Type": "application/json"},
    )
    with DIRECT.open(login, timeout=60) as reply:
        assert "Set-Cookie" in reply.headers

    shell("podman stop resplock_n1_1")
    assert acquire(PORTS[1], "me")[b"version"] == token
    shell(f"{COMPOSE} down; {COMPOSE} up --detach --no-build")
    assert acquire(PORTS[0], "me")[b"version"] == token
    shell(f"{COMPOSE} down --volumes; {COMPOSE} up --detach --no-build")
    assert acquire(PORTS[0], "me")[b"version"] > token
