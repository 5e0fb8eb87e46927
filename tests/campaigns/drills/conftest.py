"""Fixtures that start machines or nodes for each drill."""

import os
import random
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from resplock import compiled
from tests.campaigns.drills import machines
from tests.campaigns.drills.production import ProductionSite
from tests.campaigns.drills.site import Site
from tests.framework.fixtures import make_cluster, ports

__all__ = ["make_cluster", "ports"]

TIMEOUT_S = 300
SKIP_REASON = machines.skip_reason()
BUILD = "compiled" if compiled.is_current() else "pure Python"
"""The build that the nodes run."""
_LOGS = pytest.StashKey[Callable[[], dict[str, str]]]()
_LOG_CHARACTERS_MAX = 8_000


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the drills, and give them a longer timeout unless they have their own."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.e2e)
            if item.get_closest_marker("timeout") is None:
                item.add_marker(pytest.mark.timeout(TIMEOUT_S))


def _open(request: pytest.FixtureRequest, kind: type[Site], directory: Path) -> Site:
    """Return a site with a spare machine. The report of a failed drill includes its logs."""
    if SKIP_REASON:
        pytest.skip(SKIP_REASON)
    made = kind(directory, spare=1)
    request.addfinalizer(made.close)
    request.node.stash[_LOGS] = lambda: {id: made.log(id) for id in made.machines}
    return made


@pytest.fixture
def new_site(request: pytest.FixtureRequest, tmp_path: Path) -> Site:
    """Three nodes with TLS and one shared password."""
    made = _open(request, Site, tmp_path)
    made.start()
    assert BUILD in made["n1"].do("resplock --version")
    return made


@pytest.fixture
def production(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Site:
    """Three machines that are set up as in docs/production.md. Their nodes are not started yet."""
    made = _open(request, ProductionSite, tmp_path)
    # The applications run in this process, and connect by name.
    addresses, resolve = {made.host(id): made[id].host for id in made.machines}, socket.getaddrinfo
    monkeypatch.setattr(
        socket,
        "getaddrinfo",
        lambda host, *args, **kwargs: resolve(addresses.get(host, host), *args, **kwargs),
    )
    made.provision(*made.nodes)
    return made


@pytest.fixture
def site(new_site: Site) -> Site:
    """A site with ACL users, and with the `default` user disabled."""
    new_site.make_users()
    new_site.turn_default_off()
    return new_site


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Iterator[pytest.TestReport]:
    report = yield
    if report.failed and (logs := item.stash.get(_LOGS, None)):
        for id, log in logs().items():
            report.sections.append((f"log of {id}", log[-_LOG_CHARACTERS_MAX:]))
    return report


@pytest.fixture
def rng() -> random.Random:
    """The applications' random generator, seeded from RESPLOCK_DRILL_SEED."""
    return random.Random(int(os.environ.get("RESPLOCK_DRILL_SEED", "1")))
