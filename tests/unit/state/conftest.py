"""Fixtures for tests of the state machine."""

from __future__ import annotations

import pytest

from tests.unit.state.harness import State


@pytest.fixture
def state() -> State:
    return State()
