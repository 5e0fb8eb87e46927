"""The estimate of the memory that the data uses, and the thresholds that follow from the memory limit.

Pure and deterministic. `oom` enforces the limit.

Resident memory cannot serve as the measure: it differs between replicas, and CPython seldom returns freed
memory. Each record is instead charged a fixed overhead plus the length of its strings. The overheads were
measured with `python -m bench.memory`. State with a small bound of its own, such as users, scripts and
watched keys, is not counted.

Cached replies have a budget of their own: clients cannot delete them, and would otherwise get -OOM without
holding any lock. Only what exceeds the budget, or one reply's share of it, counts as data.

Invariant: `MemoryMeter.used_bytes` is a function of the replicated records alone, so it is equal on all
replicas, in both builds, and after a snapshot restore (verified by `LockTable.check`). From feature level
RELEASE_0_5 on, `apply` depends on it, so changing an overhead needs a new level.
"""

from typing import TYPE_CHECKING, Final, final

from resplock import limits
from resplock.operations import (
    Answer,
    Deadlock,
    Granted,
    Held,
    Metadata,
    NodeMemoryLimit,
    NotHeld,
    NotOwner,
    Rejected,
    Stale,
    TimedOut,
)
from resplock.state.components.memory_limits import NO_LIMITS, MemoryLimits
from resplock.types import LockName

if TYPE_CHECKING:
    from resplock.state.components.records import CachedReply, Hold, QueueEntry

KEY_OVERHEAD: Final = 240
"""A key's record, its entry in its hash slot, and its timer."""
HOLD_OVERHEAD: Final = 320
"""A hold or a cooldown hold, and its entry in the owner index."""
TERMS_OVERHEAD: Final = 300
"""The options of a hold (`HoldTerms`), and its entry in the ONCLOSE index."""
TIE_OVERHEAD: Final = 300
"""A further connection that an ONCLOSE hold or waiter is tied to, and its index entries."""
REACQUISITION_OVERHEAD: Final = 130
METADATA_PAIR_OVERHEAD: Final = 160
COLLECTION_OVERHEAD: Final = 450
"""An empty hash, set, sorted set or list, in addition to its key."""
ELEMENT_OVERHEAD: Final = 200
"""A field of a hash or a member of a set, in addition to `Collection.size_bytes`. Likewise the next two."""
SCORED_ELEMENT_OVERHEAD: Final = 260
LIST_ITEM_OVERHEAD: Final = 40
WAITER_OVERHEAD: Final = 700
"""A waiter, a blocked pop or a pending delivery. It covers the cached reply that a waiter may leave."""
QUEUE_OVERHEAD: Final = 670
"""Charged for each key that a waiter names. It covers the key's queue, and the hold that replaces it."""
CACHED_REPLY_OVERHEAD: Final = 146
"""A packed reply, and its entries in the indexes."""
ADVICE_OVERHEAD: Final = 12
"""What a packed rejection needs in addition, without the holder's name."""
UNPACKED_REPLY_OVERHEAD: Final = 700
"""A cached reply below feature level RELEASE_0_8."""
STRING_OVERHEAD: Final = 48
"""A further string in a record, such as the second key of a LOCK.MACQUIRE."""

OUT_OF_MEMORY: Final = Rejected("command not allowed when used memory > 'maxmemory'.", "OOM")
"""Redis's error."""

_UNLIMITED: Final = 1 << 60
"""More than any estimate, and small enough for an unboxed integer in the compiled build."""
_TRACKED_KEY_BYTES_DIVISOR: Final = 16
_TRACKED_KEY_BYTES_MIN: Final = 5 << 18
"""1.25 MiB: one connection can still watch the most keys that it may, each of the greatest length."""


def _metadata_bytes(metadata: Metadata) -> int:
    total = 0
    for field, value in metadata:
        total += METADATA_PAIR_OVERHEAD + len(field) + len(value)
    return total


def plain_lock_bytes(name: LockName, owner: bytes, metadata: Metadata) -> int:
    """Return the estimated size of a plain lock: its key and its hold."""
    return KEY_OVERHEAD + len(name) + HOLD_OVERHEAD + len(owner) + _metadata_bytes(metadata)


def hold_bytes(hold: Hold) -> int:
    """Return the estimated size of a hold."""
    size = HOLD_OVERHEAD + len(hold.owner) + _metadata_bytes(hold.metadata)
    terms = hold.terms
    if terms is None:
        return size
    size += REACQUISITION_OVERHEAD * len(terms.reacquisitions)
    further_ties = len(terms.copy_clients) + len(terms.former_clients)
    return size + TERMS_OVERHEAD + TIE_OVERHEAD * further_ties


def wait_bytes(names: tuple[LockName, ...]) -> int:
    """Return the estimated size of a wait for these keys, without any owner and metadata."""
    size = WAITER_OVERHEAD
    for name in names:
        size += QUEUE_OVERHEAD + len(name)
    return size


def waiter_bytes(waiter: QueueEntry) -> int:
    """Return the estimated size of a waiter.

    It is at least the size of the holds and the cached reply that the waiter may become, so that ending a
    wait never grows the data. The exception is a timeout that names a holder of over 1 kB.
    """
    names, owner_bytes = waiter.names, len(waiter.owner)
    size = wait_bytes(names) + (owner_bytes + _metadata_bytes(waiter.metadata)) * len(names)
    size += TIE_OVERHEAD * len(waiter.copy_clients) * len(names)
    return size + 2 * (owner_bytes + len(waiter.request)) if waiter.request else size


def reply_bytes(owner: bytes, request: bytes, names: tuple[LockName, ...], outcome: Answer) -> int:
    """Return the estimated size of a cached reply."""
    size = CACHED_REPLY_OVERHEAD + len(owner) + len(request)
    for name in names:
        size += len(name)
    return size if type(outcome) is Granted else size + _outcome_bytes(outcome)


def _outcome_bytes(outcome: Answer) -> int:
    """Return what an answer needs beyond the size of a grant."""
    if isinstance(outcome, (Held, TimedOut)):
        return ADVICE_OVERHEAD + len(outcome.owner or b"")
    if isinstance(outcome, NotOwner):
        return len(outcome.name) + len(outcome.holder)
    if isinstance(outcome, (NotHeld, Stale)):
        return len(outcome.name)
    if isinstance(outcome, Deadlock):
        return sum([len(name) + len(owner) for name, owner in outcome.cycle])
    return len(outcome.text) if isinstance(outcome, Rejected) else 0


def unpacked_reply_bytes(cached: CachedReply) -> int:
    """Return what a cached reply adds to the data under `LegacyRules.replies_count_as_data`."""
    size = UNPACKED_REPLY_OVERHEAD + 2 * (len(cached.owner) + len(cached.request))
    size += len(cached.name)
    for name in cached.other_names:
        size += STRING_OVERHEAD + len(name)
    return size


@final
class MemoryMeter:
    """The estimate and the limit. All parts of one state machine share one instance.

    The thresholds are derived from `limits`, so that the hot path can compare `used_bytes` with them
    directly. Without a limit, no estimate reaches them.
    """

    __slots__ = (
        "_budgeted_size_max",
        "_has_reply_budget",
        "_oversized_reply_bytes",
        "_pressure_bytes",
        "_reply_budget_bytes",
        "_reserve_bytes",
        "bounds_tracked_keys",
        "budgeted_reply_bytes",
        "consumer_write_bytes",
        "guard_bytes",
        "large_write_bytes",
        "large_write_guard_bytes",
        "limits",
        "overshoot_bytes",
        "threshold_bytes",
        "used_bytes",
    )

    def __init__(self) -> None:
        self.used_bytes = 0
        self.budgeted_reply_bytes = 0
        """The estimated size of the cached replies, each up to limits.BUDGETED_REPLY_BYTES_MAX."""
        self._budgeted_size_max = limits.BUDGETED_REPLY_BYTES_MAX
        self._reply_budget_bytes = _UNLIMITED
        """How much of `budgeted_reply_bytes` is left out of `used_bytes`."""
        self._has_reply_budget = False
        self._oversized_reply_bytes = 0
        """The rest of the replies' size, which `enforce_reply_budget` will add to `used_bytes`."""
        self.limits = NO_LIMITS
        self.threshold_bytes = _UNLIMITED
        """The enforced limit."""
        self.overshoot_bytes = _UNLIMITED
        """The most that a command may grow the data to if it starts below the limit: half of the reserve."""
        self.guard_bytes = _UNLIMITED
        """The size from which a single command could exceed `overshoot_bytes`; at most the limit."""
        self.large_write_bytes = _UNLIMITED
        """The most that a large write may grow the data to; see `large_writes`."""
        self.consumer_write_bytes = _UNLIMITED
        """The same for the write of a queue's consumer."""
        self.large_write_guard_bytes = _UNLIMITED
        """The size from which a single command could exceed `large_write_bytes`."""
        self.bounds_tracked_keys = False
        """Whether `tracked_key_bytes_max` applies, which depends on the feature level."""
        self._pressure_bytes = _UNLIMITED
        """The size from which cached replies expire early: limits.MEMORY_PRESSURE_PERCENT of the limit."""
        self._reserve_bytes = 0
        """How far the ceiling is above the limit; 0 if there is no limit."""

    @property
    def is_full(self) -> bool:
        """Whether the data has reached the limit."""
        return self.used_bytes >= self.threshold_bytes

    @property
    def limit_bytes(self) -> int:
        """The enforced limit; 0 if there is none."""
        return 0 if self.threshold_bytes == _UNLIMITED else self.threshold_bytes

    @property
    def tracked_key_bytes_max(self) -> int:
        """The limit on the total length of the watched keys, and likewise of the keys with a mean hold time.

        Neither counts as data, because the oldest can be evicted. But both are in every snapshot, so their
        limit must shrink with the memory limit, which follows the size of the disk.
        """
        if not self.bounds_tracked_keys:
            return _UNLIMITED
        return max(self.threshold_bytes // _TRACKED_KEY_BYTES_DIVISOR, _TRACKED_KEY_BYTES_MIN)

    @property
    def reply_lead_ms(self) -> int:
        """How long before their deadlines cached replies expire now, to make room for data."""
        if self.used_bytes < self._pressure_bytes:
            return 0
        return max(limits.REPLY_CACHE_TTL_MS - limits.REPLY_CACHE_TTL_MS_MIN, 0)

    def growth_by_replies(self, sizes: list[int]) -> int:
        """Return how much cached replies of these sizes would add to `used_bytes`."""
        budgeted_bytes = sum([min(size, self._budgeted_size_max) for size in sizes])
        return sum(sizes) - budgeted_bytes + self._growth_beyond_budget(budgeted_bytes)

    def _growth_beyond_budget(self, size: int) -> int:
        """Return how the excess over the reply budget changes by `size` bytes, which may be negative."""
        excess_bytes = self.budgeted_reply_bytes - self._reply_budget_bytes
        return max(excess_bytes + size, 0) - max(excess_bytes, 0)

    def count_reply(self, size: int, sign: int) -> None:
        """Add a cached reply if `sign` is 1, or subtract it if `sign` is -1."""
        budgeted_bytes = min(size, self._budgeted_size_max)
        self.used_bytes += self._growth_beyond_budget(sign * budgeted_bytes)
        self.budgeted_reply_bytes += sign * budgeted_bytes
        if self._has_reply_budget:
            self.used_bytes += sign * (size - budgeted_bytes)
        else:
            self._oversized_reply_bytes += sign * (size - budgeted_bytes)

    def enforce_reply_budget(self) -> None:
        """Count the replies beyond the budget as data from now on. Older levels count them all instead."""
        self.used_bytes += self._oversized_reply_bytes
        self._has_reply_budget, self._oversized_reply_bytes = True, 0
        self._update_reply_budget()

    def _update_reply_budget(self) -> None:
        """Recompute the budget. It shrinks with the limit, because a small node has no memory to spare."""
        if self._has_reply_budget:
            budget_bytes = self.threshold_bytes // 100 * limits.REPLY_BUDGET_PERCENT
            self.used_bytes += self._growth_beyond_budget(self._reply_budget_bytes - budget_bytes)
            self._reply_budget_bytes = budget_bytes

    def recount_replies(self, sizes: list[int]) -> int:
        """Return how much a cache with replies of these sizes counts as data. For tests only."""
        budgeted_bytes = sum([min(size, self._budgeted_size_max) for size in sizes])
        return sum(sizes) - min(budgeted_bytes, self._reply_budget_bytes)

    def restore(self, restored: MemoryLimits) -> None:
        """Take over the limits from a snapshot."""
        self.limits = restored
        enforced = restored.enforced
        self.threshold_bytes = _UNLIMITED if enforced is None else enforced.limit_bytes
        self._update_reply_budget()
        if enforced is None:
            self.overshoot_bytes = self.guard_bytes = self._pressure_bytes = _UNLIMITED
            self.large_write_bytes = self.large_write_guard_bytes = _UNLIMITED
            self.consumer_write_bytes = _UNLIMITED
            self._reserve_bytes = 0
            return
        limit_bytes = enforced.limit_bytes
        self._reserve_bytes = max(
            limit_bytes // limits.MEMORY_RESERVE_DIVISOR, limits.MEMORY_RESERVE_BYTES_MIN
        )
        self.overshoot_bytes = limit_bytes + self._reserve_bytes // 2
        self.guard_bytes = min(self.overshoot_bytes - limits.COMMAND_GROWTH_BYTES_MAX, limit_bytes)
        self.large_write_bytes = limit_bytes // 100 * limits.LARGE_WRITES_PERCENT
        self.consumer_write_bytes = limit_bytes // 100 * limits.CONSUMER_WRITES_PERCENT
        self.large_write_guard_bytes = self.large_write_bytes - limits.COMMAND_GROWTH_BYTES_MAX
        self._pressure_bytes = limit_bytes // 100 * limits.MEMORY_PRESSURE_PERCENT

    def set_limits(self, voters: tuple[NodeMemoryLimit, ...]) -> None:
        """Replace the limits of all voters."""
        before, before_bytes = self.limits, self.threshold_bytes
        # A default limit that the data already exceeds is exempt, unless it was in force before. Otherwise,
        # an upgrade that introduces the default would stop a working cluster.
        counted = [voter.node for voter in before.voters if voter.node not in before.exempt]
        exceeded = [v.node for v in voters if v.is_default and v.limit_bytes <= self.used_bytes]
        exempt = tuple([node for node in exceeded if node not in counted])
        self.restore(MemoryLimits(voters, exempt, before.ceiling_bytes))
        # Only a new limit resets the ceiling. Otherwise, each call at the limit would add another reserve.
        if self.threshold_bytes != before_bytes:
            self.limits = MemoryLimits(voters, exempt, self._fresh_ceiling_bytes())

    def has_overshot(self, before_bytes: int, buffered_bytes: int) -> bool:
        """Return whether a command that started below the limit, at `before_bytes`, has added too much.

        buffered_bytes: what the command will still add when its savepoint is released.
        """
        is_over = self.used_bytes + buffered_bytes > self.overshoot_bytes
        return is_over and before_bytes < self.threshold_bytes

    def settle_ceiling(self) -> int:
        """Return the ceiling, after lowering it if data above the limit has been freed."""
        current, ceiling_bytes = self.limits, self._fresh_ceiling_bytes()
        if ceiling_bytes < current.ceiling_bytes:
            self.limits = MemoryLimits(current.voters, current.exempt, ceiling_bytes)
        return self.limits.ceiling_bytes

    def has_room_to_continue(self, size: int) -> bool:
        """Return whether a command that continues earlier work may add `size` bytes.

        It may exceed the limit, but not use the release reserve.
        """
        if not self.is_full:
            return True
        return self.used_bytes + size <= self.settle_ceiling() - self.release_reserve_bytes

    @property
    def release_reserve_bytes(self) -> int:
        """The part of the reserve, just below the ceiling, that is only for commands that free a lock."""
        return self._reserve_bytes - self._reserve_bytes // 2

    def _fresh_ceiling_bytes(self) -> int:
        """Return the limit plus the reserve. Data that already exceeds a new limit gets a reserve too."""
        limit_bytes = self.limit_bytes
        return max(limit_bytes, self.used_bytes) + self._reserve_bytes if limit_bytes else 0
