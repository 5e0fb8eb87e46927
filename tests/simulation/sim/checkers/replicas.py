"""The safety checks for runs with RESP clients, whose own checks replace the reference model."""

from resplock.raft.entries import SnapshotMeta
from resplock.state.table import LockTable
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.checkers.safety import SafetyChecker
from tests.simulation.sim.environment.host import Process


class ReplicaChecker(SafetyChecker):
    """Keeps the checks of Raft and of the replicas."""

    def _apply_first(self, process: Process, table: LockTable, entry: AppliedEntry) -> None:
        self.applied_first = entry.first


class PublishingReplicaChecker(ReplicaChecker):
    """Also passes the events, which `Observer` takes from each node, on to that node's clients."""

    def applied(self, process: Process, table: LockTable, entry: AppliedEntry) -> None:
        super().applied(process, table, entry)
        if entry.events and (frontend := process.frontend).connections_received:
            self._world.after(0, process.call, frontend.lock_events.publish, entry.events)

    def installed(self, process: Process, meta: SnapshotMeta) -> None:
        super().installed(process, meta)
        # A starting process loads its snapshot before it has a frontend.
        if process.host.process is process and (frontend := process.frontend).connections_received:
            self._world.after(0, process.call, frontend.lock_events.disconnect_subscribers)
