"""Which node, credentials and TLS files the connection options select. No test here opens a connection."""

import os
import shlex
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner
from cryptography.hazmat.primitives import serialization

from resplock.cli.common.connection import (
    connection_options,
    console_connection_options,
    lock_connection_options,
)
from resplock.cli.common.target import Target
from resplock.cli.dev_certificates import make_certificates

ADMIN, LOCK, CONSOLE = connection_options, lock_connection_options, console_connection_options
type Decorator = Callable[..., Any]


def resolve(options: Decorator, line: str) -> list[Target]:
    """Resolve a command line. A leading `URL=...` sets RESPLOCK_URL, and so on. Raises UsageError."""
    found: list[Target] = []

    @click.command()
    @options
    def command(**values: Any) -> None:
        if "get_targets" in values:
            found.extend(values["get_targets"]())
        else:
            found.extend(values.get("targets") or [values["target"]])

    words = shlex.split(line)
    variables: dict[str, str | None] = {name: None for name in os.environ if "RESPLOCK_" in name}
    while words and not words[0].startswith("-"):
        name, _, value = words.pop(0).partition("=")
        variables[f"RESPLOCK_{name}"] = value
    CliRunner().invoke(command, words, env=variables, standalone_mode=False, catch_exceptions=False)
    return found


def show(options: Decorator, line: str) -> str:
    """Return the targets as `[tls ][user:password@]host:port`."""
    shown = []
    for target in resolve(options, line):
        login = ":".join(target.arguments.get(name, "") for name in ("username", "password"))
        shown.append(f"{'tls ' * target.is_tls}{f'{login}@' * (login != ':')}{target}")
    return " ".join(shown)


@pytest.mark.parametrize("options", [ADMIN, LOCK])
@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", "127.0.0.1:7379"),
        ("-h a -p 1", "a:1"),
        ("--host ::1", "[::1]:7379"),
        ("--host ::", "[::1]:7379"),
        ("--host *", "127.0.0.1:7379"),
        ("--url redis://a:1", "a:1"),
        ("URL=rediss://a:1", "tls a:1"),
        ("URL=redis://a:1 --url redis://b:2", "b:2"),
        ("URL=redis://:secret@a:1 --port 2", "127.0.0.1:2"),
        ("URL=invalid --host b", "b:7379"),
        ("HOST=a PORT=1 --url redis://b:2", "b:2"),
        ("HOST=0.0.0.0 URL=redis://a:1", "a:1"),
        ("URL=redis://a:1 --tls", "tls a:1"),
        ("KEY=unrelated URL=rediss://a:1", "tls a:1"),
        ("TLS=1 -p 1", "tls 127.0.0.1:1"),
        ("PASSWORD=p URL=redis://a:1", "default:p@a:1"),
        ("USER=u PASSWORD=p URL=redis://a:1", "u:p@a:1"),
        ("USER=u PASSWORD=p URL=redis://:q@a:1", ":q@a:1"),
        ("USER=u PASSWORD=p URL=redis://v@a:1", "v:p@a:1"),
        ("URL=redis://v:q@a:1 --user u --password p", "u:p@a:1"),
        ("REQUIREPASS_FILE=/missing --password p", "default:p@127.0.0.1:7379"),
        ("TLS=1 USER=u PASSWORD=p URL=rediss://a:1", "tls u:p@a:1"),
        ("TLS=1 USER=u PASSWORD=p --url redis://a:1", "a:1"),
    ],
)
def test_all_commands_resolve_same_target(options: Decorator, line: str, expected: str) -> None:
    assert show(options, line) == expected


@pytest.mark.parametrize(
    ("line", "administrative", "locking"),
    [
        ("HOST=b PORT=2", "b:2", "127.0.0.1:7379"),
        ("PORT=2 URL=redis://a:1", "127.0.0.1:2", "a:1"),
        ("HOST=b URL=redis://a:1", "b:7379", "a:1"),
        ("TLS=1 URL=redis://a:1", "tls 127.0.0.1:7379", "a:1"),
        ("PORT=0 TLS_PORT=2", "tls 127.0.0.1:2", "127.0.0.1:7379"),
    ],
)
def test_server_variables_resolve_as_in_0_4(line: str, administrative: str, locking: str) -> None:
    assert (show(ADMIN, line), show(LOCK, line)) == (administrative, locking)


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("--url redis://a:1,rediss://b:2", "a:1 tls b:2"),
        ("--url 'redis://a:1, redis://b:2' --url redis://c:3", "a:1 b:2 c:3"),
        ("'URL=redis://a:1 redis://b:2'", "a:1 b:2"),
        ("'URL=redis://a:1, redis://b:2 , redis://c:3'", "a:1 b:2 c:3"),
        ("--url redis://:x,y@a:1,redis://:x,@b:2", ":x,y@a:1 :x,@b:2"),
        ("--url redis://a:1?password=x,", ":x,@a:1"),
    ],
)
def test_url_list_is_split_on_commas_and_spaces(line: str, expected: str) -> None:
    assert show(LOCK, line) == show(CONSOLE, line) == expected


@pytest.mark.parametrize("options", [ADMIN, LOCK])
@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("--url redis://a:1 -p 2", "--url cannot be used with --host or --port"),
        ("--url redis://a:1,b:2", "each URL in a list must start with redis://"),
        ("URL=redis://:sec/ret@a:1", "'--url' (RESPLOCK_URL): the URL is malformed"),
        ("--url a:1", "must specify one of the following schemes"),
        ("--host a:1", "use --port or --url"),
        ("--password a --requirepass-file b", "specify only one of them"),
        ("REQUIREPASS_FILE=/missing", "(RESPLOCK_REQUIREPASS_FILE): cannot read /missing"),
        ("--tls --key a", "--key requires --cert"),
    ],
)
def test_invalid_option_is_rejected_without_showing_password(
    options: Decorator, line: str, reason: str
) -> None:
    with pytest.raises(click.UsageError) as caught:
        resolve(options, line)
    assert reason in caught.value.format_message()
    assert "sec/ret" not in caught.value.format_message()


def test_password_file_overrides_a_variable_but_not_the_url(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("f\n")
    flag = f"--requirepass-file {tmp_path}/p"
    assert show(LOCK, f"PASSWORD=p URL=redis://a:1 {flag}") == "default:f@a:1"
    assert show(LOCK, f"URL=redis://:q@a:1 {flag}") == ":q@a:1"


def test_console_ignores_the_operators_certificate(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    line = f"CERT={tmp_path}/client.crt KEY={tmp_path}/client.key URL=rediss://a:1"
    assert resolve(LOCK, line)[0].arguments["ssl_certfile"] == f"{tmp_path}/client.crt"
    assert "ssl_certfile" not in resolve(CONSOLE, line)[0].arguments


def test_encrypted_key_in_the_certificate_file_needs_a_passphrase(tmp_path: Path) -> None:
    make_certificates(tmp_path)
    key = serialization.load_pem_private_key((tmp_path / "client.key").read_bytes(), None)
    encrypted = key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.BestAvailableEncryption(b"secret"),
    )
    both = tmp_path / "both.pem"
    both.write_bytes((tmp_path / "client.crt").read_bytes() + encrypted)
    line = f"--url rediss://a:1?ssl_certfile={both}"
    with pytest.raises(click.UsageError, match="is encrypted: add its passphrase"):
        resolve(LOCK, line)
    for rest in ("&ssl_password=secret", " --key-pass secret"):
        assert resolve(LOCK, line + rest)[0].arguments["ssl_password"] == "secret"
