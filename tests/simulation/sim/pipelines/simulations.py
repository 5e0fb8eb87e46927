"""What all scenarios share: the server's own links, and clients on its own connection layer."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from resplock import limits
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.checkers.replicas import ReplicaChecker
from tests.simulation.sim.environment.frontend import simulated_server
from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.world import MS, S, Violation, exponential_delay
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.pipelines.links import TcpNetwork
from tests.simulation.sim.pipelines.tcp import Endpoint
from tests.simulation.sim.report import Report
from tests.simulation.sim.simulation import Simulation

RECOVERY_MAX = 5 * S
"""With the faults before it, this is less than `limits.FORWARD_TIMEOUT_MS`, which would hide a stall."""


class LinkSimulation(Simulation):
    """The main simulator's workloads and checks, on real links."""

    network_type = TcpNetwork
    network: TcpNetwork

    def run(self, until_us: int = NEVER) -> Report:
        with pytest.MonkeyPatch.context() as patch:
            # Otherwise, the links would spend most of a run backing off.
            patch.setattr(
                limits,
                "PEER_BACKOFF_MS_MAX",
                self.rng.choice((40, 40, 40, limits.PEER_BACKOFF_MS_MAX)),
            )
            try:
                return super().run(until_us)
            finally:
                with simulated_server(self.world):
                    for host in self.hosts():
                        host.kill()  # ends the tasks of its links

    def _start(self) -> None:
        super()._start()
        self.safety.fault_free_since = NEVER
        self._disturb_links()

    def _disturb_links(self) -> None:
        self.network.slow_handshakes = self.rng.choice((0.0, 0.2, 0.5))
        self.network.disturbed_messages = self.rng.choice((0.02, 0.1, 0.2))
        self._repeat(self.network.disturb_connection, self.rng.choice((100, 1000)) * MS)

    def _repeat(self, action: Callable[[], None], mean_us: int) -> None:
        if not self.faults.is_stopped:
            action()
            self.world.after(exponential_delay(self.rng, mean_us), self._repeat, action, mean_us)


class RespSimulation(LinkSimulation):
    """Clients of one type on the server's own connection layer."""

    client_type: Callable[[Any, str], Any]
    checker_type = ReplicaChecker
    requirepass = ""

    def __init__(self, seed: int, log: Callable[[str], None] | None, knobs: Knobs) -> None:
        super().__init__(seed, log, knobs)
        self.safety = self.checker_type(self)
        self._resp_clients: dict[Any, Process] = {}

    def start_client(self) -> None:
        """Connect a new client to a random node, unless the faults have stopped."""
        if self.faults.is_stopped:
            return
        process = self.rng.choice(self.hosts()).process
        if process is None:
            self.world.after(50 * MS, self.start_client)
            return
        self.connect(self.client_type, process)

    def connect(self, client_type: Callable[[Any, str], Any], process: Process) -> Any:
        """Connect a new client to a process, and return the client."""
        client = client_type(self, f"c{len(self._resp_clients)}@{process.id}")
        self._resp_clients[client] = process
        soon = partial(self.world.after, 0)
        connection = process.frontend.connect()
        server_end = Endpoint(self.network, process.id, connection, partial(soon, process.call))
        Endpoint(self.network, client.name, client, soon).connect(server_end)
        return client

    def process_ended(self, process: Process, power: bool) -> None:
        super().process_ended(process, power)
        for client, its_process in self._resp_clients.items():
            if its_process is process:
                client.transport.close()

    def _expect_no_attachments(self) -> None:
        self._expect_none(self._attached, 3 * RECOVERY_MAX, "H9: closed connections keep locks")

    def _attached(self) -> list[object]:
        return [it for each in self.processes() for it in each.node.table.attached_incarnations()]

    def _expect_none(self, find: Callable[[], list[object]], limit_us: int, problem: str) -> None:
        for _ in range(limit_us // (250 * MS)):
            self.world.run(self.world.now + 250 * MS)
            if not find():
                return
        raise Violation(f"{problem} in a healed cluster: {find()}")
