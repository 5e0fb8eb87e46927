"""Delays a command that seems to exceed `max-locks` or `max-waiters`, until a follower can tell.

I/O layer, but does no I/O. A follower's state lags behind its replies, so it still counts locks that the user
has released. Rejecting on that count would give BUSY to a user that is within its limit.
"""

from collections.abc import Callable
from typing import Final

from resplock import limits
from resplock.node import Node
from resplock.operations import Operation
from resplock.server.clients.access_control.user_quotas import UserQuotas
from resplock.server.clocks import now_ms

_POLL_INTERVAL_S: Final = 0.005


class QuotaWaits:
    """The connections whose next command waits for this node's state."""

    def __init__(
        self, node: Node, call_later: Callable[[float, Callable[[], None]], object]
    ) -> None:
        self._node = node
        self._call_later = call_later
        self._arrivals: dict[int, tuple[int, int]] = {}
        """(`Node.resolved`, the time) when each command first had to wait, by connection ID."""
        self._resumes: dict[int, Callable[[], None]] = {}

    def delays(
        self,
        connection_id: int,
        quotas: UserQuotas,
        operation: Operation,
        resume: Callable[[], None],
    ) -> bool:
        """Return whether an operation must wait. If so, `resume` is called when it should ask again."""
        node = self._node
        resolved, since_ms = self._arrivals.pop(connection_id, (node.resolved, now_ms()))
        # Later replies matter only if they may have ended a reservation. A busy follower always lags.
        needed = max(resolved, min(quotas.reserved_through, node.resolved))
        if now_ms() - since_ms >= limits.QUOTA_WAIT_MS_MAX:
            # Kept, so that a renewal in the same pipeline does not wait this long for each acquire.
            if node.visible < resolved:
                self._arrivals[connection_id] = resolved, since_ms
            return False
        if node.visible >= needed or not quotas.exceeded_by(node, operation):
            return False
        if not self._resumes:
            self._call_later(_POLL_INTERVAL_S, self._poll)
        self._arrivals[connection_id] = resolved, since_ms
        self._resumes[connection_id] = resume
        return True

    def remove(self, connection_id: int) -> None:
        """Forget a closed connection."""
        self._arrivals.pop(connection_id, None)

    def _poll(self) -> None:
        resumes, self._resumes = self._resumes, {}
        for resume in resumes.values():
            resume()
