"""Fixtures for the tests of client connections."""

import pytest

from resplock.server.clients import registry as clients_module
from tests.unit.server.clients.blocking import Clock
from tests.unit.server.fakes import FakeClient, FakeServer


@pytest.fixture
def client(server: FakeServer) -> FakeClient:
    return server.connect()


@pytest.fixture
def clock(server: FakeServer, monkeypatch: pytest.MonkeyPatch) -> Clock:
    """Start the server's periodic sweep of its connections, on a clock that the test advances."""
    clock = Clock(server)
    monkeypatch.setattr(clients_module, "now_ms", clock)
    server.clients.start()
    return clock
