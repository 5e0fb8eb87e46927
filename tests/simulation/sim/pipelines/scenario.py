"""Run the simulator with the server's own links, under faults of single peer connections."""

from collections import Counter, defaultdict
from collections.abc import Callable
from dataclasses import replace

import msgspec
import pytest

from resplock import limits
from resplock.operations import AclSetUser, User, UserQuotas
from resplock.server.clients import connection as connection_module
from resplock.server.clients.access_control.access import default_user
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.checkers.replicas import PublishingReplicaChecker
from tests.simulation.sim.environment.world import MS, S, World
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.pipelines.clients import PipelineClient
from tests.simulation.sim.pipelines.holders import Holder
from tests.simulation.sim.pipelines.simulations import RECOVERY_MAX, LinkSimulation, RespSimulation
from tests.simulation.sim.pipelines.steady_scenario import SteadySimulation
from tests.simulation.sim.pipelines.watchers import Watcher
from tests.simulation.sim.report import Report
from tests.simulation.sim.scenarios import ACL_USERS, STRINGS, WORKERS
from tests.simulation.sim.swarm import draw_basics

_FAULTS = ("kill", "power", "pause", "partition", "one-way", "sever", "transfer", "election")
_FAULTY = 4 * S
_CALM = 4 * S


class PipelineSimulation(RespSimulation):
    """Pipelining clients, while another user's rules change."""

    client_type = PipelineClient

    def _start(self) -> None:
        super()._start()
        # With few clients, no other traffic reveals a loss.
        for _ in range(self.rng.choice((2, 6))):
            self.start_client()
        if self.rng.random() < 0.5:
            self._repeat(self._change_user, 60 * MS)

    def may_end_login(self, client: PipelineClient) -> bool:
        """Return whether a client's node may treat its user as deleted."""
        return False

    def _next_user(self) -> User:
        return User(b"other")

    def _change_user(self) -> None:
        for process in self.processes():
            if process.core.is_leader:
                user = self._next_user()
                known = process.node.table.users.get(user.name)
                change = AclSetUser(user, known.changed_at if known else 0)
                process.call(process.node.submit, None, [change])

    def _finish(self) -> None:
        self._heal()
        self._expect_none(self._unfinished, RECOVERY_MAX, "H13: pipelines are stalled")
        self._expect_no_attachments()

    def _unfinished(self) -> list[object]:
        return [client.calls for client in self._resp_clients if client.calls]


class ThrottledSimulation(PipelineSimulation):
    """Pipelining clients that take turns in a tiny write window, while their own user's quotas change."""

    def run(self, until_us: int = NEVER) -> Report:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(limits, "WRITE_WINDOW_COMMANDS", 2)
            patch.setattr(connection_module, "_SHORT_READ_BYTES", 60)
            return super().run(until_us)

    def may_end_login(self, client: PipelineClient) -> bool:
        """Allow it once a snapshot may have changed the user; see docs/users.md#passwords."""
        return self.transfers.delivered[self._resp_clients[client].id] > 0

    def _next_user(self) -> User:
        quotas = UserQuotas(connections=self.rng.randrange(1000, 9000))
        return msgspec.structs.replace(default_user(""), quotas=quotas)


class HolderSimulation(RespSimulation):
    """Holders of connection-scoped locks, while some nodes are cut off until the leader releases them."""

    client_type = Holder

    def _disturb_links(self) -> None:
        """Start with a calm period that is longer than a lease."""
        self.world.after(_CALM, self._cut_off)

    def _start(self) -> None:
        self.is_calm = True
        self.tokens = Counter[str]()
        """The highest fencing token that a client has received for each lock."""
        super()._start()
        for _ in range(9):
            self.start_client()

    def _cut_off(self) -> None:
        rng, network, processes = self.rng, self.network, self.processes()
        self.is_calm = False
        network.times_out = rng.random() < 0.3
        if rng.random() < 0.3:
            super()._disturb_links()
        if rng.random() < 0.7:  # the leader then waits much longer before it steps down
            for process in processes:
                if not process.core.is_leader:
                    process.call(process.node.disks.record_sync, process.mono_ms(), 8 * S)
        rng.shuffle(processes)
        processes.sort(key=lambda process: process.core.is_leader, reverse=rng.random() < 0.6)
        minority = processes[: len(processes) // 2]
        outbound = [(it.id, to.id) for it in minority for to in processes if to not in minority]
        inbound = [(to, it) for it, to in outbound]
        directions = rng.choice((outbound, inbound, outbound + inbound, outbound + inbound))
        start = rng.randrange(100 * MS, 600 * MS)
        self.world.note("net", f"will cut {directions}")
        self.world.after(start, network.block, directions)
        self.world.after(start + rng.randrange(3500 * MS, 7 * S), network.unblock, directions)
        if rng.random() < 0.2:
            self.world.after(start, network.close_sessions_of, minority[0])

    def _finish(self) -> None:
        self._heal()
        for client in self._resp_clients:
            client.leave()
        self._expect_no_attachments()


class WatcherSimulation(RespSimulation):
    """Clients with CLIENT ALIVE whose locks expire, while one node lags or is paused."""

    client_type = Watcher
    checker_type = PublishingReplicaChecker

    def _start(self) -> None:
        self.grants: defaultdict[str, dict[int, int]] = defaultdict(dict)
        """For each lock, when a client received each fencing token."""
        super()._start()
        for _ in range(9):
            self.start_client()

    def _disturb_links(self) -> None:
        self.world.after(self.rng.randrange(2 * S, _CALM), self._delay_node)

    def _delay_node(self) -> None:
        if self.rng.random() < 0.3:
            process = self.rng.choice(self.processes())
            self.world.note(process.id, "is paused")
            process.suspend()
            self.world.after(self.rng.randrange(2 * S, 8 * S), process.resume)
        else:
            followers = [each for each in self.processes() if not each.core.is_leader]
            self.network.slow_down_raft(self.rng.choice(followers), self.rng.choice((2, 4)))
        if self.rng.random() < 0.2:
            super()._disturb_links()

    def _finish(self) -> None:
        self._heal()
        self._expect_none(self._connected, 3 * RECOVERY_MAX, "H15: connections outlive their locks")

    def _connected(self) -> list[object]:
        return [each.name for each in self._resp_clients if not each.transport.is_closing()]


def scenario_of(seed: int) -> type[LinkSimulation]:
    """Return the scenario that a seed runs."""
    special = {
        0: LinkSimulation,
        3: WatcherSimulation,
        4: HolderSimulation,
        5: ThrottledSimulation,
        7: SteadySimulation,
    }
    return special.get(seed % 8, PipelineSimulation)


def simulate(seed: int, log: Callable[[str], None] | None = None) -> Report:
    """Run one seed, in the scenario that it selects."""
    return simulate_in(scenario_of(seed), seed, log)


def simulate_in(
    scenario: type[LinkSimulation],
    seed: int,
    log: Callable[[str], None] | None = None,
    until_us: int = NEVER,
) -> Report:
    """Run one seed in this scenario."""
    drawn, rng = draw_basics(seed), World(seed).rng("pipelines")
    has_main_workloads = scenario is LinkSimulation
    workloads = rng.choice((ACL_USERS, STRINGS, WORKERS)) if has_main_workloads else {"clients": 0}
    knobs = replace(
        Knobs(**workloads),
        faults=dict.fromkeys(rng.sample(_FAULTS, rng.choice((0, 0, 1, 3))), 1500 * MS),
        faulty=_FAULTY,
        delay=rng.choice((300, 2 * MS, 10 * MS)),
        jitter=drawn.jitter,
        sync=drawn.sync,
        lease=drawn.lease,
        snapshot_entries=drawn.snapshot_entries,
        tail_bytes_max=drawn.tail_bytes_max,
    )
    if scenario in (HolderSimulation, WatcherSimulation):
        knobs = replace(knobs, servers=rng.choice((3, 3, 5)), faults={}, faulty=_CALM + 8 * S)
    elif issubclass(scenario, SteadySimulation):
        knobs = SteadySimulation.adapt(replace(knobs, servers=rng.choice((3, 3, 5))))
    return scenario(seed, log, knobs).run(until_us)
