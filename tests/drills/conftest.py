"""Fixtures that start machines or nodes for each drill."""

from __future__ import annotations

import os
import random
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from resplock import compiled
from tests.drills import machines
from tests.drills.site import Site
from tests.framework.cluster import Cluster

TIMEOUT_S = 300
SKIP_REASON = machines.skip_reason()
BUILD = "compiled" if compiled.is_current() else "pure Python"
"""The build that the nodes run."""
_LOGS = pytest.StashKey[Callable[[], dict[str, str]]]()
_LOG_CHARACTERS_MAX = 8_000


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the drills, and give them a longer timeout."""
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.e2e)
            item.add_marker(pytest.mark.timeout(TIMEOUT_S))


@pytest.fixture
def new_site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    """Three nodes with TLS and one shared password, and a spare machine.

    The report of a failed drill includes their logs.
    """
    if SKIP_REASON:
        pytest.skip(SKIP_REASON)
    made = Site(tmp_path, spare=1)
    request.node.stash[_LOGS] = lambda: {id: made.log(id) for id in made.machines}
    try:
        made.start()
        assert BUILD in made["n1"].do("resplock --version")
        yield made
    finally:
        made.close()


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
def nodes(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Cluster]:
    """Three local nodes. They run the compiled build if there is one, which `make` ensures."""
    made = Cluster(tmp_path / "cluster")
    request.node.stash[_LOGS] = lambda: {node.id: node.log() for node in made}
    try:
        made.start().wait_for_newest_level()
        builds = {status["build"] for status in made.statuses().values()}
        assert builds == {f"Git checkout, {BUILD}"}
        yield made
    finally:
        made.discard()
    made.assert_clean_logs()


@pytest.fixture
def rng() -> random.Random:
    """The applications' random generator, seeded from RESPLOCK_DRILL_SEED."""
    return random.Random(int(os.environ.get("RESPLOCK_DRILL_SEED", "1")))
