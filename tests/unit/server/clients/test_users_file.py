"""Reading and parsing a users file."""

import os
import subprocess
from hashlib import sha256
from pathlib import Path

import pytest

from resplock import limits
from resplock.acl.rules import format_rules
from resplock.errors import ConfigError
from resplock.operations import LoadUsersFile
from resplock.server.clients.users_file import load_users_file
from tests.framework import pages

pytestmark = pytest.mark.standard


HASH = sha256(b"hunter2").hexdigest()
HEAD = "revision 7\nuser default off\n"
PLAIN = f"{HEAD}user app on #{HASH} ~app:* -@all +get (~b* +set) max-locks=5\n"


def load(directory: Path, contents: str | bytes) -> LoadUsersFile:
    path = directory / "users"
    path.write_bytes(contents.encode() if isinstance(contents, str) else contents)
    return load_users_file(path)


def test_rules_are_parsed_like_setuser(tmp_path: Path) -> None:
    file = load(tmp_path, PLAIN)
    app, default = file.users
    assert (file.revision, file.path, default.is_enabled) == (7, str(tmp_path / "users"), False)
    assert format_rules(app) == (
        f"on #{HASH} max-locks=5 ~app:* resetchannels -@all +get (~b* resetchannels -@all +set)"
    )
    assert [each.script_commands for each in app.selectors] == [(b"GET",), (b"SET",)]


@pytest.mark.parametrize(
    "contents",
    [
        PLAIN.encode("utf-8-sig"),
        PLAIN.replace("\n", "\r\n"),
        PLAIN.replace("\n", "\r"),
        PLAIN.rstrip(),
        PLAIN.replace("\n", " \n\n\t#a comment\n  "),
        PLAIN.replace("\n", "  # a comment, +@all\n"),
        *[
            PLAIN.replace("\n", f" # {comment}\n")
            for comment in ("", "on call", "off", "-@dangerous is too strict", "+1 555", "(old)")
        ],
        PLAIN.replace(" ", " \t "),
        PLAIN.replace(" ", "\u00a0"),
        PLAIN.replace("user", "USER")
        .replace("rev", "Rev")
        .replace(" on", " ON")
        .replace("get", "GET"),
        PLAIN.replace(HASH, HASH.upper()),
        PLAIN.replace("7\n", "007\n", 1),
        "\n".join(reversed(PLAIN.splitlines())),
    ],
)
def test_formatting_does_not_change_result(tmp_path: Path, contents: str | bytes) -> None:
    assert load(tmp_path, contents) == load(tmp_path, PLAIN)


@pytest.mark.parametrize(
    ("line", "message"),
    [
        (
            "user app on >hunter2",
            "word 4: plaintext passwords are not allowed; write # followed by",
        ),
        ("user app on '>hunter2'", "sha256sum"),
        ("user app <hunter2", "plaintext"),
        ("user >hunter2 on", "user name"),
        ("user app on hunter2", "word 4: Syntax error"),
        ("user app (+get ~a) +hunter2", "word 5: Unknown command"),
        ("user app on (+get >hunter2)", "plaintext"),
        ("user app on (hunter2 +get", "word 4: Unmatched parenthesis"),
        ("user app on #hunter2", "64 hexadecimal digits"),
        (f"user app on #{HASH[1:]}", "64 hexadecimal digits"),
        (f"user app on {HASH}", "must start with #"),
        (f"user app on # {HASH} +@all", "remove the space"),
        (f"user app on #{HASH}  - +@all", "word 5: remove the `-`"),
        (f"user app on #{HASH} # ~app:* +@all", "word 5: a lone # starts a comment"),
        (f"user app on +@all #{HASH} # -@dangerous", "word 6: a lone #"),
        (f"user app on # # #{HASH} on max-locks=5 # for the shop", "word 4: a lone #"),
        ("user app on # (~b* +set)", "word 4: a lone #"),
        ("user app # on allkeys allcommands", "word 3: a lone #"),
        (f"user app on #{sha256(b'').hexdigest()}", "empty password"),
        (f"user app on !{HASH}", "does not exist"),
        ("hunter2", "expected `user NAME RULES`"),
        ("user", "user name"),
        ("user " + "n" * 257, "256 bytes"),
        ("user default on", "already defines"),
        ("revision 8", "already has a revision"),
        ("user app " + " ".join(f"~{n:0200}" for n in range(90)), "at most 16384 bytes"),
    ],
    ids=lambda value: value[:30],
)
def test_error_names_line_without_quoting_secret(tmp_path: Path, line: str, message: str) -> None:
    with pytest.raises(ConfigError, match="users, line 3: ") as raised:
        load(tmp_path, f"{HEAD}{line}\n")
    text = str(raised.value).removeprefix(str(tmp_path))
    assert message in text
    assert "hunter2" not in text
    assert HASH[1:20] not in text


def test_hashing_advice_works_as_written(tmp_path: Path) -> None:
    with pytest.raises(ConfigError) as raised:
        load(tmp_path, f"{HEAD}user app on >hunter2\n")
    command = str(raised.value).rpartition("the output of: ")[2]
    assert f"`{command}`" in (pages.ROOT / "docs" / "users.md").read_text()
    environment = {"PATH": os.environ["PATH"], "PASSWORD": "hunter2"}
    output = subprocess.check_output(command, shell=True, env=environment, text=True)
    assert load(tmp_path, f"{HEAD}user app on #{output}").users[0].passwords == (HASH,)


@pytest.mark.parametrize("revision", ["", "0", "-1", "1.5", "1e+06", "1 2", "\u0663", str(2**53)])
def test_invalid_revision_is_rejected(tmp_path: Path, revision: str) -> None:
    with pytest.raises(ConfigError, match="line 1: the revision must be an integer"):
        load(tmp_path, f"revision {revision}\nuser default off\n")


@pytest.mark.parametrize(
    ("contents", "message"),
    [
        ("", "no revision"),
        ("user default off", "no revision"),
        ("revision 1\nuser app on", "default user is not defined"),
        (HEAD.encode() + b"user \xff", "line 3: the file must be UTF-8"),
        (HEAD.encode("utf-16-le"), "line 1: the file must be UTF-8"),
        (
            HEAD + "".join(f"user u{n}\n" for n in range(limits.USERS_MAX)),
            "line 1002: .* 1000 users",
        ),
        ("#" * (limits.USERS_FILE_BYTES_MAX + 1), "at most 1048576 bytes"),
        (
            HEAD + "".join(f"user u{n}{' (+@all -get)' * 400}\n" for n in range(10)),
            "expand to more",
        ),
    ],
    ids=range(8),
)
def test_incomplete_or_oversized_file_is_rejected(
    tmp_path: Path, contents: str | bytes, message: str
) -> None:
    with pytest.raises(ConfigError, match=message):
        load(tmp_path, contents)


def test_missing_file_directory_and_pipe_are_rejected(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    for name, message in (
        ("none", "No such file"),
        (".", "regular file"),
        ("pipe", "regular file"),
    ):
        with pytest.raises(ConfigError, match=message):
            load_users_file(tmp_path / name)


def test_documented_file_has_documented_passwords(tmp_path: Path) -> None:
    page = pages.read((pages.ROOT / "docs" / "users.md").read_text())
    [text] = [each for each in page.others if each.startswith("revision ")]
    hashes = [each for user in load(tmp_path, text).users for each in user.passwords]
    assert hashes == [sha256(each).hexdigest() for each in (b"a-long-password", b"a-password")]
