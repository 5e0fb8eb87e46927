"""Every command that changes its connection, under every condition that rejects commands temporarily.

A pipelining client ignores errors, so it assumes the state that a healthy server would be in. Either the
connection has that state, or the next write has no effect and the connection closes.
"""

import random
import socket
from contextlib import contextmanager
from unittest import mock

import pytest
from structlog.testing import capture_logs

from resplock import operations as ops
from resplock.resp.commands import Route
from resplock.resp.connection_changes import CONNECTION_CHANGES, SUBSCRIPTIONS
from resplock.server.clients import admission
from resplock.server.clients.admission import CommandAdmission
from resplock.types import lock_name
from tests.framework.calls import draw
from tests.framework.redis_process import RedisProcess
from tests.framework.replies import parse_replies
from tests.unit.node.servers import Caller
from tests.unit.server.clients.acl_users import user_of
from tests.unit.server.clients.admission_world import (
    World,
    at_limit,
    encode_pipeline,
    errors_in,
    max_commands,
)
from tests.unit.server.clients.all_commands import ALL_COMMANDS, NEEDS_REAL_SERVER
from tests.unit.server.fakes import ask, call, poll_gate

PIPELINES = {
    "AUTH": "AUTH other x",
    "HELLO": "HELLO 3 AUTH other x SETNAME me",
    "SELECT": "SELECT 3",
    "RESET": "SELECT 3; RESET",
    "READWRITE": "READONLY; READWRITE",
    "DISCARD": "MULTI; DISCARD",
    "CLIENT ALIVE": "CLIENT ALIVE 5000",
    "CLIENT CAPA": "CLIENT CAPA redirect",
    "CLIENT NO-EVICT": "CLIENT NO-EVICT ON",
    "CLIENT NO-TOUCH": "CLIENT NO-TOUCH ON",
    "CLIENT REPLY": "CLIENT REPLY SKIP",
    "CLIENT SETINFO": "CLIENT SETINFO LIB-NAME mine",
    "CLIENT SETNAME": "CLIENT SETNAME me",
    "CLIENT TRACKING": "CLIENT TRACKING OFF",
    "SUBSCRIBE": "SUBSCRIBE news",
    "PSUBSCRIBE": "PSUBSCRIBE __lock__:*",
    "SSUBSCRIBE": "SSUBSCRIBE news",
    "LOCK.WATCH": "HELLO 3; LOCK.WATCH me",
}
"""A pipeline that ends with each command. The other commands need no arguments."""
NAMES = [each.name for each in ALL_COMMANDS if each.name in CONNECTION_CHANGES]


@pytest.fixture(autouse=True)
def stopped_clock(monkeypatch):
    monkeypatch.setattr(admission, "now_ms", lambda: 0)
    with capture_logs():
        yield


# --- conditions ----------------------------------------------------------------------------------


@contextmanager
def starting(world, **known):
    world.node.is_caught_up, world.node.has_no_leader = False, True
    world.server.clients.startup_gate.start(**known)
    poll_gate(world.server)
    yield
    world.node.is_caught_up, world.node.has_no_leader = True, False
    poll_gate(world.server)


def lost_log(world):
    return starting(world, had_default=True)


@contextmanager
def outdated_password(world):
    world.send("ACL SETUSER default >old; ACL SETUSER other >old", world.admin)
    with starting(world):
        yield
        for name in ("default", "other"):
            world.engine.table.users.put(user_of(f"{name} on nopass ~* &* +@all"), 99)


@contextmanager
def unavailable(world, flag, result):
    with (
        mock.patch.object(world.node, flag, True),
        mock.patch.object(world.engine, "_execute", return_value=result),
    ):
        yield


def loading(world):
    return unavailable(world, "is_loading", ops.Loading())


def no_leader(world):
    return unavailable(world, "has_no_leader", ops.NoLeader())


@contextmanager
def out_of_memory(world):
    def limit(size_bytes):
        world.engine.submit(
            Caller(), [ops.SetMemoryLimits((ops.NodeMemoryLimit("n1", size_bytes),))]
        )
        world.server.settle()

    world.send("SET filler x", world.admin)
    limit(1)
    yield
    limit(10**9)


def max_locks(world):
    return at_limit(world, "default", "max-locks", "SET one x; SET two x")


def max_waiters(world):
    flood = "LOCK.ACQUIRE k a; LOCK.ENQUEUE k b; LOCK.ENQUEUE k c"
    return at_limit(world, "default", "max-waiters", flood)


def max_connections(world):
    return at_limit(world, "other", "max-connections", "AUTH other x")


MAY_REJECT = {
    starting: SUBSCRIPTIONS,
    lost_log: CONNECTION_CHANGES - {"QUIT"},
    outdated_password: CONNECTION_CHANGES - {"QUIT"},
    loading: (),
    no_leader: (),
    out_of_memory: (),
    max_locks: (),
    max_waiters: (),
    max_commands: (),
    max_connections: ("AUTH", "HELLO"),
}
"""The commands that each condition may reject, from spec/access-rules.md."""
REJECT_WRITES = (starting, lost_log, loading, no_leader, out_of_memory, max_locks, max_commands)


# --- connection changes --------------------------------------------------------------------------


def check(name, condition):
    pipeline = PIPELINES.get(name, name)
    healthy, world = World(), World()
    expected = healthy.send(pipeline)
    assert not errors_in(expected)
    with condition(world):
        replies = world.send(pipeline)
    if not errors_in(replies):
        assert (replies, world.state()) == (expected, healthy.state())
        return
    assert name in MAY_REJECT[condition], replies
    assert not (name in SUBSCRIPTIONS and world.client.open), "it would wait for events in vain"
    if world.state() != healthy.state():
        world.send("SET probe x")
        assert b"probe" not in world.stored(), "a write ran in the wrong state"
        assert not world.client.open


@pytest.mark.parametrize("condition", MAY_REJECT)
@pytest.mark.parametrize("name", NAMES)
def test_connection_has_assumed_state_or_runs_no_write(name, condition):
    check(name, condition)


@pytest.mark.parametrize(
    ("name", "condition"),
    [("SELECT", lost_log), ("SELECT", outdated_password), ("AUTH", max_connections)],
)
def test_check_detects_forgotten_rejection(name, condition, monkeypatch):
    monkeypatch.setattr(CommandAdmission, "on_rejected", lambda *_: None)
    with pytest.raises(AssertionError, match="wrong state"):
        check(name, condition)


def test_check_detects_rate_limited_multi(monkeypatch):
    monkeypatch.setattr(admission, "CONNECTION_CHANGES", frozenset())
    with pytest.raises(AssertionError, match="BUSY"):
        check("MULTI", max_commands)


@pytest.mark.standard
def test_declaration_has_every_local_command_that_changes_its_connection():
    assert set(NAMES) == CONNECTION_CHANGES
    rng, changing = random.Random(1), set()
    for command in ALL_COMMANDS:
        if command.route is Route.LOCAL and not command.name.startswith(
            (*NEEDS_REAL_SERVER, "WAIT")
        ):
            for _ in range(3):
                world = World()
                before = world.state()
                ask(world.server, world.client, *map(str.encode, draw(command, rng, "k")))
                if world.state() != before:
                    changing.add(command.name)
    assert {"MULTI", "MONITOR", "READONLY"} <= changing <= CONNECTION_CHANGES


def test_client_that_repeats_rejected_change_keeps_its_connection():
    world = World()
    with lost_log(world):
        assert len(errors_in(world.send("HELLO 2 AUTH other x; SELECT 3"))) == 2
    assert not errors_in(world.send("HELLO 2; AUTH other x; SELECT 3; SET k v"))
    assert world.engine.table.locks.get(lock_name(3, b"k"))


def test_select_behind_rejected_login_counts_as_missed():
    world = World()
    world.send("ACL SETUSER default off", world.admin)
    client = world.server.connect()
    with max_connections(world):
        assert len(errors_in(world.send("AUTH other x; SELECT 3", client))) == 2
    world.send("AUTH other x; SET probe x", client)
    assert world.stored() == set()


def test_client_of_full_default_user_may_fall_back_to_auth_but_not_subscribe():
    world = World()
    world.send("ACL SETUSER default max-connections=1", world.admin)
    client, subscriber = world.server.connect(), world.server.connect()
    assert world.send("HELLO 3; AUTH other x; SET k v", client)[1:] == [b"OK", b"OK"]
    assert errors_in(world.send("SUBSCRIBE news", subscriber))
    assert not subscriber.open


def test_select_before_auth_succeeds_while_default_is_at_max_connections():
    world = World()
    world.send("ACL SETUSER default max-connections=1", world.admin)
    assert not errors_in(world.send("SELECT 3; AUTH other x; SET k v", world.server.connect()))
    assert world.engine.table.locks.get(lock_name(3, b"k"))


@pytest.mark.parametrize("name", sorted(SUBSCRIPTIONS))
def test_new_node_closes_subscribers_when_it_meets_its_first_users(name):
    world = World()
    gate = world.server.clients.startup_gate
    world.node.is_caught_up = False
    gate.start(has_users=False)
    assert not errors_in(world.send(PIPELINES.get(name, name)))
    gate.on_users_applied()
    assert not world.client.open


# --- transactions --------------------------------------------------------------------------------

TRANSACTION = ("WATCH guard", "MULTI", "LPOP jobs", "SET claim x", "EXEC")


@pytest.mark.parametrize("condition", REJECT_WRITES)
@pytest.mark.parametrize("count", range(1, len(TRANSACTION) + 1))
@pytest.mark.parametrize("is_raced", [False, True])
def test_transaction_stays_atomic_and_guarded_if_condition_ends_midway(condition, count, is_raced):
    world = World()
    world.send("RPUSH jobs 1", world.admin)
    with condition(world):
        world.send("; ".join(TRANSACTION[:count]))
    is_raced = is_raced and count < len(TRANSACTION)
    if is_raced:
        assert world.send("SET guard changed", world.server.connect()) == [b"OK"]
    world.send("; ".join(TRANSACTION[count:]))
    outcome = world.stored() & {b"jobs", b"claim"}
    assert outcome == {b"jobs"} or (outcome == {b"claim"} and not is_raced)


@pytest.mark.parametrize("condition", REJECT_WRITES)
def test_no_write_follows_select_of_rejected_transaction(condition):
    world = World()
    with condition(world):
        assert errors_in(world.send("MULTI; SELECT 3; SET claim x; EXEC"))
    world.send("SET probe x")
    assert b"probe" not in world.stored()


@pytest.mark.parametrize(
    ("during", "after"),
    [("MULTI; SELECT 3; SET a x", "EXEC"), ("WATCH a", "MULTI; SELECT 3; SET a x; EXEC")],
)
def test_no_write_follows_select_of_transaction_that_aborts_after_condition(during, after):
    world = World()
    with max_commands(world):
        assert errors_in(world.send(during))
    world.send(f"{after}; SET probe x")
    assert world.stored() == set()


@pytest.mark.parametrize(
    ("condition", "repeated", "rest"),
    [
        (max_commands, "WATCH a", "MULTI; SET a x; EXEC"),
        (no_leader, "MULTI; SELECT 3; SET a x; EXEC", "PING"),
    ],
)
def test_repeated_watch_or_transaction_succeeds(condition, repeated, rest):
    world = World()
    with condition(world):
        assert errors_in(world.send(repeated))
    assert not errors_in(world.send(f"{repeated}; {rest}"))
    assert world.stored() == {b"a"}


# --- releasing at a limit ------------------------------------------------------------------------

RELEASES = (
    "LOCK.RELEASE held me",
    "DELIFEQ held me",
    "GET held; DEL held missing",
    "MULTI; DEL held; PUBLISH released held; EXEC",
    "WATCH held; GET held; MULTI; DEL held; EXEC",
    """EVAL "return redis.call('del', KEYS[1])" 2 held signal""",
)
RIVALS = "SET held rival NX; LOCK.ACQUIRE held rival; EVAL return(0) 1 held"


@pytest.mark.parametrize("condition", [out_of_memory, max_locks, max_waiters, max_commands])
@pytest.mark.parametrize("release", RELEASES)
def test_holder_renews_and_releases_at_limit_while_rivals_poll(condition, release):
    world = World()
    world.send("SET held me NX PX 9000")
    with condition(world):
        world.send("; ".join([RIVALS] * 10), world.server.connect())
        assert not errors_in(world.send(f"PEXPIRE held 9000; {release}"))
    assert b"held" not in world.stored()


def test_rate_limit_allows_release_of_lock_that_follower_has_not_applied():
    world = World()
    world.send("ACL SETUSER default max-commands=1", world.admin)
    world.client.send(encode_pipeline("LOCK.ACQUIRE held me"))
    world.engine.deliver([ops.Granted(7, 1_000)])
    world.client.send(encode_pipeline("LOCK.RELEASE held me"))
    assert [type(command) for _, command, _ in world.engine.waiting] == [ops.Release]


@pytest.mark.parametrize("login", ["AUTH wrong", "AUTH ops p", "HELLO 2 AUTH ops p"])
def test_logins_of_others_do_not_use_up_rate_limit_of_default(server, login):
    admin, client = server.connect(), server.connect()
    call(server, admin, "ACL SETUSER ops on >p +@all")
    call(server, admin, "ACL SETUSER default >d max-commands=5")
    assert call(server, client, "AUTH d") == b"OK"
    for _ in range(20):
        call(server, server.connect(), login)
    assert call(server, client, "GET k") is None


# --- Redis as the oracle -------------------------------------------------------------------------

STALE_REPLICA = (
    "CONFIG SET replica-serve-stale-data no; REPLICAOF 127.0.0.1 {port}",
    b"-MASTERDOWN",
)
IN_REDIS = {
    starting: STALE_REPLICA,
    no_leader: STALE_REPLICA,
    out_of_memory: ("CONFIG SET maxmemory 1", b"-OOM"),
    loading: ("DEBUG POPULATE 100000; CONFIG SET key-load-delay 1000; DEBUG RELOAD", b"-LOADING"),
}
"""How Redis enters each condition, and the error that shows it."""


@pytest.mark.standard
@pytest.mark.parametrize("condition", IN_REDIS)
def test_settings_that_redis_accepts_get_same_replies(condition, request):
    redis = RedisProcess(
        "enable-debug-command yes",
        "loading-process-events-interval-bytes 1024",
        "user other on nopass ~* &* +@all",
    )
    request.addfinalizer(redis.stop)
    commands, error = IN_REDIS[condition]
    with socket.create_server(("127.0.0.1", 0)) as silent_master, redis.connect() as operator:
        operator.sendall(encode_pipeline(commands.format(port=silent_master.getsockname()[1])))
        redis.wait_until(lambda: error in redis.exchange(encode_pipeline("GET k; SET k v")))
        compared = set()
        for name in sorted(CONNECTION_CHANGES.difference(MAY_REJECT[condition])):
            pipeline = PIPELINES.get(name, name)
            expected, _ = parse_replies(redis.exchange(encode_pipeline(pipeline)))
            if not errors_in(expected):
                with condition(world := World()):
                    replies = world.send(pipeline)
                assert replies == expected or (name == "HELLO" and not errors_in(replies)), name
                compared.add(name)
    assert {"AUTH", "HELLO", "SELECT", "MULTI", "DISCARD", "RESET"} <= compared
