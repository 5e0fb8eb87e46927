"""Liveness with slow links that stay in place, and the rules I96 and I97.

This phase follows the repair of all other faults. A follower misses some writes, and returns over a link that
is only a few times faster than they are. Then all links become long, and the leader crashes.

A run writes only kilobytes, so the bandwidth is scaled to its traffic. An append with a whole backlog then
takes seconds, as a large entry does on a real link.
"""

from tests.simulation.sim.environment.host import Process
from tests.simulation.sim.environment.phase import Phase
from tests.simulation.sim.environment.transfer import file_bytes
from tests.simulation.sim.environment.world import MS, S, Violation
from tests.simulation.sim.knobs import Knobs

_BYTES_PER_S_MIN = 2_000
_SNAPSHOT_S = 6
_CATCH_UP = 60 * S
_DISTANCE = 25 * MS


class SlowLinks(Phase):
    """Runs and checks the phase, in runs with `Knobs.link_headroom`."""

    def run(self) -> None:
        """Run the phase. All other faults must have been repaired."""
        simulation = self._simulation
        simulation.network.reorders = False  # both rules need TCP's order
        self._await_recovery()
        if len(simulation.hosts()) >= 3:
            self._check_catch_up()
            simulation.coverage["slow link phases"] += 1
        # With more servers, two rivals can each win a pre-vote without the other.
        if len(simulation.hosts()) == 3 and not self._knobs.lease:
            self._check_distant_failover()

    def _check_catch_up(self) -> None:
        simulation, world = self._simulation, self._world
        network, transfers = simulation.network, simulation.transfers
        leader = self._await_recovery()
        term = leader.core.term
        follower = self._rng.choice([each for each in simulation.processes() if each is not leader])
        link = leader.id, follower.id

        # During the outage, the busiest other link shows how much traffic the follower must expect.
        sent_before = network.sent_bytes.copy()
        outage_s = self._rng.choice((3, 10))
        network.block([link, link[::-1]])
        network.close_sessions_of(follower)
        world.run(world.now + outage_s * S)
        traffic_per_s = max((network.sent_bytes - sent_before).values()) // outage_s
        self._limit_link(leader, follower, self._knobs.link_headroom * traffic_per_s)
        snapshots_before = transfers.delivered[follower.id]
        network.unblock([link, link[::-1]])

        def has_caught_up() -> bool:
            snapshots = transfers.delivered[follower.id] - snapshots_before
            if snapshots > 1 and leader.core.term == term:
                raise Violation(f"I96: {follower.id} needs a second snapshot on a slow link")
            committed = leader.core.commit_index
            world.run(world.now + S // 2)
            current = follower.host.process  # a rolling restart may still have been in progress
            return current is not None and current.core.applied_index >= committed

        self._await(has_caught_up, _CATCH_UP, "I96: a follower does not catch up on a slow link")
        del network.bytes_per_s[link]

    def _limit_link(self, leader: Process, follower: Process, bytes_per_s: int) -> None:
        """Set the bandwidth, and make a snapshot take about `_SNAPSHOT_S` with it."""
        bytes_per_s, transfers = max(bytes_per_s, _BYTES_PER_S_MIN), self._simulation.transfers
        self._world.note(follower.id, f"returns over a link of {bytes_per_s} bytes/s")
        self._simulation.network.bytes_per_s[leader.id, follower.id] = bytes_per_s
        transfers.window_bytes, transfers.break_rate = Knobs.snapshot_window_bytes, 0
        if snapshot := leader.host.disk.file_at(leader.node.snapshots.newest.index):
            transfers.size_factor = _SNAPSHOT_S * bytes_per_s / len(file_bytes(snapshot))

    def _check_distant_failover(self) -> None:
        network = self._simulation.network
        network.delay = _DISTANCE
        self._world.run(self._world.now + S)
        leader = self._await_recovery()
        leader.host.is_kept_down = True
        leader.host.kill()
        self._await(lambda: self._leader() is not None, self._knobs.healed, "I97: no new leader")
        terms = max(each.core.term for each in self._simulation.processes()) - leader.core.term
        if terms > 1:
            raise Violation(f"I97: distant followers need {terms} terms to replace their leader")
        network.delay, leader.host.is_kept_down = self._knobs.delay, False
