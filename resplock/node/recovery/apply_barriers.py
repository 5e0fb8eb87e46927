"""Schedules actions that all members run at the same log position.

Pure. A barrier is a future time on the replicated clock, chosen by the leader. It is reached by the first
entry whose timestamp is at or after it, which is the same entry on every member. The leader makes sure that
such an entry gets logged.
"""

from collections.abc import Callable
from typing import Final, final

NEVER: Final = (1 << 62) - 1
"""The largest integer that the compiled build compares natively."""


@final
class ApplyBarriers:
    """The scheduled actions of one node, at most one per purpose."""

    __slots__ = ("_actions", "next_ms")

    def __init__(self) -> None:
        self._actions: dict[str, tuple[int, Callable[[int], None]]] = {}
        self.next_ms = NEVER
        """The earliest scheduled barrier, or `NEVER`."""

    def schedule(self, purpose: str, barrier_ms: int, action: Callable[[int], None]) -> None:
        """Schedule `action` to run right after the first entry stamped `barrier_ms` or later is applied.

        The action receives that entry's last index, or 0 if a snapshot install passed over the entry. It
        replaces any earlier action for `purpose`.
        """
        self._actions[purpose] = barrier_ms, action
        self._update_next()

    def cancel(self, purpose: str) -> None:
        """Cancel the action that is scheduled for `purpose`, if any."""
        if self._actions.pop(purpose, None) is not None:
            self._update_next()

    def run_due(self, stamp_ms: int, index: int) -> None:
        """Run the actions that are due at `stamp_ms`.

        index: the last index of the entry that was just applied; 0 after a snapshot install.
        """
        due = [purpose for purpose, (when, _) in self._actions.items() if when <= stamp_ms]
        actions = [self._actions.pop(purpose)[1] for purpose in due]
        self._update_next()
        for action in actions:
            action(index)

    def _update_next(self) -> None:
        self.next_ms = min([when for when, _ in self._actions.values()], default=NEVER)
