"""Linearizable reads without a log entry, using ReadIndex rounds (thesis 6.4).

Pure. The leader records its commit index, confirms its leadership with a quorum, and serves the read once
that index is applied.

- A read waits for the next round to start. One round serves all waiting reads.
- Each heartbeat carries the latest round number, and its reply echoes it. A delayed reply to an older
  heartbeat therefore cannot confirm a newer read, and the next heartbeat makes up for a lost one.
- Each read is either served or reported as lost, exactly once. A retried read joins a new round.
"""

from collections import deque
from collections.abc import Sequence
from typing import final

from resplock.raft.ready import ReadState
from resplock.types import Index


@final
class ReadQueue:
    """A leader's pending reads, in submission order."""

    __slots__ = ("_confirmed", "_lost", "_queued", "_rounds", "confirmed_round", "pending", "round")

    def __init__(self) -> None:
        self.round = 0
        """The latest round number. It only increases, so numbers are never reused."""
        self.confirmed_round = 0
        """The latest round that a quorum has acknowledged."""
        self.pending = 0
        """The number of reads that have not been handed out as confirmed or lost."""
        self._queued: list[int] = []
        self._rounds: deque[tuple[int, Index, list[int]]] = deque()  # round, read index, read ids
        self._confirmed: deque[ReadState] = deque()  # confirmed, awaiting apply
        self._lost: list[int] = []

    @property
    def has_queued(self) -> bool:
        """Whether any reads are waiting for a round to start."""
        return bool(self._queued)

    def enqueue(self, read_id: int) -> None:
        """Add a read to the next round."""
        self._queued.append(read_id)
        self.pending += 1

    def confirm_by_lease(self, commit_index: Index) -> None:
        """Confirm the waiting reads without a round, because the leader's lease is valid.

        The lease also confirms the reads of unfinished rounds. Those go first, because a client expects
        replies in submission order.
        """
        self.confirm(self.round)
        self._confirmed.extend([ReadState(read_id, commit_index) for read_id in self._queued])
        self._queued = []

    def start_round(self, commit_index: Index) -> None:
        """Start a round for the waiting reads. Replies to heartbeats sent from now on confirm it."""
        self.round += 1
        self._rounds.append((self.round, commit_index, self._queued))
        self._queued = []

    def confirm(self, round: int) -> None:
        """Confirm all rounds up to `round`, which a quorum has acknowledged."""
        assert round <= self.round
        self.confirmed_round = max(self.confirmed_round, round)
        while self._rounds and self._rounds[0][0] <= round:
            _, index, read_ids = self._rounds.popleft()
            self._confirmed.extend([ReadState(read_id, index) for read_id in read_ids])

    def has_results(self, applied: Index) -> bool:
        """Return whether `take` would return any reads."""
        return bool(self._lost or (self._confirmed and self._confirmed[0].index <= applied))

    def take(self, applied: Index) -> tuple[tuple[ReadState, ...], tuple[int, ...]]:
        """Return the results of `take_confirmed` and `take_lost`."""
        return self.take_confirmed(applied), self.take_lost()

    def take_confirmed(self, applied: Index) -> tuple[ReadState, ...]:
        """Remove and return the confirmed reads whose read index is at most `applied`."""
        confirmed = self._confirmed
        taken: list[ReadState] = []
        while confirmed and confirmed[0].index <= applied:
            taken.append(confirmed.popleft())
        self.pending -= len(taken)
        return tuple(taken)

    def requeue(self, reads: Sequence[ReadState]) -> None:
        """Requeue reads from `take_confirmed` at the front, because they could not be served after all."""
        self._confirmed.extendleft(reversed(reads))
        self.pending += len(reads)

    def fail_unconfirmed(self) -> None:
        """Fail the unconfirmed reads after losing leadership. Confirmed reads are still served."""
        for _, _, read_ids in self._rounds:
            self._lost.extend(read_ids)
        self._lost.extend(self._queued)
        self._rounds.clear()
        self._queued = []

    def take_lost(self) -> tuple[int, ...]:
        """Return the IDs of the reads that were lost since the last call."""
        lost, self._lost = self._lost, []
        self.pending -= len(lost)
        return tuple(lost)
