"""The storage of the reply cache: packed replies in numbered rows, and their indexes by user.

Pure. A full cache is far larger than the CPU's caches, so each object or dict entry for a reply costs
both memory and stalls. A reply is therefore one bytes object, its `CachedReply` in msgpack, and the indexes
are arrays (see `containers.rows`). `hash` only places rows in an index, and no result depends on it.

A *user* of the cache is an owner or a connection.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterator
from typing import Any, Final, final

import msgspec

from resplock import limits
from resplock.state.components.records import CachedReply
from resplock.state.containers.rows import HashIndex, Links, RowQueue

_encode_into: Final = msgspec.msgpack.Encoder().encode_into
unpack_reply: Final = msgspec.msgpack.Decoder(CachedReply).decode

_UNQUEUED_REPLIES_MAX = 4
"""The most replies that a user has without a queue of its own, which takes as much memory as a reply."""


@final
class ReplyRows:
    """The packed replies, and their order of age. The row of a removed reply is reused."""

    __slots__ = (
        "_age_links",
        "_buffer",
        "_free",
        "_packed",
        "by_age",
        "connection_links",
        "owner_links",
    )

    def __init__(self) -> None:
        self._packed = [b""]
        self._free = RowQueue(links := Links())
        self._age_links, self.owner_links, self.connection_links = links, Links(), Links()
        self.by_age = RowQueue(links)
        self._buffer = bytearray()

    def get(self, row: int) -> CachedReply:
        return unpack_reply(self._packed[row])

    def add(self, cached: CachedReply) -> int:
        """Store a reply as the newest, and return its row."""
        if row := self._free.first:
            self._free.remove(row)
        else:
            row = len(self._packed)
            self._packed.append(b"")
            for links in (self._age_links, self.owner_links, self.connection_links):
                links.add_row()
        self.put(row, cached)
        self.by_age.append(row)
        return row

    def put(self, row: int, cached: CachedReply) -> None:
        """Overwrite the reply in a row."""
        _encode_into(cached, self._buffer)  # `encode` would allocate up to 50% more than it fills
        self._packed[row] = bytes(self._buffer)

    def remove(self, row: int) -> None:
        self._packed[row] = b""
        self.by_age.remove(row)
        self._free.append(row)

    def freeze(self) -> Iterator[bytes]:
        """Return the packed replies as they are now, oldest first."""
        return map(self._packed.copy().__getitem__, self.by_age.frozen_rows())


@final
class RowsByUser:
    """The rows of each owner, or of each connection, oldest first.

    Most owners have one reply, so a user gets a queue only once it has several. The queue then lasts until it
    is empty.
    """

    __slots__ = ("_heavy", "_links", "_rows", "_user_of", "heaviest_count", "queues", "unqueued")

    def __init__(
        self, rows: ReplyRows, links: Links, user_of: Callable[[CachedReply], Any]
    ) -> None:
        self._rows, self._links, self._user_of = rows, links, user_of
        self.queues: dict[Any, RowQueue] = {}
        self.unqueued = HashIndex()
        """The rows of the users without a queue, by `hash(user)`."""
        self._heavy: dict[int, list[Any]] = {}
        """The users with more than limits.REQUESTS_PER_LIGHT_USER replies, by their number of replies.

        Each list is sorted, which breaks a tie equally on all replicas. Under load, hundreds of users tie.
        """
        self.heaviest_count = 0
        """The highest key of `_heavy`; 0 if it is empty."""

    def rows(self, user: Any) -> list[int]:
        """Return a user's rows, oldest first."""
        if (queue := self.queues.get(user)) is not None:
            return list(queue.rows())
        found = self.unqueued.find(hash(user))
        return found and [row for row in found if self._user_of(self._rows.get(row)) == user]

    def count(self, user: Any) -> int:
        queue = self.queues.get(user)
        return len(self.rows(user)) if queue is None else queue.count

    def oldest(self, user: Any) -> int:
        """Return the row of a user's oldest reply."""
        queue = self.queues.get(user)
        return self.rows(user)[0] if queue is None else queue.first

    def oldest_of_heaviest(self) -> int:
        """Return the row of the heaviest user's oldest reply."""
        return self.oldest(self._heavy[self.heaviest_count][0])

    def add(self, user: Any, row: int) -> int:
        """Add a user's newest row. Return how many rows have joined its queue: none, this one, or all."""
        queue, earlier = self.queues.get(user), []
        if queue is None:
            earlier = self.rows(user)
            if len(earlier) < min(_UNQUEUED_REPLIES_MAX, limits.REQUESTS_PER_LIGHT_USER):
                self.unqueued.add(hash(user), row)
                return 0
            queue = self.queues[user] = RowQueue(self._links)
            for each in earlier:
                self.unqueued.remove(hash(user), each)
                queue.append(each)
        queue.append(row)
        if queue.count > limits.REQUESTS_PER_LIGHT_USER:
            self._recount(user, queue.count - 1, queue.count)
        return len(earlier) + 1

    def remove(self, user: Any, row: int) -> bool:
        """Remove one of a user's rows, and return whether it was in a queue."""
        queue = self.queues.get(user)
        if queue is None:
            self.unqueued.remove(hash(user), row)
            return False
        queue.remove(row)
        if queue.count >= limits.REQUESTS_PER_LIGHT_USER:
            self._recount(user, queue.count + 1, queue.count)
        if not queue.count:
            del self.queues[user]
        return True

    def _recount(self, user: Any, before: int, after: int) -> None:
        """Move a user within `_heavy`, after its number of replies has changed by one."""
        heavy, light_count = self._heavy, limits.REQUESTS_PER_LIGHT_USER
        if before > light_count:
            users = heavy[before]
            if len(users) == 1:
                del heavy[before]
            else:
                del users[bisect_left(users, user)]
        if after > light_count:
            if (tied := heavy.get(after)) is None:
                heavy[after] = [user]
            else:
                insort(tied, user)
        if after > self.heaviest_count or self.heaviest_count not in heavy:
            self.heaviest_count = after if after > light_count else 0
