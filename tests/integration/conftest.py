"""The fixtures of the end-to-end tests, and their marker."""

from pathlib import Path

import pytest

from tests.framework.fixtures import (  # noqa: F401 - pytest finds them here
    cluster,
    cluster_options,
    make_cluster,
    make_server,
    own_server,
    ports,
    pytest_runtest_makereport,
    server,
    shared_cluster,
)


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark all tests in this directory as end-to-end tests."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.e2e)
