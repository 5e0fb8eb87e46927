"""The record of the replicated memory limits. See `memory` for the estimate that they are compared with."""

from typing import Final

import msgspec

from resplock.operations import NodeMemoryLimit, SetMemoryLimits
from resplock.types import Natural, NodeId


class MemoryLimits(msgspec.Struct, frozen=True, array_like=True):
    """The replicated memory limits.

    - `voters`: the limit of each voter that has one, sorted by node ID.
    - `exempt`: the voters whose default limit does not count, because the data already exceeded it when it
      was first logged. An upgrade must not stop a cluster that has been working.
    - `ceiling_bytes`: the most that the data may grow to through commands that free a lock; see `oom`.
    """

    voters: tuple[NodeMemoryLimit, ...] = ()
    exempt: tuple[NodeId, ...] = ()
    ceiling_bytes: Natural = 0

    @property
    def enforced(self) -> NodeMemoryLimit | None:
        """The smallest limit that counts, or None if the data is unlimited."""
        smallest: NodeMemoryLimit | None = None
        for voter in self.voters:
            if voter.node not in self.exempt:
                if smallest is None or voter.limit_bytes < smallest.limit_bytes:
                    smallest = voter
        return smallest

    def voters_after(self, operation: SetMemoryLimits) -> tuple[NodeMemoryLimit, ...]:
        """Return the value of `voters` once `operation` is applied."""
        # The `unknown` voters are not connected to the leader, and keep their current limits.
        by_node = {voter.node: voter for voter in self.voters if voter.node in operation.unknown}
        for voter in operation.voters:
            by_node[voter.node] = voter
        return tuple([by_node[node] for node in sorted(by_node)])


NO_LIMITS: Final = MemoryLimits()
