"""Handlers of WAIT and WAITAOF, which count the other nodes that have the committed log.

Both return the same count, because nodes sync entries to disk before acknowledging them.
"""

import asyncio
from collections.abc import Callable
from typing import Any

from resplock.resp.local_call import LocalCall
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import REPLIES_LATER
from resplock.server.clocks import now_ms
from resplock.server.handlers.context import Handler, ServerContext
from resplock.types import Index

_POLL_INTERVAL_MS_MIN, _POLL_INTERVAL_MS_MAX = 1, 64


def wait(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle WAIT: reply once enough nodes have all entries that this node has applied, or on timeout.

    As in Redis, a timeout of 0 waits forever. A follower replies immediately, because it does not track
    replication progress.
    """
    return _wait_for_replicas(context, connection, call, lambda count: count)


def waitaof(context: ServerContext, connection: Connection, call: LocalCall) -> Any:
    """Handle WAITAOF: reply with 1, because acknowledged writes are durable, followed by WAIT's count."""
    return _wait_for_replicas(context, connection, call, lambda count: [1, count])


def _wait_for_replicas(
    context: ServerContext, connection: Connection, call: LocalCall, reply: Callable[[int], object]
) -> Any:
    """Count the replicas, and wait for more if needed. `reply` converts the count to the reply value."""
    core = context.engine.node.core
    index = core.applied_index
    required, timeout_ms = call.values["numreplicas"], call.values["timeout"]
    count = _count_replicas(context, index)
    if count >= required or not core.is_leader:
        return reply(count)
    context.engine.node.pacing.replicate_eagerly()
    context.engine.schedule()
    deadline_ms = now_ms() + timeout_ms if timeout_ms else None
    send = connection.reply_later()

    def on_done(count: int) -> None:
        send(reply(count))

    context.run_in_background(
        _poll_replicas(context, connection, on_done, index, required, deadline_ms)
    )
    return REPLIES_LATER


async def _poll_replicas(
    context: ServerContext,
    connection: Connection,
    on_done: Callable[[int], None],
    index: Index,
    required: int,
    deadline_ms: int | None,
) -> None:
    """Poll the count with exponential backoff, while the client is connected and this node is the leader."""
    core, delay_ms = context.engine.node.core, _POLL_INTERVAL_MS_MIN
    while (
        count := _count_replicas(context, index)
    ) < required and connection.endpoint.file_descriptor >= 0:
        if not core.is_leader:
            break
        remaining_ms = delay_ms if deadline_ms is None else deadline_ms - now_ms()
        if remaining_ms <= 0:
            break
        await asyncio.sleep(min(delay_ms, remaining_ms) / 1000)
        delay_ms = min(2 * delay_ms, _POLL_INTERVAL_MS_MAX)
    on_done(count)


def _count_replicas(context: ServerContext, index: Index) -> int:
    """Return how many other nodes have the log up to `index`.

    The leader knows the exact number. A follower only knows that a quorum has every committed entry.
    """
    core = context.engine.node.core
    if core.is_leader:
        return sum(peer.match_index >= index for peer in core.status().peers)
    # A quorum, minus this node.
    return len(core.configuration.voters) // 2


HANDLERS: dict[str, Handler] = {"WAIT": wait, "WAITAOF": waitaof}
