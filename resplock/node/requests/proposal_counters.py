"""Command counters by outcome, for RAFT.PROPOSALS and INFO.

Pure.
"""

from collections.abc import Sequence

from resplock.operations import Busy, InDoubt, Loading, NoLeader, Result


class ProposalCounters:
    """Counts the commands that were proposed or forwarded, including the node's internal ones."""

    __slots__ = ("added", "in_doubt", "rejected", "returned", "successful", "unavailable")

    def __init__(self) -> None:
        self.added = 0
        self.successful = 0
        """Commands that got a definite result, even if that result is an error or a rejection."""
        self.in_doubt = 0
        self.rejected = 0
        """Commands that were rejected because a limit was reached."""
        self.unavailable = 0
        """Commands that found no leader in time, or a leader that was still replaying its log."""
        self.returned = 0
        """Commands that certainly had no effect. `added` counts them again when they are resubmitted."""

    def record(self, results: Sequence[Result]) -> None:
        """Count the results of one batch. The first result determines the category of all of them."""
        match results[0]:
            case InDoubt():
                self.in_doubt += len(results)
            case Busy():
                self.rejected += len(results)
            case NoLeader() | Loading():
                self.unavailable += len(results)
            case _:
                self.successful += len(results)
