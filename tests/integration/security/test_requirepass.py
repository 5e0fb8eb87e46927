"""The `requirepass` setting: when it applies, and that other users of the machine cannot read it."""

import subprocess
from pathlib import Path

import pytest

from tests.framework.platforms import needs_linux
from tests.framework.process import COMMAND


def reply_to(server, password):
    with server.wire(password="") as wire:
        if password and (reply := wire.call("AUTH", password)) != "OK":
            return reply.code
        reply = wire.call("SET", "k", "v")
        return getattr(reply, "code", reply)


@pytest.mark.parametrize(
    ("rule", "replies"),
    [
        ("-flushall", {"": "NOAUTH", "secret": "OK", "stored": "WRONGPASS"}),
        (">stored", {"": "NOAUTH", "secret": "WRONGPASS", "stored": "OK"}),
        ("resetpass", {"": "NOAUTH", "secret": "WRONGPASS"}),
        ("off", {"": "NOAUTH", "secret": "WRONGPASS"}),
    ],
)
def test_requirepass_applies_only_while_default_needs_no_password(make_server, rule, replies):
    server = make_server().start()
    assert server.call("ACL", "SETUSER", "default", rule) == "OK"
    assert server.terminate() == 0
    server.options += ("--requirepass=secret",)
    server.start()
    assert {password: reply_to(server, password) for password in replies} == replies


def test_requirepass_applies_to_nopass_default_of_users_file(make_server, tmp_path):
    (tmp_path / "users").write_text("revision 1\nuser default on nopass ~* &* +@all\n")
    server = make_server("--requirepass=secret", f"--users-file={tmp_path}/users").start()
    assert (reply_to(server, ""), reply_to(server, "secret")) == ("NOAUTH", "OK")


@needs_linux
def test_process_listings_show_no_password(make_server):
    server = make_server(
        "--requirepass", "sesame", through=("env",)
    ).start()  # executed, not forked
    listed = Path(f"/proc/{server.pid}/cmdline").read_bytes()
    assert b"\0serve\0" in listed
    assert b"\0--requirepass\0******" in listed
    address = f"127.0.0.1:{server.port}"
    for login in (
        ("--password=sesame", f"--port={server.port}"),
        ("--url", f"redis://:sesame@{address}"),
        (f"--url=redis://{address}?password=sesame",),
    ):
        job = ("sh", "-c", "cat /proc/$PPID/cmdline")
        listed = subprocess.check_output([*COMMAND, "run", *login, "--lock=k", "--", *job])
        assert b"--lock=k" in listed
        assert b"sesame" not in listed
