"""The fixtures of the end-to-end tests that the deployment tests use."""

from tests.framework.fixtures import make_server, ports, pytest_runtest_makereport, server

__all__ = ["make_server", "ports", "pytest_runtest_makereport", "server"]
