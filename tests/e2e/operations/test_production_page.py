"""The settings, the users and the first two exercises of docs/production.md."""

from __future__ import annotations

import hashlib
import shutil
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

import resplock
from tests.framework import certificates, pages
from tests.framework.ports import Ports
from tests.framework.process import COMMAND, run, spawn
from tests.framework.waiting import eventually

pytestmark = pytest.mark.slow

USERS, SETTINGS = pages.read((pages.ROOT / "docs" / "production.md").read_text()).others
PASSWORD = "a-long-password"
CERTIFICATES = certificates.shared().directory


class Node:
    """A node with the page's settings, but with local addresses and paths."""

    def __init__(self, directory: Path, cluster: str, ports: Ports) -> None:
        self.directory, self.port = directory, ports.take()
        shutil.copytree(CERTIFICATES, directory)
        digest = hashlib.sha256(PASSWORD.encode()).hexdigest()
        (directory / "users.acl").write_text(USERS.replace("HASH", digest))
        settings = SETTINGS
        for documented, local in {
            'node-id = "n1"': f'node-id = "{directory.name}"',
            "n1=n1.example.com:7379,n2=n2.example.com:7379,n3=n3.example.com:7379": cluster,
            "/var/lib/resplock": str(directory / "data"),
            "/etc/resplock": str(directory),
            "0.0.0.0": "127.0.0.1",
            "tls-port = 7380": f"tls-port = {self.port}",
            "metrics-port = 9379": f"metrics-port = {ports.take()}",
        }.items():
            assert documented in settings
            settings = settings.replace(documented, local)
        (directory / "resplock.toml").write_text(settings)
        self.start()

    def start(self) -> None:
        with (self.directory / "log").open("a") as log:
            words = [*COMMAND, "serve", "--config", "resplock.toml"]
            self.process = spawn(words, cwd=self.directory, settings=None, stdout=log, stderr=log)

    def kill(self) -> None:
        self.process.send_signal(signal.SIGKILL)
        self.process.wait()

    def url(self, user: str) -> str:
        return (
            f"rediss://{user}:{PASSWORD}@127.0.0.1:{self.port}?ssl_ca_certs={CERTIFICATES}/ca.crt"
        )


@pytest.fixture
def nodes(tmp_path: Path, ports: Ports) -> Iterator[dict[str, Node]]:
    ids = ("n1", "n2", "n3")
    cluster = ",".join(f"{id}=127.0.0.1:{ports.take()}@{ports.take()}" for id in ids)
    started = {id: Node(tmp_path / id, cluster, ports) for id in ids}
    yield started
    for node in started.values():
        node.kill()


def wait_for_leader(node: Node) -> str:
    """Wait until three voters are up, and return the leader's ID."""

    def leader() -> str | None:
        status = run(*COMMAND, "status", "--url", node.url("ops"))
        lines = status.output.splitlines()
        is_ready = status.status == 0 and lines[0].startswith("3 nodes, 3 up; ")
        return lines[0].split()[4] if is_ready and status.output.count(" follower ") == 2 else None

    return eventually(leader, "three voters are up", deadline_s=120)


@pytest.mark.timeout(300)
def test_client_keeps_lock_while_leader_loses_its_disk(nodes: dict[str, Node]) -> None:
    leader = nodes[wait_for_leader(nodes["n1"])]
    clients = [redis.Redis.from_url(node.url("shipping")) for node in nodes.values()]
    with resplock.Lock(clients, "shipping:1", ttl=120) as lock:
        assert len(str(lock.version)) == 16
        leader.kill()
        shutil.rmtree(leader.directory / "data")
        leader.start()
        wait_for_leader(leader)
        assert lock.owned()
    with pytest.raises(redis.exceptions.NoPermissionError):
        clients[0].execute_command("LOCK.ACQUIRE", "billing:1", "me")
    for client in clients:
        client.close()
