"""What the commands report for addresses that do not lead to the expected server."""

import json

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, run


def test_status_fails_only_if_urls_lead_to_separate_clusters(make_server: MakeServer) -> None:
    one, other = make_server().start(), make_server().start()
    addresses = [f"127.0.0.1:{one.port}", f"localhost:{one.port}", f"127.0.0.1:{other.port}"]
    status = (*COMMAND, "status", *(f"--url=redis://{each}" for each in addresses))
    done = run(*status)
    assert done.status == 1
    assert "2 separate clusters" in done.errors
    done = run(*status, "--json")
    assert done.status == 1
    assert json.loads(done.output)["separate_clusters"] == [addresses[:2], addresses[2:]]

    other.kill9()
    done = run(*status)
    assert (done.status, done.errors) == (0, "")


@pytest.mark.parametrize("line", ["status", "history", "backup -", "run --lock job -- true"])
def test_tls_to_plaintext_port_names_cause(make_server: MakeServer, line: str) -> None:
    name, *arguments = line.split()
    done = run(*COMMAND, name, "--tls", f"--port={make_server().start().port}", *arguments)
    assert done.status != 0
    assert "does not use TLS" in done.errors
