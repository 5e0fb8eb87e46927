"""The arguments of LOCK.HISTORY and LOCK.WAITS, and their limits."""

from collections.abc import Coroutine
from typing import Any

import pytest

from resplock import limits
from tests.unit.server.fakes import FakeServer, call


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("LOCK.HISTORY FROM 2 TO 1", "LOCK.HISTORY: FROM (2) must not be later than TO (1)"),
        ("LOCK.WAITS FROM 1 TO 0", "LOCK.WAITS: FROM (1) must not be later than TO (0)"),
        ("LOCK.HISTORY FROM -1", "FROM must be an integer from 0 to"),
        ("LOCK.HISTORY TO 14:02", "unix milliseconds, got '14:02'"),
        ("LOCK.HISTORY COUNT 0", "COUNT must be an integer from 1 to 1000"),
        ("LOCK.WAITS COUNT 1001", "COUNT must be an integer from 1 to 1000"),
        ("LOCK.HISTORY CURSOR 9223372036854775808", "CURSOR must be an integer from 0 to"),
        ("LOCK.HISTORY KEY", "KEY must be followed by"),
        ("LOCK.HISTORY orders/42", "'orders/42'"),
        ("LOCK.HISTORY LOST LOST", "LOST is given twice"),
        (f"LOCK.HISTORY MATCH {'x' * 1025}", "MATCH must be 1 to 1024 bytes"),
        ("LOCK.WAITS OWNER me", "OWNER and CURSOR are allowed only with LIST"),
        ("LOCK.WAITS CLIENT web*", "CLIENT is allowed only with LIST"),
        ("LOCK.WAITS LIST LATE", "'LATE'"),
        ("LOCK.WAITS CURSOR 5", "OWNER and CURSOR are allowed only with LIST"),
    ],
    ids=lambda value: value[:40],
)
def test_invalid_arguments_are_rejected(server: FakeServer, line: str, message: str) -> None:
    assert message in str(call(server, server.connect(), line))


def test_lock_history_is_rejected_in_transaction(server: FakeServer) -> None:
    client = server.connect()
    call(server, client, "MULTI")
    assert "not allowed inside a transaction" in str(call(server, client, "LOCK.HISTORY"))


@pytest.fixture
def queries(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> list[Coroutine[Any, Any, None]]:
    """The queries that have been started. They run when a test awaits them."""
    started: list[Coroutine[Any, Any, None]] = []
    monkeypatch.setattr(server.context, "run_in_background", started.append)
    return started


async def test_too_many_concurrent_queries_get_busy(server: FakeServer, queries: list[Any]) -> None:
    clients = [server.connect() for _ in range(limits.HISTORY_QUERIES_MAX + 1)]
    for client in clients:
        client.call(b"LOCK.WAITS")
    server.settle()
    assert b"-BUSY this node is already running 8 history queries" in clients[-1].received
    await queries.pop()
    clients[-1].call(b"LOCK.WAITS")
    server.settle()
    assert len(queries) == limits.HISTORY_QUERIES_MAX
    for query in queries:
        await query
    assert all(b"disabled" in client.received for client in clients)
