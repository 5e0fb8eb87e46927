"""A pytest plugin that runs the tests marked `timing` alone, because they measure wall-clock time.

The workers of pytest-xdist share a readers-writer lock. A `timing` test holds it exclusively, and any other
test holds it shared. The `timing` tests are moved to the end, so that the other workers seldom have to drain.

This module also runs without the server's dependencies, for `make python-versions`.
"""

import fcntl
from collections.abc import Generator
from pathlib import Path

import pytest


def _is_timing(item: pytest.Item | None) -> bool:
    return item is not None and item.get_closest_marker("timing") is not None


class _Worker:
    """One worker's side of the lock. The kernel releases it if the worker crashes."""

    def __init__(self, directory: Path) -> None:
        self._running = (directory / "running.lock").open("w")
        # flock() favors readers. A writer holds the turnstile, to keep new readers out while it waits.
        self._turnstile = (directory / "turnstile.lock").open("w")

    @pytest.hookimpl(trylast=True)
    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        items.sort(key=_is_timing)

    @pytest.hookimpl(wrapper=True, tryfirst=True)  # the wait must not count toward the timeout
    def pytest_runtest_protocol(
        self, item: pytest.Item, nextitem: pytest.Item | None
    ) -> Generator[None, object, object]:
        is_alone = _is_timing(item)
        fcntl.flock(self._turnstile, fcntl.LOCK_EX)
        fcntl.flock(self._running, fcntl.LOCK_EX if is_alone else fcntl.LOCK_SH)
        if not is_alone:
            fcntl.flock(self._turnstile, fcntl.LOCK_UN)
        try:
            return (yield)
        finally:
            fcntl.flock(self._running, fcntl.LOCK_UN)
            if not _is_timing(nextitem):
                fcntl.flock(self._turnstile, fcntl.LOCK_UN)

    def pytest_sessionfinish(self) -> None:
        fcntl.flock(self._turnstile, fcntl.LOCK_UN)  # still held if the run stopped early
        self._turnstile.close()
        self._running.close()


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "timing: measures wall-clock time, so it runs alone")
    if hasattr(config, "workerinput"):
        # Each worker's temporary directory is inside that of the run.
        config.pluginmanager.register(_Worker(Path(config.option.basetemp).parent))
