"""Hashes the local state machine for the consistency check; see `comparison`.

Pure. While `is_working` is true, the runtime calls `work` repeatedly for short time slices.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import final

from resplock.node.fitness import Fitness
from resplock.node.messages import Digested, TakeDigest
from resplock.node.moments import Moments
from resplock.raft.core import RaftCore
from resplock.state import digests
from resplock.state.digests import DIGEST_BYTES, TableDigest
from resplock.state.table import LockTable

_PURPOSE = "digest"


@final
class Digester:
    """Serves the leader's digest requests, one at a time. A new request replaces the previous one.

    Every request gets a reply, even if only an empty one, because the leader waits for it.
    """

    __slots__ = ("_core", "_digest", "_fitness", "_index", "_moments", "_reply", "_wanted", "table")

    def __init__(
        self, core: RaftCore, table: LockTable, moments: Moments, fitness: Fitness
    ) -> None:
        self._core = core
        self.table = table
        """The node's current state machine."""
        self._moments = moments
        self._fitness = fitness
        self._wanted: TakeDigest | None = None
        self._reply: Callable[[Digested], None] | None = None
        self._digest: TableDigest | None = None
        self._index = 0

    @property
    def is_working(self) -> bool:
        """Whether `work` has anything to do."""
        return self._digest is not None

    def ask(self, wanted: TakeDigest, reply: Callable[[Digested], None]) -> None:
        """Accept a request, and eventually pass the response to `reply`.

        A request from an earlier term gets an empty reply. It may come from a deposed leader that was paused,
        and must not replace the current leader's request.
        """
        if wanted.term < self._core.term:
            reply(Digested(wanted.term, wanted.serial))
            return
        self.give_up()
        self._wanted, self._reply = wanted, reply
        if self.table.clock_ms >= wanted.moment_ms or self._core.is_suspended:
            self._begin(0)
        else:
            self._moments.wait(_PURPOSE, wanted.moment_ms, self._begin)

    def _begin(self, index: int) -> None:
        """Freeze the state at `index` and start hashing it. An `index` of 0 means the entry was missed."""
        assert self._wanted is not None, "no digest was requested"
        if index:
            self._index, self._digest = index, TableDigest(self.table, self._wanted.buckets)
        else:
            self.give_up()

    def give_up(self) -> None:
        """Abandon the current request, and send an empty reply."""
        wanted, reply = self._wanted, self._reply
        self._forget()
        if wanted is not None and reply is not None:
            reply(Digested(wanted.term, wanted.serial))

    def _forget(self) -> None:
        if self._digest is not None:
            self._digest.close()
        self._moments.cancel(_PURPOSE)
        self._wanted, self._reply, self._digest = None, None, None

    def work(self, is_late: Callable[[], bool]) -> None:
        """Hash until `is_late` returns True or the digest is complete. Send a complete digest."""
        digest, wanted, reply = self._digest, self._wanted, self._reply
        if digest is None or wanted is None or reply is None:
            return
        while digest.step():
            if is_late():
                return
        self._forget()
        reply(
            Digested(
                wanted.term,
                wanted.serial,
                digests.VERSION,
                self._index,
                b"".join([each.to_bytes(DIGEST_BYTES, "big") for each in digest.buckets]),
                tuple(digest.others.items()),
                tuple([(bucket, tuple(keys.items())) for bucket, keys in digest.keys.items()]),
                self._fitness.was_replaced_lately,
                self._fitness.is_copy,
            )
        )
