"""Stands in for the internal names that the client tests of a release import.

This file is copied into the release's checkout. A test is skipped when it first uses such a name.
"""

from __future__ import annotations

import os
from typing import Any

import pytest


def pytest_configure(config: pytest.Config) -> None:
    """Declare the tier markers, in place of the release's top-level conftest.py."""
    for tier in ("fast", "standard", "slow"):
        config.addinivalue_line("markers", tier)


class Internal:
    """An internal module, function or value. At import, it tolerates being used to build test parameters."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __call__(self, *_: Any, **__: Any) -> Internal:
        if "PYTEST_CURRENT_TEST" in os.environ:
            pytest.skip(f"uses the internal name {self._name}")
        return self

    __add__ = __sub__ = __call__

    def __getattr__(self, name: str) -> Internal:
        if name.startswith(("_", "pytest")):  # pytest is searching for tests and fixtures
            raise AttributeError(name)
        return self()
