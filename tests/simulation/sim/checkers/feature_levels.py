"""When the feature level may rise, and what may happen below it: I55, I100 to I102 and I104 of spec/rules.md.

The checks use the run's knobs and the processes' real releases, not the nodes' own records.
"""

from typing import TYPE_CHECKING

from resplock import levels
from resplock.operations import Exec
from resplock.raft.entries import Configuration, Entry, configuration_of
from resplock.state.table import LockTable
from resplock.types import Index, NodeId
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.world import MS, Violation
from tests.simulation.sim.workloads.stored_commands import EXTENDED_LUA_KEY
from tests.simulation.sim.workloads.upgrade_clients import NEW_COMMAND

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

UPGRADE_AFTER_MS = 500


class LevelChecker:
    """Checks each raise of the level, and the commands and replies before it."""

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._knobs = knobs = simulation.knobs
        self._level = levels.FIRST
        """The level of the last committed configuration entry."""
        self._upgraded_at = {NodeId(f"n{number + 1}"): NEVER for number in range(knobs.servers)}
        """When each of the initial servers first ran the newest release."""
        self._old_terms: dict[int, int] = {}
        """When each leader with the previous release was elected, by term."""
        self.is_raise_requested = False
        """Whether the operator has sent RAFT.UPGRADE, which ends the delay."""
        self.stored_term = 0
        """The last term of the stored logs; 0 if there are none."""

    def started(self, process: Process) -> None:
        """Record a new process's release."""
        if process.release == levels.NEWEST and self._upgraded_at.get(process.id) == NEVER:
            self._upgraded_at[process.id] = process.world.now

    def appended(self, leader: Process) -> None:
        """Record that a leader has appended an entry."""
        if leader.release < levels.NEWEST:
            self._old_terms.setdefault(leader.core.term, leader.world.now)

    def check_proposal(self, leader: Process, entry: Entry) -> None:
        """I100: check a batch of commands that a leader has appended."""
        if (level := leader.node.table.feature_level) < self._knobs.floor:
            raise Violation(f"I100: {leader.id} proposes entry {entry.first} at level {level}")

    def check_raise(self, leader: Process, raised: Configuration) -> None:
        """I101 and I55: only the floor waits neither for all members nor for the delay."""
        if raised.level == self._knobs.floor:
            self._simulation.coverage["raises to the floor"] += 1
            return
        for member in raised.voters + raised.learners:
            session = leader.sessions.get(member.id)
            peer = leader if member.id == leader.id else session and session.peer_of(leader)
            if peer is None or peer.release < raised.level:
                raise Violation(
                    f"I101: {leader.id} raises the level to {raised.level} without {member.id}"
                )
            # A server that was added later may have joined during the delay.
            self._check_delay(
                leader, self._upgraded_at.get(member.id, -NEVER), f"upgrading {member.id}"
            )
        for term in sorted(
            {entry.term for entry in self._simulation.safety.history} & set(self._old_terms)
        ):
            self._check_delay(leader, self._old_terms[term], f"term {term} of the previous release")

    def _check_delay(self, leader: Process, since: int, event: str) -> None:
        waited = leader.world.now - since
        is_early = waited * self._simulation.rate_max < (UPGRADE_AFTER_MS - 1) * MS
        if is_early and not self.is_raise_requested:
            raise Violation(f"I55: {leader.id} raises the level {waited // MS} ms after {event}")

    def check_committed(self, entry: Entry) -> None:
        """Check a configuration entry that was applied for the first time."""
        level, knobs = configuration_of(entry).level, self._knobs
        if level < self._level:
            raise Violation(f"the feature level decreases at {entry.first}")
        if (knobs.is_new or knobs.stored_level) and self._level < knobs.floor <= level:
            for call in self._simulation.history.calls:
                if call.is_answered:
                    raise Violation(f"I100: {call} got a reply below level {knobs.floor}")
        self._level = level

    def check_applied(self, process: Process, table: LockTable, entry: AppliedEntry) -> None:
        """I102 and I104: check the level at which a replica has applied commands."""
        level = table.feature_level
        for operation in entry.operations:
            steps = operation.steps if isinstance(operation, Exec) else (operation,)
            if level < levels.NEWEST and NEW_COMMAND in steps:
                raise Violation(f"I104: {process.id} applies {operation} at level {level}")
        stored_level = self._knobs.stored_level
        if not (stored_level and entry.operations):
            return
        logged = process.core.log.entry_at(Index(entry.first))
        if logged is not None and logged.term <= self.stored_term and level != stored_level:
            raise Violation(
                f"I102: {process.id} applies entry {entry.first} of level {stored_level} at level {level}"
            )
        if stored_level < levels.RELEASE_0_6 and table.locks.get(EXTENDED_LUA_KEY) is not None:
            raise Violation(f"I102: {process.id} ran a stored script in the extended dialect")
