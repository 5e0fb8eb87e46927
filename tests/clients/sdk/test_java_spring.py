"""The recipes in docs/java.md for ShedLock, Spring Integration and `@Transactional`."""

import re
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests import ROOT
from tests.clients.conformance import servers
from tests.clients.sdk import java_toolchain
from tests.clients.sdk.readme import block
from tests.framework.origins import Maven

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(900), java_toolchain.REQUIRED]

LIBRARIES = Maven(
    (
        "org.springframework.integration:spring-integration-core:7.2.1",
        "org.springframework:spring-jdbc:7.1.1",
        "net.javacrumbs.shedlock:shedlock-spring:7.12.0",
        "com.h2database:h2:2.6.260",
    )
)


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[[str], str]]:
    """A function that runs a program with the documented beans, and returns its output."""
    directory = tmp_path_factory.mktemp("spring")
    for name in ("LockConfiguration", "LockAdapters", "Counters"):
        (directory / f"{name}.java").write_text(block(ROOT / "docs" / "java.md", f"class {name}"))
    programs = [
        Path(__file__).parent / "java" / f"{each}.java" for each in ("Adapters", "Increments")
    ]
    sources = [*directory.glob("*.java"), *programs]
    java = java_toolchain.build(directory, *sources, libraries=LIBRARIES)
    with servers.start(servers.Setup()) as started:
        urls = f"-Dresplock.urls=redis://127.0.0.1:{started.nodes[0].port}"
        yield lambda program: subprocess.check_output([*java, urls, program], text=True)


def test_shedlock_and_lock_registry_exclude_other_threads(run: Callable[[str], str]) -> None:
    assert re.findall("^> (.*)", run("Adapters"), re.MULTILINE) == [
        "later run",
        "first hourly run",
        'lock "hung" was lost: its maximum hold time of 500 ms passed',
        "tryLock true",  # reentered
        "tryLock false",
        "tryLock true",  # released
    ]


def test_increments_are_lost_only_with_lock_inside_transaction(run: Callable[[str], str]) -> None:
    printed = run("Increments")
    lost = {order: int(count) for order, count in re.findall(r"(\w+) lost (\d+)", printed)}
    assert lost["inside"] > 0
    assert lost["outside"] == lost["documented"] == 0
    assert "stale token: the lock has a newer holder" in printed
