"""A node that mixes up results must cost a client its connection, and never give it a wrong reply."""

import pytest
from structlog.testing import capture_logs

from resplock.operations import Busy, Granted
from tests.unit.server.fakes import FakeServer, call

GRANTED, BUSY = Granted(7, 1_000), Busy("try again")


def submit(server, client, *lines):
    """Send each line in its own read, and return the submissions."""
    client.send(*[line + b"\r\n" for line in lines])
    submissions = list(dict.fromkeys(each for each, _, _ in server.engine.waiting))
    server.engine.waiting.clear()
    return submissions


@pytest.mark.parametrize("command", [b"LOCK.ACQUIRE %b me", b"GET %b"])
@pytest.mark.parametrize(
    ("deliveries", "replies"),
    [
        pytest.param([(1, [GRANTED]), (0, [BUSY])], 0, id="swapped"),
        pytest.param([(0, [GRANTED]), (0, [GRANTED]), (1, [BUSY])], 1, id="repeated"),
        pytest.param([(0, [BUSY]), (1, [BUSY]), (1, [GRANTED])], 2, id="unrequested"),
        pytest.param([(0, [BUSY, GRANTED])], 0, id="too many"),
        pytest.param([(0, []), (1, [GRANTED])], 0, id="too few"),
    ],
)
def test_mismatched_results_close_only_their_connection(command, deliveries, replies):
    server = FakeServer()
    client, other = server.connect(), server.connect()
    submissions = submit(server, client, command % b"a", command % b"b")
    with capture_logs() as logs:
        for position, results in deliveries:
            submissions[position].deliver(results)
    assert len(client.take()) == replies
    assert not client.open
    [log] = logs
    assert log["log_level"] == "error"
    assert "this is a bug" in log["event"]
    assert call(server, other, "PING") == b"PONG"


def test_grant_that_overtakes_earlier_reply_is_given_back():
    server = FakeServer()
    client = server.connect()
    _, wait = submit(server, client, b"LOCK.ACQUIRE a me", b"LOCK.ACQUIRE b me WAIT 1000")
    wait.deliver([GRANTED])
    assert client.take() == []
    assert [granted for _, granted in server.engine.given_back] == [GRANTED]


@pytest.mark.parametrize("line", [b"PUBLISH news hello", b"WATCH a", b"KEYS *", b"RAFT.TRANSFER"])
def test_repeated_result_of_converted_command_is_not_taken_for_next_reply(line):
    server = FakeServer()
    client = server.connect()
    [request] = submit(server, client, line)
    request.deliver([BUSY])
    server.loop.run()
    submit(server, client, b"LOCK.ACQUIRE a me")
    request.deliver([BUSY])
    assert len(client.take()) == 1
    assert not client.open


def test_repeated_local_reply_closes_connection():
    client = FakeServer().connect()
    send_reply = client.connection.reply_later()
    send_reply(1)
    send_reply(2)
    assert client.take() == [1]
    assert not client.open
