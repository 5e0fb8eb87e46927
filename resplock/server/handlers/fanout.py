"""Fan-out (scatter-gather) for commands that cover the clients of all nodes: PUBSUB and some of CLIENT.

I/O layer. The receiving node sends the command to all other nodes, merges their responses with its own, and
replies. Nodes that are down or do not respond within limits.FANOUT_TIMEOUT_MS are omitted, since their
clients cannot do anything either. Inside a transaction, a command covers only the local node's clients.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial
from typing import Any, NamedTuple, TypeAlias

import msgspec
import structlog

from resplock import limits
from resplock.errors import CommandError
from resplock.node.messages import FanoutMessage, FanoutReply, FanoutRequest
from resplock.resp.binder import LocalCall
from resplock.resp.commands import find
from resplock.resp.values import ErrorValue
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY, REPLIES_LATER
from resplock.server.handlers.context import ServerContext
from resplock.types import NodeId

logger = structlog.get_logger()

LocalStep: TypeAlias = Callable[[ServerContext, LocalCall], Any]
"""Runs a command on this node's clients on behalf of another node. The result must be msgpack-encodable."""


class FanoutCommand(NamedTuple):
    """The scatter (`run_local`) and gather (`merge`) steps of a cluster-wide command."""

    run_local: LocalStep
    merge: Callable[..., Any]
    """A local command handler whose optional last argument is a sequence of the other nodes' `run_local`
    results."""


class _PendingFanout:
    """A fan-out that is waiting for responses."""

    __slots__ = ("missing", "on_complete", "responses", "timer")

    def __init__(self, missing: set[NodeId], on_complete: Callable[[list[Any]], None]) -> None:
        self.missing = missing
        self.on_complete = on_complete
        self.responses: list[Any] = []
        self.timer: asyncio.TimerHandle | None = None


class Fanout:
    """Fans this node's commands out to the other nodes, and responds to their requests."""

    def __init__(self, context: ServerContext, commands: dict[str, FanoutCommand]) -> None:
        self._context = context
        self._commands = commands
        self._pending: dict[int, _PendingFanout] = {}
        self._serial = 0

    def run(self, connection: Connection, call: LocalCall) -> Any:
        """Run a command on all nodes. Return the reply value, NO_REPLY or REPLIES_LATER."""
        context, merge = self._context, self._commands[call.command.name].merge
        recipients = self._send(call.argv)
        if not recipients:
            return merge(context, connection, call, ())

        def finish(responses: list[Any]) -> None:
            connection.finish(
                partial(_reply, connection, lambda: merge(context, connection, call, responses))
            )

        connection.mark_outstanding()
        self._pending[self._serial] = pending = _PendingFanout(recipients, finish)
        pending.timer = asyncio.get_running_loop().call_later(
            limits.FANOUT_TIMEOUT_MS / 1000, self._complete, self._serial
        )
        return REPLIES_LATER

    def receive(self, peer_id: NodeId, message: FanoutMessage) -> None:
        """Handle a fan-out request or response from a peer."""
        if isinstance(message, FanoutRequest):
            response = msgspec.Raw(msgspec.msgpack.encode(self._run_local(message.argv)))
            self._context.engine.peers.send_node(peer_id, FanoutReply(message.serial, response))
            self._context.engine.peers.flush()
            return
        pending = self._pending.get(message.serial)
        if pending is not None and peer_id in pending.missing:
            pending.missing.remove(peer_id)
            pending.responses.append(msgspec.msgpack.decode(message.payload))
            if not pending.missing:
                self._complete(message.serial)

    def _send(self, argv: list[bytes]) -> set[NodeId]:
        """Send the command to the other nodes, and return the IDs of the nodes that it was sent to."""
        self._serial += 1
        context, recipients = self._context, set()
        configuration = context.engine.node.core.configuration
        for member in configuration.voters + configuration.learners:
            link = context.link(member.id)
            if link is not None and context.engine.peers.send_node(
                member.id, FanoutRequest(self._serial, argv)
            ):
                recipients.add(member.id)
        if recipients:
            context.engine.peers.flush()
        return recipients

    def _run_local(self, argv: list[bytes]) -> Any:
        """Return this node's response to a request, or None if this node cannot parse the command."""
        try:
            call = find(argv).bind(argv, 0)
        except CommandError:
            return None  # the sender may run a newer release
        assert isinstance(call, LocalCall)
        return self._commands[call.command.name].run_local(self._context, call)

    def _complete(self, serial: int) -> None:
        """Complete a fan-out with the responses that have arrived."""
        pending = self._pending.pop(serial)
        assert pending.timer is not None
        pending.timer.cancel()
        if pending.missing:
            logger.info(
                "nodes did not respond to a cluster-wide CLIENT or PUBSUB command",
                nodes=sorted(pending.missing),
            )
        pending.on_complete([response for response in pending.responses if response is not None])


def _reply(connection: Connection, merge: Callable[[], Any]) -> None:
    """Send a fan-out's reply, unless the handler has already sent it or will send it later."""
    try:
        value = merge()
    except CommandError as error:
        value = ErrorValue(error.code, error.text)
    if value is not NO_REPLY and value is not REPLIES_LATER:
        connection.output.reply(value)
