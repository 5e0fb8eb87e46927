"""The storage of the reply cache: packed replies in numbered rows, and their indexes by user.

Pure. A full cache is far larger than the CPU's caches, so each object or dict entry for a reply costs
both memory and stalls. A reply is therefore one bytes object, its `CachedReply` in msgpack, and the indexes
are arrays (see `containers.rows`). `hash` only places rows in an index, and no result depends on it.

A *user* of the cache is an owner or a connection.
"""

from array import array
from collections.abc import Callable, Iterator
from typing import Any, Final, final

import msgspec

from resplock import limits
from resplock.state.components.records import CachedReply
from resplock.state.containers.rows import HashIndex, Links, Row, RowQueue

_encode_into: Final = msgspec.msgpack.Encoder().encode_into
unpack_reply: Final = msgspec.msgpack.Decoder(CachedReply).decode

_NEW_ROWS: Final = array("I", [0] * 64)
"""The arrays grow by this much. Growing all nine by single rows took 20% of the time to cache a reply."""
_UNQUEUED_REPLIES_MAX = 4
"""The most replies that a user has without a queue of its own, which takes as much memory as a reply."""


@final
class ReplyRows:
    """The packed replies, and their order of age. The row of a removed reply is reused."""

    __slots__ = ("_buffer", "_free", "_links", "_packed", "by_age", "sizes")

    def __init__(self) -> None:
        self._packed = [b""]
        self.sizes: array[Any] = array("I", [0])
        """The `memory.reply_bytes` of each row, so that an eviction need not unpack its reply."""
        self._free: list[Row] = []
        self._links: list[Links] = []
        self.by_age = RowQueue(self.new_links())
        self._buffer = bytearray()

    def new_links(self) -> Links:
        """Return a `Links` that always has room for all rows. Call this before the first `add`."""
        self._links.append(Links())
        return self._links[-1]

    @property
    def used_count(self) -> int:
        """The number of rows that have ever been used, including row 0."""
        return len(self._packed)

    def get(self, row: Row) -> CachedReply:
        return unpack_reply(self._packed[row])

    def add(self, cached: CachedReply) -> Row:
        """Store a reply as the newest, and return its row."""
        if self._free:
            row: Row = self._free.pop()
        else:
            row = len(self._packed)
            self._packed.append(b"")
            if len(self._packed) > len(self.sizes):
                self.sizes.extend(_NEW_ROWS)
                for links in self._links:
                    links.add_rows(_NEW_ROWS)
        self.put(row, cached)
        self.by_age.append(row)
        return row

    def put(self, row: Row, cached: CachedReply) -> None:
        """Overwrite the reply in a row."""
        _encode_into(cached, self._buffer)  # `encode` would allocate up to 50% more than it fills
        self._packed[row] = b"" + self._buffer  # a faster `bytes(buffer)`

    def remove(self, row: Row) -> None:
        self._packed[row] = b""
        self.by_age.remove(row)
        self._free.append(row)

    def freeze(self) -> Iterator[bytes]:
        """Return the packed replies as they are now, oldest first."""
        return map(self._packed.copy().__getitem__, self.by_age.frozen_rows())


@final
class UserQueue(RowQueue):
    """The rows of one user."""

    __slots__ = ("light_count_max", "user")

    def __init__(self, links: Links, user: Any) -> None:
        super().__init__(links)
        self.user = user
        self.light_count_max = limits.REQUESTS_PER_LIGHT_USER if user else -1
        """The count above which the user is heavy; -1 for connection 0, which stands for all unknown ones."""


@final
class RowsByUser:
    """The rows of each owner, or of each connection, oldest first.

    Most owners have one reply, so a user gets a queue only once it has several. The queue then lasts until it
    is empty.
    """

    __slots__ = ("_heavy", "_links", "_queue_of", "_rows", "_user_of", "queues", "unqueued")

    def __init__(self, rows: ReplyRows, user_of: Callable[[CachedReply], Any]) -> None:
        self._rows, self._links, self._user_of = rows, rows.new_links(), user_of
        self.queues: dict[Any, UserQueue] = {}
        self._queue_of: list[UserQueue | None] = [None]
        """The queue that each row is in, if any."""
        self.unqueued = HashIndex(self._links)
        """The rows of the users without a queue, by `hash(user)`."""
        self._heavy: list[UserQueue] = []
        """The queues with more than limits.REQUESTS_PER_LIGHT_USER rows: at most 390."""

    def rows(self, user: Any) -> list[Row]:
        """Return a user's rows, oldest first."""
        if (queue := self.queues.get(user)) is not None:
            return list(queue.rows())
        candidates = self.unqueued.find(hash(user))
        return [row for row in candidates if self._user_of(self._rows.get(row)) == user]

    def has(self, user: Any) -> bool:
        """Return whether a user has any rows. Unlike `count`, this usually unpacks at most one reply."""
        if user in self.queues:
            return True
        candidates = self.unqueued.find(hash(user))
        return any(self._user_of(self._rows.get(row)) == user for row in candidates)

    def count(self, user: Any) -> int:
        queue = self.queues.get(user)
        return len(self.rows(user)) if queue is None else queue.count

    def oldest(self, user: Any) -> Row:
        """Return the row of a user's oldest reply."""
        queue = self.queues.get(user)
        return self.rows(user)[0] if queue is None else queue.first

    def heaviest(self) -> UserQueue | None:
        """Return the longest queue of a heavy user, if any. The lowest user wins a tie on every replica."""
        found: UserQueue | None = None
        for queue in self._heavy:
            if (
                found is None
                or queue.count > found.count
                or (queue.count == found.count and queue.user < found.user)
            ):
                found = queue
        return found

    def add(self, user: Any, row: Row) -> int:
        """Add a user's newest row. Return how many rows have joined its queue: none, this one, or all."""
        if len(self._queue_of) < self._rows.used_count:
            self._queue_of.append(None)
        if (queue := self.queues.get(user)) is not None:
            self._enqueue(queue, row)
            return 1
        if not self.unqueued.add(hash(user), row):
            return 0
        rows = self.unqueued.find(hash(user))
        # A heavy user needs a queue, also in a test with small limits.
        count_max = min(_UNQUEUED_REPLIES_MAX, limits.REQUESTS_PER_LIGHT_USER)
        if len(rows) <= count_max or len(rows := self.rows(user)) <= count_max:
            return 0
        queue = self.queues[user] = UserQueue(self._links, user)
        for each in rows:
            self.unqueued.remove(each)
            self._enqueue(queue, each)
        return len(rows)

    def _enqueue(self, queue: UserQueue, row: Row) -> None:
        self._queue_of[row] = queue
        if queue.count == queue.light_count_max:
            self._heavy.append(queue)
        queue.append(row)

    def remove(self, row: Row) -> bool:
        """Remove a row, and return whether it was in a queue."""
        queue = self._queue_of[row]
        if queue is None:
            self.unqueued.remove(row)
            return False
        self._queue_of[row] = None
        queue.remove(row)
        if queue.count == queue.light_count_max:
            self._heavy.remove(queue)
        if not queue.count:
            del self.queues[queue.user]
        return True
