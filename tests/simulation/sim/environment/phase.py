"""The base of the optional phases that demand liveness under one lasting fault."""

from collections.abc import Callable
from typing import TYPE_CHECKING

from tests.simulation.sim.environment.world import MS, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

POLL = 50 * MS


class Phase:
    """Advances a run until the cluster reaches a condition."""

    def __init__(self, simulation: Simulation, rng_stream: str) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._knobs = simulation.knobs
        self._rng = simulation.world.rng(rng_stream)

    def _leader(self) -> Process | None:
        """Return the leader of the highest term, if it has committed an entry."""
        processes = self._simulation.processes()
        term = max((each.core.term for each in processes), default=0)
        for each in processes:
            if each.core.is_leader and each.core.term == term:
                return each if each.core.commit_index >= each.core.term_start else None
        return None

    def _is_whole(self) -> bool:
        """Return whether the membership is settled, and every server could vote."""
        simulation = self._simulation
        if simulation.operator.is_busy or self._leader() is None:
            return False
        return len(simulation.hosts()) == len(simulation.operator.voters()) and all(
            host.process is not None and host.process.node.is_caught_up and not host.disk.is_stale
            for host in simulation.hosts()
        )

    def _await(self, is_met: Callable[[], bool], duration: int, violation: str) -> None:
        deadline = self._world.now + duration
        while not is_met():
            if self._world.now >= deadline:
                raise Violation(f"{violation}: {self._simulation.describe_nodes()}")
            self._world.run(self._world.now + POLL)

    def _await_recovery(self) -> Process:
        """Wait until the cluster is whole, and return its leader."""
        self._await(
            self._is_whole, self._knobs.healed, "the cluster does not recover from its faults"
        )
        leader = self._leader()
        assert leader is not None
        return leader
