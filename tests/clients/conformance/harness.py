"""Run one scenario against several clients concurrently, on one cluster.

Each client has its own thread, proxy and lock. A scenario that changes the whole cluster is a generator: it
yields the change as a function, which runs once when all clients have reached that point.
"""

import time
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any, NamedTuple
from urllib.parse import quote

import pytest
import redis
from redis.backoff import NoBackoff
from redis.exceptions import ClusterDownError, MovedError
from redis.retry import Retry

from tests.clients.conformance import servers
from tests.clients.conformance.clients import Client, Feature
from tests.clients.conformance.driver import TIMEOUT_S, Driver, Job
from tests.clients.conformance.servers import Servers, Setup
from tests.framework import certificates
from tests.framework.proxy import Proxy

type Steps = Iterator[Callable[[], object]]

_POLL_INTERVAL_S = 0.1


class Scenario(NamedTuple):
    name: str
    play: Callable[[Trial], Steps | None]
    setup: Setup
    needs: frozenset[Feature]
    is_exclusive: bool
    """Whether clients take turns, because the scenario loads the server or counts its connections."""

    def applies_to(self, client: Client) -> bool:
        return not self.needs & client.lacks

    def secured(self) -> Scenario:
        """Return this scenario with a password and TLS."""
        return self._replace(setup=self.setup.secured())


class Trial:
    """One client's run of a scenario."""

    def __init__(self, client: Client, servers: Servers, cleanup: ExitStack) -> None:
        self.client = client
        self.servers = servers
        self.nodes = servers.nodes
        self.lock = f"lock-of-{client.name}"
        self.drivers: list[Driver] = []
        self._cleanup = cleanup
        self.proxy = self.new_proxy()
        # Scenarios leave the last node running whenever they send commands.
        self.observer = self._connect(self.nodes[-1].port)

    def has(self, feature: Feature) -> bool:
        return feature not in self.client.lacks

    def new_proxy(self) -> Proxy:
        tls = certificates.shared().server_context() if self.servers.is_secure else None
        return self._cleanup.enter_context(Proxy([node.port for node in self.nodes], tls))

    def driver(
        self,
        ports: Sequence[int] | None = None,
        *,
        user: str = "",
        password: str | None = None,
        settings: Mapping[str, object] | None = None,
        **tls_files: object,
    ) -> Driver:
        """Start a driver. By default, it reaches a single node through the proxy, and several directly.

        The default password is that of the default user. An empty one is left out of the URL, with its colon.
        `settings` are further fields of the driver's argument.
        """
        if ports is None:
            ports = [node.port for node in self.nodes] if self.nodes[1:] else [self.proxy.port]
        if self.servers.is_secure:
            ports = [self.servers.tls_ports.get(port, port) for port in ports]
            tls_files = {"ca_file": certificates.shared().client_files.authority}
        if password is None:
            password = self.servers.password
        scheme = "rediss" if tls_files else "redis"
        login = quote(user, safe="") + (f":{quote(password, safe='')}" if password else "")
        urls = [f"{scheme}://{login}{'@' if login else ''}127.0.0.1:{port}" for port in ports]
        files = {name: str(path) for name, path in tls_files.items()}
        return self.driver_with(urls=urls, **files, **settings or {})

    def driver_with(self, **settings: object) -> Driver:
        """Start a driver with exactly this argument."""
        driver = Driver(self.client, settings)
        self._cleanup.callback(driver.close)
        self.drivers.append(driver)
        driver.wait_until_ready()
        return driver

    def start(self, driver: Driver | None = None, *, ttl_s: float, **options: object) -> Job:
        """Start a job, by default in a new driver and for this trial's lock."""
        fields = {"name": self.lock, "ttl_ms": round(ttl_s * 1000), **options}
        return (driver or self.driver()).request("lock", **fields)

    def send(self, *command: object) -> Any:
        """Send a command directly to a node. Retry it while the cluster has no leader."""
        deadline = time.monotonic() + TIMEOUT_S
        while True:
            try:
                return self.observer.execute_command(*command)
            except (ClusterDownError, MovedError) as error:
                if time.monotonic() > deadline:
                    raise
                if isinstance(error, MovedError):
                    self.observer = self._connect(error.port)
                time.sleep(_POLL_INTERVAL_S)

    def call(self, command: str, *arguments: object) -> Any:
        """Send a command for this trial's lock."""
        return self.send(command, self.lock, *arguments)

    def holder_token(self, name: str | None = None) -> int | None:
        """Return the fencing token of an exclusive lock's holder, or None if it has no holder."""
        info = self.send("LOCK.GET", name or self.lock)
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

    def _connect(self, port: int) -> redis.Redis:
        client = redis.Redis(
            "127.0.0.1",
            port,
            password=self.servers.password,
            client_name="observer",
            protocol=3,
            decode_responses=True,
            socket_timeout=TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
        )
        return self._cleanup.enter_context(client)


def wait_until(condition: Callable[[], object], what: str, timeout_s: float = TIMEOUT_S) -> None:
    """Poll slowly, because the threads of all clients do so at the same time."""
    deadline = time.monotonic() + timeout_s
    while not condition():
        assert time.monotonic() < deadline, f"not within {timeout_s:g} s: {what}"
        time.sleep(_POLL_INTERVAL_S)


def run(scenario: Scenario, clients: Sequence[Client]) -> None:
    """Run the scenario for the clients that have its features, and report each client that fails."""
    clients = [client for client in clients if scenario.applies_to(client)]
    if not clients:
        needs = ", ".join(sorted(feature.name for feature in scenario.needs))
        pytest.skip(f"no selected client is available with the features [{needs}]")
    failures: dict[str, str] = {}

    def steps(trial: Trial) -> Steps:
        try:
            yield from scenario.play(trial) or ()
            for driver in trial.drivers:
                driver.expect_clean_exit()
        except Exception as error:  # noqa: BLE001 - reported below, after the other clients have finished
            failures[trial.client.name] = describe(error, trial)
            for driver in trial.drivers:
                driver.close()

    with ExitStack() as cleanup:
        workers = 1 if scenario.is_exclusive else len(clients)
        threads = cleanup.enter_context(ThreadPoolExecutor(workers))
        started = cleanup.enter_context(servers.start(scenario.setup))
        running = [steps(Trial(client, started, cleanup)) for client in clients]
        while changes := [*filter(None, [*threads.map(lambda each: next(each, None), running)])]:
            changes[0]()
    if failures:
        summary = f"{scenario.name} failed for {', '.join(sorted(failures))}"
        pytest.fail("\n\n".join([summary, *failures.values()]), pytrace=False)


def describe(error: Exception, trial: Trial) -> str:
    frames = traceback.extract_tb(error.__traceback__)[1:]
    lines = [f"{trial.client.name}: {type(error).__name__}: {error}"]
    lines += [f"  in {frame.name}, line {frame.lineno}: {frame.line}" for frame in frames[:3]]
    for number, driver in enumerate(trial.drivers, 1):
        lines += [f"  driver {number} | {line}" for line in driver.transcript.copy()]
    return "\n".join(lines)
