"""Tracks whether the local state machine is usable, and degrades the node while it is not.

Pure. The state is unusable ("unfit") if it has diverged from the majority, or if applying an entry raised an
internal error. The node's log and votes are still correct, and the cluster needs them: wiping the node would
cost the cluster a vote. So the node continues to vote and to acknowledge entries. But until it has resynced
from the leader (`repairs`), or the failing command is skipped (`skipping`):

- It becomes the leader only if no other node can. It then replicates the entries that the others lack, and
  transfers leadership.
- It serves neither queries nor waiters from its own state. Its clients get their results from the leader.
- It neither takes nor sends a snapshot of a diverged or partially modified state.

Invariants:

- `RaftCore.is_unfit` is true while the state is unusable, and `RaftCore.is_suspended` while the node has
  stopped applying entries at `applied_index`. An apply error suspends the node, and the partially modified
  state is not read until it has been rebuilt.
- `Failure.is_certain` is never wrongly true. An earlier process of this node may have applied any entry that
  was in the log at startup, except those from `unapplied_from` on. The runtime persists that index before it
  sends any reply.
"""

from __future__ import annotations

from collections import deque
from typing import final

from msgspec.structs import replace

from resplock import limits
from resplock.node.messages import Failure, Judged, TableUsable, TableWanted
from resplock.node.moments import Moments
from resplock.node.peers import Peer, Peers
from resplock.node.pipeline import Pipeline
from resplock.node.reads import Reads
from resplock.node.waiters import Waiters
from resplock.raft.core import RaftCore
from resplock.raft.entries import Entry, Skipped, SnapshotMeta
from resplock.types import NodeId, Term

_PURPOSE = "standstill"
_UNLOGGED_MAX = 16


@final
class Fitness:
    """The health of one node's state machine, and the progress of its recovery."""

    __slots__ = (
        "_applied_before",
        "_asked",
        "_asked_ms",
        "_core",
        "_has_table",
        "_moments",
        "_now_ms",
        "_peers",
        "_pipeline",
        "_reads",
        "_suspended_by",
        "_suspended_ms",
        "_waiters",
        "_waits",
        "error",
        "failed_ms",
        "failure",
        "is_copy",
        "is_whole",
        "replaced_ms",
        "tainted",
        "unapplied_from",
        "unlogged",
        "wrong",
    )

    def __init__(
        self,
        core: RaftCore,
        peers: Peers,
        moments: Moments,
        pipeline: Pipeline,
        waiters: Waiters,
        reads: Reads,
    ) -> None:
        self._core = core
        self._peers = peers
        self._moments = moments
        self._pipeline = pipeline
        self._waiters = waiters
        self._reads = reads
        self._now_ms = self._asked_ms = 0
        self._asked: tuple[NodeId | None, Term, Failure | None] = (None, Term(0), None)
        """The leader, term and failure of the last resync request."""
        self._suspended_by: tuple[NodeId | None, Term] = (None, Term(0))
        """The leader, and its term, whose snapshot this node is waiting for."""
        self._suspended_ms = 0
        self._waits = False
        """Whether this node has stopped applying entries to wait for that leader's snapshot."""
        self._has_table = False
        """Whether the snapshot has arrived, and is about to replace the local state."""
        self.wrong = ""
        """The reason why the state is considered diverged; empty if it is not."""
        self.is_copy = False
        """Whether the state was copied from a peer and no consistency check has verified it since. The
        runtime persists this flag.
        """
        self.replaced_ms: int | None = None
        """The local time of the last resync of a diverged state; None if there was none."""
        self.failure: Failure | None = None
        """The entry that this node failed to apply, or None."""
        self.error: Exception | None = None
        """The exception that caused `failure`."""
        self.failed_ms = 0
        """The local time of the first tick after `failure`; 0 before that tick."""
        self.is_whole = True
        """Whether the state matches `applied_index`. An apply error leaves it partially modified."""
        self.tainted = ""
        """Why the state cannot be rebuilt from this node's snapshot (see `taint`); empty if it can."""
        self._applied_before = int(core.last_index)
        """The highest index that an earlier process of this node may have applied."""
        self.unapplied_from = 0
        """The first index of an entry that no process of this node has applied; 0 if unknown."""
        self.unlogged: deque[tuple[str, Exception | None]] = deque(maxlen=_UNLOGGED_MAX)
        """Each reason why the state became unusable, with its exception if any, until the runtime logs it.
        The node may have recovered by then. The oldest items are dropped when the queue is full.
        """

    @property
    def why(self) -> str:
        """The reason why the state is unusable; empty if it is usable."""
        return self.wrong or self.tainted or (str(self.failure) if self.failure is not None else "")

    @property
    def has_right_table(self) -> bool:
        """Whether the state is correct, so peers may copy it, even if this node is stuck at an entry."""
        return self.is_whole and not self.wrong

    def _settle(self) -> None:
        """Update the core's `is_unfit` and `is_suspended` flags."""
        has_failed = self.failure is not None
        self._core.is_unfit = has_failed or bool(self.wrong)
        self._core.is_suspended = has_failed or self._waits

    # --- the leader's verdict --------------------------------------------------------------------

    def judged(self, leader: Peer, message: Judged) -> None:
        """Handle the current leader's verdict on this node's state."""
        if (leader.peer, message.term) != (self._core.leader_id, self._core.term):
            return
        if not message.is_wrong:
            self.trust()
            self.is_copy = False
            return
        self.distrust("its state has diverged from the majority")
        if message.moment_ms:
            self._suspended_by = leader.peer, self._core.term
            self._moments.wait(_PURPOSE, message.moment_ms, self._suspend)

    def distrust(self, why: str) -> None:
        """Mark the state as diverged, and stop serving results from it."""
        if why != self.wrong:
            self.unlogged.append((why, None))
        was_right, self.wrong = not self.wrong, why
        self._settle()
        if was_right:
            self._pipeline.distrust_table()
            self._waiters.distrust_table()
            self._reads.lose_all()

    def trust(self) -> None:
        """Clear the diverged mark. The state is usable again unless an apply error remains."""
        self._moments.cancel(_PURPOSE)
        self._waits = self._has_table = False
        self.wrong = ""
        self._settle()

    def _suspend(self, _: int) -> None:
        self._waits = True
        self._suspended_ms = self._now_ms
        self._settle()

    # --- apply errors ----------------------------------------------------------------------------

    def recall(self, unapplied_from: int) -> None:
        """Restore `unapplied_from` as the previous process of this node persisted it."""
        self.unapplied_from = unapplied_from
        if unapplied_from:
            self._applied_before = min(self._applied_before, unapplied_from - 1)

    def failed(
        self, entry: Entry, skipped: Skipped | None, left_out: int, error: Exception
    ) -> None:
        """Stop applying entries, because `entry` raised `error`.

        skipped: the commands whose removal may let the entry apply; None if no command caused the error.
        left_out: the number of the entry's commands that were already skipped.
        """
        is_certain = entry.first > self._applied_before
        cause = f"{type(error).__name__}: {error}"[: limits.FAILURE_CHARACTERS_MAX]
        self.failure = Failure(entry.first, entry.last, skipped, cause, is_certain, left_out)
        self.error, self.failed_ms, self.is_whole = error, 0, False
        self.unlogged.append((str(self.failure), error))
        if is_certain:
            self.unapplied_from = entry.first
        self._settle()
        self._reads.lose_all()

    def require_resync(self, skipped: Skipped) -> None:
        """Wait for a resync, because this node's snapshot contains a skipped command.

        The failure then blames no command: a leader expects a node to recover by itself from a skipped one.
        """
        assert self.failure is not None, "the node has not stopped applying"
        self.tainted = f"its snapshot contains the skipped command at log index {skipped.first}"
        self.failure = replace(self.failure, skipped=None, cause=self.tainted)
        self.error = None
        self.unlogged.append((self.tainted, None))

    def passed(self, entry: Entry) -> None:
        """Record that an entry was applied successfully."""
        if entry.last >= self.unapplied_from:
            self.unapplied_from = 0

    def rebuilt(self) -> None:
        """Record that the state was rebuilt up to `applied_index`."""
        self.is_whole = True

    def go_on(self) -> None:
        """Resume applying entries once the failing command, or another one in its entry, is skipped."""
        failure, core = self.failure, self._core
        if failure is None or failure.skipped is None or not self.is_whole:
            return
        skips, end = core.skips, core.commit_index
        if skips.has(failure.skipped[0], end) or (
            len(skips.between(failure.first, failure.last, end)) > failure.left_out
        ):
            self._recover()

    def _recover(self) -> None:
        self.failure = self.error = None
        self.tainted = ""
        self._settle()

    # --- resync ----------------------------------------------------------------------------------

    def wants(self, meta: SnapshotMeta) -> bool:
        """Return whether this node is waiting for a resync that this snapshot can provide."""
        return self.can_use(meta) and not self._has_table

    def can_use(self, meta: SnapshotMeta) -> bool:
        """Return whether a snapshot can replace the local state, even though the log already covers it."""
        return self._core.is_suspended and meta.index >= self._wanted_index

    @property
    def _wanted_index(self) -> int:
        if self.failure is None or self.tainted:
            return self._core.applied_index
        return self.failure.last

    def arrived(self) -> None:
        """Record that a snapshot for the resync has arrived."""
        self._has_table = True

    def missed(self) -> None:
        """Record that the received snapshot was not usable, so that another one is requested."""
        self._has_table = False

    def replaced(self) -> None:
        """Record that a peer's snapshot has replaced the local state."""
        self.is_copy = self.is_whole = True
        if self.wrong:
            self.replaced_ms = self._now_ms
        self.unapplied_from = 0
        self._recover()
        self.trust()

    @property
    def was_replaced_lately(self) -> bool:
        """Whether a diverged state was resynced within the last `limits.REPLACED_AGAIN_MS_MIN`."""
        if self.replaced_ms is None:
            return False
        return self._now_ms - self.replaced_ms < limits.REPLACED_AGAIN_MS_MIN

    def tick(self, now_ms: int) -> None:
        """Request a resync while the state is unusable. Resume applying if no snapshot comes in time."""
        self._now_ms = now_ms
        if self.failure is not None and not self.failed_ms:
            self.failed_ms = now_ms
        core = self._core
        if core.is_leader or self._has_table:
            return
        view = core.leader_id, core.term
        if not core.is_unfit:
            self._tell_usable()
            return
        if self._waits and (
            view != self._suspended_by or now_ms - self._suspended_ms >= limits.TABLE_AWAITED_MS_MAX
        ):
            self._waits = False
            self._settle()
        leader = self._peers.leader()
        if leader is None or not leader.release:
            return
        asked = (*view, self.failure)
        if asked != self._asked or now_ms - self._asked_ms >= limits.TABLE_WANTED_EVERY_MS:
            self._asked, self._asked_ms = asked, now_ms
            leader.send(self.wish())

    def wish(self) -> TableWanted:
        """Return the resync request to send."""
        core = self._core
        return TableWanted(core.term, self._wanted_index, core.is_suspended, self.failure)

    def _tell_usable(self) -> None:
        """Withdraw the resync request, if one was sent to the current leader."""
        id, term, _ = self._asked
        if id is not None:
            self._asked = None, Term(0), None
            if (id, term) == (self._core.leader_id, self._core.term) and id in self._peers.links:
                self._peers.links[id].send(TableUsable(term))
