"""Measures how fast a node applies commands, apart from the time that it waits for disks and peers.

Pure. The runtime times the work, on the wall clock, so the rate also falls if the node is short of CPU time.
"""

from typing import Final, final

_DECAY: Final = 7 / 8
"""The weight that the earlier samples keep when another one is recorded."""


@final
class ApplyRate:
    """A moving average of the commands that one node applies per second of applying."""

    __slots__ = ("_commands", "_duration_s")

    def __init__(self) -> None:
        self._commands = 0.0
        self._duration_s = 0.0

    def record(self, commands: int, duration_s: float) -> None:
        """Add the work since the last call. An idle node keeps its rate."""
        if duration_s > 0:
            self._commands = self._commands * _DECAY + commands
            self._duration_s = self._duration_s * _DECAY + duration_s

    def commands_in(self, duration_s: float) -> int:
        """Return how many commands like the recent ones the node applies in this time; 0 if unknown."""
        return int(duration_s * self._commands / self._duration_s) if self._duration_s else 0
