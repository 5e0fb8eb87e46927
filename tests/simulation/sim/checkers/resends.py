"""I98: a leader does not keep resending entries that may still be in transit."""

from collections import Counter, defaultdict

from resplock.raft.messages import AppendReply, AppendRequest, Message
from resplock.types import NodeId
from tests.simulation.sim.environment.world import Violation

COPIES_MAX = 2
"""A heartbeat reply can end a probe that is still in transit. The pipeline then starts with its entries."""


class ResendChecker:
    """Counts one process's copies of each append since it last had a reason to resend."""

    def __init__(self) -> None:
        self._copies: defaultdict[NodeId, Counter[tuple[int, int]]] = defaultdict(Counter)
        """By follower, and then by term and previous index."""

    def sent(self, message: Message) -> None:
        """Check an outgoing message."""
        if type(message) is not AppendRequest or not message.entries:
            return
        copies, append = self._copies[message.to_id], (message.term, message.prev_index)
        copies[append] += 1
        if copies[append] > COPIES_MAX:
            raise Violation(
                f"I98: {message.from_id} sends {message.to_id} the entries after "
                f"{message.prev_index} {copies[append]} times without a reply"
            )

    def received(self, message: Message) -> None:
        """Record an incoming message. The reply to an append may show that entries were lost."""
        if type(message) is AppendReply:
            self.allow_resend(message.from_id)

    def allow_resend(self, follower: NodeId) -> None:
        """Record that the appends to a follower may have been lost."""
        self._copies.pop(follower, None)
