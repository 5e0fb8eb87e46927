"""Fixtures: one three-node cluster for all recipes, and hosts and a port for each."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.recipes.hosts import Site
from tests.framework.cluster import Cluster
from tests.framework.ports import Ports

TIMEOUT_S = 300


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Allow a longer timeout, because recipes fetch programs and wait for the locks of dead hosts."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.e2e)
            item.add_marker(pytest.mark.timeout(TIMEOUT_S))


@pytest.fixture(scope="session")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A three-node cluster."""
    made = Cluster(tmp_path_factory.mktemp("cluster"))
    try:
        made.start().wait_for_newest_level()
        yield made
    finally:
        made.discard()
    made.assert_clean_logs()


@pytest.fixture
def site(nodes: Cluster, tmp_path: Path) -> Iterator[Site]:
    """Hosts that are configured with all nodes."""
    nodes.restore()
    nodes.leader().call("FLUSHALL")  # also clears the --once markers
    made = Site(tmp_path, [f"redis://{node.host}:{node.port}" for node in nodes])
    try:
        yield made
    finally:
        made.close()


@pytest.fixture
def port() -> Iterator[int]:
    """A free port."""
    ports = Ports()
    yield ports.take()
    ports.release()
