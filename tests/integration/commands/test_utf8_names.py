"""Printable UTF-8 in names stays readable in errors, the log and commands. Everything else is escaped."""

import json
import os
import subprocess

import pytest

from tests.framework.fixtures import MakeServer
from tests.framework.process import COMMAND, ServerProcess, environment
from tests.framework.waiting import eventually

NAME = "заказ/注文"
UNPRINTABLE = "\x1b\x9b\u202e\u2028".encode() + b"\xff"
ASCII_LOCALE = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}


def resplock(server: ServerProcess, *words: str, **settings: str) -> bytes:
    """Run a subcommand against the server, and return its stdout and stderr."""
    command = [*COMMAND, words[0], f"--port={server.port}", *(each.encode() for each in words[1:])]
    done = subprocess.run(
        command, env=environment(settings), stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    )
    assert b"Traceback" not in done.stdout, os.fsdecode(done.stdout)
    return done.stdout


@pytest.mark.parametrize("log_format", ["text", "json"])
def test_log_and_errors_keep_only_printable_utf8(log_format: str, make_server: MakeServer) -> None:
    server = make_server(f"--log-format={log_format}", settings=ASCII_LOCALE).start()
    key = NAME.encode() + UNPRINTABLE
    server.call("LOCK.ACQUIRE", key, "José")
    error = str(server.call("LOCK.RELEASE", key, "other"))
    assert NAME in error
    assert "José" in error
    assert "xe2" in error
    server.call("LOCK.BREAK", key, "REASON", "注" * 50)
    line = eventually(lambda: [each for each in server.log().splitlines() if "audit" in each])[0]
    assert line.isprintable()
    assert NAME in line
    assert f" {'注' * 42}... (24 more bytes)" in line
    if log_format == "json":
        assert rf"{NAME}\x1b\xc2\x9b\xe2\x80\xae\xe2\x80\xa8\xff" in json.loads(line)["command"]


def test_commands_show_names_that_the_locale_can_encode(server: ServerProcess) -> None:
    server.call("LOCK.ACQUIRE", NAME, "José", "TTL", 600_000)
    utf8 = {"LC_ALL": "C.UTF-8"}
    assert f"LOCK.BREAK '{NAME}' VERSION" in resplock(server, "history", "--open", **utf8).decode()
    busy = resplock(server, "run", "--lock", NAME, "--wait=0", "true", **utf8).decode()
    assert f"'{NAME}' in time: it is held by 'José'" in busy


@pytest.mark.parametrize("locale", [ASCII_LOCALE, {"PYTHONIOENCODING": "latin-1"}])
def test_history_in_other_locale_prints_ascii_break_command(
    locale: dict[str, str], server: ServerProcess
) -> None:
    server.call("LOCK.ACQUIRE", NAME, "José", "TTL", 600_000)
    text = resplock(server, "history", "--open", **locale)
    assert rb"""--quoted-input LOCK.BREAK \ '"\xd0\xb7""" in b" ".join(text.split())
    assert NAME in str(json.loads(resplock(server, "history", "--open", "--json", **locale)))
