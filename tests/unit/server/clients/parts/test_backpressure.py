"""Backpressure and fairness: limits on a connection's buffers and on its share of the event loop."""

from collections.abc import Iterator

import pytest
from structlog.testing import capture_logs

from resplock import limits
from tests.unit.server.fakes import FakeClient, FakeServer, array, open_write_window

DEPTH = limits.PIPELINE_DEPTH_MAX
RENEW = array(b"LOCK.RENEW", b"a", b"me")


@pytest.fixture(autouse=True)
def log() -> Iterator[None]:
    with capture_logs():
        yield


@pytest.fixture(autouse=True)
def full_size_write_window() -> Iterator[None]:
    with open_write_window():
        yield


# --- pipeline depth -------------------------------------------------------------------------------


def test_proposals_are_limited_to_pipeline_depth(server: FakeServer, client: FakeClient) -> None:
    client.send(RENEW * (3 * DEPTH + 5))
    waited = []
    while server.engine.waiting:
        waited.append(len(server.engine.waiting))
        server.engine.answer()
        server.loop.run()
    assert waited == [DEPTH, DEPTH, DEPTH, 5]
    assert len(client.take()) == 3 * DEPTH + 5


def test_pipeline_depth_holds_with_gradual_results(server: FakeServer, client: FakeClient) -> None:
    client.send(RENEW * (2 * DEPTH))
    while server.engine.waiting:
        assert len(server.engine.waiting) <= DEPTH
        server.engine.answer(100)
        server.loop.run()
    assert len(client.take()) == 2 * DEPTH


def test_reading_pauses_at_query_buffer_limit_and_loses_nothing(
    server: FakeServer, client: FakeClient
) -> None:
    chunk = RENEW * 2_000
    chunks = 2 * limits.QUERY_BUFFER_BYTES_MAX // len(chunk) + 10
    for _ in range(chunks):
        client.send(chunk)
    assert not client.transport.reading
    assert client.transport.unread_bytes > 0
    assert client.connection.input.parser.buffered <= limits.QUERY_BUFFER_BYTES_MAX + len(chunk)
    server.settle()
    assert client.transport.reading
    assert client.transport.unread_bytes == 0
    assert len(client.take()) == chunks * 2_000


def test_bytes_of_pending_commands_are_limited(server: FakeServer, client: FakeClient) -> None:
    large = array(b"SET", b"a", bytes(60_000))
    for _ in range(100):
        client.send(large)
    assert not client.transport.reading
    bytes_max = limits.PIPELINE_BYTES_MAX + limits.QUERY_BUFFER_BYTES_MAX + 2 * len(large)
    while server.engine.waiting:
        assert len(server.engine.waiting) * len(large) <= bytes_max
        server.engine.answer(1)
        server.loop.run()
    assert len(client.take()) == 100
    assert client.transport.reading


def test_command_larger_than_query_buffer_is_read_completely(
    server: FakeServer, client: FakeClient
) -> None:
    arguments = [b"x" * 60_000] * 17
    assert sum(map(len, arguments)) > 3 * limits.QUERY_BUFFER_BYTES_MAX
    data = array(b"INFO", *arguments)
    for begin in range(0, len(data), 50_000):
        client.send(data[begin : begin + 50_000])
    assert client.transport.unread_bytes == 0
    server.settle()
    assert client.take() == [b""]


def test_large_command_after_full_pipeline_waits_within_buffer_limit(
    server: FakeServer, client: FakeClient
) -> None:
    data = array(b"INFO", *[b"x" * 60_000] * 17)
    client.send(RENEW * DEPTH)
    for begin in range(0, len(data), 50_000):
        client.send(data[begin : begin + 50_000])
    assert client.connection.input.parser.buffered < 2 * limits.QUERY_BUFFER_BYTES_MAX
    server.settle()
    assert len(client.take()) == DEPTH + 1
    assert client.transport.reading


def test_reading_pauses_while_local_command_waits_for_write(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(RENEW + array(b"PING"))
    assert not client.transport.reading
    client.send(array(b"PING"))
    assert client.transport.unread_bytes > 0
    server.settle()
    assert client.transport.reading
    assert len(client.take()) == 3


# --- unread replies ------------------------------------------------------------------------------


def test_execution_pauses_while_replies_are_unread(server: FakeServer, client: FakeClient) -> None:
    client.transport.stalled = True
    echo = array(b"ECHO", b"x" * 10_000)
    sent = 0
    while client.transport.reading:
        client.send(echo * 5)
        sent += 5
        server.settle()
    assert (
        limits.OUTPUT_PAUSE_BYTES
        < client.connection.endpoint.unsent_bytes
        < limits.OUTPUT_PAUSE_BYTES * 2
    )
    client.send(echo * 100)
    sent += 100
    assert client.transport.unread_bytes == 100 * len(echo)
    before = client.connection.flow.commands_run
    server.settle()
    assert client.connection.flow.commands_run == before
    while client.connection.endpoint.unsent_bytes:
        client.transport.drain()
        server.settle()
    assert client.take() == [b"x" * 10_000] * sent
    assert client.open


def test_large_unread_reply_delays_rest_of_pipeline(server: FakeServer, client: FakeClient) -> None:
    client.transport.stalled = True
    client.send(array(b"ECHO", b"x" * 65_536) + array(b"PING") * 3)
    server.settle()
    assert client.connection.flow.commands_run == 1
    client.transport.drain()
    assert client.take() == [b"x" * 65_536]
    server.settle()
    client.transport.drain()
    assert client.take() == [b"PONG"] * 3


def test_proposals_pause_while_replies_are_unread(server: FakeServer, client: FakeClient) -> None:
    client.transport.stalled = True
    client.call(b"LOCK.ACQUIRE", b"a", b"o" * limits.OWNER_BYTES_MAX)
    server.settle()
    client.send(array(b"LOCK.ACQUIRE", b"a", b"me") * (3 * DEPTH))
    server.engine.answer()
    server.loop.run()
    assert not server.engine.waiting
    for _ in range(5):
        client.transport.drain()
        server.settle()
    assert len(client.take()) == 1 + 3 * DEPTH


def test_write_after_large_read_waits_until_reply_is_drained(
    server: FakeServer, client: FakeClient
) -> None:
    for number in range(40):
        client.call(b"LOCK.ACQUIRE", b"%d" % number, b"o" * limits.OWNER_BYTES_MAX)
    server.settle()
    client.take()
    client.transport.stalled = True
    client.send(array(b"LOCK.LIST") + RENEW)
    server.engine.answer()
    server.loop.run()
    assert not server.engine.waiting
    client.transport.drain()
    assert len(server.engine.waiting) == 1
    server.settle()
    client.transport.drain()
    assert len(client.take()) == 2


def test_burst_of_large_replies_does_not_close_client(
    server: FakeServer, client: FakeClient
) -> None:
    """The output limit applies only after the client has had time to read."""
    client.transport.stalled = True
    owner = b"o" * limits.OWNER_BYTES_MAX
    client.call(b"LOCK.ACQUIRE", b"a", owner)
    server.settle()
    client.send(array(b"LOCK.ACQUIRE", b"a", b"me") * DEPTH)
    for _ in range(8):
        server.engine.answer(DEPTH // 8)
    assert client.connection.endpoint.unsent_bytes > 4 * limits.OUTPUT_BUFFER_BYTES_MAX
    assert client.open
    client.send(array(b"LOCK.LIST"))
    for _ in range(3):
        server.settle()
        client.transport.drain()
    assert len(client.take()) == DEPTH + 2


def test_stalled_client_buffers_at_most_one_lock_list_page(
    server: FakeServer, client: FakeClient
) -> None:
    for number in range(300):
        client.call(b"LOCK.ACQUIRE", b"%d" % number, b"o" * 4_000)
    server.settle()
    client.take()
    client.transport.stalled = True
    client.send(array(b"LOCK.LIST", b"COUNT", b"1000") * 200)
    server.settle()
    assert client.connection.endpoint.unsent_bytes < 2 * limits.LIST_BYTES_MAX
    assert len(server.engine.waiting) == 0


@pytest.mark.parametrize(
    "request_", [array(b"COMMAND", b"DOCS"), array(b"COMMAND"), array(b"ECHO", b"x" * 65_000)]
)
def test_unread_replies_to_local_commands_are_bounded(
    server: FakeServer, client: FakeClient, request_: bytes
) -> None:
    client.transport.stalled = True
    data = request_ * 300
    size = limits.QUERY_BUFFER_BYTES_MAX
    client.send(*(data[begin : begin + size] for begin in range(0, len(data), size)))
    server.settle()
    assert client.connection.endpoint.unsent_bytes < limits.OUTPUT_PAUSE_BYTES + 2 * size
    assert not client.transport.reading


def test_unread_pushes_beyond_limit_close_client(server: FakeServer, client: FakeClient) -> None:
    client.transport.stalled = True
    for _ in range(16):
        client.connection.push(b"x" * (limits.PUBSUB_BUFFER_BYTES_MAX // 16))
    assert client.open
    client.connection.push(b"x")
    assert client.transport.aborted


# --- fairness ------------------------------------------------------------------------------------


def test_flood_of_local_commands_is_spread_over_loop_turns(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"PING") * 10_000)
    assert client.connection.flow.commands_run <= 2 * DEPTH
    turns = 0
    while server.loop.soon:
        before = client.connection.flow.commands_run
        server.loop.turn()
        assert client.connection.flow.commands_run - before <= 2 * DEPTH
        turns += 1
    assert turns >= 9
    assert client.take() == [b"PONG"] * 10_000


def test_flood_in_many_chunks_is_spread_over_loop_turns(
    server: FakeServer, client: FakeClient
) -> None:
    """uvloop reads a socket many times in one event-loop iteration."""
    for _ in range(100):
        client.send(array(b"PING") * 500)
    assert client.connection.flow.commands_run <= 2 * DEPTH
    server.loop.run()
    assert len(client.take()) == 50_000


def test_many_arguments_use_more_of_turn_budget(server: FakeServer, client: FakeClient) -> None:
    for _ in range(100):
        client.send(array(b"SET", b"k", b"v", *[b"XX"] * 1000, b"no") * 5)
    assert client.connection.flow.commands_run <= 50
    server.loop.run()
    assert {str(reply) for reply in client.take()} == {"ERR syntax error"}
    assert client.connection.flow.commands_run == 500


@pytest.mark.parametrize(
    "argv", [(b"COMMAND",), (b"COMMAND", b"DOCS"), (b"INFO",), (b"CONFIG", b"GET", b"*")]
)
def test_slow_commands_take_one_loop_turn_each(
    server: FakeServer, client: FakeClient, argv: tuple[bytes, ...]
) -> None:
    client.send(array(*argv) * 20)
    assert client.connection.flow.commands_run == 1
    assert server.loop.run() >= 19
    assert len(client.take()) == 20


def test_rejected_or_queued_slow_commands_take_one_loop_turn_each(
    server: FakeServer, client: FakeClient
) -> None:
    """Validating a RESTORE payload can take 10 ms or more."""
    restore = array(b"RESTORE", b"k", b"0", b"no payload", b"REPLACE")
    client.send(restore * 20)
    assert server.loop.run() >= 19
    refusal = "ERR DUMP payload version or checksum are wrong"
    assert {str(reply) for reply in client.take()} == {refusal}
    client.send(array(b"MULTI") + restore * 20 + array(b"DISCARD"))
    assert server.loop.run() >= 19
    assert client.take() == [b"OK", *[b"QUEUED"] * 20, b"OK"]


def test_unauthenticated_flood_is_spread_over_loop_turns() -> None:
    server = FakeServer(requirepass="secret")
    client = server.connect()
    client.send(b"PING\r\n" * 20_000)
    assert client.connection.flow.commands_run <= 2 * DEPTH
    server.loop.run()
    replies = client.take()
    assert len(replies) == 20_000
    assert {str(reply) for reply in replies} == {"NOAUTH Authentication required."}


def test_writes_after_slow_command_are_batched_in_next_turn(
    server: FakeServer, client: FakeClient
) -> None:
    client.send(array(b"CLIENT", b"ID") + RENEW * 3)
    assert client.take() == [1]
    server.loop.run()
    assert len(server.engine.waiting) == 3
    server.engine.answer()
    assert len(client.take()) == 3


def test_disconnect_during_flood_stops_execution(server: FakeServer, client: FakeClient) -> None:
    client.send(array(b"PING") * 10_000)
    client.transport.lose_connection()
    server.loop.run()
    assert len(server.clients) == 0
    assert client.connection.flow.commands_run <= 2 * DEPTH
