"""With many busy clients, each turn (event-loop iteration) stays within its budget, and all are served."""

import pytest

from resplock import limits
from resplock.server.clients import turn_budget as module
from resplock.server.clients.parts.reply_order import READ_BATCH_MAX
from tests.unit.server.fakes import FakeServer, array

WORK_MS = limits.CLIENTS_MS_PER_TURN / 4
"""The time by which each read advances the fake clock."""


@pytest.fixture(autouse=True)
def clock(monkeypatch: pytest.MonkeyPatch) -> None:
    """Advance the clock on every read."""
    looks = iter(range(1, 1_000_000))
    monkeypatch.setattr(module, "monotonic", lambda: next(looks) * WORK_MS / 1000)


WANTED = {
    "slow commands": b"CLIENT LIST\r\n",
    "long pipelines": b"PING\r\n" * 100,
    "pipelines of what is proposed": array(b"LOCK.RENEW", b"a", b"me") * 100,
    "a long command": array(b"ECHO", b"x" * 1_000),
}


@pytest.mark.parametrize("wanted", WANTED.values(), ids=WANTED)
def test_busy_clients_are_served_fifo_over_many_turns(server: FakeServer, wanted: bytes) -> None:
    clients = [server.connect() for _ in range(50)]
    for client in clients:
        client.send(wanted)
    little = server.connect()
    little.send(b"PING\r\n")
    assert little.take() == [b"PONG"], "who wants little does not wait"
    served, turns = [], 0
    while len(served) < len(clients):
        server.engine.answer()
        served += [client for client in clients if client not in served and client.received]
        server.loop.turn()
        turns += 1
    assert turns > 10
    assert served == clients, "first come, first served"
    server.settle()
    answers = max(wanted.count(b"PING"), wanted.count(b"RENEW"), 1)
    assert [len(client.take()) for client in clients] == [answers] * len(clients)


def test_single_lock_commands_are_not_deferred(server: FakeServer) -> None:
    request = b"r" * 32
    owner = b"importer@web-1.example.com:" + request
    clients = [server.connect() for _ in range(50)]
    for client in clients:
        client.send(
            array(
                b"LOCK.ACQUIRE",
                b"orders/" + b"k" * 36,
                owner,
                b"REQUEST",
                request,
                b"TTL",
                b"30000",
            )
        )
    assert len(server.engine.waiting) == len(clients)


def test_follow_up_reads_are_subject_to_turn_budget(server: FakeServer) -> None:
    clients = [server.connect() for _ in range(50)]
    for client in clients:
        client.send(array(b"GET", b"a") * 3 * READ_BATCH_MAX)
    server.loop.run()
    assert len(server.engine.waiting) == READ_BATCH_MAX * len(clients)
    server.engine.answer()
    assert 0 < len(server.engine.waiting) < READ_BATCH_MAX * len(clients) / 2
    server.settle()
    assert [len(client.take()) for client in clients] == [3 * READ_BATCH_MAX] * len(clients)


def test_failing_deferred_callback_does_not_drop_the_others(server: FakeServer) -> None:
    done: list[int] = []
    turns = module.TurnBudget(server.loop.call_soon)
    turns.defer(lambda: done.append(1 // 0))
    for number in range(10):
        turns.defer(lambda number=number: done.append(number))  # type: ignore[misc]
    with pytest.raises(ZeroDivisionError):
        server.loop.turn()
    server.loop.run()
    assert done == list(range(10))
