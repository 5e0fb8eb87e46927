"""A pytest plugin that writes a JUnit report into the directory TEST_REPORTS, for scripts/gates.

This module also runs without the server's dependencies, for `make python-versions`.
"""

import os
import uuid

import pytest


@pytest.hookimpl(tryfirst=True)  # before pytest's JUnit plugin reads the option
def pytest_configure(config: pytest.Config) -> None:
    # Removed from the environment, because a pytest that a test starts is not part of the report.
    if directory := os.environ.pop("TEST_REPORTS", None):
        config.option.xmlpath = os.path.join(directory, f"junit-{uuid.uuid4().hex[:8]}.xml")
