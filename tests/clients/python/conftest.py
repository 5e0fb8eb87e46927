"""Fixtures for the client tests: real servers, and a sync and an asyncio application."""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterator, Iterator
from functools import partialmethod
from typing import Any

import pytest

from resplock.client.protocol import logs
from resplock.client.protocol.hold import Hold
from resplock.client.runtime.borrowing import notices
from tests.clients.python.programs import Program
from tests.framework.fixtures import (
    cluster,
    cluster_options,
    make_cluster,
    make_server,
    own_server,
    ports,
    pytest_runtest_makereport,
    server,
    shared_cluster,
)
from tests.framework.process import ServerProcess

__all__ = [
    "cluster",
    "cluster_options",
    "make_cluster",
    "make_server",
    "own_server",
    "ports",
    "pytest_runtest_makereport",
    "server",
    "shared_cluster",
]


@pytest.fixture(params=["sync", "asyncio"])
async def program(request: pytest.FixtureRequest) -> AsyncIterator[Program]:
    """A client application. Runs the test twice: sync, and with asyncio."""
    made = Program(request.param)
    yield made
    await made.close()


@pytest.fixture(params=["own", "borrowed"])
def both_paths(
    request: pytest.FixtureRequest, program: Program, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run the test on the locks' own connections, and again with an override that makes them borrow."""
    if request.param == "borrowed":
        pool = program.module.ConnectionPool
        monkeypatch.setattr(pool, "get_connection", partialmethod(pool.get_connection))


@pytest.fixture
def r(program: Program, server: ServerProcess) -> Any:
    """The program's client of the shared server."""
    return program.client(server.port)


@pytest.fixture
def name(request: pytest.FixtureRequest) -> str:
    """A lock name that is unique to the test."""
    return f"{request.module.__name__}/{request.node.name}"


@pytest.fixture(autouse=True)
def _reset_log_limits() -> None:
    notices.logged.clear()
    logs.failover.reset()
    logs.failed_renewal.reset()


@pytest.fixture(autouse=True)
def _end_remaining_holds(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """Stop renewing the locks that a test has left held. They would connect and log during later tests."""
    holds: weakref.WeakSet[Hold] = weakref.WeakSet()
    start = Hold.__init__

    def start_and_record(hold: Hold, **fields: Any) -> None:
        start(hold, **fields)
        holds.add(hold)

    monkeypatch.setattr(Hold, "__init__", start_and_record)
    yield
    for hold in list(holds):
        hold.end()
