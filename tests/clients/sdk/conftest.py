"""The server fixtures that the SDK tests share."""

from tests.framework.fixtures import make_cluster, ports, pytest_runtest_makereport

__all__ = ["make_cluster", "ports", "pytest_runtest_makereport"]
