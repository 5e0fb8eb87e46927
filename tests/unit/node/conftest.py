"""Fixtures for tests with several nodes."""

import pytest

from tests.unit.node.poison import Bug
from tests.unit.node.servers import Trio, led_by_n1


@pytest.fixture
def trio() -> Trio:
    return led_by_n1()


@pytest.fixture
def bug(monkeypatch: pytest.MonkeyPatch) -> Bug:
    return Bug(monkeypatch)
