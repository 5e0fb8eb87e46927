"""A host that can no longer reach any node stops its command before another host starts."""

from __future__ import annotations

import shlex
import socket
import sys
from contextlib import suppress
from pathlib import Path

from tests.client.proxy import hide_other_nodes, proxy
from tests.framework.cluster import Cluster
from tests.framework.waiting import eventually
from tests.recipes import relay
from tests.recipes.hosts import Host, Site
from tests.recipes.recipes import block, quick
from tests.recipes.referee import BEGUN

LOST = 123
"""The exit status of `resplock run` when it has lost the lock."""
STUBBORN = """
import signal, time
from referee import begin

signal.signal(signal.SIGTERM, signal.SIG_IGN)
begin()
time.sleep(600)
"""


def network(site: Site, port: int, target: int) -> Host:
    """Start a relay from a port to a node."""
    words = [sys.executable, str(Path(relay.__file__)), str(port), str(target)]
    made = site.host(f"exec {shlex.join(words)}")

    def answers() -> bool:
        with suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
            return True
        return False

    eventually(answers, "the network is there")
    return made


def test_partitioned_host_stops_job_before_takeover(site: Site, nodes: Cluster, port: int) -> None:
    """The command ignores SIGTERM."""
    site.write("jobs.py", STUBBORN)
    command = quick(block("python jobs.py"))
    with proxy(nodes.leader().port, hide_other_nodes) as node_port:
        link = network(site, port, node_port)
        lonely = site.host(command, RESPLOCK_URL=f"redis://127.0.0.1:{port}")
        first = site.worker()
        other = site.host(command)
        link.suspend()
        assert site.host_of(site.worker(after=first)) is other
        assert lonely.ends() == LOST
    assert site.noted == [BEGUN, BEGUN]
