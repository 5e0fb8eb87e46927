"""A new cluster whose nodes run different releases, and the delay before its feature level rises (I55).

A node that has formed a cluster raises the level immediately, but only to that of the oldest release. The
upgrade of the other nodes is an ordinary one, which the operator can roll back during the delay.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from resplock import __version__, levels
from tests.simulation.sim.environment.host import UPGRADE_AFTER_MS, Host
from tests.simulation.sim.environment.world import MS, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_POLL_INTERVAL = 20 * MS


class MixedCluster:
    """Gives all servers but the last the newest release from the start, and watches the level."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        *self._founders, oldest = simulation.hosts()
        self._oldest: Host = oldest
        self._outdated_at = 0
        """The last poll before the oldest server was first upgraded or replaced."""
        self._is_outdated = True
        self._has_had_leader = False
        for host in self._founders:
            host.release, host.version = levels.NEWEST, __version__

    def start(self) -> None:
        """Mark the first processes as those that formed the cluster, as the server does."""
        for host in self._founders:
            assert host.process is not None
            host.process.node.upgrade.skip_delay()
        self._poll()

    def stop(self) -> None:
        """Do nothing: the polls end by themselves."""

    def _poll(self) -> None:
        simulation, oldest = self._simulation, self._oldest
        now = simulation.world.now
        self._has_had_leader |= any(each.core.last_index for each in simulation.processes())
        is_member = oldest.id in simulation.operator.voters() and not oldest.is_retired
        self._is_outdated &= is_member and oldest.release < levels.NEWEST
        if self._is_outdated:
            self._outdated_at = now
        elif not self._has_had_leader:
            return  # upgraded before the first election, so the cluster starts with one release
        if (now - self._outdated_at) * simulation.rate_max >= (UPGRADE_AFTER_MS - 1) * MS:
            return
        for process in simulation.processes():
            if process.core.configuration.level == levels.NEWEST:
                raise Violation(
                    f"I55: {process.id} has the newest level before the delay has passed"
                )
        simulation.world.after(_POLL_INTERVAL, self._poll)
