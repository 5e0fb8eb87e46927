"""Whether this node can use its own lock table, and what it does if not.

Pure. There are two reasons: the table differs from that of the majority, or the node could not apply an
entry, because of an unexpected error. The log and the votes of such a node are right, and the others need
them: with an empty directory it would have to begin anew, and the cluster would have a vote fewer. So it goes
on voting and acknowledging. But until it has the leader's table instead of its own (`repairs`), or the
command that it could not apply is skipped (`skipping`),

- it does not lead, unless nobody else can; then it hands over what the others lack, and the lead;
- it answers nothing from its table, neither queries nor waits. Its clients get the leader's answers;
- it sends no snapshots, and takes none for a restart.

Invariants:

- `RaftCore.is_unfit` says whether this is so, and `RaftCore.is_suspended` whether the table stands still at
  `applied_index`. It does after an error, and then nobody looks at it until it was made anew.
- `Failure.is_certain` is never wrong. An earlier process of this node may have applied all that is in the log
  at a start, but for what `unapplied_from` says. The runtime keeps that durably, before any answer leaves.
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
    """The fitness of one node."""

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
        """The leader that was asked last, its term, and the reason."""
        self._suspended_by: tuple[NodeId | None, Term] = (None, Term(0))
        """The leader, and its term, for whose table this node waits."""
        self._suspended_ms = 0
        self._waits = False
        """Whether it does."""
        self._has_table = False
        """Whether that table has arrived, and is about to replace this node's."""
        self.wrong = ""
        """Why the table is wrong; empty if it is not."""
        self.is_copy = False
        """Whether the table came from another node, and nobody has compared it since. The runtime keeps this
        over restarts."""
        self.replaced_ms: int | None = None
        """When the table was last replaced, by this process's clock; None for never."""
        self.failure: Failure | None = None
        """The entry that this node could not apply; None if there is none."""
        self.error: Exception | None = None
        """The error that came then."""
        self.failed_ms = 0
        """The first tick since then."""
        self.is_whole = True
        """Whether the table is as of `applied_index`. An error leaves one that is half changed."""
        self.tainted = ""
        """Why the table cannot be rebuilt from this node's snapshot (see `taint`); empty if it can."""
        self._applied_before = int(core.last_index)
        """What earlier processes may have applied."""
        self.unapplied_from = 0
        """The first index of an entry that no process of this node has applied; 0 if it is not known."""
        self.unlogged: deque[tuple[str, Exception | None]] = deque(maxlen=_UNLOGGED_MAX)
        """Why the table became unusable, and the error if there was one, until the runtime logs it. The node
        may have recovered by then. The oldest items are dropped when the queue is full."""

    @property
    def why(self) -> str:
        """Why the table cannot be used; empty if it can."""
        return self.wrong or self.tainted or (str(self.failure) if self.failure is not None else "")

    @property
    def has_right_table(self) -> bool:
        """Whether others may have the table, although this node may not get on with it."""
        return self.is_whole and not self.wrong

    def _settle(self) -> None:
        """Tell the core."""
        has_failed = self.failure is not None
        self._core.is_unfit = has_failed or bool(self.wrong)
        self._core.is_suspended = has_failed or self._waits

    # --- what the leader says --------------------------------------------------------------------

    def judged(self, leader: Peer, message: Judged) -> None:
        """Take the leader's judgement of this node's table."""
        if (leader.peer, message.term) != (self._core.leader_id, self._core.term):
            return
        if not message.is_wrong:
            self.trust()
            self.is_copy = False
            return
        self.distrust("its lock table differs from that of the majority")
        if message.moment_ms:
            self._suspended_by = leader.peer, self._core.term
            self._moments.wait(_PURPOSE, message.moment_ms, self._suspend)

    def distrust(self, why: str) -> None:
        """Answer nothing from the table any more."""
        if why != self.wrong:
            self.unlogged.append((why, None))
        was_right, self.wrong = not self.wrong, why
        self._settle()
        if was_right:
            self._pipeline.distrust_table()
            self._waiters.distrust_table()
            self._reads.lose_all()

    def trust(self) -> None:
        """Use the table again, unless there is an entry that cannot be applied to it."""
        self._moments.cancel(_PURPOSE)
        self._waits = self._has_table = False
        self.wrong = ""
        self._settle()

    def _suspend(self, _: int) -> None:
        self._waits = True
        self._suspended_ms = self._now_ms
        self._settle()

    # --- entries that cannot be applied ----------------------------------------------------------

    def recall(self, unapplied_from: int) -> None:
        """Take `unapplied_from` as the last process of this node has left it."""
        self.unapplied_from = unapplied_from
        if unapplied_from:
            self._applied_before = min(self._applied_before, unapplied_from - 1)

    def failed(
        self, entry: Entry, skipped: Skipped | None, left_out: int, error: Exception
    ) -> None:
        """Stop at an entry. skipped: the commands without which it can perhaps be applied; None if none is to
        blame. left_out: how many of its commands were skipped already."""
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
        """Wait for another node's table, because this node's snapshot contains a skipped command.

        The failure then blames no command: a leader expects a node to recover by itself from a skipped one.
        """
        assert self.failure is not None, "the node has not stopped applying"
        self.tainted = f"its snapshot contains the skipped command at log index {skipped.first}"
        self.failure = replace(self.failure, skipped=None, cause=self.tainted)
        self.error = None
        self.unlogged.append((self.tainted, None))

    def passed(self, entry: Entry) -> None:
        """Note that an entry was applied."""
        if entry.last >= self.unapplied_from:
            self.unapplied_from = 0

    def rebuilt(self) -> None:
        """Note that the table was made anew, as of `applied_index`."""
        self.is_whole = True

    def go_on(self) -> None:
        """Apply the log again if the commands that this node could not apply are skipped, or others of the
        same entry."""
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

    # --- the table of another node ---------------------------------------------------------------

    def wants(self, meta: SnapshotMeta) -> bool:
        """Return whether this node waits for the table of such a snapshot."""
        return self.can_use(meta) and not self._has_table

    def can_use(self, meta: SnapshotMeta) -> bool:
        """Return whether the table of a snapshot can replace this node's, though the log has all of it."""
        return self._core.is_suspended and meta.index >= self._wanted_index

    @property
    def _wanted_index(self) -> int:
        if self.failure is None or self.tainted:
            return self._core.applied_index
        return self.failure.last

    def arrived(self) -> None:
        """Note that such a table has arrived."""
        self._has_table = True

    def missed(self) -> None:
        """Note that the table which has arrived is not used: ask for another one."""
        self._has_table = False

    def replaced(self) -> None:
        """Note that the table was replaced."""
        self.is_copy = self.is_whole = True
        if self.wrong:
            self.replaced_ms = self._now_ms
        self.unapplied_from = 0
        self._recover()
        self.trust()

    @property
    def was_replaced_lately(self) -> bool:
        """Whether the table was replaced within the last limits.REPLACED_AGAIN_MS_MIN."""
        if self.replaced_ms is None:
            return False
        return self._now_ms - self.replaced_ms < limits.REPLACED_AGAIN_MS_MIN

    def tick(self, now_ms: int) -> None:
        """Let time pass: ask the leader for its table, or go on if it does not come."""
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
        """Return the request for another table."""
        core = self._core
        return TableWanted(core.term, self._wanted_index, core.is_suspended, self.failure)

    def _tell_usable(self) -> None:
        """Tell the leader, if it was told something else."""
        id, term, _ = self._asked
        if id is not None:
            self._asked = None, Term(0), None
            if (id, term) == (self._core.leader_id, self._core.term) and id in self._peers.links:
                self._peers.links[id].send(TableUsable(term))
