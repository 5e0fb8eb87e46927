"""Tracks how far a follower's state lags behind the replies that it has relayed.

Pure. The leader replies to forwarded commands before the follower learns that they are committed.
"""

from typing import Final, final

_REPLIES_MAX: Final = 256


@final
class ReplyLag:
    """The leader's replies whose effects the local state may lack."""

    def __init__(self) -> None:
        self._replies: list[tuple[int, int]] = []
        """(the leader's applied index, `Node.resolved` before the reply), by rising index."""

    def add(self, leader_index: int, resolved: int, applied_index: int) -> None:
        """Record a reply before it resolves its commands."""
        self._drop_through(applied_index)
        replies = self._replies
        if leader_index <= (replies[-1][0] if replies else applied_index):
            return
        # Merging two replies only delays the moment at which the first one counts as applied.
        if len(replies) >= _REPLIES_MAX:
            resolved = replies.pop()[1]
        replies.append((leader_index, resolved))

    def visible(self, resolved: int, applied_index: int) -> int:
        """Return how many of the `resolved` commands, from the oldest, the local state reflects."""
        self._drop_through(applied_index)
        return self._replies[0][1] if self._replies else resolved

    def _drop_through(self, applied_index: int) -> None:
        while self._replies and self._replies[0][0] <= applied_index:
            self._replies.pop(0)
