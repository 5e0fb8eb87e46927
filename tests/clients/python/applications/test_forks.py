"""A forked child shares no IDs, holds, threads or sockets with its parent, with or without at-fork hooks."""

import json
import sys

import pytest

from tests import ROOT
from tests.clients.python.applications import tls_fork
from tests.clients.python.applications.fork_scenarios import FORKS, SCENARIOS
from tests.framework.fixtures import MakeCluster
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess, run


@pytest.mark.e2e
@pytest.mark.parametrize("fork", FORKS)
@pytest.mark.parametrize("scenario", [each.__name__ for each in SCENARIOS])
def test_forked_child_shares_no_state(server: ServerProcess, scenario: str, fork: str) -> None:
    program = (sys.executable, "-m", "tests.clients.python.applications.fork_scenarios")
    result = run(*program, scenario, fork, str(server.port), cwd=ROOT)
    assert result.status == 0, result
    assert "Traceback" not in result.errors, result


@pytest.mark.e2e
@pytest.mark.timeout(180)
def test_fork_waits_for_tls_handshakes_of_other_threads(
    make_cluster: MakeCluster, ports: Ports
) -> None:
    # It needs the server's packages.
    files = pytest.importorskip("tests.framework.certificates").shared()
    cluster = make_cluster(3)
    tls_ports = {node: ports.take() for node in cluster}
    for node, port in tls_ports.items():
        node.options += (f"--tls-port={port}", *files.flags)
    follower = cluster.start().followers()[0]
    arguments = (str(follower.port), str(tls_ports[cluster.leader()]), json.dumps(files.redis_py))
    program = (sys.executable, "-m", "tests.clients.python.applications.tls_fork")
    results = {
        it.__name__: run(*program, it.__name__, *arguments, cwd=ROOT) for it in tls_fork.SCENARIOS
    }
    assert not {name: it for name, it in results.items() if it.status or "Traceback" in it.errors}
