"""Real servers with a bug, which the campaign must detect. `make safety ARGS="--mutant NAME"` runs one."""

import time

from resplock.raft import replication
from resplock.server import clocks
from resplock.server.disk.rocks import Rocks
from resplock.server.disk.vote_and_mark import MarkFile
from resplock.server.peers.links import Link, Session
from resplock.state.components.reply_cache import ReplyCache
from resplock.state.store import Store
from tests.framework.mutation import Registry

MUTANTS = Registry()
mutant = MUTANTS.add


def _replace(target: object, name: str, value: object) -> None:
    assert hasattr(target, name), f"{target} has no {name}"
    setattr(target, name, value)


@mutant
def stale_reads() -> None:
    """A leader serves reads without confirming its leadership."""
    _replace(replication, "confirm_reads", lambda node: node.reads.confirm(node.reads.round))


@mutant
def skipped_log_sync() -> None:
    """The log is written to the page cache, but not synced. A node can detect the loss after a restart."""

    def put(rocks: Rocks, key: bytes, value: bytes) -> None:
        rocks.database.put(key, value)
        rocks.database.flush_wal(False)

    def write(rocks: Rocks, batch: object) -> None:
        rocks.database.write(batch)
        rocks.database.flush_wal(False)

    _replace(Rocks, "put", put)
    _replace(Rocks, "write", write)


@mutant
def skipped_log_and_mark_sync() -> None:
    """Neither the log nor the mark of its end is synced, so a node cannot detect the loss."""
    skipped_log_sync()
    _replace(MarkFile, "sync", lambda _: None)


@mutant
def early_expiry() -> None:
    """A lock expires after 75% of its TTL."""
    deadline_after = Store.deadline_after
    _replace(Store, "deadline_after", lambda store, ttl_ms: deadline_after(store, ttl_ms * 3 // 4))


@mutant
def expiry_by_wall_clock() -> None:
    """TTLs run on a clock that follows the forward jumps of the wall clock."""
    offset_ns, jumped_ns = time.time_ns() - time.monotonic_ns(), 0

    def clock_gettime_ns(clock: int) -> int:
        nonlocal offset_ns, jumped_ns
        previous_ns, offset_ns = offset_ns, time.time_ns() - time.monotonic_ns()
        if offset_ns - previous_ns > 10**9:
            jumped_ns += offset_ns - previous_ns
        return time.clock_gettime_ns(clock) + jumped_ns

    _replace(clocks, "clock_gettime_ns", clock_gettime_ns)


@mutant
def retry_executed_twice() -> None:
    """The reply to a REQUEST is not cached."""
    _replace(ReplyCache, "add", lambda *_, **__: None)


@mutant
def late_peer_frames() -> None:
    """A node reads each session until its connections close, even if the peer has moved on to another."""
    end = Session.end

    def end_and_keep_reading(session: Session, reason: str) -> None:
        if reason == "the peer reconnected":
            session.streams = {}
        end(session, reason)

    _replace(Session, "end", end_and_keep_reading)
    _replace(Link, "start_receiving", lambda link, session: True)
