"""Fixtures for the server tests."""

import pytest

from resplock.server.clients import turn_budget
from tests.unit.server.fakes import FakeServer


@pytest.fixture(autouse=True)
def endless_turns(monkeypatch: pytest.MonkeyPatch) -> None:
    """Disable the time budget per turn, which a busy machine could exceed. test_turn_budget has its own
    clock.
    """
    monkeypatch.setattr(turn_budget, "monotonic", lambda: 1.0)


@pytest.fixture
def server() -> FakeServer:
    """A server whose engine runs only when the test drives it."""
    return FakeServer()
