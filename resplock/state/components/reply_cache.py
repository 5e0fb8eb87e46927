"""The reply cache that makes acquires with a REQUEST ID idempotent (Raft thesis, section 6.3).

Pure and deterministic. A reply is cached for limits.REPLY_CACHE_TTL_MS on the replicated clock, as long as
it is among its owner's latest limits.REQUESTS_PER_OWNER and the latest limits.REQUESTS_MAX overall. Releasing
the hold does not evict the reply: a duplicate of the command may still be in flight through another node, and
would acquire a lock that no client is waiting for. Near the memory limit, replies expire after
limits.REPLY_CACHE_TTL_MS_MIN instead, so that they cannot keep a cluster with little data full.

Invariant: an ID has exactly one reply until that reply is evicted, or replaced by a cancellation.

All replies have the same lifetime, so they expire in FIFO order and need no timers. One command can end
several waits, and `CachedReply.sequence` orders their replies. The FIFO queue is an OrderedDict, because
reading the first item of a plain dict gets slower with each deletion at its front. The queue and the owner
index are derived, and rebuilt on restore.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence

from resplock import limits
from resplock.operations import Answer
from resplock.state.components.memory import MemoryMeter, reply_bytes
from resplock.state.components.records import CachedReply
from resplock.state.containers.multimap import MultiMap
from resplock.state.containers.slotmap import SlotMap
from resplock.types import LockName


class ReplyCache:
    """The cached reply for each (owner, REQUEST ID) pair."""

    __slots__ = ("_by_owner", "_index", "_memory", "_sequence", "queue", "replies")

    def __init__(self, memory: MemoryMeter) -> None:
        self._memory = memory
        self.replies: SlotMap[CachedReply] = SlotMap()
        self._by_owner: MultiMap[bytes, bytes] = MultiMap()  # REQUEST IDs
        self.queue: OrderedDict[LockName, CachedReply] = OrderedDict()  # oldest first
        self._index, self._sequence = 0, 0  # position of the newest reply

    def __len__(self) -> int:
        return len(self.queue)

    def get(self, owner: bytes, request: bytes) -> CachedReply | None:
        """Return the cached reply for a REQUEST ID, or None."""
        return self.replies.get(request_key(owner, request))

    def add(
        self,
        owner: bytes,
        request: bytes,
        names: Sequence[LockName],
        outcome: Answer,
        *,
        index: int,
        timestamp_ms: int,
        is_revocable: bool = False,
    ) -> None:
        """Cache a reply, and evict the oldest one if the per-owner or overall limit is exceeded."""
        deadline_ms = timestamp_ms + limits.REPLY_CACHE_TTL_MS
        sequence = self._sequence + 1 if index == self._index else 0
        cached = CachedReply(
            owner,
            request,
            index,
            deadline_ms,
            names[0],
            outcome,
            tuple(names[1:]),
            sequence,
            is_revocable,
        )
        self.restore(cached)
        if self._by_owner.count(owner) > limits.REQUESTS_PER_OWNER:
            self._evict(owner, self._by_owner.oldest_member(owner))
        if len(self.queue) > limits.REQUESTS_MAX:
            self._evict_oldest()

    def update(self, cached: CachedReply) -> None:
        """Overwrite a cached reply with one that differs only in `outcome` or `is_revocable`."""
        key = request_key(cached.owner, cached.request)
        assert key in self.queue, "REQUEST ID has no cached reply"
        self.replies.writable(key)[key] = self.queue[key] = cached

    def of_owner(self, owner: bytes) -> list[CachedReply]:
        """Return an owner's cached replies, oldest first."""
        requests = self._by_owner.unordered_members(owner)
        replies = [self.queue[request_key(owner, request)] for request in requests]
        return sorted(replies, key=lambda cached: (cached.index, cached.sequence))

    def restore(self, cached: CachedReply) -> None:
        """Insert a reply without eviction. Replies must be inserted in their original order."""
        key = request_key(cached.owner, cached.request)
        slot = self.replies.writable(key)
        assert key not in slot, "REQUEST ID already has a cached reply"
        slot[key] = cached
        self._by_owner.add(cached.owner, cached.request)
        self.queue[key] = cached
        self._memory.used_bytes += reply_bytes(cached)
        self._index, self._sequence = cached.index, cached.sequence

    def evict_expired(self, timestamp_ms: int, limit: int) -> int:
        """Evict up to `limit` expired replies, and return the number evicted."""
        evicted = 0
        while evicted < limit and 0 < self.next_deadline_ms <= timestamp_ms:
            self._evict_oldest()
            evicted += 1
        return evicted

    @property
    def next_deadline_ms(self) -> int:
        """The expiry time of the oldest reply; 0 if the cache is empty."""
        if self.queue:
            for oldest in self.queue.values():
                return oldest.deadline_ms
        return 0

    def _evict_oldest(self) -> None:
        oldest = next(iter(self.queue.values()))
        self._evict(oldest.owner, oldest.request)

    def _evict(self, owner: bytes, request: bytes) -> None:
        key = request_key(owner, request)
        del self.replies.writable(key)[key]
        self._memory.used_bytes -= reply_bytes(self.queue.pop(key))
        self._by_owner.remove(owner, request)


def request_key(owner: bytes, request: bytes) -> LockName:
    """Encode an owner and a REQUEST ID as one key. Different pairs never collide."""
    return LockName(b"%d:%b%b" % (len(owner), owner, request))
