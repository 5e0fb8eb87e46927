"""The reasons why a node must not serve clients, regardless of its Raft state.

Pure. Each source sets and clears only its own reason, so the node is ready only once no source objects.
"""

import enum
from typing import NamedTuple, final


class NotReadyReason(NamedTuple):
    """A reason why a node must not serve clients, regardless of its Raft state."""

    state: str
    """The node state to report, as one word; see `resplock.server.health`."""
    message: str
    advice: str


class NotReadySource(enum.Enum):
    """The parts of the server that can take a node out of service, in order of precedence."""

    DATA_DIRECTORY = enum.auto()
    """The data directory was deleted. No other remedy helps until the node has been restarted."""
    CLAIM = enum.auto()
    """Another cluster lists this node as a member. That cluster may be one that no verification finds."""
    FORMATION = enum.auto()
    """The cluster has not formed yet."""
    RIVAL = enum.auto()
    """A listed node may serve another cluster, and none serves this node's."""
    VERIFICATION = enum.auto()
    """A listed node may belong to another cluster."""


@final
class Readiness:
    """One reason per source."""

    __slots__ = ("_reasons", "reason")

    def __init__(self) -> None:
        self._reasons: dict[NotReadySource, NotReadyReason | None] = dict.fromkeys(NotReadySource)
        self.reason: NotReadyReason | None = None
        """The reason with the highest precedence, or None if the node is ready. Read-only."""

    def set(self, source: NotReadySource, reason: NotReadyReason | None) -> None:
        """Replace the reason of one source. None clears it."""
        self._reasons[source] = reason
        self.reason = next((each for each in self._reasons.values() if each is not None), None)
