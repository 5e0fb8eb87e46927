"""HAProxy in front of a cluster, with the settings that the documentation shows."""

import re
import shutil
import subprocess
from pathlib import Path

import pytest

from tests import ROOT
from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire, by_field

PAGE = ROOT / "docs" / "monitoring.md"
HAPROXY = shutil.which("haproxy", path="/usr/sbin:/usr/local/sbin:/usr/bin:/usr/local/bin")


def settings(bind: int, servers: dict[str, tuple[int, int]]) -> str:
    """Return the documented configuration, with the ports of this test."""
    [shown] = re.findall(r"^```haproxy\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)
    text = shown.replace("bind :7379", f"bind 127.0.0.1:{bind}")
    for id, (port, metrics) in servers.items():
        text, count = re.subn(
            rf"server {id} .*",
            f"server {id} 127.0.0.1:{port} check port {metrics} inter 200ms",
            text,
        )
        assert count == 1
    return text


@pytest.mark.slow
@pytest.mark.skipif(HAPROXY is None, reason="HAProxy is not tried: install the package haproxy")
def test_haproxy_routes_around_killed_leader(
    make_cluster: MakeCluster, ports: Ports, tmp_path: Path
) -> None:
    cluster, bind = make_cluster(3), ports.take()
    servers = {}
    for node in cluster:
        servers[node.id] = node.port, ports.take()
        node.options += (f"--metrics-port={servers[node.id][1]}",)
    cluster.start()
    file = tmp_path / "haproxy.cfg"
    file.write_text(settings(bind, servers))
    assert HAPROXY
    with (tmp_path / "haproxy.log").open("w") as log:
        process = subprocess.Popen([HAPROXY, "-db", "-f", str(file)], stdout=log, stderr=log)
    try:

        def asks() -> object:
            try:
                with Wire(bind) as wire:
                    reply = wire.call("LOCK.ACQUIRE", "kept", "me", "TTL", 600_000)
            except OSError, ConnectionClosed:
                return None
            return None if isinstance(reply, ErrorReply) else by_field(reply)["version"]

        version = eventually(asks, "an answer")
        cluster.leader().kill9()
        for _ in range(6):  # whichever node it chooses
            assert eventually(asks, "an answer without the former leader") == version
    finally:
        process.kill()
        process.wait()
