"""pytest fixtures for applications. Installing resplock does not enable them.

To opt in, add `pytest_plugins = ["resplock.testing.fixtures"]` to the top-level conftest.py.
"""

from collections.abc import Iterator

import pytest
import redis

from resplock.testing.cluster import Cluster


@pytest.fixture(scope="session")
def resplock_server() -> Iterator[Cluster]:
    """A single node that all tests in the session share. Override this fixture to change its settings."""
    with Cluster() as server:
        yield server


@pytest.fixture
def resplock_client(resplock_server: Cluster) -> Iterator[redis.Redis]:
    """A client for `resplock_server`. The server is reset first, so the test sees no earlier locks."""
    resplock_server.reset()
    with resplock_server.client() as client:
        yield client


@pytest.fixture
def resplock_cluster() -> Iterator[Cluster]:
    """A new three-node cluster for one test, which may kill, pause and restart its nodes."""
    with Cluster(nodes=3) as cluster:
        yield cluster
