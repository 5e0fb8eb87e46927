"""Hypothesis profiles and pytest hooks for all tests."""

import gc
import os
import resource
import sys
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from scripts import compile_pause
from tests.framework.redis_process import RedisProcess
from tests.unit.resp.real_redis import RealRedis

# No deadline, because the machine may be busy. Print failing examples so that they can be reproduced.
settings.register_profile(
    "default",
    deadline=None,
    print_blob=True,
    suppress_health_check=[HealthCheck.too_slow],
)
settings.register_profile("thorough", settings.get_profile("default"), max_examples=20_000)
settings.load_profile("default")

pytest_plugins = ["tests.framework.reporting", "tests.framework.tiers", "tests.framework.timing"]


def pytest_configure() -> None:
    """Allow as many open files as Linux does by default. macOS allows 256."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if 0 < soft < 1024 <= hard:
        resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))


def pytest_sessionstart(session: pytest.Session) -> None:
    """Keep `make run` in another terminal from compiling, and so from changing the servers' build."""
    if paused := compile_pause.pause():
        session.config.add_cleanup(paused.close)


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Use one more worker than there are cores, because many tests wait for an election or a process."""
    if hasattr(os, "sched_getaffinity"):  # not on macOS
        return len(os.sched_getaffinity(0)) + 1
    return (os.cpu_count() or 1) + 1


@pytest.fixture(scope="module")
def redis() -> Iterator[RedisProcess]:
    """A real redis-server, as the reference."""
    server = RedisProcess()
    yield server
    server.stop()


@pytest.fixture(scope="module")
def real_redis() -> Iterator[RealRedis]:
    """Like `redis`, with open connections that parse the replies."""
    with RealRedis() as server:
        yield server


@pytest.fixture(scope="module", autouse=True)
def _short_gc_pauses() -> Iterator[None]:
    """Hide the objects of earlier modules from the garbage collector.

    With the whole suite loaded, a full collection stops the test process for 200 ms or more. That delays the
    lock renewals of clients that run in this process.
    """
    gc.freeze()
    yield
    gc.collect()


@pytest.fixture(autouse=True)
def _no_background_retries() -> Iterator[None]:
    """Stop the client's background retries to a test's server, whose port a later test may use."""
    yield
    if drivers := sys.modules.get("resplock.client.runtime.sync_driver"):
        from resplock.client.protocol.abandoned import PendingCancellations
        from resplock.client.protocol.renewal import PendingReleases

        for session in list(drivers.current_driver().sessions.values()):
            session.shared(PendingCancellations).clear()
            session.shared(PendingReleases).clear()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--rewrite", action="store_true", help="rewrite the expected output of golden scripts"
    )
