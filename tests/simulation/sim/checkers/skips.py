"""Skipped commands: the invariant that no replica keeps their effect (I26), and a scenario that tests it.

Between a command and its SKIP entry, replicas may differ only in that command's key. I10 therefore compares
everything else at every index, and `SkipChecker` defines exactly when that key must be present.
"""

from typing import TYPE_CHECKING

from resplock.operations import IncrBy, decode_batch_with_senders
from resplock.raft.core import RaftCore
from resplock.raft.entries import EntryKind, skipped_range_of
from resplock.state.table import LockTable
from resplock.types import Index, LockName, NodeId, lock_name
from tests.simulation.sim.environment.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process
    from tests.simulation.sim.simulation import Simulation

PREFIX = lock_name(0, b"failing/")
"""The prefix of the keys of commands that may fail."""


class SkipChecker:
    """Checks the keys of failing commands against the committed log."""

    def __init__(self) -> None:
        self.commands: dict[int, LockName] = {}
        """The key of each committed command that may fail, by its log index."""
        self.skipped: dict[LockName, int] = {}
        """The index of the committed SKIP entry for each key whose command is skipped."""
        self.read_index = 0

    def read_log(self, core: RaftCore) -> None:
        """Read the committed entries that no other server has reported yet."""
        while self.read_index < core.commit_index:
            entry = core.log.entry_at(Index(self.read_index + 1))
            assert entry is not None, "compacted before any server knew it as committed"
            self.read_index = entry.last
            if entry.kind is EntryKind.SKIP:
                first, last = skipped_range_of(entry)
                for index in self.commands.keys() & range(first, last + 1):
                    self.skipped.setdefault(self.commands[index], entry.first)
            elif entry.kind is EntryKind.BATCH and PREFIX in entry.payload:
                for index, operation in enumerate(
                    decode_batch_with_senders(entry.payload)[0], entry.first
                ):
                    if isinstance(operation, IncrBy) and operation.name.startswith(PREFIX):
                        self.commands[index] = operation.name

    def check(self, id: NodeId, table: LockTable, first: int, last: int, known: int) -> None:
        """Check a state machine that has just applied or loaded the log from `first` to `last`.

        known: the state must respect the SKIP entries up to this index. For the state in use, this is the
        node's commit index, so the node must stop before it can serve or lead with a skipped command's
        effect.
        """
        for name, at in self.skipped.items():
            if at <= known and table.locks.get(name) is not None:
                raise Violation(f"I26: {id} has {name!r} at {last}, which the entry at {at} skips")
        for index, name in self.commands.items():
            if first <= index <= last and name not in self.skipped:
                if table.locks.get(name) is None:
                    raise Violation(f"I26: {id} lacks {name!r} at {last}, which is not skipped")


def check_durable_health(process: Process) -> None:
    """Check what a restart would tell the leader about the entries that this server has applied (I53).

    Call this at the end of each turn, when its replies have been sent.
    """
    stored, failure = process.host.disk.unapplied_from, process.node.recovery.health.failure
    if 0 < stored <= process.core.applied_index:
        raise Violation(f"I53: the disk of {process.id} denies that it has applied entry {stored}")
    if failure is not None and failure.never_applied and stored != failure.first:
        raise Violation(f"I53: {process.id} would forget that it never applied {failure.first}")


def check_durable_resync(process: Process) -> None:
    """Check that a server that is applying entries would restart from its newest snapshot (I54)."""
    stored, newest = process.host.disk.snapshot.index, process.node.snapshots.newest.index
    if stored < newest:
        raise Violation(
            f"I54: {process.id} would restart from the state that it discarded at {newest}"
        )


class SkipScenario:
    """Takes snapshots between a command and its SKIP entry, and restarts servers from them.

    A server that left out the command takes a correct snapshot. The only server that could apply the command
    takes a tainted snapshot, and is isolated until the operator has had time to skip the command.
    """

    def __init__(self, simulation: Simulation) -> None:
        self._simulation = simulation
        self._world = simulation.world
        self.rng = simulation.world.rng("skip-snapshots")
        self.is_isolating = False
        """Whether a server is isolated. The operator then skips commands without waiting for it."""

    def left_out(self, process: Process) -> None:
        """React to a server that has just left out a command."""
        if self.rng.random() < 0.5:
            self._snapshot(process)

    def applied_alone(self, process: Process) -> None:
        """React to a server that has just applied a command that fails on all others."""
        others = [host.id for host in self._simulation.hosts() if host.id != process.id]
        if self.is_isolating or len(others) < 2:
            return
        self.is_isolating = True
        self._world.note(process.id, "is cut off with a command that no other server can apply")
        network = self._simulation.network
        directions = [each for id in others for each in ((process.id, id), (id, process.id))]
        network.block(directions)
        self._world.after(1, network.close_sessions_of, process)
        duration = 8 * self._simulation.knobs.election_timeout_ms * MS + 2 * S
        self._world.after(duration, self._reconnect, directions)
        self._snapshot(process)

    def _reconnect(self, directions: list[tuple[NodeId, NodeId]]) -> None:
        self.is_isolating = False
        if not self._simulation.faults.is_stopped:
            self._simulation.network.unblock(directions)

    def _snapshot(self, process: Process) -> None:
        process.wants_snapshot = True
        if self.rng.random() < 0.6:
            self._world.after(self.rng.randrange(50 * MS, 500 * MS), self._kill, process)

    def _kill(self, process: Process) -> None:
        if not (process.is_dead or self._simulation.faults.is_stopped):
            process.host.kill()
