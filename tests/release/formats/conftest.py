"""The server fixture of the end-to-end tests, and their hook that adds server logs to a failure."""

from tests.framework.fixtures import make_server, pytest_runtest_makereport

__all__ = ["make_server", "pytest_runtest_makereport"]
