import socket

import pytest
from click.testing import CliRunner, Result

from resplock.cli import main


def run(*words: str, **variables: str) -> Result:
    return CliRunner().invoke(main, ["console", *words], env=variables)


def test_port_in_use_exits_with_error() -> None:
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        result = run(f"--port={port}")
    assert result.exit_code == 1
    assert f"cannot listen on 127.0.0.1:{port}: address already in use (--host" in result.output


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("http://10.0.0.1", "must specify one of the following schemes"),
        ("unix:///tmp/socket", "nodes have no Unix sockets"),
        ("redis://10.0.0.1?tls=yes", "unsupported query parameter"),
    ],
)
def test_invalid_url_error_names_environment_variable(url: str, reason: str) -> None:
    result = run(RESPLOCK_URL=url)
    assert result.exit_code == 2
    assert "RESPLOCK_URL" in result.output
    assert reason in result.output
