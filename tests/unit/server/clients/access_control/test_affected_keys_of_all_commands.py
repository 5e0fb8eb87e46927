"""For every command, a user who lacks one of the affected keys changes nothing.

The affected keys are not taken from the command's declaration, which the server's check relies on. They are
the keys whose state changes when an administrator runs the command.
"""

import random
from collections.abc import Iterator
from hashlib import sha1
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock.acl.permissions import Permissions
from resplock.operations import Disconnect
from resplock.resp.command import Command
from resplock.resp.commands import COMMANDS, Route
from resplock.server.clients.access_control import access
from resplock.state.snapshots.digests import canonical_form
from resplock.types import key_of
from tests.framework.calls import draw
from tests.unit.node.servers import Caller
from tests.unit.resp.random_calls import Calls
from tests.unit.server.clients.acl_users import Teams
from tests.unit.server.clients.all_commands import ALL_COMMANDS, NEEDS_REAL_SERVER
from tests.unit.server.fakes import FakeServer, ask

pytestmark = pytest.mark.slow

SCRIPT = "redis.call('set',KEYS[1],1);redis.call('set',ARGV[1],1)"
SHA = sha1(SCRIPT.encode()).hexdigest()
LIBRARY = f"#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {SCRIPT} end)"
SETUP = (
    *("MSET n 1 n2 2", "SET ttl 1 PX 90000", "HSET h f 1", "SADD s 1 2", "SADD s2 2 3"),
    *("ZADD z 0 a 0 b", "ZADD z2 1 b 2 c", "RPUSH l 1 2 3", "RPUSH l2 4", f"SCRIPT LOAD {SCRIPT}"),
    *("LOCK.MACQUIRE 2 mine mine2 me REQUEST granted", "LOCK.ACQUIRE busy holder"),
)
OTHER_CLIENT = (
    "LOCK.ACQUIRE tied peer ONCLOSE RELEASE",
    "LOCK.MACQUIRE 2 busy wanted peer WAIT 9000 REQUEST waiting",
)

WRITES = """
    LOCK.ACQUIRE new me; LOCK.ACQUIRE busy me WAIT 99; LOCK.ACQUIRE mine me TTL 5000
    LOCK.MACQUIRE 2 new new2 me; LOCK.MACQUIRE 2 busy wanted peer WAIT 99
    LOCK.ENQUEUE busy me; LOCK.RELEASE mine me; LOCK.RENEW mine me TTL 5000
    LOCK.KEEPALIVE me TTL 5000; LOCK.BREAK mine
    LOCK.CANCEL mine me REQUEST granted; LOCK.CANCEL busy peer; LOCK.CANCEL busy peer REQUEST waiting
    CLIENT KILL ID {peer}; CLIENT UNBLOCK {peer}; FLUSHDB; FLUSHALL
    SET n 5; SETNX new 1; SETEX n 9 5; PSETEX n 9000 5; GETSET n 5; MSET n 5 new 1; MSETNX new 1 new2 1
    INCR n; DECR n; INCRBY n 2; DECRBY n 2; INCRBYFLOAT n 0.5; APPEND n x; SETRANGE n 0 x
    GETDEL n; GETEX n EX 9; DELIFEQ n 1; DELEX n IFEQ 1; DEL n mine; UNLINK n mine
    RENAME n n2; RENAMENX n new; COPY n n2 REPLACE; COPY n new DB 1; MOVE n 1; RESTORE new 0 {dump}
    EXPIRE n 9; PEXPIRE n 9000; EXPIREAT n 99999; PEXPIREAT n 9999999; PERSIST ttl
    HSET h f 2; HMSET h f 2; HSETNX h g 1; HINCRBY h f 1; HINCRBYFLOAT h f 0.5; HDEL h f
    SADD s 9; SREM s 1; SMOVE s s2 1; SPOP s; SUNIONSTORE new s s2; SINTERSTORE new s s2; SDIFFSTORE new s s2
    ZUNIONSTORE new 2 z z2; ZINTERSTORE new 2 z z2; ZDIFFSTORE new 2 z z2; ZRANGESTORE new z 0 1
    ZADD z 5 a; ZINCRBY z 1 a; ZREM z a; ZREMRANGEBYSCORE z 0 1; ZREMRANGEBYRANK z 0 0; ZREMRANGEBYLEX z - +
    ZMPOP 2 new z MIN; ZPOPMIN z; ZPOPMAX z; BZPOPMIN new z 9; BZPOPMAX new z 9; BZMPOP 9 2 new z MIN
    LPUSH l 9; RPUSH l 9; LPUSHX l 9; RPUSHX l 9; LPOP l; RPOP l; LSET l 0 9; LINSERT l BEFORE 1 9
    LREM l 1 1; LTRIM l 0 0; LMOVE l l2 LEFT LEFT; RPOPLPUSH l l2; LMPOP 2 new l LEFT; SORT l STORE new
    BLPOP new l 9; BRPOP new l 9; BLMPOP 9 2 new l LEFT; BLMOVE l l2 LEFT LEFT 9; BRPOPLPUSH l l2 9
"""
"""Calls that change keys, separated by semicolons or line breaks."""
SCRIPT_CALLS = (f"EVAL {SCRIPT} 1 n new", f"EVALSHA {SHA} 1 n new", "FCALL f 1 n new")
"""These also write a key that they do not declare."""
EXAMPLES = [
    *[each.strip() for line in WRITES.strip().splitlines() for each in line.split(";")],
    *SCRIPT_CALLS,
]
PARTIAL = ("LOCK.KEEPALIVE", "EVAL", "EVALSHA", "FCALL")
"""As documented, these still change the keys that the user may write."""
WITHOUT_EXAMPLE = {
    *(
        "EVAL_RO",
        "EVALSHA_RO",
        "FCALL_RO",
        "WATCH",
        "PUBLISH",
        "SPUBLISH",
        "SCRIPT LOAD",
        "SCRIPT FLUSH",
    ),
    *("FUNCTION LOAD", "FUNCTION DELETE", "FUNCTION FLUSH", "FUNCTION RESTORE"),
    "EXEC",  # every example also runs in a transaction
}
"""The logged commands that change no key. Generated calls confirm that, as for reads and local commands."""


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def state_by_key(server: FakeServer) -> dict[bytes, list[Any]]:
    """Return the holds, values, elements and waiters of each key, in all databases."""
    table = server.engine.table
    found: dict[bytes, list[Any]] = {}
    for name, lock in table.locks:
        collection = table.collections.get(name)
        elements = collection and (list(collection.items), repr(collection.elements))
        found.setdefault(key_of(name), []).append((name, canonical_form(lock), elements))
    for waiter in table.queues.entries.values():
        for name in waiter.names:
            found.setdefault(key_of(name), []).append(canonical_form(waiter))
    return found


class World(Teams):
    """A server with keys of every type, and another client that holds a lock and waits for two."""

    def __init__(self) -> None:
        super().__init__("&* +@all")
        for line in SETUP:
            assert not isinstance(self.admin(line), Exception), line
        assert ask(self.server, self._admin, b"FUNCTION", b"LOAD", LIBRARY.encode()) == [b"l"]
        peer, self._peer_id = self.other_client(OTHER_CLIENT[0])
        ask(self.server, peer, *OTHER_CLIENT[1].encode().split())

    def argv(self, example: str) -> list[bytes]:
        values = {"{peer}": b"%d" % self._peer_id, "{dump}": self.admin("DUMP n")}
        return [values.get(word, word.encode()) for word in example.split()]

    def changed_keys(self, user: bytes, *requests: list[bytes]) -> set[bytes]:
        """Send requests on a new connection, and return the keys that have changed."""
        server, before = self.server, state_by_key(self.server)
        client = server.connect()
        for words in ([b"AUTH", user, b"x"], *requests):
            ask(server, client, *words)
        if server.engine.gone:  # the fake engine only records disconnects
            server.engine.submit(Caller(), [Disconnect(tuple(server.engine.gone))])
            server.settle()
        after = state_by_key(server)
        return {key for key in before.keys() | after.keys() if before.get(key) != after.get(key)}


def violations(example: str) -> Iterator[str]:
    """Yield what a user changes with an example, although it may not write one of the affected keys."""
    world = World()
    affected = world.changed_keys(b"default", world.argv(example))
    assert affected, "the example changes no key"
    is_partial = example.split()[0] in PARTIAL
    for key in sorted(affected):
        world = World()
        argv = world.argv(example)
        others = {*state_by_key(world.server), b"new", b"new2"} - {key}
        in_script = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *argv]
        for on_key in ("", f" %R~{key.decode()}"):
            patterns = " ".join(f"~{each.decode()}" for each in sorted(others))
            assert world.admin(f"ACL SETUSER u resetkeys {patterns}{on_key}") == b"OK"
            for requests in ([argv], [[b"MULTI"], argv, [b"EXEC"]], [in_script]):
                changed = world.changed_keys(b"u", *requests)
                if key in changed or (changed and not is_partial):
                    yield f"without {key!r}, {requests} changes {sorted(changed)}"


def has_example(command: Command) -> bool:
    return any(f"{each} ".startswith(f"{command.name} ") for each in EXAMPLES)


def test_every_logged_command_has_example() -> None:
    logged = [each for each in ALL_COMMANDS if each.route is Route.LOG]
    assert {each.name for each in logged if not has_example(each)} == WITHOUT_EXAMPLE


@pytest.mark.parametrize(
    "line",
    [
        "LOCK.ACQUIRE busy peer WAIT 99",
        "LOCK.ACQUIRE busy peer WAIT 99 REQUEST waiting",
        "LOCK.ENQUEUE busy peer",
        "LOCK.MACQUIRE 2 busy new peer WAIT 99",
    ],
)
def test_acquire_does_not_take_over_wait_for_other_keys(line: str) -> None:
    world = World()
    assert world.changed_keys(b"default", world.argv(line)) == set()


@pytest.mark.parametrize("example", EXAMPLES)
def test_user_without_affected_key_changes_nothing(example: str) -> None:
    assert list(violations(example)) == []


def test_commands_without_example_change_no_key() -> None:
    world = World()
    for command in ALL_COMMANDS:
        if not (has_example(command) or command.name.startswith(NEEDS_REAL_SERVER)):
            rng = random.Random(command.name)
            for key in ("n", "l", "mine"):
                argv = [word.encode() for word in draw(command, rng, key)]
                assert world.changed_keys(b"default", argv) == set(), argv
                world.server.clients.pause.end()


# --- controls: the bugs of 0.6.0 -----------------------------------------------------------------


@pytest.mark.parametrize(
    "example", ["LOCK.CANCEL mine me REQUEST granted", "CLIENT UNBLOCK {peer}"]
)
def test_check_detects_unnamed_keys(example: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        access, "replace", lambda request, **_: request
    )  # no operation names its user
    assert any(violations(example))


def test_check_detects_flush_and_kill_without_key_check(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Permissions, "may_write_all", lambda self, command=None: True)
    assert any(violations("FLUSHDB"))
    assert any(violations("CLIENT KILL ID {peer}"))


# --- generated calls -----------------------------------------------------------------------------

FORBIDDEN_SETUP = (
    *("SET b 1", "SET {a}b 1 PX 90000", "HSET {h}b f 1", "SADD {s}b 1 2", "ZADD {z}b 1 a 2 b"),
    *("RPUSH {l}b 1 2", "SET a 1", "HSET h f 1", "SADD s 1 3", "ZADD z 1 c", "RPUSH l 3 4"),
)
KEYED_COMMANDS = [each for each in COMMANDS.values() if each.key_specs and each.route is Route.LOG]


def forbidden_state(server: FakeServer) -> dict[bytes, list[Any]]:
    """Return the state of the keys that end with `b`."""
    return {key: state for key, state in state_by_key(server).items() if key.endswith(b"b")}


def spellings(argv: list[bytes], rng: random.Random) -> Iterator[list[bytes]]:
    """Yield a call, and variants in which the ACL check and the parser might find different keys."""
    yield argv
    for prefix in (b"+", b"0000000000"):
        yield [prefix + word if word.isdigit() else word for word in argv]
    yield [*argv, *argv[-2:-1], b"{l}b"]  # repeats the last option
    yield [argv[0], *rng.sample(argv[1:], len(argv) - 1)]


@pytest.mark.parametrize("command", KEYED_COMMANDS, ids=lambda each: each.name)
def test_no_call_changes_forbidden_key(command: Command) -> None:
    rng = random.Random(command.name)
    teams = Teams("~*[^b] &* +@all")
    server = teams.server
    for line in FORBIDDEN_SETUP:
        teams.admin(line)
    before = forbidden_state(server)
    for _ in range(8):
        for argv in spellings(Calls(rng).call(command), rng):
            in_script = [b"EVAL", b"return redis.pcall(unpack(ARGV))", b"0", *argv]
            for requests in ([argv], [[b"MULTI"], argv, [b"EXEC"]], [in_script]):
                client = server.connect()  # the last one may be blocked
                for words in ([b"AUTH", b"u", b"x"], *requests):
                    client.call(*words)
                    server.settle()
                assert forbidden_state(server) == before, requests
