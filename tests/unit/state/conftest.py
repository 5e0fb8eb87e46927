"""Fixtures for tests of the state machine."""

import pytest

from tests.unit.state.harness import State


@pytest.fixture
def state() -> State:
    return State()
