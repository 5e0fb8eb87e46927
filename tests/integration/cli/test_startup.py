"""The short commands start quickly. These tests pin the causes of a slow start, and measure no time."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import redis.utils

from tests import ROOT
from tests.framework import certificates
from tests.framework.cluster import Cluster
from tests.framework.ports import Ports
from tests.framework.process import environment

PROFILE = """
import gc, json, ssl, sys
from resplock.cli import main

collections, ca_loads, load = [], [], ssl.SSLContext.load_default_certs
gc.callbacks.append(lambda phase, _: phase == "start" and collections.append(phase))
ssl.SSLContext.load_default_certs = lambda *arguments: ca_loads.append(load(*arguments))
try:
    main(sys.argv[2:])
finally:
    with open(sys.argv[1], "w") as file:
        json.dump({
            "modules": list(sys.modules),
            "collections": len(collections),
            "ca_loads": len(ca_loads),
            "is_collecting": gc.isenabled(),
            "share_scanned_at_exit": len(gc.get_objects()) / max(gc.get_freeze_count(), 1),
        }, file)
"""
SERVER_CODE = re.compile(
    r"resplock\.(acl|node|operations|raft|redis|resp|script|server|state|types|config|cli\.options)\b"
    r"|rocksdict|uvloop|structlog|cryptography\.(hazmat|x509)"
)
COMMANDS = {"run": ("--lock=a", "--", "true"), "status": (), "history": ()}

pytestmark = pytest.mark.timeout(150)  # the first test starts six processes


@pytest.fixture(scope="module")
def profiles(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[str, dict[str, Any]]]:
    """What each command did, with TLS, on three nodes."""
    directory, files, ports = tmp_path_factory.mktemp("startup"), certificates.shared(), Ports()
    cluster = Cluster(directory, 3, *files.flags)
    tls_ports = [ports.take() for _ in cluster]
    for node, port in zip(cluster, tls_ports, strict=True):
        node.options += (f"--tls-port={port}",)
    authority, certificate, key = files.client_files
    login = (f"--port={tls_ports[0]}", "--tls", f"--cacert={authority}")
    login += (f"--cert={certificate}", f"--key={key}")
    try:
        cluster.start()
        yield {
            name: profile(directory / name, name, *login, *arguments)
            for name, arguments in COMMANDS.items()
        }
    finally:
        cluster.discard()
        ports.release()


def profile(result: Path, *arguments: str) -> dict[str, Any]:
    command = [sys.executable, "-c", PROFILE, result, *arguments]
    done = subprocess.run(command, env=environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return json.loads(result.read_text())


@pytest.mark.parametrize("name", COMMANDS)
def test_command_imports_no_server_code(profiles: dict[str, Any], name: str) -> None:
    assert list(filter(SERVER_CODE.match, profiles[name]["modules"])) == []


@pytest.mark.parametrize("name", ["run", "status"])
def test_command_imports_no_compiled_module(
    profiles: dict[str, Any], name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One such module loads its whole group, and what the group imports."""
    monkeypatch.syspath_prepend(ROOT / "scripts")
    from compile_modules import GROUPS, modules

    monkeypatch.chdir(ROOT)
    paths = {path for patterns in GROUPS.values() for path in modules(patterns)}
    assert "resplock/keys/patterns.py" in paths
    assert paths.isdisjoint(f"{each.replace('.', '/')}.py" for each in profiles[name]["modules"])


@pytest.mark.parametrize("name", COMMANDS)
def test_garbage_collector_skips_imports(profiles: dict[str, Any], name: str) -> None:
    """Without `fast_imports`, there are about 100 collections."""
    assert profiles[name]["collections"] < 20
    assert profiles[name]["share_scanned_at_exit"] < 0.2
    assert profiles[name]["is_collecting"]


@pytest.mark.skipif(
    not hasattr(redis.utils, "get_shared_ssl_context"), reason="needs redis-py 8.2 or newer"
)
@pytest.mark.parametrize("name", COMMANDS)
def test_system_certificates_are_loaded_once(profiles: dict[str, Any], name: str) -> None:
    assert profiles[name]["ca_loads"] == 1
