"""Broken servers that the drill must detect, and followers that lag."""

import asyncio
import os
import sys

from resplock import levels, limits
from resplock.node.forwarder import Forwarder
from resplock.node.node import Node
from resplock.node.requests.query_window import QueryWindow
from resplock.server.engine import Engine
from resplock.server.peers.stream import Stream
from resplock.state.store import Store
from tests.framework.mutation import Registry
from tests.unit.state.harness import new_table

MUTANTS = Registry()
mutant = MUTANTS.add

_LEAKED: list[bytes] = []
_STALL_S = 5
"""Half of the time for which a follower waits for the leader's reply."""


@mutant
def exit_on_pipeline() -> None:
    submit = Engine.submit
    Engine.submit = lambda *call: os._exit(1) if len(call[2]) > 8 else submit(*call)


@mutant
def short_queue() -> None:
    limits.PROPOSALS_QUEUED_MAX = 8


@mutant
def early_expiry() -> None:
    deadline_after = Store.deadline_after
    Store.deadline_after = lambda store, ttl_ms: deadline_after(store, ttl_ms // 100)


@mutant
def divergence() -> None:
    if "--node-id=n3" in sys.argv:
        deadline_after = Store.deadline_after
        Store.deadline_after = lambda store, ttl_ms: deadline_after(store, ttl_ms + 600_000)


@mutant
def memory_leak() -> None:
    if "--node-id=n3" in sys.argv:
        _LEAKED.append(b"x" * (380 << 20))


@mutant
def slow_followers() -> None:
    """Like followers with slow disks, lack the values, and stop reading after the first large replies.

    The followers keep forwarding queries meanwhile, so even a slow leader builds up a backlog.
    """
    add, empty = QueryWindow.add, new_table(levels.NEWEST)
    QueryWindow.add = lambda window, serial, queries, _: add(window, serial, queries, empty)
    data_received, on_results = Stream.data_received, Forwarder.on_results
    latest, has_stalled = None, False

    def remember_stream(stream: Stream, data: bytes) -> None:
        nonlocal latest
        latest = stream
        data_received(stream, data)

    def stall_once(forwarder: Forwarder, serial: int, results: list[object]) -> None:
        nonlocal has_stalled
        if len(results) > 1 and serial in forwarder.queries.messages and not has_stalled:
            has_stalled = True
            latest.pause()
            asyncio.get_running_loop().call_later(_STALL_S, latest.resume)
        on_results(forwarder, serial, results)

    Stream.data_received, Forwarder.on_results = remember_stream, stall_once


@mutant
def congestion_is_ignored() -> None:
    Node.link_congested = lambda *_: None
