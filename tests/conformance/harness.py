"""Run one scenario against several clients concurrently, on one cluster.

Each client has its own thread and its own lock. A scenario that injects a fault into the cluster is a
generator: it yields the fault as a function, which runs once when all clients have reached that point.
"""

from __future__ import annotations

import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, NamedTuple

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

from resplock.testing import Cluster, Node
from tests.conformance.clients import Client
from tests.conformance.driver import TIMEOUT_S, Driver
from tests.conformance.proxy import Proxy

ClusterFault = Callable[[], object]
Steps = Iterator[ClusterFault]

_POLL_INTERVAL_S = 0.05


class Scenario(NamedTuple):
    name: str
    play: Callable[[Trial], Steps | None]
    nodes: int
    """The size of the cluster. Clients reach a single node through the proxy."""


class Trial:
    """One client's run of a scenario."""

    def __init__(
        self, client: Client, cluster: Cluster, nodes: list[Node], proxy: Proxy, cleanup: ExitStack
    ) -> None:
        self.client = client
        self.cluster = cluster
        self.nodes = nodes
        """The nodes, starting with the initial leader."""
        self.proxy = proxy
        self.lock = f"lock-of-{client.name}"
        self.drivers: list[Driver] = []
        self._cleanup = cleanup
        # Scenarios leave the last node running whenever they send commands.
        self._observer = nodes[-1].client(
            protocol=3, decode_responses=True, socket_timeout=TIMEOUT_S, retry=Retry(NoBackoff(), 0)
        )

    def start(
        self, *, ttl_s: float, timeout_s: float = 0, ports: Sequence[int] | None = None
    ) -> Driver:
        """Start a driver for this trial's lock. By default, it is given the addresses of all nodes."""
        if ports is None:
            ports = [node.port for node in self.nodes] if self.nodes[1:] else [self.proxy.port]
        durations = [str(round(seconds * 1000)) for seconds in (ttl_s, timeout_s)]
        addresses = [f"127.0.0.1:{port}" for port in ports]
        driver = Driver([*self.client.command, self.lock, *durations, *addresses])
        self._cleanup.callback(driver.close)
        self.drivers.append(driver)
        return driver

    def call(self, command: str, *arguments: object) -> Any:
        """Send a command for this trial's lock directly to a node."""
        return self._observer.execute_command(command, self.lock, *arguments)

    def holder_token(self) -> int | None:
        """Return the fencing token of the lock's holder, or None if the lock has no holder."""
        info = self.call("LOCK.GET")
        return info["version"] if info and info["owner"] else None

    def waiters(self) -> list[str]:
        """Return the owners in the lock's queue."""
        info = self.call("LOCK.GET", "WAITERS")
        return [waiter["owner"] for waiter in info["waiters"]] if info else []

    def wait_for_waiters(self, count: int) -> None:
        wait_until(lambda: len(self.waiters()) == count, f"the queue has {count} waiters")

    def expect_free(self) -> None:
        """Check that another owner can acquire the lock right now."""
        reply = self.call("LOCK.ACQUIRE", "prober")
        assert reply["status"] == "granted", f"the lock is not free: {reply}"
        self.call("LOCK.RELEASE", "prober")


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = TIMEOUT_S) -> None:
    """Poll slowly, because the threads of all clients do so at the same time."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"not within {timeout_s:g} s: {what}"
        time.sleep(_POLL_INTERVAL_S)


def run(scenario: Scenario, clients: Sequence[Client]) -> None:
    """Run the scenario. If any client fails, fail the test with a report for each such client."""
    failures: dict[str, str] = {}

    def steps(trial: Trial) -> Steps:
        try:
            yield from scenario.play(trial) or ()
        except Exception as error:  # noqa: BLE001 - reported below, after the other clients have finished
            failures[trial.client.name] = _describe(error, trial)

    with ExitStack() as cleanup:
        threads = cleanup.enter_context(ThreadPoolExecutor(len(clients)))
        proxy = cleanup.enter_context(Proxy())
        # The node announces the proxy's port, so that a client cannot discover a way around the proxy.
        settings = {"announce_port": proxy.port} if scenario.nodes == 1 else {}
        cluster = cleanup.enter_context(Cluster(scenario.nodes, **settings))
        leader = cluster.leader()
        proxy.target = (leader.host, leader.port)
        nodes = sorted(cluster.nodes, key=lambda node: node is not leader)
        running = [steps(Trial(client, cluster, nodes, proxy, cleanup)) for client in clients]
        while faults := [*filter(None, [*threads.map(lambda each: next(each, None), running)])]:
            faults[0]()
    if failures:
        summary = f"{scenario.name} failed for {', '.join(sorted(failures))}"
        pytest.fail("\n\n".join([summary, *failures.values()]), pytrace=False)


def _describe(error: Exception, trial: Trial) -> str:
    frames = traceback.extract_tb(error.__traceback__)[1:]
    lines = [f"{trial.client.name}: {type(error).__name__}: {error}"]
    lines += [f"  in {frame.name}, line {frame.lineno}: {frame.line}" for frame in frames[:3]]
    for number, driver in enumerate(trial.drivers, 1):
        lines += [f"  driver {number} | {line}" for line in driver.output[-20:]]
    return "\n".join(lines)
