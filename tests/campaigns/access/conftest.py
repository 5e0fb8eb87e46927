"""The server fixtures of the end-to-end tests, and their hook that adds server logs to a failure."""

from tests.framework.fixtures import make_cluster, make_server, ports, pytest_runtest_makereport

__all__ = ["make_cluster", "make_server", "ports", "pytest_runtest_makereport"]
