"""Handlers of WAIT and WAITAOF, which count the other nodes that have the committed log.

Both return the same count, because nodes sync entries to disk before acknowledging them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from resplock.resp.binder import Call
from resplock.server.answers.context import Handler, ServerContext
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.clocks import now_ms
from resplock.types import Index

_LOOK_EVERY_MS_MIN, _LOOK_EVERY_MS_MAX = 1, 64


def wait(context: ServerContext, connection: Connection, call: Call) -> Any:
    """Handle WAIT: reply once enough nodes have all entries that this node has applied, or on timeout.

    As in Redis, a timeout of 0 waits forever. A follower replies immediately, because it does not track
    replication progress.
    """
    return _ask(context, connection, call, lambda count: count)


def wait_for_disks(context: ServerContext, connection: Connection, call: Call) -> Any:
    """Handle WAITAOF: reply with 1 for this node, whose log is on disk, followed by WAIT's count."""
    return _ask(context, connection, call, lambda count: [1, count])


def _ask(
    context: ServerContext, connection: Connection, call: Call, reply: Callable[[int], object]
) -> Any:
    """Count the replicas, and wait for more if needed. `reply` converts the count to the reply value."""
    core = context.engine.node.core
    index = core.applied_index
    wanted, timeout_ms = call.values["numreplicas"], call.values["timeout"]
    count = _count(context, index)
    if count >= wanted or not core.is_leader:
        return reply(count)
    until_ms = now_ms() + timeout_ms if timeout_ms else None
    send = connection.reply_later()

    def answer(count: int) -> None:
        send(reply(count))

    context.run_in_background(_wait(context, connection, answer, index, wanted, until_ms))
    return REPLIES_LATER


async def _wait(
    context: ServerContext,
    connection: Connection,
    answer: Callable[[int], None],
    index: Index,
    wanted: int,
    until_ms: int | None,
) -> None:
    """Poll the count with exponential backoff, while the client is connected and this node is the leader."""
    core, pause_ms = context.engine.node.core, _LOOK_EVERY_MS_MIN
    while (count := _count(context, index)) < wanted and connection.file_descriptor >= 0:
        if not core.is_leader:
            break
        left_ms = pause_ms if until_ms is None else until_ms - now_ms()
        if left_ms <= 0:
            break
        await asyncio.sleep(min(pause_ms, left_ms) / 1000)
        pause_ms = min(2 * pause_ms, _LOOK_EVERY_MS_MAX)
    answer(count)


def _count(context: ServerContext, index: Index) -> int:
    """Return how many other nodes have the log up to `index`.

    The leader knows the exact number. A follower only knows that a quorum has every committed entry.
    """
    core = context.engine.node.core
    if core.is_leader:
        return sum(peer.match_index >= index for peer in core.status().peers)
    return len(core.configuration.voters) // 2


HANDLERS: dict[str, Handler] = {"WAIT": wait, "WAITAOF": wait_for_disks}
