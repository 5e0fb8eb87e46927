"""Fixtures for the client tests: real servers, and a sync and an asyncio application."""

import weakref
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

from resplock.client.protocol import logs
from resplock.client.protocol.hold import Hold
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
