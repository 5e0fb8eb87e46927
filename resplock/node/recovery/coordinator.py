"""`Recovery`: connects the parts of this package, and is the only way in for the rest of the node.

Pure. The package docstring describes the interface.
"""

from functools import partial
from typing import final

from resplock import limits
from resplock.node.admin_requests import CheckConsistency, SkipCommand
from resplock.node.cluster.membership import PendingRequest
from resplock.node.cluster.peers import PeerLink, PeerLinks
from resplock.node.cluster.removal_guard import Divergence
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.messages import (
    CheckVerdict,
    DigestReply,
    DigestRequest,
    ResyncCancel,
    ResyncRequest,
)
from resplock.node.recovery.apply_barriers import ApplyBarriers
from resplock.node.recovery.consistency_check import ConsistencyChecker
from resplock.node.recovery.poison_entries import PoisonEntrySkipper
from resplock.node.recovery.rebuild import StateRebuild
from resplock.node.recovery.resync import ResyncScheduler
from resplock.node.recovery.state_hasher import StateHasher
from resplock.node.recovery.state_health import StateHealth
from resplock.node.recovery.taint import SnapshotTaint, find_taint
from resplock.node.requests.client_requests import ClientRequests
from resplock.node.settings import NodeSettings
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    Entry,
    SkippedRange,
    SnapshotMeta,
)
from resplock.state.table import LockTable
from resplock.types import NodeId


@final
class Recovery:
    """Detects an unusable state machine on this node or its peers, and repairs it."""

    def __init__(
        self,
        core: RaftCore,
        table: LockTable,
        snapshot_index: int,
        settings: NodeSettings,
        peers: PeerLinks,
        requests: ClientRequests,
        upgrade: Upgrade,
    ) -> None:
        """table: loaded from the snapshot at `snapshot_index`."""
        self._core = core
        self._table = table
        self._peers = peers
        self._sent_digests: dict[NodeId, DigestReply] = {}
        """The last reply to each peer's digest requests; see `on_link_up`."""
        self._tick_ms = settings.tick_ms
        self._backlog = requests.backlog
        self.barriers = barriers = ApplyBarriers()
        """Public only for `next_ms`, which is read for each entry; see `run_barriers`."""
        self.health = StateHealth(
            core,
            peers,
            barriers,
            requests.pipeline,
            requests.waiters,
            requests.reads,
            settings.log_interval_bytes_max,
        )
        self.hasher = StateHasher(core, table, barriers, self.health)
        self.checker = ConsistencyChecker(
            core, peers, self.hasher, settings.consistency_check_interval_ms, requests.replies
        )
        self.skipper = PoisonEntrySkipper(core, peers, self.health, upgrade, requests.replies)
        self._resync_scheduler = ResyncScheduler(core, peers, self.checker, barriers, self.health)
        self._snapshot_taint = SnapshotTaint(core)
        self._snapshot_taint.on_loaded(table, snapshot_index)
        self._state_rebuild: StateRebuild | None = None
        """The rebuild in progress. Any other instance is obsolete."""
        self.resync_snapshot: tuple[SnapshotMeta, LockTable] | None = None
        """A received snapshot that replaces the local state in the next turn; see `start_resync`."""
        self._resynced_from: SnapshotMeta | None = None
        """The snapshot of the last resync, until the runtime takes it to record it on disk."""

    def set_table(self, table: LockTable) -> None:
        """Switch to a new state machine, after a snapshot install, a resync or a rebuild."""
        self._table = self.hasher.table = table

    # --- peers, operators and time ----------------------------------------------------------------

    def receive(
        self,
        link: PeerLink,
        message: DigestRequest | DigestReply | CheckVerdict | ResyncRequest | ResyncCancel,
    ) -> None:
        """Handle a recovery message from a peer."""
        peer = link.peer
        match message:
            case DigestRequest():
                self.hasher.on_request(message, partial(self._send_digest, peer))
            case DigestReply():
                self.checker.on_digest(peer, message)
            case CheckVerdict():
                self.health.on_verdict(link, message)
            case ResyncRequest():
                self.skipper.on_failure_report(link, message)
                self._resync_scheduler.on_resync_request(peer, message)
            case ResyncCancel():
                self.skipper.on_member_recovered(peer)
                self._resync_scheduler.on_member_recovered(peer)

    def _send_digest(self, peer: NodeId, reply: DigestReply) -> None:
        """Send a reply over the current link, which may be newer than the one that carried the request."""
        self._sent_digests[peer] = reply
        if (link := self._peers.links.get(peer)) is not None:
            link.send(reply)

    def on_link_up(self, link: PeerLink) -> None:
        """Handle a new link, on which the peer has already reported what it knows about this node's log."""
        self.health.check_log()
        # Resend this term's last digest, which may have been lost with the previous link. If only this end
        # noticed the break, the leader would wait for it until the check times out. A duplicate is harmless.
        reply = self._sent_digests.pop(link.peer, None)
        if reply is not None and reply.term >= self._core.term:
            self._send_digest(link.peer, reply)

    def on_peer_restarted(self, now_ms: int) -> None:
        """Check consistency soon, because a peer has reloaded its state."""
        self.checker.schedule_soon(now_ms)

    def submit(self, pending: PendingRequest, request: CheckConsistency | SkipCommand) -> None:
        """Handle RAFT.COMPARE or RAFT.SKIP on the leader."""
        if isinstance(request, CheckConsistency):
            self._resync_scheduler.submit_check(pending, request)
        else:
            self.skipper.submit(pending, request)

    def divergence(self) -> Divergence:
        """Return what this leader knows from its last check, and from the members' own reports."""
        diverged = frozenset(self._resync_scheduler.reported_diverged)
        if self.health.divergence_reason:
            diverged |= {self._core.id}
        result = self.checker.last
        if result is None:
            return Divergence(diverged, disputed=frozenset())
        if result.is_conclusive:
            return Divergence(diverged.union(result.diverged), disputed=frozenset())
        return Divergence(diverged, disputed=frozenset(result.diverged))

    def step_down(self) -> list[PendingRequest]:
        """Reset after a loss of leadership, and return the pending operator requests."""
        self._resync_scheduler.stop()
        return self.checker.stop() + self.skipper.stop()

    def tick(self, now_ms: int, has_long_entry: bool) -> None:
        """Request and serve resyncs. On a leader with unusable state, skip the command or yield leadership.

        has_long_entry: whether an entry is partially applied.
        """
        core = self._core
        self.health.tick(now_ms)
        # Replace a snapshot that contains a skipped command. Taint can be checked only between entries.
        if core.skips and not has_long_entry and self._has_outdated_taint:
            self._resync_scheduler.needs_snapshot = True
        self._resync_scheduler.serve_requests(now_ms, self._snapshot_taint.index)
        if core.is_leader:
            self.skipper.tick(now_ms)
        if core.is_leader and core.is_degraded:
            self.checker.fail_requests(self.health.reason)
            self._yield_leadership(now_ms)

    def check_consistency(self, now_ms: int, clock_ms: int) -> None:
        """Advance the consistency check, and act on its result. Call this in a healthy leader's ticks."""
        self.checker.tick(now_ms, clock_ms)
        self._resync_scheduler.tick(now_ms, clock_ms)

    def _yield_leadership(self, now_ms: int) -> None:
        """Transfer leadership, because this node's state is unusable.

        After an apply error, first give the other members two ticks to report whether they fail too.
        """
        failure, failed_ms = self.health.failure, now_ms - self.health.failed_ms
        if failure is None or failed_ms >= 2 * self._tick_ms:
            self._resync_scheduler.transfer_leadership(now_ms)
        # No node has taken over, and no skip has helped. Do not keep the clients waiting any longer.
        if failure is not None and failed_ms >= limits.FORWARD_TIMEOUT_MS:
            self._backlog.pipeline.mark_in_doubt()
            # The dropped batches can no longer be inspected for user changes.
            self._backlog.acl_barrier = self._core.last_index
        if self.health.taint_reason and not self._core.is_transferring:
            # A stuck node accepts no transfer, but is elected once there is no leader. It has a correct state
            # and can skip its command; this node can neither skip for it nor send it a snapshot.
            if self.skipper.has_stuck_successor:
                self._core.step_down()

    # --- applying entries -------------------------------------------------------------------------

    def run_barriers(self, entry: Entry) -> None:
        """Run the actions that are due right after `entry`, which was just applied."""
        self.barriers.run_due(entry.stamp_ms, entry.last)

    def on_apply_error(self, entry: Entry, skipped: SkippedRange | None, error: Exception) -> None:
        """Stop applying entries, because `entry` raised `error`.

        skipped: the commands whose removal may let the entry apply; None if no command caused the error.
        """
        # The entry of a pending digest may never be applied, so tell the leader now instead of timing out.
        self.hasher.abort()
        skipped_count = len(self._core.skips.offsets_in(entry, self._core.commit_index))
        self.health.on_apply_error(entry, skipped, skipped_count, error)
        self._check_stuck_state()

    def try_resume(self) -> None:
        """Resume applying entries if the failing command was skipped. Call this in each degraded turn."""
        self._check_stuck_state()
        self.health.resume_if_skipped()

    def _check_stuck_state(self) -> None:
        """Discard the state of a stuck node if it is tainted, and resync if the snapshot is tainted too."""
        health, commit_index = self.health, self._core.commit_index
        if health.failure is None or health.taint_reason or self._state_rebuild is not None:
            return  # not stuck, or a resync or rebuild will replace the state anyway
        if self._is_table_tainted(commit_index):
            health.is_intact = False
        if not health.is_intact and (taint := self._snapshot_taint.find(commit_index)) is not None:
            health.require_resync(taint)

    def _is_table_tainted(self, end: int) -> bool:
        """Return whether the state contains a command that an entry up to `end` skips.

        Valid only between entries.
        """
        core = self._core
        return core.skips.find_applied(core.applied_index, self._table.skipped, end) is not None

    # --- snapshots --------------------------------------------------------------------------------

    @property
    def needs_snapshot(self) -> bool:
        """Whether a snapshot must be taken now, for a member's resync or to replace a tainted one."""
        return self._resync_scheduler.needs_snapshot

    @property
    def may_take_snapshot(self) -> bool:
        """Whether the state is usable and not tainted. Valid only between entries."""
        if self._core.is_suspended and not self.health.has_valid_state:
            return False
        return not self._is_table_tainted(self._core.last_index)

    @property
    def may_send_snapshot(self) -> bool:
        """Whether this node's newest snapshot may be sent to peers."""
        # The snapshot of a diverged node may contain the divergence.
        if not self.health.has_valid_state:
            return False
        return self._snapshot_taint.find(self._core.last_index) is None

    @property
    def _has_outdated_taint(self) -> bool:
        """Whether the snapshot is tainted but the state is not, so that a new snapshot should replace it.

        This happens if a snapshot was still being written when the state was rebuilt from the previous one.
        """
        core = self._core
        if self._snapshot_taint.find(core.commit_index) is None:
            return False
        return self.may_take_snapshot and core.applied_index > self._snapshot_taint.index

    def on_snapshot_started(self) -> None:
        """Record that a snapshot of the current state is in progress."""
        self._resync_scheduler.needs_snapshot = False
        self._snapshot_taint.on_snapshot_started(self._table)

    def on_snapshot_taken(self, index: int) -> None:
        """Record that the snapshot in progress is durable, and is now the newest one."""
        self._snapshot_taint.on_snapshot_taken(index)

    def on_snapshot_sent(self, id: NodeId) -> None:
        """Record that a member has received this node's snapshot."""
        self._resync_scheduler.on_snapshot_sent(id)

    def take_resync_recipients(self) -> list[NodeId]:
        """Return the members that need the newest snapshot for a resync."""
        return self._resync_scheduler.take_recipients()

    # --- replacing the state with a peer's --------------------------------------------------------

    def offer_snapshot(self, meta: SnapshotMeta, table: LockTable) -> bool:
        """Keep a received snapshot that the log already covers. Return False if no resync needs it."""
        if not self.health.can_resync_from(meta):
            self.health.on_snapshot_rejected()
            return False
        self.resync_snapshot = meta, table
        return True

    def start_resync(self, meta: SnapshotMeta, table: LockTable) -> bool:
        """Consume `resync_snapshot`. Return whether it is still usable; the node must then switch to it."""
        self.resync_snapshot = None
        core = self._core
        taint = find_taint(table, meta.index, core.skips, core.last_index)
        # Since the snapshot arrived, the node may have resumed by itself, or learned of a skip that taints
        # it.
        if core.is_suspended and taint is None and core.resume_applying(meta):
            self._resynced_from = meta
            return True
        self.health.on_snapshot_rejected()
        return False

    def on_peer_state_loaded(self, meta: SnapshotMeta, table: LockTable) -> None:
        """Record that the node is switching to `table`, from a peer's snapshot, which ends any recovery."""
        if self._state_rebuild is not None:
            self._state_rebuild.is_obsolete = True
            self._state_rebuild = None
        self._snapshot_taint.on_loaded(table, meta.index)
        self.health.on_resynced()
        # Index 0 tells the scheduled actions that the snapshot has passed over their entry.
        self.barriers.run_due(table.clock_ms, index=0)

    def take_resynced_snapshot(self) -> SnapshotMeta | None:
        """Return the snapshot from which this node has resynced since the last call, or None.

        The node must restart from that file. Older snapshots contain the discarded state and must be deleted.
        """
        replaced, self._resynced_from = self._resynced_from, None
        return replaced

    # --- rebuilding after an apply error ----------------------------------------------------------

    @property
    def needs_rebuild(self) -> bool:
        """Whether an apply error has left the state partially modified, and a rebuild should start."""
        return (
            not self.health.is_intact
            and self._state_rebuild is None
            and not self.health.taint_reason
        )

    def start_rebuild(self, table: LockTable, index: int) -> StateRebuild:
        """Start rebuilding the state from `table`, which was loaded from the newest snapshot, at `index`.

        Call `StateRebuild.work` until it is complete, and then `Node.finish_rebuild`.
        """
        is_current = self._snapshot_taint.on_reloaded(table, index)
        state_rebuild = StateRebuild(self._core, table, index)
        if self.needs_rebuild and is_current:
            self._state_rebuild = state_rebuild
        else:
            # The snapshot was replaced, or found to be tainted, while it was being read.
            state_rebuild.is_obsolete = True
        return state_rebuild

    def finish_rebuild(self, state_rebuild: StateRebuild) -> bool:
        """End a rebuild. Return whether it is still current; the node must then switch to its table."""
        if state_rebuild is not self._state_rebuild:
            return False
        self.health.on_rebuilt()
        self._state_rebuild = None
        return True

    def abort_rebuild(self) -> None:
        """Abandon a failed rebuild, so that it is retried later."""
        self._state_rebuild = None
