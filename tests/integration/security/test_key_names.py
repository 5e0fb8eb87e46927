"""No command shows a restricted user a key name outside its patterns, except as in spec/access-rules.md."""

import random
from contextlib import ExitStack

import pytest

from resplock.resp.commands import COMMANDS
from tests.framework.calls import draw
from tests.framework.waiting import eventually
from tests.framework.wire import command as encode

pytestmark = pytest.mark.timeout(180)

SECRET = "classified"
OTHER_TEAM = (
    *("SET {}:string 1", "HSET {}:hash f 1", "RPUSH {}:list 1", "RPUSH team:list 1"),
    *("LOCK.ACQUIRE {}:held me TTL 600000", "LOCK.ENQUEUE {}:held rival"),
    *("LOCK.ACQUIRE {}:broken me", "LOCK.BREAK {}:broken"),
    "LOCK.MACQUIRE 2 team:held {}:pair me TTL 600000 REQUEST 1",
    *("LOCK.MACQUIRE 2 team:past {}:past me", "LOCK.BREAK team:past"),
    "LOCK.MACQUIRE 2 team:held {}:late rival WAIT 20",
)
"""These use the owner of the generated calls, and share acquires with the restricted user's keys."""
OTHER_CONNECTIONS = (
    "LOCK.MACQUIRE 2 team:held {}:wanted waiter WAIT 600000",
    "BLPOP team:empty {}:empty 0",
    "SUBSCRIBE __lock__:{0}:held __keyspace@0__:{0}:held",
    "SSUBSCRIBE __lock__:{}:held",
)
EXTRA_CALLS = (
    *("SCAN 0 COUNT 1000", "LOCK.LIST", "LOCK.HISTORY", "LOCK.WAITS", "INFO everything"),
    *("PUBSUB CHANNELS", "PUBSUB SHARDCHANNELS", "LOCK.CANCEL team:held waiter"),
)
UNRESTRICTED = ("ACL LOG", "ACL LIST", "ACL GETUSER", "SLOWLOG GET", "MONITOR", "RAFT.READ")
"""The administrative commands that key patterns do not restrict."""
DISRUPTIVE = (
    "SHUTDOWN",
    "DEBUG SLEEP",
    "CLIENT PAUSE",
    "CLIENT KILL",
    "WAIT",
    "RAFT.ADD",
    "RAFT.TRANSFER",
)


def calls():
    """Yield calls of every command. Writes come last, because they remove what the reads could show."""
    yield from map(str.split, EXTRA_CALLS)
    rng = random.Random(1)
    commands = [each for top in COMMANDS.values() for each in top.walk()]
    for command in sorted(commands, key=lambda each: "write" in each.flags):
        if not command.name.startswith(DISRUPTIVE + UNRESTRICTED):
            keys = ("team:held", "team:past", "team:list") * (8 if command.group == "lock" else 1)
            yield from map(list, dict.fromkeys(tuple(draw(command, rng, key)) for key in keys))


def shows_secret(node, user, words):
    """Run a call in a script, in a transaction and directly."""
    in_script = ["EVAL", "return redis.pcall(unpack(ARGV))", "0", *words]
    pipeline = (["HELLO", 3, "AUTH", user, "x"], in_script, ["MULTI"], words, ["EXEC"], words)
    with node.wire() as wire:
        wire.send_bytes(b"".join(encode(*each) for each in pipeline))
        wire.shutdown_write()
        return SECRET in repr(wire.receive_until_closed())


def test_no_command_or_event_shows_forbidden_key(make_cluster):
    cluster = make_cluster().start()
    cluster.wait_for_newest_level()
    leader, node = cluster.leader(), cluster.followers()[0]
    for user, keys in (("team", "~team:*"), ("control", "~*")):
        assert node.call("ACL", "SETUSER", user, "on", "nopass", keys, "&*", "+@all") == "OK"
    with ExitStack() as stack:
        listener = stack.enter_context(node.wire())
        listener.pipeline(
            ("HELLO", 3, "AUTH", "team", "x"), ("LOCK.WATCH", "me"), ("PSUBSCRIBE", "*", "__*")
        )
        for line in OTHER_TEAM:
            leader.call(*line.format(SECRET).split())
        for line in OTHER_CONNECTIONS:
            stack.enter_context(leader.wire()).send(*line.format(SECRET).split())
        for line in ("KEYS *", "LOCK.LIST", "LOCK.HISTORY", "LOCK.WAITS", "PUBSUB SHARDCHANNELS"):
            eventually(lambda line=line: shows_secret(node, "control", line.split()))

        slot = node.call("CLUSTER", "KEYSLOT", f"{SECRET}:held")
        assert not shows_secret(node, "team", ["CLUSTER", "GETKEYSINSLOT", slot, 10])
        assert [words for words in calls() if shows_secret(node, "team", words)] == []

        listener.send("QUIT")
        events = repr(listener.receive_until_closed())
        assert "team:past" in events
        assert SECRET not in events
