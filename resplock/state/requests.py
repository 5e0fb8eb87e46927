"""The reply cache that makes acquires with a REQUEST ID idempotent (Raft thesis, section 6.3).

Pure and deterministic. A reply is cached for limits.REQUEST_REMEMBERED_MS on the replicated clock, as long as
it is among its owner's latest limits.REQUESTS_PER_OWNER and the latest limits.REQUESTS_MAX overall. Releasing
the hold does not evict the reply: a duplicate of the command may still be in flight through another node, and
would acquire a lock that no client is waiting for.

Invariant: an ID has exactly one reply until that reply is evicted.

All replies have the same lifetime, so they expire in FIFO order and need no timers. One command can end
several waits, and `Remembered.nth` orders their replies. The FIFO queue is an OrderedDict, because reading
the first item of a plain dict gets slower with each deletion at its front. The queue and the owner index are
derived, and rebuilt on restore.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Sequence

from resplock import limits
from resplock.operations import Answer
from resplock.state.groups import Groups
from resplock.state.records import Remembered
from resplock.state.slotmap import SlotMap
from resplock.types import LockName


class Requests:
    """The cached reply for each (owner, REQUEST ID) pair."""

    __slots__ = ("_by_owner", "_index", "_nth", "answers", "queue")

    def __init__(self) -> None:
        self.answers: SlotMap[Remembered] = SlotMap()
        self._by_owner: Groups[bytes, bytes] = Groups()  # REQUEST IDs
        self.queue: OrderedDict[LockName, Remembered] = OrderedDict()  # oldest first
        self._index, self._nth = 0, 0  # position of the newest reply

    def __len__(self) -> int:
        return len(self.queue)

    def get(self, owner: bytes, request: bytes) -> Remembered | None:
        """Return the cached reply for a REQUEST ID, or None."""
        return self.answers.get(key_of_request(owner, request))

    def remember(
        self,
        owner: bytes,
        request: bytes,
        names: Sequence[LockName],
        outcome: Answer,
        *,
        index: int,
        stamp_ms: int,
    ) -> None:
        """Cache a reply, and evict the oldest one if the per-owner or overall limit is exceeded."""
        deadline_ms = stamp_ms + limits.REQUEST_REMEMBERED_MS
        nth = self._nth + 1 if index == self._index else 0
        answer = Remembered(
            owner, request, index, deadline_ms, names[0], outcome, tuple(names[1:]), nth
        )
        self.restore(answer)
        if self._by_owner.count(owner) > limits.REQUESTS_PER_OWNER:
            self._forget(owner, self._by_owner.oldest_of(owner))
        if len(self.queue) > limits.REQUESTS_MAX:
            self._forget_oldest()

    def restore(self, answer: Remembered) -> None:
        """Insert a reply without eviction. Replies must be inserted in their original order."""
        key = key_of_request(answer.owner, answer.request)
        slot = self.answers.writable(key)
        assert key not in slot, "REQUEST ID already has a cached reply"
        slot[key] = answer
        self._by_owner.add(answer.owner, answer.request)
        self.queue[key] = answer
        self._index, self._nth = answer.index, answer.nth

    def end_due(self, stamp_ms: int, ends_max: int) -> int:
        """Evict up to `ends_max` expired replies, and return the number evicted."""
        ended = 0
        while ended < ends_max and 0 < self.next_deadline_ms <= stamp_ms:
            self._forget_oldest()
            ended += 1
        return ended

    @property
    def next_deadline_ms(self) -> int:
        """The expiry time of the oldest reply; 0 if the cache is empty."""
        if self.queue:
            for oldest in self.queue.values():
                return oldest.deadline_ms
        return 0

    def _forget_oldest(self) -> None:
        oldest = next(iter(self.queue.values()))
        self._forget(oldest.owner, oldest.request)

    def _forget(self, owner: bytes, request: bytes) -> None:
        key = key_of_request(owner, request)
        del self.answers.writable(key)[key]
        del self.queue[key]
        self._by_owner.remove(owner, request)


def key_of_request(owner: bytes, request: bytes) -> LockName:
    """Encode an owner and a REQUEST ID as one key. Different pairs never collide."""
    return LockName(b"%d:%b%b" % (len(owner), owner, request))
