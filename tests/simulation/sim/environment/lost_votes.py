"""A fault in which a server restarts from a disk image that lacks its latest vote, but no entry.

No watermark reveals such an image. The fault isolates the leader, which stays in its term, and waits until a
follower has voted for a successor. That voter forgets the vote, and first reconnects to the successor, which
reports the term. It then meets the old leader, whose next campaign is for that same term.

A vote that is cast before any such report is undetectable (see `resplock.raft.stale_disk`). So if the voter
does not reach the successor in time, it gets its vote back.
"""

from itertools import product
from typing import TYPE_CHECKING

from resplock.raft.core import RaftCore
from resplock.raft.entries import HardState
from resplock.types import NodeId
from tests.simulation.sim.environment.host import Host
from tests.simulation.sim.environment.world import MS, S

if TYPE_CHECKING:
    from tests.simulation.sim.simulation import Simulation

_POLL = 1 * MS


class LostVoteFault:
    """Injects the fault. While it is active, no membership change or other data loss starts."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self._duration = 1 * S + 4 * simulation.knobs.election_timeout_ms * MS
        self._ends_at = 0
        self._blocked: list[tuple[NodeId, NodeId]] = []

    @property
    def is_active(self) -> bool:
        return bool(self._blocked)

    def start(self) -> None:
        """Isolate the leader, unless the cluster is not settled or a release sends no reports."""
        simulation, now = self._simulation, self._world.now
        hosts = simulation.hosts()
        leader = next((each for each in simulation.processes() if each.core.is_leader), None)
        if leader is None or not simulation.faults.is_settled(voters_min=3):
            return
        if now + self._duration + _POLL >= simulation.knobs.faulty:
            return  # it would last into the phase without faults
        self._ends_at = now + self._duration
        self._isolate(leader.host, hosts)
        simulation.network.close_sessions_of(leader)
        self._await_vote(leader.host, {host.id: host.disk.hard_state for host in hosts})

    def _isolate(self, host: Host, others: list[Host]) -> None:
        """Block the links between `host` and `others`."""
        ids = [other.id for other in others if other is not host]
        directions = [*product([host.id], ids), *product(ids, [host.id])]
        self._blocked += directions
        self._simulation.network.block(directions)

    def _reconnect_all(self) -> None:
        self._simulation.network.unblock(self._blocked)
        self._blocked = []

    def _await_vote(self, leader: Host, images: dict[NodeId, HardState]) -> None:
        """Wait for a server that has sent a vote in the next term, but has no entry of that term."""
        simulation = self._simulation
        for voter in simulation.hosts():
            image, current = images[voter.id], voter.disk.hard_state
            has_voted = (current.term, voter.uuid) in simulation.safety.votes
            if has_voted and current.term == image.term + 1 and voter.disk.end[0] <= image.term:
                self._forget_vote(voter, image, leader)
                return
        if self._world.now < self._ends_at:
            self._world.after(_POLL, self._await_vote, leader, images)
        else:
            self._reconnect_all()

    def _forget_vote(self, voter: Host, image: HardState, leader: Host) -> None:
        simulation = self._simulation
        voter.kill()
        lost = voter.disk.hard_state
        if lost.term != image.term + 1 or voter.disk.end[0] > image.term:
            self._reconnect_all()  # a write that was in progress has reached the disk
            return
        voter.disk.hard_state = image
        self._world.note(voter.id, f"is restored from an image without its vote: {lost}")
        candidate = simulation.network.hosts[NodeId(lost.vote)]
        self._isolate(voter, [host for host in simulation.hosts() if host is not candidate])
        voter.start()
        self._await_report(voter, lost, candidate, leader)

    def _await_report(self, voter: Host, lost: HardState, candidate: Host, leader: Host) -> None:
        """Once the voter has durably acted on the candidate's report, let it reach only the others."""
        process, rival = voter.process, candidate.process
        if rival is not None and rival.core.is_leader:
            rival.call(rival.core.step_down)  # a real restore outlasts an election timeout
        # An earlier disk image fault replays its own, older report on each start.
        report = None if process is None else process.core.reports.get(candidate.uuid)
        has_report = report is not None and report.term >= lost.term
        if process is not None and has_report and _is_durable(process.core, voter):
            self._simulation.coverage["lost votes"] += 1
            self._reconnect_all()
            self._isolate(candidate, [voter, leader])
            self._world.after(max(self._ends_at - self._world.now, 1), self._reconnect_all)
        elif self._world.now < self._ends_at:
            self._world.after(_POLL, self._await_report, voter, lost, candidate, leader)
        else:
            voter.kill()
            if voter.disk.hard_state.term < lost.term:
                voter.disk.hard_state = lost
            self._reconnect_all()


def _is_durable(core: RaftCore, host: Host) -> bool:
    return host.disk.hard_state == HardState(core.term, core.vote)
