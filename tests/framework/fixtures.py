"""Fixtures that start real servers. A suite imports the ones that it needs in its `conftest.py`.

    server        a server shared by a module; tests use their own keys and must not disturb it
    make_server   creates a private server, which the test may kill and restart
    make_cluster  creates a private cluster
    ports         reserves free ports
    cluster       three nodes shared by a module, and restored to health before each test

The report of a failed test includes the logs of its servers.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.framework.cluster import Cluster
from tests.framework.ports import Ports
from tests.framework.process import ServerProcess

_SERVERS = pytest.StashKey[list[ServerProcess]]()
_FAILED = pytest.StashKey[bool]()
_LOG_CHARACTERS_MAX = 8_000

type MakeServer = Callable[..., ServerProcess]
type MakeCluster = Callable[..., Cluster]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Iterator[pytest.TestReport]:
    report = yield
    if report.failed:
        item.stash[_FAILED] = True
        shared = getattr(item, "funcargs", {}).get("server")
        for server in [*([shared] if shared else []), *item.stash.get(_SERVERS, [])]:
            title = f"log of the server in {server.directory}"
            report.sections.append((title, server.log()[-_LOG_CHARACTERS_MAX:]))
    return report


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ServerProcess]:
    """A server that a module's tests share."""
    shared = ServerProcess(tmp_path_factory.mktemp("server"))
    try:
        yield shared.start()
        assert shared.terminate() == 0
        shared.assert_clean_log()
    finally:
        shared.discard()


@pytest.fixture
def make_server(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakeServer]:
    """A factory for servers that are not started yet. See `ServerProcess` for the arguments."""
    made: list[ServerProcess] = []
    request.node.stash[_SERVERS] = made

    def make(*options: str, **more: object) -> ServerProcess:
        made.append(ServerProcess(tmp_path / f"server{len(made)}", *options, **more))
        return made[-1]

    yield make
    for server in made:
        server.discard()
    for server in made:
        server.assert_clean_log()


@pytest.fixture
def own_server(make_server: MakeServer) -> ServerProcess:
    """A private running server with default settings."""
    return make_server().start()


@pytest.fixture
def make_cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MakeCluster]:
    """A factory for clusters that are not started yet. See `Cluster` for the arguments."""
    made: list[Cluster] = []
    shown = request.node.stash.setdefault(_SERVERS, [])

    def make(*arguments: object, **more: object) -> Cluster:
        made.append(Cluster(tmp_path / f"cluster{len(made)}", *arguments, **more))
        shown.extend(made[-1])
        return made[-1]

    yield make
    for cluster in made:
        cluster.discard()
    for cluster in made:
        cluster.assert_clean_logs()


class SharedCluster:
    """A cluster that a module's tests share. It is replaced after a test fails."""

    def __init__(self, directories: pytest.TempPathFactory, options: tuple[str, ...]) -> None:
        self._directories = directories
        self._options = options
        self._cluster: Cluster | None = None

    def take(self) -> Cluster:
        if self._cluster is None:
            self._cluster = Cluster(self._directories.mktemp("cluster"), 3, *self._options)
        return self._cluster

    def discard(self) -> None:
        if self._cluster is not None:
            self._cluster.discard()
            self._cluster = None


@pytest.fixture(scope="module")
def cluster_options() -> tuple[str, ...]:
    """Additional flags for each node of `cluster`. Modules can override this fixture."""
    return ()


@pytest.fixture(scope="module")
def shared_cluster(
    tmp_path_factory: pytest.TempPathFactory, cluster_options: tuple[str, ...]
) -> Iterator[SharedCluster]:
    shared = SharedCluster(tmp_path_factory, cluster_options)
    yield shared
    shared.discard()


@pytest.fixture
def cluster(request: pytest.FixtureRequest, shared_cluster: SharedCluster) -> Iterator[Cluster]:
    """A healthy three-node cluster."""
    taken = shared_cluster.take()
    request.node.stash[_SERVERS] = list(taken)
    try:
        taken.start()
        taken.wait_for_newest_level()
        yield taken
        taken.assert_clean_logs()
    finally:
        if request.node.stash.get(_FAILED, False):
            shared_cluster.discard()


@pytest.fixture
def ports() -> Iterator[Ports]:
    """Reserves free ports until the end of the test."""
    taken = Ports()
    yield taken
    taken.release()
