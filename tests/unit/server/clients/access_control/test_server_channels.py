"""A restricted user cannot imitate the server's messages, but keeps every other channel."""

import pytest

from resplock import levels
from resplock.state.redis import native_hashes
from tests.unit.server.fakes import FakeServer, ask, call

FORGED = (
    *("+switch-master x", "+sdown x", "-odown x", "+slave x", "__lock__:billing:1 x"),
    *("__keyspace@3__:billing:1 expired", "__keyevent@0__:expired billing:1"),
    "__lock__:shared:1 x",
)
ALLOWED = (
    *("__lock__:shipping:1 x", "__keyspace@3__:shipping:1 x", "__keyevent@0__:expired shipping:1"),
    *("redisson_lock__channel:{shipping:1} 0", "+15550100 x", "+slaves x", "news billing:1"),
)
SENDERS = (
    *("PUBLISH", "SPUBLISH"),
    *(
        "EVAL return(redis.call('publish',unpack(ARGV))) 0",
        "EVAL return(redis.call('spublish',unpack(ARGV))) 0",
    ),
)


def connect(rules="~shipping:* %R~shared:*", level=levels.NEWEST):
    server = FakeServer(level)
    admin, client = server.connect(), server.connect()
    call(server, admin, f"ACL SETUSER shipping on nopass {rules} &* +@all -@dangerous")
    call(server, client, "AUTH shipping x")
    return server, admin, client


@pytest.mark.parametrize("sender", SENDERS)
@pytest.mark.parametrize("message", FORGED + ALLOWED)
def test_only_user_with_full_access_may_imitate_server(sender, message):
    server, admin, client = connect()
    reply = call(server, client, f"{sender} {message}")
    assert "No permissions to access a channel" in str(reply) if message in FORGED else reply == 0
    assert call(server, admin, f"{sender} {message}") == 0


@pytest.mark.parametrize("level", [levels.RELEASE_0_8, levels.NEWEST])
def test_native_unlock_script_cannot_publish_failover_from_level_19(level):
    server, _, client = connect("~*", level)
    call(server, client, "HSET k me 1")
    arguments = b"3 k +switch-master latch forged 1000 me PUBLISH 1000".split()
    [reply] = ask(server, client, b"EVAL", native_hashes.RELEASE_SCRIPT.encode(), *arguments)
    assert reply == 1 if level == levels.RELEASE_0_8 else "No permissions" in str(reply)
