"""MULTI, EXEC, DISCARD, WATCH and UNWATCH: Redis's behavior, and the cases that only a cluster has."""

from collections.abc import Iterator
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st
from structlog.testing import capture_logs

from resplock import limits
from resplock.operations import Busy, Exec, InDoubt, NoLeader, Watch
from resplock.types import lock_name
from tests.framework.redis_process import RedisProcess
from tests.unit.server.fakes import FakeClient, FakeServer, array, call


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def replies(calls: list[str], *, at_once: bool = False) -> bytes:
    """Return the bytes that a new server replies to the calls."""
    server = FakeServer()
    client = server.connect()
    requests = [array(*line.encode().split(b" ")) for line in calls]
    for request in [b"".join(requests)] if at_once else requests:
        client.send(request)
        server.settle()
    return client.received


# --- as in Redis -----------------------------------------------------------------------------------


CALLS = [
    *("MULTI", "MULTI", "EXEC", "EXEC", "DISCARD", "WATCH a", "WATCH a b", "UNWATCH"),
    *("SET a 1", "SET a 2 NX", "SET b 1 EX 100", "SET a x WRONG", "SET a", "GET a", "GET b"),
    *("DEL a", "DEL a b", "PERSIST b", "EXPIRE b 100", "EXPIRE b x", "EXISTS a b a", "GETDEL a"),
    *("NOSUCH", "PING", "PING x", "ECHO hi", "SELECT 1", "SELECT 0", "SELECT 99"),
    *("CLIENT GETNAME", "CLIENT SETNAME joe", "CLIENT NOSUCH", "RESET"),
    *("MULTI x", "DISCARD x", "WATCH", "UNWATCH x", "EVALSHA abc 0", "EVAL return_1 x"),
]


def assert_matches_redis(redis: RedisProcess, calls: list[str]) -> None:
    """Compare the replies, with the calls sent both one by one and pipelined."""
    redis.exchange(array(b"FLUSHALL"))
    expected = redis.exchange(b"".join(array(*line.encode().split(b" ")) for line in calls))
    assert replies(calls) == expected
    assert replies(calls, at_once=True) == expected


@given(calls=st.lists(st.sampled_from(CALLS), max_size=16))
def test_random_transactions_match_real_redis(redis: RedisProcess, calls: list[str]) -> None:
    assert_matches_redis(redis, calls)


@pytest.mark.parametrize(
    "calls",
    [
        ["MULTI", "PING", "QUIT", "EXEC"],
        ["MULTI", "AUTH x", "EXEC"],
        ["EXEC x", "MULTI", "GET a", "EXEC x", "EXEC"],
        ["MULTI", "SHUTDOWN", "EXEC"],
        ["MULTI", "UNWATCH", "GET a", "EXEC"],
        ["WATCH a", "SET a 1", "MULTI", "UNWATCH", "EXEC"],
        ["WATCH a", "SET a 1", "DEL a", "MULTI", "PING", "EXEC", "GET a"],
        ["WATCH a", "SET a 1", "MULTI", "NOSUCH", "EXEC", "MULTI", "PING", "EXEC"],
        ["SET a 1", "WATCH a", "EXPIRE a -1", "MULTI", "EXEC"],
        ["SET a 1", "WATCH a", "GETEX a", "PERSIST a", "SET a 2 NX", "MULTI", "EXEC"],
        ["MULTI", "SELECT 3", "SET a 5", "SELECT 99", "EXEC", "GET a", "SELECT 0", "GET a"],
        ["WATCH a", "SELECT 1", "SET a 1", "MULTI", "EXEC"],
        ["CLIENT REPLY SKIP", "MULTI", "PING", "EXEC"],
        ["MULTI", "PING", "EXEC", "PING", "MULTI", "ECHO x", "EXEC"],
    ],
)
def test_transaction_edge_cases_match_real_redis(redis: RedisProcess, calls: list[str]) -> None:
    assert_matches_redis(redis, calls)


def test_null_exec_reply_in_resp3_matches_real_redis(redis: RedisProcess) -> None:
    redis.exchange(array(b"FLUSHALL"))
    calls = ["HELLO 3", "WATCH a", "SET a 1", "MULTI", "PING", "EXEC", "MULTI", "GET b", "EXEC"]
    expected = redis.exchange(b"".join(array(*line.encode().split(b" ")) for line in calls))
    _, _, after = expected.partition(b"$7\r\nmodules\r\n*0\r\n")
    assert replies(calls).endswith(b"$8\r\nall_keys\r\n:1\r\n" + after)
    assert after.endswith(b"*1\r\n_\r\n")


# --- a transaction is one log command -------------------------------------------------------------


def queued_bytes(client: FakeClient) -> int:
    connection = client.connection
    return connection.session.transaction_bytes


def test_transaction_is_proposed_as_one_operation(server: FakeServer) -> None:
    client = server.connect()
    client.send(*(array(*line.split(b" ")) for line in (b"MULTI", b"SET a 1", b"LOCK.GET a")))
    assert not server.engine.waiting
    client.call(b"EXEC")
    [(_, command, is_operation)] = server.engine.waiting
    assert is_operation
    assert isinstance(command, Exec)
    assert len(command.steps) == 2
    server.settle()
    assert client.take()[-1][0] == b"OK"


def test_discard_and_reset_drop_queued_commands(server: FakeServer) -> None:
    client = server.connect()
    for end in ("DISCARD", "RESET"):
        for line in ("MULTI", "SET a 1", end, "MULTI"):
            call(server, client, line)
        assert call(server, client, "EXEC") == []
        assert call(server, client, "GET a") is None


def test_exec_discard_unwatch_and_reset_clear_watches(server: FakeServer) -> None:
    client, other = server.connect(), server.connect()
    for ends in (["MULTI", "EXEC"], ["MULTI", "DISCARD"], ["UNWATCH"], ["RESET"]):
        call(server, client, "WATCH a")
        for line in ends:
            call(server, client, line)
        call(server, other, f"SET a {len(ends)}{ends[-1]}")
        call(server, client, "MULTI")
        assert call(server, client, "EXEC") == []


def test_change_by_other_client_aborts_watched_transaction(server: FakeServer) -> None:
    client, other = server.connect(), server.connect()
    changes = [
        "LOCK.ACQUIRE a me",
        "LOCK.RENEW a me",
        "EXPIRE a 100",
        "LOCK.RELEASE a me",
        "SET a 1",
    ]
    for change in [*changes, "DEL a", "LOCK.ACQUIRE a me SHARED", "LOCK.BREAK a"]:
        call(server, client, "WATCH a b")
        call(server, other, change)
        call(server, client, "MULTI")
        assert call(server, client, "SET b 1") == b"QUEUED"
        assert call(server, client, "EXEC") is None, change
    assert call(server, client, "EXISTS b") == 0


def test_second_watch_of_same_key_keeps_first(server: FakeServer) -> None:
    client, other = server.connect(), server.connect()
    call(server, client, "WATCH a")
    call(server, other, "SET a 1")
    call(server, client, "WATCH a")
    call(server, client, "MULTI")
    assert call(server, client, "EXEC") is None


@pytest.mark.parametrize("result", [InDoubt(), Busy("the bound")])
def test_failed_exec_applies_no_connection_state_changes(
    server: FakeServer, result: InDoubt | Busy
) -> None:
    client = server.connect()
    for line in ("WATCH a", "MULTI", "SET a 1", "SELECT 5", "CLIENT SETNAME x"):
        call(server, client, line)
    client.call(b"EXEC")
    server.engine.deliver([result])
    [reply] = client.take()
    assert str(reply).startswith("INDOUBT" if isinstance(result, InDoubt) else "BUSY")
    assert client.connection.session.db == 0
    assert client.connection.session.name == b""
    assert not client.connection.session.watched_keys
    assert client.connection.session.transaction is None


def test_watch_is_retried_after_indoubt(server: FakeServer) -> None:
    client = server.connect()
    client.call(b"WATCH", b"a")
    assert isinstance(server.engine.waiting[0][1], Watch)
    server.engine.deliver([InDoubt()])
    assert client.take() == []
    server.settle()
    assert client.take() == [b"OK"]
    assert len(client.connection.session.watched_keys) == 1
    assert call(server, client, "MULTI") == b"OK"
    assert call(server, client, "EXEC") == []


def test_watch_reports_indoubt_after_retry_limit(server: FakeServer) -> None:
    client = server.connect()
    client.call(b"WATCH", b"a")
    for _ in range(4):
        server.engine.deliver([InDoubt()])
    assert str(client.take()[0]).startswith("INDOUBT")
    assert not server.engine.waiting


def test_watch_is_not_retried_after_disconnect(server: FakeServer) -> None:
    client = server.connect()
    client.call(b"WATCH", b"a")
    client.connection.abort()
    server.engine.deliver([InDoubt()])
    assert not server.engine.waiting


@pytest.mark.parametrize(
    ("wrong", "result", "error"),
    [
        ("WATCH a", NoLeader(), "CLUSTERDOWN"),
        ("WATCH a", Busy("the bound"), "BUSY"),
        (f"WATCH {'x' * 1025}", None, "ERR"),
    ],
)
def test_failed_watch_aborts_next_exec_unless_cleared(
    server: FakeServer, wrong: str, result: Any, error: str
) -> None:
    client = server.connect()
    for ends in ("EXEC", "UNWATCH", "DISCARD", "RESET"):
        client.call(*wrong.encode().split())
        if result is not None:
            server.engine.deliver([result])
        assert str(client.take()[0]).startswith(error)
        if ends != "UNWATCH":
            call(server, client, "MULTI")
        reply = call(server, client, ends)
        assert str(reply).startswith("EXECABORT") == (ends == "EXEC")
        call(server, client, "MULTI")
        assert call(server, client, "SET b 1") == b"QUEUED"
        assert call(server, client, "EXEC") == [b"OK"]


def test_commands_after_exec_wait_for_it(server: FakeServer) -> None:
    client = server.connect()
    calls = (b"MULTI", b"SELECT 2", b"SET a 1", b"EXEC", b"GET a", b"SELECT 0", b"GET a")
    client.send(b"".join(array(*line.split(b" ")) for line in calls))
    server.settle()
    assert client.take()[3:] == [[b"OK", b"OK"], b"1", b"OK", None]


def test_hello_in_transaction_changes_protocol_of_later_replies(server: FakeServer) -> None:
    client = server.connect()
    for line in ("MULTI", "GET a", "HELLO 3", "GET a"):
        call(server, client, line)
    client.call(b"EXEC")
    server.settle()
    assert b"*3\r\n$-1\r\n%10\r\n" in client.received
    assert client.received.endswith(b"_\r\n")


def test_onclose_acquire_in_transaction_is_bound_to_connection(server: FakeServer) -> None:
    client = server.connect()
    for line in ("MULTI", "LOCK.ACQUIRE a me ONCLOSE RELEASE"):
        call(server, client, line)
    client.call(b"EXEC")
    [(_, command, _)] = server.engine.waiting
    assert command.steps[0].options.client == client.connection.attachment.client_id is not None


# --- commands that cannot be queued ---------------------------------------------------------------


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("LOCK.ACQUIRE a me WAIT 5", "ERR a transaction cannot wait"),
        ("LOCK.MACQUIRE 1 a me WAIT 5", "ERR a transaction cannot wait"),
        ("LOCK.ENQUEUE a me", "ERR a transaction cannot wait"),
        ("SUBSCRIBE a", "ERR Command not allowed inside a transaction"),
        ("LOCK.WATCH me", "ERR Command not allowed inside a transaction"),
        ("CLIENT REPLY OFF", "ERR Command not allowed inside a transaction"),
        ("CLIENT UNBLOCK 1", "ERR Command not allowed inside a transaction"),
        ("RAFT.SNAPSHOT", "ERR Command not allowed inside a transaction"),
    ],
)
def test_disallowed_command_aborts_transaction(server: FakeServer, line: str, text: str) -> None:
    client = server.connect()
    call(server, client, "MULTI")
    assert str(call(server, client, line)).startswith(text)
    assert call(server, client, "SET a 1") == b"QUEUED"
    assert str(call(server, client, "EXEC")).startswith("EXECABORT")
    assert call(server, client, "GET a") is None


def queue_until_rejected(server: FakeServer, client: FakeClient, line: str) -> tuple[int, str]:
    """Return the number of queued commands, and the error for the next one."""
    call(server, client, "MULTI")
    for count in range(10_000):
        reply = call(server, client, line)
        if reply != b"QUEUED":
            return count, str(reply)
    raise AssertionError("there is no end")


def test_transaction_is_limited_in_commands_cost_and_bytes(server: FakeServer) -> None:
    client = server.connect()
    large = f"SET a {'x' * 60_000}"
    most = limits.TRANSACTION_BYTES_MAX // 60_300
    cases = [
        ("GET a", limits.TRANSACTION_COMMANDS_MAX, "limited to 1024 commands"),
        (
            "LOCK.KEEPALIVE me",
            limits.TRANSACTION_SLOW_MAX,
            "limited to 64 expensive commands such as LOCK.KEEPALIVE",
        ),
        (large, most, "limited to 1048576 bytes"),
    ]
    for line, count, text in cases:
        queued, error = queue_until_rejected(server, client, line)
        assert queued == count
        assert text in error
        assert queued_bytes(client) == 0
        assert str(call(server, client, "EXEC")).startswith("EXECABORT")


def test_watched_keys_are_limited_per_connection(server: FakeServer) -> None:
    client = server.connect()
    for part in range(2):
        names = " ".join(f"{part}-{number}" for number in range(limits.WATCHED_PER_CONNECTION // 2))
        assert call(server, client, f"WATCH {names}") == b"OK"
    assert (
        str(call(server, client, "WATCH one-more"))
        == "ERR a connection can watch at most 1024 keys (a limit of resplock, see docs/limits.md)"
    )
    assert call(server, client, "WATCH 0-1") == b"OK"
    assert queued_bytes(client) > limits.WATCHED_PER_CONNECTION
    assert call(server, client, "MULTI") == b"OK"
    assert str(call(server, client, "EXEC")).startswith("EXECABORT")


def test_client_list_shows_open_transaction(server: FakeServer) -> None:
    client, other = server.connect(), server.connect()
    for line in ("MULTI", "GET a", "GET b"):
        call(server, client, line)
    line = call(server, other, "CLIENT LIST").split(b"\n")[0]
    assert b" flags=x " in line
    assert b" multi=2 " in line
    assert b" multi-mem=0 " not in line


# --- all or nothing ------------------------------------------------------------------------------


def test_user_limit_rejection_aborts_transaction() -> None:
    server = FakeServer()
    client = server.connect()
    assert call(server, server.connect(), "ACL SETUSER u on nopass +@all ~* max-commands=3")
    assert call(server, client, "AUTH u x") == b"OK"
    assert call(server, client, "MULTI") == b"OK"
    assert call(server, client, "SET a 1") == call(server, client, "SET b 1") == b"QUEUED"
    assert str(call(server, client, "HSET h f v")).startswith("BUSY ")
    assert str(call(server, client, "EXEC")).startswith("EXECABORT Transaction discarded because")
    assert not any(isinstance(each, Exec) for _, each, _ in server.engine.waiting)
    assert server.engine.table.locks.get(lock_name(0, b"a")) is None
    assert client.connection.session.transaction is None, "EXEC ends it in any case"


def test_script_with_empty_key_does_not_fail_other_commands() -> None:
    server = FakeServer()
    client = server.connect()
    for words in (
        [b"MULTI"],
        [b"SET", b"a", b"1"],
        [b"EVAL", b"return 7", b"1", b""],
        [b"EXEC"],
    ):
        client.send(array(*words))
        server.settle()
    assert b"*2\r\n+OK\r\n:7\r\n" in client.received


# --- one write for a pipelined transaction ---------------------------------------------------------


def test_acknowledgments_of_pipelined_transaction_are_sent_with_its_result() -> None:
    server = FakeServer()
    client = server.connect()
    client.send(b"MULTI\r\nSET a 1\r\nEXEC\r\nPING\r\n")
    server.loop.run()
    assert client.received == b""
    server.settle()
    assert client.received == b"+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n+PONG\r\n"


def test_other_replies_do_not_wait_for_pipelined_transaction() -> None:
    server = FakeServer()
    client = server.connect()
    client.send(b"PING\r\nMULTI\r\nSET a 1\r\nEXEC\r\n")
    assert client.received == b"+PONG\r\n+OK\r\n+QUEUED\r\n"


def test_held_acknowledgments_precede_push_message_and_close() -> None:
    server = FakeServer()
    pushed, closed = server.connect(), server.connect()
    for client in (pushed, closed):
        client.send(b"MULTI\r\nSET a 1\r\nEXEC\r\n")
    pushed.connection.push(b">1\r\n+news\r\n")
    closed.connection.close()
    server.settle()
    assert pushed.received == b"+OK\r\n+QUEUED\r\n>1\r\n+news\r\n*1\r\n+OK\r\n"
    assert closed.received == b"+OK\r\n+QUEUED\r\n"
