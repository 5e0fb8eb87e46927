"""The estimate of the memory that the data uses, and the replicated memory limit.

Pure and deterministic. `oom` enforces the limit.

Resident memory cannot serve as the measure: it differs between replicas, and CPython seldom returns freed
memory. Each record is instead charged a fixed overhead plus the length of its strings. The overheads were
measured with `python -m bench.memory`. State with a small fixed bound, such as users, scripts and watched
keys, is not counted.

Invariant: `MemoryMeter.used_bytes` is a function of the replicated records alone, so it is equal on all
replicas, in both builds, and after a snapshot restore (verified by `LockTable.check`). From feature level
RELEASE_0_5 on, `apply` depends on it, so changing an overhead needs a new level.
"""

from __future__ import annotations

from typing import Final, final

import msgspec

from resplock import limits
from resplock.operations import Metadata, NodeMemoryLimit, Rejected, SetMemoryLimits
from resplock.types import LockName, Natural, NodeId

KEY_OVERHEAD: Final = 240
"""A key's record, its entry in its hash slot, and its timer."""
HOLD_OVERHEAD: Final = 320
"""A hold or a cooldown hold, and its entry in the owner index."""
TERMS_OVERHEAD: Final = 300
"""The options of a hold (`HoldTerms`), and its entry in the ONCLOSE index."""
METADATA_PAIR_OVERHEAD: Final = 160
COLLECTION_OVERHEAD: Final = 450
"""An empty hash, set, sorted set or list, in addition to its key."""
ELEMENT_OVERHEAD: Final = 200
"""A field of a hash or a member of a set, in addition to `Collection.size_bytes`. Likewise the next two."""
SCORED_ELEMENT_OVERHEAD: Final = 260
LIST_ITEM_OVERHEAD: Final = 40
WAITER_OVERHEAD: Final = 900
"""A waiter, a blocked pop or a pending delivery."""
QUEUE_OVERHEAD: Final = 450
"""Charged for each key that a waiter names, because it may be the only one in that key's queue."""
CACHED_REPLY_OVERHEAD: Final = 700
STRING_OVERHEAD: Final = 48
"""A further string in a record, such as the second key of a LOCK.MACQUIRE."""

OUT_OF_MEMORY: Final = Rejected("command not allowed when used memory > 'maxmemory'.", "OOM")
"""Redis's error."""

_UNLIMITED: Final = 1 << 60
"""More than any estimate, and small enough for an unboxed integer in the compiled build."""


def metadata_bytes(metadata: Metadata) -> int:
    """Return the estimated size of a hold's or a waiter's metadata."""
    total = 0
    for field, value in metadata:
        total += METADATA_PAIR_OVERHEAD + len(field) + len(value)
    return total


def waiter_bytes(names: tuple[LockName, ...]) -> int:
    """Return the estimated size of a waiter for these keys, without its owner and metadata."""
    return WAITER_OVERHEAD + QUEUE_OVERHEAD * len(names) + sum(map(len, names))


class MemoryLimits(msgspec.Struct, frozen=True, array_like=True):
    """The replicated memory limits.

    - `voters`: the limit of each voter that has one, sorted by node ID.
    - `exempt`: the voters whose default limit does not count, because the data already exceeded it when it
      was first logged. An upgrade must not stop a cluster that has been working.
    - `ceiling_bytes`: the most that the data may grow to through commands that keep or free a lock.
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
        by_node = {voter.node: voter for voter in self.voters if voter.node in operation.unknown}
        for voter in operation.voters:
            by_node[voter.node] = voter
        return tuple([by_node[node] for node in sorted(by_node)])


NO_LIMITS: Final = MemoryLimits()


@final
class MemoryMeter:
    """The estimate and the limit. All parts of one state machine share one instance."""

    __slots__ = ("limits", "threshold_bytes", "used_bytes")

    def __init__(self) -> None:
        self.used_bytes = 0
        self.limits = NO_LIMITS
        self.threshold_bytes = _UNLIMITED
        """The enforced limit, in a form that the hot path can compare with `used_bytes` directly."""

    @property
    def is_full(self) -> bool:
        """Whether the data has reached the limit."""
        return self.used_bytes >= self.threshold_bytes

    @property
    def limit_bytes(self) -> int:
        """The enforced limit; 0 if there is none."""
        return 0 if self.threshold_bytes == _UNLIMITED else self.threshold_bytes

    def restore(self, restored: MemoryLimits) -> None:
        """Take over the limits from a snapshot."""
        self.limits = restored
        enforced = restored.enforced
        self.threshold_bytes = _UNLIMITED if enforced is None else enforced.limit_bytes

    def set_limits(self, voters: tuple[NodeMemoryLimit, ...]) -> None:
        """Replace the limits of all voters."""
        before, before_bytes = self.limits, self.threshold_bytes
        counted = [voter.node for voter in before.voters if voter.node not in before.exempt]
        exceeded = [v.node for v in voters if v.is_default and v.limit_bytes <= self.used_bytes]
        exempt = tuple([node for node in exceeded if node not in counted])
        self.restore(MemoryLimits(voters, exempt, before.ceiling_bytes))
        if self.threshold_bytes != before_bytes:
            self.limits = MemoryLimits(voters, exempt, self._fresh_ceiling_bytes())

    def settle_ceiling(self) -> int:
        """Return the ceiling, after lowering it if data above the limit has been freed."""
        current, ceiling_bytes = self.limits, self._fresh_ceiling_bytes()
        if ceiling_bytes < current.ceiling_bytes:
            self.limits = MemoryLimits(current.voters, current.exempt, ceiling_bytes)
        return self.limits.ceiling_bytes

    def _fresh_ceiling_bytes(self) -> int:
        """Return the limit plus the reserve. Data that already exceeds a new limit gets a reserve too."""
        limit_bytes = self.limit_bytes
        if not limit_bytes:
            return 0
        reserve_bytes = max(
            limit_bytes // limits.MEMORY_RESERVE_DIVISOR, limits.MEMORY_RESERVE_BYTES_MIN
        )
        return max(limit_bytes, self.used_bytes) + reserve_bytes
