"""Fixtures for the client tests: real servers, and a sync and an asyncio application."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from resplock.client.protocol import logs
from tests.client.programs import Program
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
