"""Linearizable reads without a log entry, using ReadIndex rounds (thesis 6.4).

Pure. The leader records its commit index, confirms its leadership with a quorum, and serves the read once
that index is applied.

- A read waits for the next round to start. One round serves all waiting reads.
- Each heartbeat carries the latest round number, and its reply echoes it. A delayed reply to an older
  heartbeat therefore cannot confirm a newer read, and the next heartbeat makes up for a lost one.
- Each read is either served or reported as lost, exactly once. A retried read joins a new round.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from typing import final

from resplock.raft.ready import ReadState
from resplock.types import Index


@final
class ReadQueue:
    """A leader's pending reads, in submission order."""

    __slots__ = ("_answerable", "_asked", "_lost", "_rounds", "pending", "round")

    def __init__(self) -> None:
        self.round = 0
        """The latest round number. It only increases, so numbers are never reused."""
        self.pending = 0
        """The number of reads that have not been handed out as confirmed or lost."""
        self._asked: list[int] = []
        self._rounds: deque[tuple[int, Index, list[int]]] = deque()  # round, read index, read ids
        self._answerable: deque[ReadState] = deque()  # confirmed, awaiting apply
        self._lost: list[int] = []

    @property
    def is_asked(self) -> bool:
        """Whether any reads are waiting for a round to start."""
        return bool(self._asked)

    def ask(self, read_id: int) -> None:
        """Add a read to the next round."""
        self._asked.append(read_id)
        self.pending += 1

    def answer_asked(self, commit_index: Index) -> None:
        """Confirm the waiting reads without a round, because the leader's lease is valid.

        The lease also confirms the reads of unfinished rounds. Those go first, because a client expects
        replies in submission order.
        """
        self.confirm(self.round)
        self._answerable.extend([ReadState(read_id, commit_index) for read_id in self._asked])
        self._asked = []

    def begin_round(self, commit_index: Index) -> None:
        """Start a round for the waiting reads. Replies to heartbeats sent from now on confirm it."""
        self.round += 1
        self._rounds.append((self.round, commit_index, self._asked))
        self._asked = []

    def confirm(self, round: int) -> None:
        """Confirm all rounds up to `round`, which a quorum has acknowledged."""
        assert round <= self.round
        while self._rounds and self._rounds[0][0] <= round:
            _, index, read_ids = self._rounds.popleft()
            self._answerable.extend([ReadState(read_id, index) for read_id in read_ids])

    def can_answer(self, applied: Index) -> bool:
        """Return whether `take` would return any reads."""
        return bool(self._lost or (self._answerable and self._answerable[0].index <= applied))

    def take(self, applied: Index) -> tuple[tuple[ReadState, ...], tuple[int, ...]]:
        """Return the results of `take_answered` and `take_lost`."""
        return self.take_answered(applied), self.take_lost()

    def take_answered(self, applied: Index) -> tuple[ReadState, ...]:
        """Remove and return the confirmed reads whose read index is at most `applied`."""
        answerable = self._answerable
        taken: list[ReadState] = []
        while answerable and answerable[0].index <= applied:
            taken.append(answerable.popleft())
        self.pending -= len(taken)
        return tuple(taken)

    def give_back(self, reads: Sequence[ReadState]) -> None:
        """Requeue reads from `take_answered` at the front, because their index was not applied after all."""
        self._answerable.extendleft(reversed(reads))
        self.pending += len(reads)

    def lose(self) -> None:
        """Fail the unconfirmed reads after losing leadership. Confirmed reads are still served."""
        for _, _, read_ids in self._rounds:
            self._lost.extend(read_ids)
        self._lost.extend(self._asked)
        self._rounds.clear()
        self._asked = []

    def take_lost(self) -> tuple[int, ...]:
        """Return the IDs of the reads that were lost since the last call."""
        lost, self._lost = self._lost, []
        self.pending -= len(lost)
        return tuple(lost)
