"""Makes a node step aside while its disk is stalled.

Pure. A sync does not block its node, which could therefore keep leading while it stores nothing. A disk is
*stalled* once a sync has been pending for an election timeout. A disk that is known to be slow gets two more
syncs, unless the node is *dispensable*: the other nodes are committing without it, on much faster disks.

    stalled                       the node looks failed to its peers (`RaftCore.is_stalled`), and is not ready
    and a dispensable leader      it first transfers leadership, for which it needs no sync
    and dispensable for longer    it closes its blocked clients, because it cannot apply their grants

Time is counted in ticks, so that a pause of the process is not blamed on the disk.

Invariant (I120): if a quorum of the other disks is healthy, a hung disk delays commits no longer than a hung
process does. If all disks stall together, leadership stays where it is.
"""

from typing import final

from resplock.node.cluster.disk_latency import DiskLatencies, expected_ms
from resplock.node.settings import NodeSettings
from resplock.raft.core import RaftCore


@final
class DiskStall:
    """The age of one node's pending sync, and its consequences."""

    def __init__(self, core: RaftCore, disks: DiskLatencies, settings: NodeSettings) -> None:
        self._core = core
        self._disks = disks
        self._settings = settings
        self.pending_ms = 0
        """How long the current sync has been pending; 0 if there is none."""
        self._halfway_index = 0
        """The end of the log when the sync had been pending for half an election timeout."""
        self._is_dispensable = False
        self._has_transferred = False

    def reset(self) -> None:
        """Record that the pending sync has completed."""
        self.pending_ms = 0
        self._is_dispensable = self._has_transferred = self._core.is_stalled = False

    def tick(self) -> None:
        """Age the pending sync by one tick. Call this before the core's tick."""
        core, timeout_ms = self._core, self._settings.election_timeout_ms
        self.pending_ms += self._settings.tick_ms
        if self.pending_ms <= timeout_ms // 2:
            self._halfway_index = core.last_index
        if self.pending_ms < timeout_ms:
            return
        self._is_dispensable = self._is_dispensable or self._do_others_commit()
        grace_ms = 0 if self._is_dispensable else 2 * expected_ms(self._disks.own)
        core.is_stalled = self.pending_ms >= timeout_ms + grace_ms
        # One attempt only: if it fails, the leader falls silent, and the others hold an election.
        if self._is_dispensable and core.is_leader and not self._has_transferred:
            self._has_transferred = True
            core.transfer(None)

    def _do_others_commit(self) -> bool:
        """Return whether a quorum of much faster disks has committed entries that this one lacks.

        Those must include recent entries, because the other disks may have slowed down too, and announce
        that only after their syncs.
        """
        core = self._core
        commit_index = max(core.commit_index, core.leader_commit_index)
        if commit_index < max(self._halfway_index, core.log.stable_index + 1):
            return False
        return self._disks.can_replace(core.id, self.pending_ms)

    @property
    def should_close_blocked_clients(self) -> bool:
        """Whether the stall has lasted as long as an outage after which the leader ends a node's waits."""
        return self._is_dispensable and self.pending_ms >= self._settings.outage_ms
