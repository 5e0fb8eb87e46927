"""Applications that hold many locks through one official client, as drivers of the conformance suite."""

import atexit
import shutil
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack, closing
from functools import cache
from pathlib import Path

from tests.campaigns.holders import security
from tests.campaigns.holders.clients import Client, Disturbed
from tests.campaigns.holders.lock_types import Plan, keys_of
from tests.campaigns.holders.table import Kind
from tests.clients.conformance import clients
from tests.clients.conformance.driver import Driver, Job
from tests.framework.cluster import ClusterNode

LANGUAGES = ("python", "go", "typescript", "java")
_CONNECTING_MAX = 50
"""Separate clients that connect concurrently at the start, so that the storm is left to the event."""


@cache
def _program(language: str) -> clients.Client:
    directory = Path(tempfile.mkdtemp(prefix=f"resplock-holders-{language}-"))
    atexit.register(shutil.rmtree, directory)
    return clients.build(language, directory)


class Application(Client):
    """A process that lists all nodes. It acquires its locks together, so their renewals come in bursts."""

    kind = Kind.OFFICIAL

    def __init__(
        self,
        language: str,
        plan: Plan,
        nodes: Sequence[ClusterNode],
        name: str,
        ttl_s: int,
        cleanup: ExitStack,
    ) -> None:
        self._language = language
        self._requests = plan(name, clients.Feature.MULTI_LOCK not in _program(language).lacks)
        super().__init__(nodes, name, ttl_s, cleanup)

    def _start(self) -> None:
        self._driver = driver = Driver(
            _program(self._language), security.driver_settings(self.nodes)
        )
        self._cleanup.enter_context(closing(driver))
        driver.wait_until_ready()
        ttl_ms = self.ttl_s * 1000
        self._jobs: list[Job] = []
        for request in self._requests:
            if "clients" in request and len(self._jobs) >= _CONNECTING_MAX:
                self._jobs[-_CONNECTING_MAX].wait_until_started()
            self._jobs.append(driver.request("lock", **request, ttl_ms=ttl_ms))
        self.held = [
            (key, job.wait_until_started()) for job in self._jobs for key in keys_of(job.request)
        ]

    @property
    def first_grant_s(self) -> float:
        return float(self._jobs[0].events["started"]["at"])

    @property
    def lost(self) -> int:
        """The number of jobs that have lost their lock so far."""
        return sum(job.is_stopping or job.is_done for job in self._jobs)

    def poll(self) -> None:
        self._expect_none_lost(self.lost)

    def verify(self) -> None:
        self.poll()
        checks = [("LOCK.CHECK", *held) for held in self.held]
        self._expect_none_lost(sum(reply != 1 for reply in self._wire().pipeline(*checks)))

    def _expect_none_lost(self, lost: int) -> None:
        if lost:
            ended = [job for job in self._jobs if job.is_stopping or job.is_done]
            raise Disturbed(
                f"{self.name} lost at least {lost} of its {len(self.held)} locks; the first has "
                f"{[len(keys_of(job.request)) for job in ended[:1]]} keys, and the client logged "
                f"{[line[-300:] for line in self._driver.diagnostics][-4:]}"
            )
