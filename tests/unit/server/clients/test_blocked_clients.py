"""Clients blocked in a lock's queue: later commands wait, and a disconnect removes the waiter.

The state machine is not involved: each test supplies the engine's results.
"""

from collections.abc import Iterator
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import limits
from resplock.operations import (
    Acquire,
    AcquireAll,
    BackoffAdvice,
    BlockingPop,
    BlockingPopResult,
    Cancelled,
    ClientId,
    InDoubt,
    Release,
    TimedOut,
    Unblock,
    Unblocked,
)
from resplock.types import NodeId, lock_name
from tests.unit.server.clients.blocking import (
    ACQUIRE,
    GRANTED,
    PING,
    WAIT,
    Clock,
    server_with_idle_timeout,
)
from tests.unit.server.fakes import FakeClient, FakeServer, array

ONCLOSE = array(b"LOCK.ACQUIRE", b"b", b"me", b"ONCLOSE", b"RELEASE")
RELEASE = array(b"LOCK.RELEASE", b"a", b"me")
BLPOP = array(b"BLPOP", b"l", b"0")
TIMED_OUT = TimedOut(b"you", 3, 100, 1, BackoffAdvice(10))


@pytest.fixture(autouse=True)
def log() -> Iterator[list[Any]]:
    with capture_logs() as entries:
        yield entries


@pytest.fixture
def server() -> FakeServer:
    return server_with_idle_timeout()


def granted(version: int) -> list[object]:
    return [b"status", b"granted", b"version", version, b"ttl_ms", 30_000, b"waiters", 0]


def pending(server: FakeServer) -> list[Any]:
    """Return the commands for which the engine has no result yet."""
    return [command for _, command, _ in server.engine.waiting]


def id_of(client: FakeClient) -> ClientId:
    return ClientId(NodeId("n1"), 1, client.connection.id)


def flags(server: FakeServer, client: FakeClient) -> str:
    other = server.connect()
    other.call(b"CLIENT", b"LIST", b"ID", b"%d" % client.connection.id)
    server.loop.run()
    [line] = other.take()
    other.transport.lose_connection()
    return dict(field.split("=") for field in line.decode().split())["flags"]


# --- later commands wait --------------------------------------------------------------------------


def test_acquire_with_wait_blocks_later_commands(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT)
    client.send(RELEASE, PING)
    [wait] = pending(server)
    assert isinstance(wait, Acquire)
    assert wait.options is not None
    assert (wait.request, wait.options.wait_ms) == (b"r1", 5_000)
    assert wait.options.client == id_of(client)
    assert client.connection.replies.is_blocked
    server.engine.deliver([GRANTED])
    assert not client.connection.replies.is_blocked
    assert client.take() == [granted(7)]
    [release] = pending(server)
    assert isinstance(release, Release)
    server.settle()
    assert client.take()[1:] == [b"PONG"]


@pytest.mark.parametrize("size", [7, 100, 1_000])
def test_blocking_acquire_holds_back_only_later_pipelined_commands(
    server: FakeServer, client: FakeClient, size: int
) -> None:
    data = ACQUIRE + ACQUIRE + WAIT + ACQUIRE + PING
    client.send(*(data[at : at + size] for at in range(0, len(data), size)))
    assert len(pending(server)) == 3
    server.engine.answer(2)
    assert client.take() == [granted(1), granted(1)]
    assert client.connection.replies.is_blocked
    server.engine.deliver([TIMED_OUT])
    assert not client.connection.replies.is_blocked
    [timeout] = client.take()
    assert timeout[:2] == [b"status", b"timeout"]
    server.settle()
    assert client.take() == [granted(1), b"PONG"]


def test_pipelined_waits_run_one_at_a_time(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT + WAIT)
    assert len(pending(server)) == 1
    server.engine.deliver([GRANTED])
    assert len(pending(server)) == 1
    server.engine.deliver([TIMED_OUT])
    first, second = client.take()
    assert (first[1], second[1]) == (b"granted", b"timeout")


def test_macquire_with_wait_blocks_connection(server: FakeServer, client: FakeClient) -> None:
    client.send(
        array(b"LOCK.MACQUIRE", b"2", b"a", b"b", b"me", b"WAIT", b"5", b"ONCLOSE", b"RELEASE")
    )
    [wait] = pending(server)
    assert isinstance(wait, AcquireAll)
    assert wait.options is not None
    assert wait.options.client == id_of(client)
    assert client.connection.replies.is_blocked
    client.transport.lose_connection()
    assert server.engine.gone == [id_of(client)]


@pytest.mark.parametrize("step", ["traffic.remove", "log_connection_loss", "on_closed"])
def test_error_in_statistics_or_log_does_not_prevent_cleanup(
    step: str, server: FakeServer, client: FakeClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    client.send(ONCLOSE)
    server.engine.answer()
    owner = server.clients.traffic if "." in step else server.clients
    monkeypatch.setattr(owner, step.rpartition(".")[2], lambda *_: 1 / 0)
    with pytest.raises(ZeroDivisionError):
        client.transport.lose_connection()
    assert server.engine.gone == [id_of(client)]
    assert server.clients.get(client.connection.id) is None


def test_repeated_wait_always_carries_client_id(server: FakeServer, client: FakeClient) -> None:
    for _ in range(50):
        client.send(WAIT)
        [wait] = pending(server)
        assert wait.options.client == id_of(client)
        server.engine.deliver([GRANTED])


@pytest.mark.parametrize(
    "options",
    [(b"WAIT", b"0"), (b"PRIORITY", b"5"), (b"SHARED",), (b"ONCLOSE", b"KEEP"), (b"REENTRANT",)],
)
def test_acquire_without_wait_or_onclose_is_not_bound_to_connection(
    server: FakeServer, client: FakeClient, options: tuple[bytes, ...]
) -> None:
    client.call(b"LOCK.ACQUIRE", b"a", b"me", *options)
    [acquire] = pending(server)
    assert acquire.options is None or acquire.options.client is None
    assert not client.connection.replies.is_blocked
    client.transport.lose_connection()
    assert server.engine.gone == []


def test_enqueue_does_not_block_connection(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"LOCK.ENQUEUE", b"a", b"me", b"WAIT", b"5000") + ACQUIRE)
    assert len(pending(server)) == 2
    assert not client.connection.replies.is_blocked


# --- blocked state --------------------------------------------------------------------------------


def test_client_list_and_info_show_blocked_client(server: FakeServer, client: FakeClient) -> None:
    assert flags(server, client) == "N"
    client.send(array(b"CLIENT", b"NO-EVICT", b"ON") + WAIT)
    assert flags(server, client) == "be"
    other = server.connect()
    other.call(b"INFO", b"clients")
    server.loop.run()
    assert b"blocked_clients:1\r\n" in other.received
    server.engine.deliver([TIMED_OUT])
    assert flags(server, client) == "e"


def test_blocked_client_is_exempt_from_idle_and_command_timeouts(
    server: FakeServer, client: FakeClient, clock: Clock
) -> None:
    idle = server.connect()
    client.send(WAIT + b"*1\r\n$4\r\nPI")
    clock.sweep(60)
    assert not idle.open
    assert client.open
    server.engine.deliver([GRANTED])
    client.send(b"NG\r\n")
    assert client.take() == [granted(7), b"PONG"]


def test_resp2_subscriber_cannot_wait_for_lock(server: FakeServer, client: FakeClient) -> None:
    client.call(b"SUBSCRIBE", b"x")
    client.send(WAIT)
    server.loop.run()
    _, refusal = client.take()
    assert str(refusal).startswith("ERR Can't execute 'lock.acquire'")
    assert not pending(server)


def test_resp3_subscriber_can_wait_for_lock(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"HELLO", b"3") + array(b"SUBSCRIBE", b"x"))
    server.loop.run()
    before = len(client.received)
    client.send(WAIT)
    server.engine.deliver([GRANTED])
    assert client.received[before:].startswith(b"%4\r\n$6\r\nstatus\r\n$7\r\ngranted")


def test_client_reply_off_suppresses_delayed_grant(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"CLIENT", b"REPLY", b"OFF") + WAIT + array(b"CLIENT", b"REPLY", b"ON"))
    server.loop.run()
    server.engine.deliver([GRANTED])
    server.settle()
    assert client.take() == [b"OK"]


# --- CLIENT UNBLOCK ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("words", "error"), [((), False), ((b"TIMEOUT",), False), ((b"error",), True)]
)
def test_client_unblock_proposes_unblock_for_waiter(
    server: FakeServer, client: FakeClient, words: tuple[bytes, ...], error: bool
) -> None:
    other = server.connect()
    client.send(WAIT)
    other.send(array(b"CLIENT", b"UNBLOCK", b"%d" % client.connection.id, *words) + PING)
    _, unblock = pending(server)
    assert unblock == Unblock(id_of(client), error)
    server.engine.waiting.rotate(-1)
    server.engine.deliver([Cancelled(1)])
    server.loop.run()
    assert other.take() == [1, b"PONG"]
    server.engine.deliver([Unblocked("unblocked")])
    [refusal] = client.take()
    assert str(refusal).startswith("UNBLOCKED ")


def test_client_unblock_returns_0_if_not_blocked(server: FakeServer, client: FakeClient) -> None:
    client.send(ACQUIRE)
    client.call(b"CLIENT", b"UNBLOCK", b"99")
    client.call(b"CLIENT", b"UNBLOCK", b"%d" % server.connect().connection.id)
    server.settle()
    assert client.take()[1:] == [0, 0]


def test_client_unblock_reports_indoubt(server: FakeServer, client: FakeClient) -> None:
    other = server.connect()
    client.send(WAIT)
    other.call(b"CLIENT", b"UNBLOCK", b"%d" % client.connection.id)
    server.engine.waiting.rotate(-1)
    server.engine.deliver([InDoubt()])
    [doubt] = other.take()
    assert str(doubt).startswith("INDOUBT ")


def test_client_unblock_after_grant_returns_0(server: FakeServer, client: FakeClient) -> None:
    other = server.connect()
    client.send(WAIT)
    other.call(b"CLIENT", b"UNBLOCK", b"%d" % client.connection.id)
    server.engine.deliver([GRANTED])
    server.engine.deliver([Cancelled(0)])
    assert (client.take(), other.take()) == ([granted(7)], [0])


def test_client_unblock_tolerates_disconnect_of_caller(
    server: FakeServer, client: FakeClient
) -> None:
    other = server.connect()
    client.send(WAIT)
    other.call(b"CLIENT", b"UNBLOCK", b"%d" % client.connection.id)
    other.transport.lose_connection()
    server.engine.waiting.rotate(-1)
    server.engine.deliver([Cancelled(1)])
    assert other.take() == []


# --- disconnects ----------------------------------------------------------------------------------


def test_waiter_disconnect_is_reported_to_engine(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT + PING)
    assert client.transport.reading, "else it would not be noticed"
    client.transport.lose_connection()
    assert server.engine.gone == [id_of(client)]


def test_input_buffer_of_blocked_client_is_bounded(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT + PING)
    for _ in range(20):
        client.send(array(b"ECHO", b"x" * 30_000))
    assert not client.transport.reading
    assert client.connection.input.parser.buffered <= limits.QUERY_BUFFER_BYTES_MAX + 2 * 30_100
    server.engine.deliver([GRANTED])
    server.settle()
    assert client.transport.reading
    assert len(client.take()) == 22


def test_half_close_of_waiter_counts_as_disconnect(server: FakeServer, client: FakeClient) -> None:
    """A half-closed connection is indistinguishable from a closed one."""
    client.send(WAIT)
    client.shutdown_write()
    assert server.engine.gone == [id_of(client)]
    server.loop.run()
    assert client.transport.closed
    assert client.take() == []


def test_half_closed_waiter_gets_replies_to_earlier_commands(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ACQUIRE + WAIT + PING)
    client.shutdown_write()
    assert server.engine.gone == []
    server.engine.answer(1)
    assert client.take() == [granted(1)]
    assert server.engine.gone == [id_of(client)]
    server.loop.run()
    assert client.transport.closed


def test_wait_that_starts_after_half_close_is_canceled(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"LOCK.GET", b"a") + WAIT)
    client.shutdown_write()
    server.engine.answer(1)
    server.loop.run()
    assert client.take() == [None]
    assert server.engine.gone == [id_of(client)]


def test_grant_to_killed_waiter_is_released(server: FakeServer, client: FakeClient) -> None:
    other = server.connect()
    client.send(WAIT)
    [wait] = pending(server)
    other.call(b"CLIENT", b"KILL", b"ID", b"%d" % client.connection.id)
    assert server.engine.gone == [id_of(client)]
    server.engine.deliver([GRANTED])
    assert server.engine.given_back == [(wait, GRANTED)]
    server.loop.run()
    assert client.take() == []
    assert server.engine.gone == [id_of(client)], "once"


def test_non_blocking_grant_and_timeout_are_not_released_on_disconnect(
    server: FakeServer, client: FakeClient
) -> None:
    """Such a hold is left to expire with its TTL."""
    client.send(WAIT)
    server.engine.deliver([GRANTED])
    client.send(ACQUIRE)
    client.connection.abort()
    server.engine.deliver([GRANTED])
    other = server.connect()
    other.send(WAIT)
    other.connection.abort()
    server.engine.deliver([TIMED_OUT])
    assert server.engine.given_back == []


def test_item_popped_for_closed_client_is_returned(server: FakeServer, client: FakeClient) -> None:
    client.send(BLPOP + PING)
    [wait] = pending(server)
    assert wait == BlockingPop((lock_name(0, b"l"),), True, client=id_of(client))
    assert client.connection.replies.is_blocked
    client.connection.abort()
    server.engine.deliver([BlockingPopResult(lock_name(0, b"l"), b"item", 7)])
    assert server.engine.returned == [7]
    assert server.engine.gone == [id_of(client)]


def test_quit_after_wait_runs_once_wait_ends(server: FakeServer, client: FakeClient) -> None:
    client.send(WAIT + array(b"QUIT"))
    server.loop.run()
    assert client.open
    server.engine.deliver([GRANTED])
    server.loop.run()
    assert client.take() == [granted(7), b"OK"]
    assert client.transport.closed


def test_reset_reports_disconnect_and_assigns_new_client_id(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ONCLOSE)
    server.engine.deliver([GRANTED])
    client.send(array(b"RESET") + ONCLOSE)
    assert server.engine.gone == [id_of(client)]
    [second] = pending(server)
    assert second.options.client not in (None, id_of(client)), "the old name is gone for good"
    third = server.connect()
    assert third.connection.id != second.options.client.serial


# --- holds that end with the connection ----------------------------------------------------------


def test_onclose_binds_hold_to_connection_without_blocking(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(ONCLOSE + RELEASE + ONCLOSE)
    first, _, last = pending(server)
    assert first.options.client == last.options.client == id_of(client)
    assert not client.connection.replies.is_blocked
    client.transport.lose_connection()
    assert server.engine.gone == [id_of(client)]


def test_partitioned_node_closes_clients_blocked_without_timeout(
    server: FakeServer, client: FakeClient, clock: Clock
) -> None:
    other = server.connect()
    other.send(array(b"BLPOP", b"l", b"60"))
    client.send(BLPOP)
    clock.sweep(3)
    assert client.open
    server.engine.node.isolated_ms = 0
    clock.sweep(3)
    assert not client.open
    assert other.open


@pytest.mark.parametrize(
    ("commands", "stays_open"),
    [
        (ONCLOSE, False),
        (array(b"MULTI") + ONCLOSE + array(b"EXEC"), False),
        (array(b"CLIENT", b"ALIVE", b"0", b"me"), False),
        (array(b"CLIENT", b"ALIVE", b"0", b"me") + array(b"RESET"), True),
        (WAIT, True),
    ],
)
def test_expired_lease_closes_connections_that_stand_for_a_lock(
    server: FakeServer, client: FakeClient, commands: bytes, stays_open: bool
) -> None:
    client.send(commands)
    server.loop.run()
    lease = server.engine.node.connection_lease
    lease.start_turn(0)
    lease.start_turn(limits.NODE_GONE_MS)
    lease.close_ended()
    assert client.open is stays_open


def test_ping_gets_no_reply_if_lease_has_expired_since_last_turn(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"CLIENT", b"ALIVE", b"0", b"me"))
    server.loop.run()
    server.engine.node.connection_lease.start_turn(0)
    client.send(PING)
    assert client.take() == [b"OK", b"PONG"]
    server.engine.now_ms = limits.NODE_GONE_MS
    client.send(PING)
    assert (client.take(), client.open) == ([], False)


def test_repeated_registration_does_not_extend_lease(
    server: FakeServer, client: FakeClient
) -> None:
    for now_ms in (0, limits.NODE_GONE_MS // 2):
        client.send(array(b"CLIENT", b"ALIVE", b"0", b"me"))
        server.loop.run()
        server.engine.node.connection_lease.start_turn(now_ms)
    assert client.take() == [b"OK", b"OK"]
    server.engine.now_ms = limits.NODE_GONE_MS
    client.send(PING)
    assert (client.take(), client.open) == ([], False)


@pytest.mark.parametrize("command", [WAIT, ONCLOSE])
def test_wait_and_onclose_get_busy_when_disconnect_queue_is_full(
    server: FakeServer, client: FakeClient, command: bytes
) -> None:
    server.engine.node.pending_disconnects = limits.DISCONNECTS_QUEUED_MAX
    client.send(command + PING)
    busy, pong = client.take()
    assert str(busy).startswith("BUSY ")
    assert pong == b"PONG"
    assert not pending(server)


# --- shutting down -------------------------------------------------------------------------------


def shut_down_clients(server: FakeServer) -> None:
    for connection in server.clients:
        connection.shut_down()


def test_shutdown_sends_errors_to_waiters_and_closes_onclose_holders(
    server: FakeServer, client: FakeClient
) -> None:
    holder, worker = server.connect(), server.connect()
    holder.send(ONCLOSE)
    server.engine.deliver([GRANTED])
    client.send(WAIT)
    worker.send(BLPOP)
    shut_down_clients(server)
    [refusal] = client.take()
    assert str(refusal).startswith("INDOUBT this node is shutting down")
    [unblocked] = worker.take()
    assert str(unblocked).startswith("UNBLOCKED this node is shutting down")
    assert sorted(server.engine.gone) == sorted(map(id_of, (holder, client, worker)))
    assert not holder.open, "it would go on in good faith while another is granted the lock"
    server.clients.stop()
    server.loop.run()
    assert len(server.engine.gone) == 3


def test_shutdown_waits_for_replies_to_commands_in_flight(
    server: FakeServer, client: FakeClient
) -> None:
    """Otherwise the client could not know whether to retry."""
    idle, piping = server.connect(), server.connect()
    client.send(ACQUIRE + array(b"PING") + ACQUIRE)
    piping.send(ACQUIRE + WAIT)
    shut_down_clients(server)
    assert not idle.open
    assert client.open
    assert client.take() == piping.take() == []
    assert not client.transport.reading
    server.engine.deliver([GRANTED])
    server.engine.deliver([GRANTED])
    assert len(client.take()) == 1, "what waited for its turn is not carried out"
    _, refusal = piping.take()
    assert str(refusal).startswith("INDOUBT this node is shutting down")
    server.loop.run()
    assert not client.open
    assert not piping.open
