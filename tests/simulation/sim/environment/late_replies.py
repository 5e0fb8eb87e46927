"""A fault in which a leader hands over, and its last replies reach the successor only after the election.

The successor then leads while its own commands of the earlier term are unresolved, and already receives those
of other nodes. That lasts only until its first commit, so random delays hardly ever end within it.
The fault therefore also delays that commit.
"""

from typing import TYPE_CHECKING

from resplock.node.admin_requests import TransferLeadership
from tests.simulation.sim.environment.world import MS

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

_POLL = 1 * MS


class LateReplyFault:
    """Injects the fault, for one leadership transfer at a time."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world, self._network = simulation.world, simulation.network
        self._rng = simulation.world.rng("late replies")
        self._election_timeout = simulation.knobs.election_timeout_ms * MS
        self._ends_at = 0

    def start(self) -> None:
        """Request a leadership transfer to a random node."""
        simulation = self._simulation
        leader = next((each for each in simulation.processes() if each.core.is_leader), None)
        others = [each for each in simulation.processes() if each is not leader]
        if leader is None or not others or self._is_active:
            return
        successor = self._rng.choice(others)
        self._ends_at = self._world.now + self._election_timeout
        simulation.operator.request(TransferLeadership(successor.id))
        self._await_campaign(leader, successor)

    @property
    def _is_active(self) -> bool:
        return self._world.now < self._ends_at and not self._simulation.faults.is_stopped

    def _await_campaign(self, leader: Process, successor: Process) -> None:
        if successor.core.term > leader.core.term:
            self._network.block([(leader.id, successor.id)])
            self._await_election(leader, successor)
        elif self._is_active:
            self._world.after(_POLL, self._await_campaign, leader, successor)

    def _await_election(self, leader: Process, successor: Process) -> None:
        """Once a follower knows the successor, lose all Raft messages, but no forwarded commands."""
        followers = [each for each in self._simulation.processes() if each is not successor]
        if not self._is_active:
            self._end(leader, successor)
        elif any(each.core.leader_id == successor.id for each in followers):
            self._simulation.coverage["late replies of an old leader"] += 1
            self._network.loss = 1.0
            self._ends_at = self._world.now + self._election_timeout // 3
            self._world.after(self._ends_at - self._world.now, self._end, leader, successor)
        else:
            self._world.after(_POLL, self._await_election, leader, successor)

    def _end(self, leader: Process, successor: Process) -> None:
        self._network.unblock([(leader.id, successor.id)])
        simulation = self._simulation
        self._network.loss = 0.0 if simulation.faults.is_stopped else simulation.knobs.loss
