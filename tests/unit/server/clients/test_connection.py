"""One client connection: command order, closing, and per-connection state."""

from collections.abc import Iterator

import hiredis
import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.operations import Busy, Done, InDoubt, NoLeader, unpack_sender
from resplock.server.disk.snapshot_job import SnapshotTaken
from tests.unit.server.fakes import FakeClient, FakeServer, array, ask, open_write_window


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


def granted(version: int) -> list[object]:
    return [b"status", b"granted", b"version", version, b"ttl_ms", 30_000, b"waiters", 0]


def texts(replies: list[object]) -> list[str]:
    return [str(reply) for reply in replies]


ACQUIRE = array(b"LOCK.ACQUIRE", b"a", b"me")
TAKEN = SnapshotTaken(index=7, term=1, bytes=10, duration_ms=1)
RELEASED = [b"released", 1, b"holds", 0, b"promoted", None]


# --- program order -------------------------------------------------------------------------------


def test_pipelined_writes_are_proposed_together_and_replied_in_order(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE + array(b"LOCK.RELEASE", b"a", b"me") + ACQUIRE)
    assert len(server.engine.waiting) == 3
    assert client.take() == []
    server.engine.answer()
    assert client.take() == [granted(1), RELEASED, granted(3)]


def test_collection_commands_are_batched(server: FakeServer, client: FakeClient) -> None:
    pipeline = (
        array(b"HSET", b"h", b"f", b"v")
        + array(b"lpush", b"l", b"i")
        + array(b"HGET", b"h", b"f")
        + array(b"ZADD", b"z", b"1", b"m")
    )
    client.send(pipeline)
    assert len(server.engine.waiting) == 4
    server.settle()
    assert client.take() == [1, 1, b"v", 1]


def test_publish_completes_before_later_commands_are_proposed(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"PUBLISH", b"channel", b"message") + array(b"HSET", b"h", b"f", b"v"))
    assert len(server.engine.waiting) == 1


def test_local_reply_is_not_delayed_by_later_write(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"PING") + ACQUIRE)
    assert client.take() == [b"PONG"]
    server.engine.answer()
    assert client.take() == [granted(1)]


def test_local_command_waits_for_earlier_write(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"PING") + ACQUIRE)
    assert len(server.engine.waiting) == 1, "what is behind it waits as well"
    assert client.take() == []
    server.engine.answer()
    assert client.take() == [granted(1), b"PONG"]
    server.engine.answer()
    assert client.take() == [granted(1)]


def rounds(server: FakeServer) -> int:
    """Count the engine rounds that are needed to complete all pending commands."""
    count = 0
    while server.engine.waiting:
        server.engine.answer()
        server.loop.run()
        count += 1
    return count


def test_reads_after_write_join_same_log_batch(server: FakeServer, client: FakeClient) -> None:
    pairs = [array(b"SET", b"a", b"%d" % n) + array(b"GET", b"a") for n in range(500)]
    with open_write_window():
        client.send(b"".join(pairs))
        assert rounds(server) == 1
    assert client.take() == [reply for n in range(500) for reply in (b"OK", b"%d" % n)]


def test_only_first_read_of_pipeline_is_sent_separately(
    server: FakeServer, client: FakeClient
) -> None:
    pairs = [array(b"GET", b"a") + array(b"SET", b"a", b"%d" % n) for n in range(500)]
    with open_write_window():
        client.send(b"".join(pairs))
        assert rounds(server) == 2
    assert client.take()[-2:] == [b"498", b"OK"]


def test_readonly_read_is_not_added_to_log_batch(server: FakeServer, client: FakeClient) -> None:
    ask(server, client, b"READONLY")
    client.send(ACQUIRE + array(b"GET", b"a"))
    assert len(server.engine.waiting) == 1
    assert rounds(server) == 2
    assert client.take() == [granted(1), b"me"]


def test_separately_sent_reads_and_writes_wait_for_each_other(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE)
    client.send(array(b"LOCK.CHECK", b"a", b"1"))
    client.send(array(b"LOCK.RELEASE", b"a", b"me"))
    for _ in range(3):
        assert len(server.engine.waiting) == 1
        server.engine.answer()
        server.loop.run()
    assert client.take() == [granted(1), 1, RELEASED]


def test_pipelined_reads_are_batched_up_to_limit(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"DBSIZE") * 40)
    asked = []
    while server.engine.waiting:
        asked.append(server.engine.answer())
    assert asked == [16, 16, 8]
    assert client.take() == [0] * 40


def test_lock_list_is_not_batched_with_other_reads(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"DBSIZE") + array(b"LOCK.LIST") + array(b"LOCK.LIST") + array(b"DBSIZE"))
    asked = []
    while server.engine.waiting:
        asked.append(server.engine.answer())
        server.loop.run()
    assert asked == [1, 1, 1, 1]
    first, page, same_page, last = client.take()
    assert (first, page[1], same_page, last) == (0, [], page, 0)


def test_error_replies_stay_in_pipeline_order(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"NOSUCH") + array(b"LOCK.ACQUIRE", b"a") + ACQUIRE)
    assert client.take() == []
    server.settle()
    first, unknown, arity, last = client.take()
    assert (first, last) == (granted(1), granted(1))
    assert str(unknown).startswith("ERR unknown command 'NOSUCH'")
    assert str(arity).startswith("ERR wrong number of arguments")


@pytest.mark.parametrize("spelling", [b"LOCK.ACQUIRE", b"lock.acquire"])
def test_upper_and_lower_case_writes_are_batched(
    server: FakeServer, client: FakeClient, spelling: bytes
) -> None:
    client.send(array(spelling, b"a", b"me") * 3)
    assert len(server.engine.waiting) == 3


def test_mixed_case_command_name_is_accepted(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"Lock.Acquire", b"a", b"me") * 3)
    server.settle()
    assert client.take() == [granted(1)] * 3


def test_select_applies_only_to_later_commands(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"SELECT", b"1") + array(b"DBSIZE") + array(b"SELECT", b"0"))
    client.send(array(b"DBSIZE"))
    server.settle()
    assert client.take() == [granted(1), b"OK", 0, b"OK", 1]


def test_hello_changes_protocol_only_for_later_replies(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"LOCK.GET", b"a") + array(b"HELLO", b"3") + array(b"LOCK.GET", b"a"))
    server.settle()
    assert client.received.startswith(b"$-1\r\n%10\r\n")
    assert client.received.endswith(b"_\r\n")


@pytest.mark.parametrize(
    ("result", "text"),
    [
        (InDoubt(), "INDOUBT"),
        (NoLeader(), "CLUSTERDOWN"),
        (Busy("a bound was reached"), "BUSY a bound was reached"),
    ],
)
def test_node_failure_is_returned_as_error_for_each_command(
    server: FakeServer, client: FakeClient, result: object, text: str
) -> None:
    client.send(ACQUIRE * 2)
    server.engine.deliver([result, result])
    replies = client.take()
    assert len(replies) == 2
    assert all(str(reply).startswith(text) for reply in replies)


def test_connections_with_same_address_get_distinct_senders(server: FakeServer) -> None:
    one, other = server.connect().connection, server.connect().connection
    assert one.address == other.address
    assert one.sender != other.sender
    assert unpack_sender(one.sender) == (b"default", b"", one.address.encode())


def test_connections_do_not_block_each_other(server: FakeServer) -> None:
    one, other = server.connect(), server.connect()
    one.send(ACQUIRE)
    other.send(array(b"PING"))
    assert other.take() == [b"PONG"]
    assert one.take() == []


def test_deferred_reply_blocks_only_its_own_connection(
    server: FakeServer, client: FakeClient
) -> None:
    other = server.connect()
    client.send(array(b"RAFT.SNAPSHOT") + array(b"PING") + ACQUIRE)
    other.send(array(b"PING"))
    server.loop.run()
    assert (client.take(), other.take()) == ([], [b"PONG"])
    assert not server.engine.waiting
    [then] = server.engine.snapshot_waiters
    then(TAKEN)
    server.settle()
    snapshot, pong, acquired = client.take()
    assert snapshot[:2] == [b"index", 7]
    assert (pong, acquired) == (b"PONG", granted(1))


def test_commands_after_snapshot_are_dropped_on_disconnect(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"RAFT.SNAPSHOT") + ACQUIRE * 2 * limits.PIPELINE_DEPTH_MAX)
    client.transport.lose_connection()
    [then] = server.engine.snapshot_waiters
    then(TAKEN)
    server.settle()
    assert server.engine.table.totals.acquisitions == 0
    assert len(server.clients) == 0


def test_command_inside_an_argument_is_not_run(client: FakeClient) -> None:
    client.send(array(b"ECHO", ACQUIRE)[: -len(ACQUIRE) - 2], ACQUIRE, b"\r\n")
    assert client.take() == [ACQUIRE]


# --- closing --------------------------------------------------------------------------------------


def test_quit_waits_for_earlier_commands_and_drops_later_ones(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE + array(b"QUIT") + array(b"LOCK.BREAK", b"a"))
    assert client.open
    server.settle()
    assert client.take() == [granted(1), b"OK"]
    assert not client.open
    assert server.engine.table.totals.broken == 0
    assert len(server.clients) == 0


def test_half_close_sends_all_replies_then_closes(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"PING") + array(b"DBSIZE") + ACQUIRE * 3 + b"*1\r\n$4\r\nPI")
    client.shutdown_write()
    assert client.open
    server.settle()
    assert client.take() == [granted(1), b"PONG", 1, *[granted(1)] * 3]
    assert not client.open


def test_half_close_closes_idle_connection(server: FakeServer, client: FakeClient) -> None:
    client.call(b"PING")
    client.shutdown_write()
    server.settle()
    assert client.take() == [b"PONG"]
    assert not client.open
    assert len(server.clients) == 0


def test_half_close_loses_no_unread_replies(server: FakeServer, client: FakeClient) -> None:
    client.transport.stalled = True
    echo = array(b"ECHO", b"x" * 1_000)
    client.send(echo * 300)
    client.shutdown_write()
    for _ in range(20):
        server.settle()
        client.transport.drain()
    assert client.take() == [b"x" * 1_000] * 300
    assert not client.open
    assert client.transport.closed


def test_half_close_completes_pipeline_beyond_depth_limit(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"LOCK.RENEW", b"a", b"me") * 3_000)
    client.shutdown_write()
    server.settle()
    assert len(client.take()) == 3_000
    assert not client.open


def test_half_close_after_slow_command_loses_no_replies(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"CLIENT", b"ID") + array(b"PING") * 3)
    client.shutdown_write()
    server.settle()
    assert client.take() == [1, b"PONG", b"PONG", b"PONG"]
    assert not client.open


@pytest.mark.parametrize("garbage", [b"*1\r\n!x\r\n", b"*1048577\r\n", b"GET / HTTP/1.1\r\n"])
def test_protocol_error_is_sent_once_after_earlier_replies(
    server: FakeServer, client: FakeClient, garbage: bytes
) -> None:
    client.transport.stalled = True  # so that a duplicate write would show
    client.send(ACQUIRE + array(b"PING") + ACQUIRE + garbage + array(b"PING") * 50)
    server.settle()
    client.transport.drain()
    *replies, error = client.take()
    assert replies == [granted(1), b"PONG", granted(1)]
    assert str(error).startswith("ERR Protocol error")
    assert client.transport.ended


def test_protocol_error_after_ping_ends_connection(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"PING") + b"*x\r\n" + array(b"PING"))
    server.settle()
    pong, error = client.take()
    assert pong == b"PONG"
    assert str(error) == "ERR Protocol error: invalid multibulk length"
    assert client.transport.ended


def test_protocol_error_with_replies_off_closes_silently(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"OFF") + ACQUIRE + b"*x\r\n")
    server.settle()
    assert client.received == b""
    assert client.transport.ended


def test_input_after_protocol_error_is_discarded_until_client_closes(
    server: FakeServer, client: FakeClient
) -> None:
    """Closing with unread input would reset the connection, which could lose the replies."""
    client.send(ACQUIRE + b"*x\r\n")
    server.settle()
    client.send(*[ACQUIRE * 1000] * 100)
    client.connection.push(b"a message")
    server.settle()
    assert client.transport.unread_bytes == 0
    assert client.memory_bytes == 0
    assert len(client.take()) == 2
    client.shutdown_write()
    server.settle()
    assert client.transport.closed
    assert all(timer.cancelled for timer in server.loop.timers)
    assert server.engine.table.totals.acquisitions == 1


def test_client_that_lingers_after_protocol_error_is_closed(
    server: FakeServer, client: FakeClient
) -> None:
    client.transport.stalled = True  # it reads nothing either
    client.send(array(b"ECHO", b"x" * 60_000) * 3 + b"*x\r\n")
    server.settle()
    client.transport.drain(120_000)
    server.settle()
    client.send(ACQUIRE)
    assert client.transport.reading
    [lingering] = server.loop.timers
    assert lingering.delay_s == limits.LINGER_MS_MAX / 1000
    server.loop.fire_timers()
    assert not client.open


def test_half_closed_client_is_closed_immediately_after_protocol_error(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE + b"*x\r\n")
    client.shutdown_write()
    server.settle()
    assert len(client.take()) == 2
    assert client.transport.closed
    assert not server.loop.timers


# --- oversized commands ---------------------------------------------------------------------------


TOO_MANY = (
    "ERR too many arguments: at most 1024 are allowed, including the command name, got 1026 "
    "(a limit of resplock, see docs/limits.md)"
)


def test_oversized_command_gets_error_and_pipeline_continues(
    server: FakeServer, client: FakeClient
) -> None:
    many = array(b"DEL", *[b"a"] * 1025)
    client.send(ACQUIRE + many + array(b"PING") + many + many + ACQUIRE)
    server.settle()
    first, refused, pong, *others, last = client.take()
    assert (first, pong, last) == (granted(1), b"PONG", granted(1))
    assert [str(error) for error in (refused, *others)] == [TOO_MANY] * 3
    assert client.open
    assert not client.connection.input.parser.buffered


def test_oversized_command_aborts_transaction(server: FakeServer, client: FakeClient) -> None:
    client.call(b"MULTI")
    client.call(b"SET", b"a", b"me")
    client.call(b"SADD", b"b", b"x" * 70_000)
    client.call(b"EXEC")
    server.settle()
    _, queued, refused, aborted = client.take()
    assert queued == b"QUEUED"
    assert "argument too long: at most 65536 bytes are allowed" in str(refused)
    assert str(aborted).startswith("EXECABORT")
    assert ask(server, client, b"GET", b"a") == [None]


def test_client_reply_skip_applies_to_oversized_command(
    server: FakeServer, client: FakeClient
) -> None:
    skip = array(b"CLIENT", b"REPLY", b"SKIP")
    client.send(skip + array(b"DEL", *[b"a"] * 1025) + array(b"PING"))
    server.settle()
    assert client.take() == [b"PONG"]


def test_grant_survives_disconnect_before_reply(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"PING") + ACQUIRE)
    client.transport.lose_connection(ConnectionResetError())
    server.settle()
    assert server.engine.table.totals.acquisitions == 1
    assert client.received == b""
    assert len(server.clients) == 0


def test_disconnect_drops_unstarted_commands(server: FakeServer, client: FakeClient) -> None:
    behind = array(b"LOCK.RELEASE", b"a", b"me") * 2 * limits.PIPELINE_DEPTH_MAX
    client.send(ACQUIRE + array(b"PING") + behind)
    client.transport.lose_connection()
    server.settle()
    assert server.engine.table.totals.acquisitions == 1
    assert server.engine.table.totals.releases == 0


def test_client_kill_works_with_command_in_flight(server: FakeServer, client: FakeClient) -> None:
    other = server.connect()
    client.send(ACQUIRE + array(b"PING"))
    other.send(array(b"CLIENT", b"KILL", b"ID", b"1"))
    server.engine.answer()
    server.settle()
    assert other.take() == [1]
    assert client.transport.closed
    assert len(server.clients) == 1


def test_ready_replies_are_sent_at_server_stop(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE + array(b"PING"))
    server.engine.answer(1)
    server.clients.stop()
    server.settle()
    assert client.take()[0] == granted(1)
    assert client.transport.closed


def test_commands_of_disconnected_client_stay_in_statistics(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"PING") * 5)
    client.transport.lose_connection()
    server.connect().call(b"PING")
    assert server.clients.commands_run == 6


# --- CLIENT REPLY, RESET, CLIENT LIST ------------------------------------------------------------


def test_client_reply_skip_omits_one_reply_of_batch(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"SKIP") + ACQUIRE * 3 + array(b"PING"))
    server.settle()
    assert client.take() == [granted(1), granted(1), b"PONG"]
    assert server.engine.table.totals.acquisitions == 1


def test_client_reply_skip_is_consumed_by_unknown_command(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE + array(b"CLIENT", b"REPLY", b"SKIP") + array(b"NOSUCH"))
    client.send(array(b"NOSUCH") + array(b"PING"))
    server.settle()
    first, error, pong = client.take()
    assert (first, pong) == (granted(1), b"PONG")
    assert str(error).startswith("ERR unknown command")


def test_client_reply_off_still_executes_commands(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"OFF") + ACQUIRE + array(b"LOCK.GET", b"a"))
    client.send(array(b"PING") + array(b"LOCK.BREAK", b"a") + array(b"CLIENT", b"REPLY", b"ON"))
    client.send(array(b"DBSIZE"))
    server.settle()
    assert client.take() == [b"OK", 0]
    assert server.engine.table.totals.broken == 1


def test_quit_with_replies_off_closes_silently(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"OFF") + array(b"QUIT"))
    server.settle()
    assert client.received == b""
    assert client.transport.closed


def test_client_reply_off_suppresses_deferred_reply(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"OFF") + array(b"RAFT.SNAPSHOT"))
    client.send(array(b"CLIENT", b"REPLY", b"ON") + array(b"PING"))
    server.settle()
    server.engine.snapshot_waiters[0](TAKEN)
    server.settle()
    assert client.take() == [b"OK", b"PONG"]


def test_reset_restores_default_connection_state(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"HELLO", b"3", b"SETNAME", b"joe") + array(b"SELECT", b"3"))
    client.send(array(b"CLIENT", b"NO-EVICT", b"ON") + array(b"CLIENT", b"REPLY", b"OFF"))
    server.settle()
    before = len(client.received)
    client.send(array(b"RESET") + array(b"CLIENT", b"GETNAME") + array(b"LOCK.GET", b"a"))
    client.send(array(b"CLIENT", b"INFO"))
    server.settle()
    assert client.received[before:].startswith(b"+RESET\r\n$-1\r\n$-1\r\n$")
    assert b"flags=N db=0 " in client.received
    assert b" resp=2 " in client.received


@pytest.mark.parametrize(
    ("command", "shown"),
    [
        (array(b"PING"), "ping"),
        (array(b"client", b"id"), "client|id"),
        (ACQUIRE, "lock.acquire"),
        (array(b"lock.acquire", b"a", b"me"), "lock.acquire"),
        (array(b"LOCK.GET", b"a"), "lock.get"),
        (array(b"PING") + array(b"LOCK.ACQUIRE", b"a", b"me", b"WAIT", b"1"), "lock.acquire"),
        (array(b"PING") + array(b"evil\nid=1 addr=1.2.3.4:5"), "ping"),
        (b"", "NULL"),
    ],
)
def test_client_list_shows_last_known_command_name(
    server: FakeServer, client: FakeClient, command: bytes, shown: str
) -> None:
    client.send(command)
    server.settle()
    other = server.connect()
    other.call(b"CLIENT", b"LIST")
    server.settle()
    [listed] = other.take()
    lines = listed.decode().splitlines()
    assert len(lines) == 2
    assert f" cmd={shown} " in lines[0]
    assert " cmd=client|list " in lines[1]


def test_long_unknown_command_name_is_not_retained(server: FakeServer, client: FakeClient) -> None:
    client.call(b"x" * limits.ARGUMENT_BYTES_MAX)
    server.settle()
    assert client.connection.session.last_command == "NULL"
    assert client.memory_bytes == 0


@pytest.mark.parametrize("nasty", [b"a\r\n+OK\r\n", b"\0\r\n", b"\n\n", b"\r", bytes(range(256))])
def test_error_replies_are_one_line_for_any_input(
    server: FakeServer, client: FakeClient, nasty: bytes
) -> None:
    calls = [
        (nasty,),
        (b"CLIENT", nasty),
        (b"COMMAND", nasty, nasty),
        (b"PING", nasty, nasty),
        (b"LOCK.ACQUIRE", nasty, nasty, nasty),
        (b"LOCK.ACQUIRE", b"k", b"o", b"TTL", nasty),
        (b"LOCK.RELEASE", nasty, nasty),
        (b"LOCK.LIST", b"CURSOR", nasty),
        (b"HELLO", nasty),
        (b"SELECT", nasty),
        (b"CLIENT", b"SETNAME", nasty),
    ]
    for argv in calls:
        before = len(client.received)
        client.call(*argv)
        server.settle()
        reply = client.received[before:]
        assert reply.startswith(b"-"), argv
        assert reply.count(b"\r\n") == 1, argv
        assert not set(reply[:-2]) & set(b"\r\n\0"), argv
        assert len(reply) <= 1_026
    client.call(b"LOCK.ACQUIRE", nasty, nasty)
    client.call(b"LOCK.RELEASE", nasty, b"other" + nasty)
    client.call(b"LOCK.RELEASE", nasty, nasty, b"VERSION", b"9")
    server.settle()
    _, other, stale = client.take()[-3:]
    assert isinstance(other, hiredis.ReplyError)
    assert isinstance(stale, hiredis.ReplyError)


def test_done_result_is_sent_as_ok(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE)
    server.engine.deliver([Done()])
    assert client.take() == [b"OK"]
