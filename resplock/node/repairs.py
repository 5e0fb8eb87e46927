"""Resyncs members with unusable state (`fitness`) from the leader's snapshot.

Pure, and runs on the leader. Once a consistency check has found the correct state, diverged members are
resynced one at a time. A leader that has diverged itself transfers leadership first. The leader tells the
member at which replicated time to stop applying, and takes a snapshot at the same log position. The member
requests that snapshot until it arrives.

Invariant: a diverged state is replaced only if a majority is consistent with the leader, or an operator has
declared the leader's state correct.
"""

from __future__ import annotations

from typing import final

from resplock import limits
from resplock.node.administration import CompareTables
from resplock.node.comparison import Comparison, Finding
from resplock.node.fitness import Fitness
from resplock.node.membership import PendingRequest
from resplock.node.messages import Judged, TableWanted
from resplock.node.moments import Moments
from resplock.node.peers import Peers
from resplock.raft.core import RaftCore
from resplock.types import NodeId

_PURPOSE = "snapshot"


@final
class Repairs:
    """Schedules the resyncs of other members from this node's snapshot."""

    __slots__ = (
        "_awaited",
        "_comparison",
        "_core",
        "_fitness",
        "_last",
        "_moments",
        "_now_ms",
        "_peers",
        "_recipients",
        "_unfit_ms",
        "_wishes",
        "needs_snapshot",
        "repaired",
    )

    def __init__(
        self,
        core: RaftCore,
        peers: Peers,
        comparison: Comparison,
        moments: Moments,
        fitness: Fitness,
    ) -> None:
        self._core = core
        self._peers = peers
        self._comparison = comparison
        self._moments = moments
        self._fitness = fitness
        self._now_ms = 0
        self._last: Finding | None = None
        """The last check result that was acted on."""
        self._recipients: list[NodeId] = []
        self.repaired: NodeId | None = None
        """The diverged member that is being resynced."""
        self._unfit_ms: dict[NodeId, int] = {}
        """The local time at which each member last reported an unusable state."""
        self._wishes: dict[NodeId, TableWanted] = {}
        """The resync requests that have not been served yet."""
        self._awaited: set[NodeId] = set()
        """The members for which a snapshot is being taken."""
        self.needs_snapshot = False
        """Whether a snapshot must be taken, usually because a member is waiting for it."""

    def stop(self) -> None:
        """Reset after a loss of leadership."""
        self._last = self.repaired = None
        self.needs_snapshot = False
        self._unfit_ms.clear()
        self._wishes.clear()
        self._awaited.clear()
        self._recipients.clear()
        self._moments.cancel(_PURPOSE)

    def take_recipients(self) -> list[NodeId]:
        """Return the members that need the newest snapshot, and clear the list."""
        recipients, self._recipients = self._recipients, []
        return recipients

    def ask(self, pending: PendingRequest, request: CompareTables) -> None:
        """Handle RAFT.COMPARE. If the operator trusts this node, first mark its state as usable again."""
        if request.trusted == self._core.id:
            self._fitness.trust()
        self._comparison.ask(pending, request)

    def hand_over(self, now_ms: int) -> None:
        """Transfer leadership to a voter that is not known to have an unusable state.

        Prefer a voter whose state was verified: the others may run 0.3.0, which the check excludes.
        """
        core, found = self._core, self._comparison.last
        if core.is_transferring:
            return
        right: tuple[NodeId, ...] = ()
        unfit = {
            id
            for id, said_ms in self._unfit_ms.items()
            if now_ms - said_ms < 3 * limits.TABLE_WANTED_EVERY_MS
        }
        if found is not None and found.is_decided:
            right, unfit = found.groups[0], unfit.union(found.differing)
        for peer in sorted(
            core.voting_peers, key=lambda peer: (peer.id not in right, -peer.match_index, peer.id)
        ):
            if peer.id not in unfit and core.transfer(peer.id) is None:
                return

    def tick(self, now_ms: int, clock_ms: int) -> None:
        """Act on the result of the last consistency check, once."""
        found = self._comparison.last
        if found is None or found is self._last:
            return
        self._last = found
        if any(self.repaired in group for group in found.groups) or self._is_gone(self.repaired):
            self.repaired = None  # otherwise it is still waiting for the snapshot
        if not found.is_decided:
            return
        if self._core.id in found.differing:
            self._fitness.distrust("its state has diverged from the majority")
            return
        self._fitness.is_copy = False
        for group in found.groups:
            for id in group:
                self._judge(id, found, clock_ms)

    def _is_gone(self, id: NodeId | None) -> bool:
        return id is not None and id not in self._peers.links

    def _judge(self, id: NodeId, found: Finding, clock_ms: int) -> None:
        """Send a member its verdict. If it has diverged and may resync now, schedule the snapshot."""
        link = self._peers.links.get(id)
        if link is None or not link.release:
            return
        if id not in found.differing:
            self.forget(id)
            link.send(Judged(self._core.term, False))
            return
        moment_ms = 0
        if self.repaired is None and id not in found.replaced:
            self.repaired = id
            moment_ms = clock_ms + limits.COMPARED_AHEAD_MS
            self._moments.wait(_PURPOSE, moment_ms, self._order_snapshot)
        link.send(Judged(self._core.term, True, moment_ms))

    def _order_snapshot(self, _: int) -> None:
        self.needs_snapshot = True

    def wanted(self, id: NodeId, message: TableWanted) -> None:
        """Record a resync request from a member, or from a stuck leader that this node may be ahead of."""
        core = self._core
        if message.term == core.term and (core.is_leader or id == core.leader_id):
            self._unfit_ms[id] = self._now_ms
            self._wishes[id] = message

    def forget(self, id: NodeId) -> None:
        """Record that a member's state is usable again."""
        self._unfit_ms.pop(id, None)
        self._wishes.pop(id, None)
        self._awaited.discard(id)

    def grant(self, now_ms: int, snapshot_index: int) -> None:
        """Serve the pending resync requests, and order a new snapshot where the newest is too old.

        snapshot_index: the index of this node's newest snapshot.
        """
        self._now_ms = now_ms
        if not self._wishes or not self._fitness.has_right_table:
            return
        core = self._core
        for id, wish in list(self._wishes.items()):
            skipped = wish.failure.skipped if wish.failure is not None else None
            if skipped is not None and core.skips.has(skipped[0], core.commit_index):
                del self._wishes[id]  # the member recovers by itself
            elif wish.failure is None and (id != self.repaired or not wish.is_waiting):
                del self._wishes[id]
                if self._comparison.last is None:
                    self._comparison.hurry(now_ms)
            elif snapshot_index >= wish.index:
                del self._wishes[id]
                self._awaited.discard(id)
                self._recipients.append(id)
            elif core.applied_index >= wish.index and id not in self._awaited:
                self._awaited.add(id)
                self.needs_snapshot = True

    def sent(self, id: NodeId) -> None:
        """Record that a member has received the snapshot, and verify its resync with a new check."""
        if id == self.repaired:
            self._comparison.hurry(self._now_ms)
