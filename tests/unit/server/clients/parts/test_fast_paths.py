"""The fast paths for single and pipelined commands do not bypass ACL or feature level checks."""

import random
from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from tests.framework import calls
from tests.unit.server.fakes import FakeClient, FakeServer, array

RULES = (
    "~* &* +@all",
    "~* &* +@all -@dangerous",
    "~a* &* +@all",
    "~* &* +@all -set -hset",
    "%R~* %W~a* &* +@all",
    "~a* +@lock +@string -lock.break",
    "~* +@read",
    "~* &* +@all -@all +get +ping",
    "~a* &* +get +set",
    "",
)
BEFORE = {
    "alone": [],
    "behind others": [["SET", "a", "1"], ["GET", "a"]],
    "in a transaction": [["MULTI"]],
}


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def send(server: FakeServer, client: FakeClient, *requests: list[str]) -> list[Any]:
    """Send requests together, and take all replies."""
    client.send(b"".join(array(*[word.encode() for word in words]) for words in requests))
    server.settle()
    return client.take()


def verdict(replies: list[Any]) -> str:
    """Return why the last call was rejected before binding, or an empty string."""
    text = str(replies[-1]) if replies else ""  # an accepted call may block
    if text.startswith("NOPERM"):
        return text
    return "too new" if "needs feature level" in text else ""


def verdicts(server: FakeServer, user: str, words: list[str]) -> dict[str, str]:
    """Return the verdict on each path."""
    found = {}
    for path, before in BEFORE.items():
        client = server.connect()
        assert send(server, client, ["AUTH", user, "x"]) == [b"OK"]
        found[path] = verdict(send(server, client, *before, words))
    client = server.connect()
    send(server, client, ["AUTH", user, "x"])
    found["pipelined"] = verdict(send(server, client, words, words, words))
    return found


@pytest.mark.standard
def test_every_path_gives_same_acl_verdict() -> None:
    rng = random.Random(13)
    server = FakeServer()
    admin = server.connect()
    for number, rules in enumerate(RULES):
        words = ["ACL", "SETUSER", f"u{number}", "on", "nopass", *rules.split()]
        assert send(server, admin, words) == [b"OK"]
    refused = set()
    for command in calls.replicated_commands():
        if command.name in ("WATCH", "EXEC", "FLUSHALL", "FLUSHDB", "PUBLISH", "SPUBLISH"):
            continue
        for key in ("a1", "b1"):
            user = f"u{rng.randrange(len(RULES))}"
            words = calls.draw(command, rng, key)
            found = verdicts(server, user, words)
            assert len(set(found.values())) == 1, (user, words, found)
            refused |= set(found.values())
    assert len(refused) > 20


@pytest.mark.parametrize(
    "rules", [*RULES, "~a* ~c* +eval", "~a* +@all -eval", "~a* +@all -evalsha"]
)
def test_every_path_gives_same_verdict_on_scripts(rules: str) -> None:
    server = FakeServer()
    send(server, server.connect(), ["ACL", "SETUSER", "u", "on", "nopass", *rules.split()])
    for start in (["EVAL", "return 1"], ["evalsha", "0" * 40]):
        for keys in (["0"], ["1", "a"], ["1", "b"], ["2", "a", "b"], ["2", "b", ""], ["2", "a"]):
            found = verdicts(server, "u", [*start, *keys])
            assert len(set(found.values())) == 1, (start, keys, found)


def test_script_on_fast_path_keeps_permissions_of_its_user() -> None:
    server = FakeServer()
    client = server.connect()
    send(
        server, client, ["ACL", "SETUSER", "u", "on", "nopass", "~a*", "+@all"], ["AUTH", "u", "x"]
    )
    script = ["EVAL", "return redis.call('incr', ARGV[1])", "1", "a"]
    assert send(server, client, [*script, "a"]) == [1]
    assert "permissions" in str(send(server, client, [*script, "b"]))


@pytest.mark.parametrize("option", ["DELAY", "ATLEAST"])
def test_every_path_binds_onclose_hold_and_wait_to_connection(option: str) -> None:
    server = FakeServer()
    table = server.engine.table
    for asked in (["ONCLOSE", "RELEASE"], ["WAIT", "5000"]):
        for before in ([], [["PING"]], [["SET", "a", "1"], ["GET", "a"]]):
            holder, client = server.connect(), server.connect()
            if "WAIT" in asked:
                send(server, holder, ["LOCK.ACQUIRE", "k", "you", "TTL", "0"])
            send(server, client, *before, ["LOCK.ACQUIRE", "k", "me", option, "1", *asked])
            ties = [*table.on_close_holds.keys, *table.queues.by_client.keys]
            assert [each.serial for each in ties] == [client.connection.attachment.serial]
            send(server, holder, ["LOCK.RELEASE", "k", "you"], ["LOCK.RELEASE", "k", "me"])
            client.shutdown_write()
            server.settle()
            send(server, holder, ["LOCK.BREAK", "k"])
