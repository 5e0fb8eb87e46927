"""Leader priorities: a preferred node that crashes in a loop, operators' transfers, and the rules I30 to I34.

The checks use the configured priorities and the processes' real uptimes, not the policy's own records.
"""

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING

from resplock import limits
from resplock.node.admin_requests import TransferLeadership
from resplock.operations import Done, Result
from resplock.raft.replication import is_reachable
from resplock.types import NodeId
from tests.simulation.sim.environment.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

LIMITS = {
    "LEADER_PROBATION_MS": 1_000,
    "LEADER_PROBATION_MS_MIN": 200,
    "LEADER_PROBATION_MS_MAX": 8_000,
    "LEADER_PIN_MS": 4_000,
}
"""The policy's delays, shortened to fit a run."""
_SETTLE = 30 * S
"""Enough for a pin, the longest probation twice, and the elections in between."""
_CLOCK_MARGIN = 0.8
"""A delay may be this much shorter in real time, because of clock drift and the interval between ticks."""


class LeaderPriorities:
    """Assigns the priorities of a run, injects the related faults, and checks the transfers."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._knobs = simulation.knobs
        self._rng = simulation.world.rng("leader priority faults")
        self._handovers: Counter[tuple[int, NodeId]] = Counter()
        """The number of transfers to the preferred nodes, by the leader's incarnation and the target."""
        self.pins: dict[tuple[NodeId, int], int] = {}
        """When an operator requested each completed transfer, by the new leader and its term."""

    def priority_of(self, id: NodeId) -> int:
        """Return the configured priority of a node."""
        priorities = self._knobs.leader_priorities
        return priorities[(int(id[1:]) - 1) % len(priorities)]

    def _leader(self) -> Process | None:
        leaders = [each for each in self._simulation.processes() if each.core.is_leader]
        return max(leaders, key=lambda each: each.core.term, default=None)

    # --- faults -----------------------------------------------------------------------------------

    def crash_preferred_leader(self) -> None:
        """Kill the leader if it has the highest priority. It is healthy again until it next leads."""
        leader = self._leader()
        if leader is not None and self.priority_of(leader.id) == max(self._knobs.leader_priorities):
            leader.host.kill()

    def transfer_as_operator(self) -> None:
        """Ask the leader to transfer leadership to another voter."""
        leader = self._leader()
        others = [id for id in self._simulation.operator.voters() if leader and id != leader.id]
        if leader is not None and others:
            target = self._rng.choice(others)
            client = _TransferClient(self, target, leader.core.term + 1, self._world.now)
            leader.call(leader.node.submit_admin, client, TransferLeadership(target))

    # --- checks -----------------------------------------------------------------------------------

    def check_handovers(self, leader: Process) -> None:
        """Check the leadership transfers that a process has just started."""
        unlogged = leader.node.priorities.unlogged
        while unlogged:
            id, _, _, sync_ms = unlogged.popleft()
            self._world.note(leader.id, f"hands over to {id}")
            self._simulation.coverage["handovers"] += 1
            target = leader.sessions[id].peer_of(leader)
            own, priority = self.priority_of(leader.id), self.priority_of(id)
            if sync_ms:
                self._check_disks(leader, target)
            elif priority <= own:
                raise Violation(
                    f"I30: {leader.id} with priority {own} hands over to {id} with priority {priority}"
                )
            else:
                self._check_probation(leader, target)
                self._check_pin(leader)
            self._check_reach(leader, target)

    def _check_disks(self, leader: Process, target: Process) -> None:
        """A slowdown that ends during the run may show in the latencies for a while longer."""
        self._simulation.coverage["handovers from slow disks"] += 1
        if "slow-disk" in self._knobs.faults or self._knobs.has_early_slow_disks:
            return
        # A restarted node has fewer earlier syncs in its average, which therefore rises sooner.
        window_start = self._world.now - limits.SYNC_WINDOW_MS * MS
        if leader.started_at > max(target.started_at, window_start):
            return
        if leader.host.sync_delay <= target.host.sync_delay and target.host.sync_delay:
            raise Violation(f"I30: {leader.id} hands over to {target.id}, whose disk is no faster")

    def _check_reach(self, leader: Process, target: Process) -> None:
        """The leader cannot know about a link that was cut within the last two check intervals."""
        unnoticed = 2 * leader.node.priorities.check_interval_ms * MS / _CLOCK_MARGIN
        for peer in leader.core.progress.values():
            cut_for = self._simulation.network.cut_for_us(target.id, peer.id)
            if cut_for > unnoticed and is_reachable(leader.core, peer):
                raise Violation(
                    f"I34: {leader.id} reaches {peer.id}, but hands over to {target.id}, "
                    f"whose link to it has been cut for {cut_for // MS} ms"
                )

    def _check_probation(self, leader: Process, target: Process) -> None:
        """A run is shorter than a full tenure, so each earlier transfer to the target ended in a setback."""
        name = "LEADER_PROBATION_MS" if self.priority_of(leader.id) else "LEADER_PROBATION_MS_MIN"
        earlier = self._handovers[leader.incarnation, target.id]
        probation = min(LIMITS[name] << earlier, LIMITS["LEADER_PROBATION_MS_MAX"]) * MS
        uptime = self._world.now - target.started_at
        if uptime < _CLOCK_MARGIN * probation:
            raise Violation(
                f"I31: after {earlier} earlier handovers, {leader.id} hands over to {target.id}, "
                f"which has been up for only {uptime // MS} ms"
            )
        if self.priority_of(target.id) == max(self._knobs.leader_priorities):
            self._handovers[leader.incarnation, target.id] += 1

    def _check_pin(self, leader: Process) -> None:
        """With other faults, the target of a transfer may have won an ordinary election instead."""
        requested_at = self.pins.get((leader.id, leader.core.term))
        if requested_at is None or set(self._knobs.faults) != {"pin"} or self._knobs.loss:
            return
        if self._world.now - requested_at < _CLOCK_MARGIN * LIMITS["LEADER_PIN_MS"] * MS:
            raise Violation(f"I32: {leader.id} undoes an operator's transfer")

    def await_preferred_leader(self) -> bool:
        """Run until a voter with the highest priority leads. Return whether that took any time."""
        if len(set(self._knobs.leader_priorities)) == 1:
            return False
        start = self._world.now
        highest = max(map(self.priority_of, self._simulation.operator.voters()))
        while (leader := self._leader()) is None or self.priority_of(leader.id) < highest:
            if self._world.now - start > _SETTLE:
                raise Violation(f"I33: no voter with priority {highest} leads the healed cluster")
            self._world.run(self._world.now + 100 * MS)
        return self._world.now > start


class _TransferClient:
    """The operator's connection for one RAFT.TRANSFER."""

    sender = b""

    def __init__(self, priorities: LeaderPriorities, target: NodeId, term: int, now: int) -> None:
        self._pins = priorities.pins
        self._key = target, term
        self._requested_at = now

    def deliver(self, results: Sequence[Result]) -> None:
        if isinstance(results[0], Done):
            self._pins[self._key] = self._requested_at

    def abort(self) -> None:
        """Ignore the lost connection."""
