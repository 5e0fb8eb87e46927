"""The server, the client, the tools and the console work with TLS and a password on the lowest versions."""

import json
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import httpx
import pytest
from cryptography.hazmat.primitives import serialization
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from tests import ROOT
from tests.framework.certificates import Certificates, ClientFiles
from tests.framework.cluster import Cluster
from tests.framework.console import console
from tests.framework.fetching import fetch
from tests.framework.origins import Pip
from tests.framework.ports import Ports
from tests.framework.process import environment
from tests.framework.waiting import eventually

pytestmark = [pytest.mark.nightly, pytest.mark.timeout(600)]

UV = Pip(("uv==0.14.1",))
PASSWORD = "lowest-versions"
CLIENT = """
import asyncio, json, sys, redis, redis.asyncio, resplock

ports, options = json.loads(sys.argv[1])

def use_threads(protocol):
    clients = [redis.Redis("127.0.0.1", port, protocol=protocol, **options) for port in ports]
    with resplock.Lock(clients, "sync", prefer_leader=True) as lock:
        assert lock.info()["version"] == lock.version
        assert not resplock.Lock(clients, "sync", blocking_timeout=0.1).acquire()
        clients[0].execute_command("LOCK.BREAK", "sync")
        assert lock.lost.wait(30)
        lock.acquire()

async def use_asyncio(protocol):
    client = redis.asyncio.Redis(host="127.0.0.1", port=ports[0], protocol=protocol, **options)
    async with client, resplock.AsyncLock(client, "async") as lock:
        assert await lock.owned()
        assert not await resplock.AsyncLock(client, "async", blocking_timeout=0.1).acquire()

for protocol in (2, 3):
    use_threads(protocol)
    asyncio.run(use_asyncio(protocol))
"""


def output(*command: object) -> str:
    words = [str(word) for word in command]
    done = subprocess.run(words, cwd="/", env=environment(), capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "Traceback" not in done.stderr
    return done.stdout


class Site(NamedTuple):
    """A running cluster, and how to connect to it."""

    cluster: Cluster
    certificates: Certificates
    metrics_port: int

    def url(self, credentials: str = f":{PASSWORD}@") -> str:
        return f"rediss://{credentials}127.0.0.1:{self.cluster['n1'].port}"

    @property
    def tls_flags(self) -> list[str]:
        names = ("cacert", "cert", "key")
        return [
            f"--{n}={path}" for n, path in zip(names, self.certificates.client_files, strict=True)
        ]


@pytest.fixture(scope="module")
def bin(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The programs of an environment with this checkout and the lowest versions."""
    uv, venv = fetch(UV).packages / "bin" / "uv", tmp_path_factory.mktemp("lowest") / "venv"
    output(uv, "venv", f"--python={sys.executable}", venv)
    # The dependencies of an editable package count as direct ones.
    install = (uv, "pip", "install", f"--python={venv}", "--resolution=lowest-direct")
    output(*install, "--editable", f"{ROOT}[console]")
    return venv / "bin"


def replace_python(bin: Path) -> tuple[str, ...]:
    """Return a command prefix that runs the rest of a Python command line in the environment."""
    return ("sh", "-c", f'shift; exec {shlex.quote(str(bin / "python"))} "$@"', "sh")


@pytest.fixture(scope="module")
def site(bin: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    directory, ports = tmp_path_factory.mktemp("site"), Ports()
    certificates = Certificates(directory / "tls")
    output(bin / "resplock", "certs", certificates.directory)
    through = dict.fromkeys(("n1", "n2", "n3"), replace_python(bin))
    options = ("--tls-cluster=yes", f"--requirepass={PASSWORD}", "--election-timeout-ms=3000")
    cluster = Cluster(directory, 3, *certificates.flags, *options, through=through)
    site = Site(cluster, certificates, ports.take())
    cluster["n1"].options += (f"--metrics-port={site.metrics_port}",)
    for node in cluster:
        node.options += ("--port=0", f"--tls-port={node.port}")
        node.tls, node.password = certificates.context(), PASSWORD
    try:
        # Cache the bytecode once, instead of in three nodes at the same time.
        output(bin / "python", "-c", "import resplock.cli.serve, resplock.server.app")
        cluster.start().wait_for_newest_level()
        yield site
    finally:
        cluster.discard()
        ports.release()
    cluster.assert_clean_logs()


def test_every_dependency_has_its_lowest_declared_version(bin: Path) -> None:
    """Otherwise, a bound is lower than any version that can be installed, or than another one allows."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    client = tomllib.loads((ROOT / "client" / "pyproject.toml").read_text())["project"]
    declared = project["dependencies"] + project["optional-dependencies"]["console"]
    code = "import importlib.metadata as m; [print(d.name, d.version) for d in m.distributions()]"
    listed = map(str.split, output(bin / "python", "-c", code).splitlines())
    installed = {canonicalize_name(name): Version(version) for name, version in listed}
    for required in map(Requirement, declared + client["dependencies"]):
        (bound,) = [Version(each.version) for each in required.specifier if each.operator == ">="]
        # A bound of 0.22 may mean 0.22.1, if 0.22.0 was withdrawn.
        release = installed[canonicalize_name(required.name)].release
        assert release[: len(bound.release)] == bound.release, required


@pytest.mark.standard
def test_node_recovers_lock_and_exports_metrics(site: Site) -> None:
    node = site.cluster["n1"]
    token = node.call("LOCK.ACQUIRE", "kept", "me", "TTL", 600_000)[b"version"]
    assert node.call("SAVE") == "OK"
    node.restart()
    site.cluster.wait_until_healthy()
    assert node.call_when_available("LOCK.CHECK", "kept", token) == 1
    metrics = httpx.get(f"http://127.0.0.1:{site.metrics_port}/metrics", trust_env=False)
    assert "\nresplock_locks " in metrics.text


def test_client_acquires_waits_and_detects_loss(bin: Path, site: Site) -> None:
    options = site.certificates.redis_py | {"password": PASSWORD}
    output(bin / "python", "-c", CLIENT, json.dumps([[n.port for n in site.cluster], options]))


def test_tools(bin: Path, site: Site, tmp_path: Path) -> None:
    def tool(name: str, *arguments: object) -> str:
        return output(bin / "resplock", name, f"--url={site.url()}", *site.tls_flags, *arguments)

    assert "3 nodes, 3 up" in tool("status")
    assert int(tool("run", "--lock=job", "--", "sh", "-c", "echo $RESPLOCK_FENCING_TOKEN")) > 0
    eventually(lambda: "  job  " in tool("history", "--since=1h", "--owner=?*"), "the history")
    tool("compare")
    tool("backup", tmp_path / "backup")
    output(bin / "resplock", "restore", tmp_path / "backup", f"--data-dir={tmp_path / 'restored'}")
    assert any((tmp_path / "restored").iterdir())
    for name in ("cluster", "migrate", "remove"):
        assert f"Usage: resplock {name}" in output(bin / "resplock", name, "--help")


def with_encrypted_key(files: ClientFiles, directory: Path) -> list[str]:
    """Return TLS flags with one file for the certificate and its key, which has a passphrase."""
    key = serialization.load_pem_private_key(files.key.read_bytes(), None).private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"passphrase"),
    )
    (directory / "both.pem").write_bytes(files.certificate.read_bytes() + key)
    return [
        f"--cacert={files.authority}",
        f"--cert={directory / 'both.pem'}",
        "--key-pass=passphrase",
    ]


@pytest.mark.parametrize("is_encrypted", [False, True], ids=["plain key", "encrypted key"])
def test_console_shows_lock_after_login(
    is_encrypted: bool, bin: Path, site: Site, tmp_path: Path
) -> None:
    files = site.certificates.client_files
    flags = with_encrypted_key(files, tmp_path) if is_encrypted else site.tls_flags
    site.cluster["n1"].call_when_available("LOCK.ACQUIRE", "shown", "me", "TTL", 600_000)
    with (
        console(site.url(""), tmp_path, *flags, through=replace_python(bin)) as address,
        httpx.Client(base_url=address, trust_env=False, timeout=30) as browser,
    ):
        assert "<html" in browser.get("/").text
        assert browser.get("/api/locks").status_code == 401
        browser.post(
            "/api/login", json={"user": "default", "password": PASSWORD}
        ).raise_for_status()
        eventually(lambda: "n3" in browser.get("/api/overview").text, "the nodes are shown")
        assert "shown" in browser.get("/api/locks").raise_for_status().text
