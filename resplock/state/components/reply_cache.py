"""The reply cache that makes acquires with a REQUEST ID idempotent (Raft thesis, section 6.3).

Pure and deterministic. A reply is cached for limits.REPLY_CACHE_TTL_MS on the replicated clock. Releasing the
hold does not evict the reply: a duplicate of the command may still be in flight through another node, and
would acquire a lock that no client is waiting for. Near the memory limit, replies expire after
limits.REPLY_CACHE_TTL_MS_MIN instead, and an owner keeps only limits.REQUESTS_PER_OWNER, so that they cannot
keep a cluster with little data full.

Beyond limits.REQUESTS_MAX replies, the cache's heaviest user loses its oldest reply. Neither an owner nor a
connection identifies a client (the SDKs use a new owner for each acquire, and a retry uses a new connection),
so both count as users. If no user has more than limits.REQUESTS_PER_LIGHT_USER replies, the oldest reply is
evicted: otherwise, the stale replies of many short connections would displace a busy client's latest ones.

Invariant: an ID has exactly one reply until that reply is evicted, or replaced by a cancellation.

All replies have the same lifetime, so they expire in FIFO order and need no timers. One command can end
several waits, and `CachedReply.sequence` orders their replies. The FIFO queue is an OrderedDict, because
reading the first item of a plain dict gets slower with each deletion at its front. The indexes are derived,
and rebuilt on restore.

A full cache is far larger than the CPU's caches, so each large dict with random keys adds memory stalls to
every acquire. An owner with a single reply, as with the official clients, uses only one such dict: the index
by owner. The queue is keyed by *serials*, which number this replica's replies and so have adjacent hashes.
"""

from __future__ import annotations

from binascii import crc32
from bisect import bisect_left, insort
from collections import OrderedDict
from collections.abc import Sequence
from itertools import islice
from typing import Any, Final, TypeAlias

from resplock import limits
from resplock.operations import Answer
from resplock.operations.senders import address_of
from resplock.state.components.memory import MemoryMeter, reply_bytes
from resplock.state.components.records import CachedReply
from resplock.state.containers.multimap import MultiMap
from resplock.state.containers.slotmap import FrozenView, SlotMap
from resplock.state.legacy_rules import LegacyRules
from resplock.types import LockName

_FRONT_LENGTH: Final = 128
_READ_LENGTH: Final = 64
_NO_KEY: Final = LockName(b"")
_Serial: TypeAlias = Any
"""An integer. If it were typed as one, the compiled build would allocate a copy for each dict."""


class _RepliesByUser:
    """The serials of the cached replies of each owner, or of each connection, oldest first."""

    __slots__ = ("_fronts", "_heavy", "heaviest_count", "members")

    def __init__(self) -> None:
        self.members: MultiMap[Any, _Serial] = MultiMap()
        self._heavy: dict[int, list[Any]] = {}
        """The users with more than limits.REQUESTS_PER_LIGHT_USER replies, by their number of replies.

        Each list is sorted, which breaks a tie equally on all replicas. Under load, hundreds of users tie.
        """
        self.heaviest_count = 0
        """The highest key of `_heavy`; 0 if it is empty."""
        self._fronts: dict[Any, dict[_Serial, None]] = {}
        """Copies of the first few members of users that have lost replies. They amortize the search for a
        dict's first item, which passes over all deleted items.
        """

    def add(self, user: Any, serial: _Serial) -> None:
        self.members.add(user, serial)
        count = self.members.count(user)
        if count > limits.REQUESTS_PER_LIGHT_USER:
            self._recount(user, count - 1, count)

    def remove(self, user: Any, serial: _Serial) -> None:
        count = self.members.count(user)
        self.members.remove(user, serial)
        if count > limits.REQUESTS_PER_LIGHT_USER:
            self._recount(user, count, count - 1)
        if (front := self._fronts.get(user)) is not None:
            front.pop(serial, None)
            if not front:
                del self._fronts[user]

    def _recount(self, user: Any, before: int, after: int) -> None:
        """Move a user within `_heavy`, after its number of replies has changed by one."""
        heavy = self._heavy
        if before > limits.REQUESTS_PER_LIGHT_USER:
            users = heavy[before]
            del users[bisect_left(users, user)]
            if not users:
                del heavy[before]
        if after > limits.REQUESTS_PER_LIGHT_USER:
            insort(heavy.setdefault(after, []), user)
        if after > self.heaviest_count or self.heaviest_count not in heavy:
            self.heaviest_count = after if after in heavy else 0

    def oldest(self, user: Any) -> _Serial:
        """Return the serial of a user's oldest reply."""
        front = self._fronts.get(user)
        if front is None:
            first = islice(self.members.unordered_members(user), _FRONT_LENGTH)
            front = self._fronts[user] = dict.fromkeys(first)
        return next(iter(front))

    def oldest_of_heaviest(self) -> _Serial:
        """Return the serial of the heaviest user's oldest reply."""
        return self.oldest(self._heavy[self.heaviest_count][0])


class FrozenReplies:
    """A point-in-time view of the cache, oldest first, with the interface of a `FrozenView`."""

    def __init__(self, queue: OrderedDict[_Serial, CachedReply]) -> None:
        # An OrderedDict's iterator looks up each key. Without `move_to_end`, its dict has the same order.
        self._unread: list[CachedReply] = list(reversed(dict.values(queue)))

    def next_slot(self) -> list[tuple[LockName, CachedReply]] | None:
        """Return the next few replies; None after the last. Their keys are unused, and so empty."""
        unread = self._unread
        return [(_NO_KEY, unread.pop()) for _ in range(min(len(unread), _READ_LENGTH))] or None

    def close(self) -> None:
        """Discard the unread replies."""
        self._unread.clear()


class ReplyCache:
    """The cached reply for each (owner, REQUEST ID) pair."""

    __slots__ = (
        "_by_connection",
        "_by_owner",
        "_by_request",
        "_by_slot",
        "_evicts_heaviest",
        "_index",
        "_limits_owners",
        "_memory",
        "_sequence",
        "_serial",
        "queue",
    )

    def __init__(self, memory: MemoryMeter) -> None:
        self._memory = memory
        self._by_slot: SlotMap[CachedReply] | None = SlotMap()
        """The replies in the order of older releases' snapshots and digests; see `set_rules`."""
        self._by_request: dict[LockName, _Serial] = {}
        """The serials by `request_key`, except for a reply that is its owner's `MultiMap.sole_member`."""
        self._serial = 0
        self._by_owner, self._by_connection = _RepliesByUser(), _RepliesByUser()
        # The eviction rules: whether a full cache evicts from its heaviest user, and whether the per-owner
        # limit applies.
        self._evicts_heaviest, self._limits_owners = False, True
        self.queue: OrderedDict[_Serial, CachedReply] = OrderedDict()  # oldest first
        self._index, self._sequence = 0, 0  # position of the newest reply

    def __len__(self) -> int:
        return len(self.queue)

    def set_rules(self, legacy: LegacyRules) -> None:
        """Drop the index that only older feature levels need."""
        if not legacy.orders_replies_by_slot:
            self._by_slot = None

    def freeze(self) -> FrozenView[CachedReply] | FrozenReplies:
        """Return a point-in-time view of the replies, in the order of the current feature level."""
        return FrozenReplies(self.queue) if self._by_slot is None else self._by_slot.freeze()

    @property
    def is_frozen(self) -> bool:
        """Whether a view still refers to this cache."""
        return self._by_slot is not None and self._by_slot.is_frozen

    def start_entry(self, legacy: LegacyRules) -> None:
        """Select the eviction rules for a log entry."""
        self._evicts_heaviest = not legacy.evicts_oldest_reply
        # `reply_lead_ms` is positive near the memory limit.
        self._limits_owners = not self._evicts_heaviest or self._memory.reply_lead_ms > 0

    def has_owner(self, owner: bytes) -> bool:
        """Return whether any reply to this owner is cached."""
        return self._by_owner.members.count(owner) > 0

    def get(self, owner: bytes, request: bytes) -> CachedReply | None:
        """Return the cached reply for a REQUEST ID, or None."""
        serial = self._find(owner, request)
        return None if serial is None else self.queue[serial]

    def _find(self, owner: bytes, request: bytes) -> _Serial | None:
        members = self._by_owner.members
        if not members.count(owner):
            return None
        serial = members.sole_member(owner)
        if serial is None:
            return self._by_request.get(request_key(owner, request))
        return serial if self.queue[serial].request == request else None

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
        connection: int = 0,
    ) -> None:
        """Cache a reply, and evict another one if the per-owner or overall limit is exceeded."""
        deadline_ms = timestamp_ms + limits.REPLY_CACHE_TTL_MS
        sequence = self.next_sequence(index)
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
            connection,
        )
        self.restore(cached)
        if self._limits_owners and self._by_owner.members.count(owner) > limits.REQUESTS_PER_OWNER:
            self._evict(self._by_owner.oldest(owner))
        if len(self.queue) > limits.REQUESTS_MAX:
            self._make_room()

    def next_sequence(self, index: int) -> int:
        """Return the `CachedReply.sequence` of the next reply that the command at `index` caches."""
        return self._sequence + 1 if index == self._index else 0

    def _make_room(self) -> None:
        """Evict the heaviest user's oldest reply, or the oldest reply if there is no heavy user."""
        users = self._by_connection
        if self._by_owner.heaviest_count > users.heaviest_count:
            users = self._by_owner
        if self._evicts_heaviest and users.heaviest_count:
            self._evict(users.oldest_of_heaviest())
        else:
            self._evict_oldest()

    def update(self, cached: CachedReply) -> None:
        """Overwrite a cached reply with one that differs only in `outcome` or `is_revocable`."""
        serial = self._find(cached.owner, cached.request)
        assert serial is not None, "REQUEST ID has no cached reply"
        self._put(serial, cached)

    def _put(self, serial: _Serial, cached: CachedReply) -> None:
        self.queue[serial] = cached
        if self._by_slot is not None:
            key = request_key(cached.owner, cached.request)
            self._by_slot.writable(key)[key] = cached

    def of_owner(self, owner: bytes) -> list[CachedReply]:
        """Return an owner's cached replies, oldest first."""
        return [self.queue[serial] for serial in self._by_owner.members.unordered_members(owner)]

    def restore(self, cached: CachedReply) -> None:
        """Insert a reply without eviction. Replies must be inserted in their original order."""
        self._serial += 1
        serial: _Serial = self._serial
        owner, members = cached.owner, self._by_owner.members
        if members.count(owner):  # the owner alone no longer identifies a reply
            if (first := members.sole_member(owner)) is not None:
                self._by_request[request_key(owner, self.queue[first].request)] = first
            key = request_key(owner, cached.request)
            assert key not in self._by_request, "REQUEST ID already has a cached reply"
            self._by_request[key] = serial
        self._by_owner.add(owner, serial)
        if connection := cached.connection:
            self._by_connection.add(connection, serial)
        self._put(serial, cached)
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
        self._evict(next(iter(self.queue)))

    def _evict(self, serial: _Serial) -> None:
        cached = self.queue.pop(serial)
        owner = cached.owner
        if self._by_slot is not None:
            key = request_key(owner, cached.request)
            del self._by_slot.writable(key)[key]
        if self._by_owner.members.sole_member(owner) is None:
            del self._by_request[request_key(owner, cached.request)]
        self._memory.used_bytes -= reply_bytes(cached)
        self._by_owner.remove(owner, serial)
        if connection := cached.connection:
            self._by_connection.remove(connection, serial)


def connection_key(sender: bytes) -> int:
    """Return a short identifier of a sender's connection: the checksum of its address; 0 if it is unknown."""
    return crc32(address_of(sender))


def request_key(owner: bytes, request: bytes) -> LockName:
    """Encode an owner and a REQUEST ID as one key. Different pairs never collide."""
    return LockName(b"%d:%b%b" % (len(owner), owner, request))
