"""Fan-out (scatter-gather) for commands that cover the clients of all nodes: PUBSUB and some of CLIENT.

I/O layer. The receiving node sends the command to all other nodes, merges their responses with its own, and
replies. Nodes that are down or do not respond within limits.SURVEY_MS_MAX are omitted, since their clients
cannot do anything either. Inside a transaction, a command covers only the local node's clients.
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
from resplock.node.messages import AskClients, ClientsAnswer, SurveyMessage
from resplock.resp.binder import Call
from resplock.resp.commands import find
from resplock.resp.values import ErrorValue
from resplock.server.answers.context import ServerContext
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY, REPLIES_LATER
from resplock.types import NodeId

logger = structlog.get_logger()

Look: TypeAlias = Callable[[ServerContext, Call], Any]
"""Runs a command on this node's clients on behalf of another node. The result must be msgpack-encodable."""


class Survey(NamedTuple):
    """The scatter (`look`) and gather (`conclude`) steps of a cluster-wide command."""

    look: Look
    conclude: Callable[..., Any]
    """A local command handler whose optional last argument is a sequence of the other nodes' `look`
    results."""


class _Open:
    """A fan-out that is waiting for responses."""

    __slots__ = ("answers", "conclude", "missing", "timer")

    def __init__(self, missing: set[NodeId], conclude: Callable[[list[Any]], None]) -> None:
        self.missing = missing
        self.conclude = conclude
        self.answers: list[Any] = []
        self.timer: asyncio.TimerHandle | None = None


class Surveys:
    """Fans this node's commands out to the other nodes, and responds to their requests."""

    def __init__(self, context: ServerContext, known: dict[str, Survey]) -> None:
        self._context = context
        self._known = known
        self._open: dict[int, _Open] = {}
        self._serial = 0

    def ask(self, connection: Connection, call: Call) -> Any:
        """Run a command on all nodes. Return the reply value, NO_REPLY or REPLIES_LATER."""
        context, conclude = self._context, self._known[call.command.name].conclude
        asked = self._send(call.argv)
        if not asked:
            return conclude(context, connection, call, ())

        def finish(answers: list[Any]) -> None:
            connection.finish(
                partial(_reply, connection, lambda: conclude(context, connection, call, answers))
            )

        connection.await_delivery()
        self._open[self._serial] = survey = _Open(asked, finish)
        survey.timer = asyncio.get_running_loop().call_later(
            limits.SURVEY_MS_MAX / 1000, self._end, self._serial
        )
        return REPLIES_LATER

    def receive(self, peer_id: NodeId, message: SurveyMessage) -> None:
        """Handle a fan-out request or response from a peer."""
        if isinstance(message, AskClients):
            answer = msgspec.Raw(msgspec.msgpack.encode(self._look(message.argv)))
            self._context.engine.peers.send_node(peer_id, ClientsAnswer(message.serial, answer))
            self._context.engine.peers.flush()
            return
        survey = self._open.get(message.serial)
        if survey is not None and peer_id in survey.missing:
            survey.missing.remove(peer_id)
            survey.answers.append(msgspec.msgpack.decode(message.answer))
            if not survey.missing:
                self._end(message.serial)

    def _send(self, argv: list[bytes]) -> set[NodeId]:
        """Send the command to the other nodes, and return the IDs of the nodes that it was sent to."""
        self._serial += 1
        context, asked = self._context, set()
        configuration = context.engine.node.core.configuration
        for member in configuration.voters + configuration.learners:
            link = context.link(member.id)
            if link is not None and context.engine.peers.send_node(
                member.id, AskClients(self._serial, argv)
            ):
                asked.add(member.id)
        if asked:
            context.engine.peers.flush()
        return asked

    def _look(self, argv: list[bytes]) -> Any:
        """Return this node's response to a request, or None if this node cannot parse the command."""
        try:
            call = find(argv).bind(argv, 0)
        except CommandError:
            return None  # the sender may run a newer release
        assert isinstance(call, Call)
        return self._known[call.command.name].look(self._context, call)

    def _end(self, serial: int) -> None:
        """Complete a fan-out with the responses that have arrived."""
        survey = self._open.pop(serial)
        assert survey.timer is not None
        survey.timer.cancel()
        if survey.missing:
            logger.info(
                "nodes did not respond to a cluster-wide CLIENT or PUBSUB command",
                nodes=sorted(survey.missing),
            )
        survey.conclude([answer for answer in survey.answers if answer is not None])


def _reply(connection: Connection, conclude: Callable[[], Any]) -> None:
    """Send a fan-out's reply, unless the handler has already sent it or will send it later."""
    try:
        value = conclude()
    except CommandError as error:
        value = ErrorValue(error.code, error.text)
    if value is not NO_REPLY and value is not REPLIES_LATER:
        connection.output.reply(value)
