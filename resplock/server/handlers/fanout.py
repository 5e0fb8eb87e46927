"""Fan-out (scatter-gather) for commands that cover the clients of all nodes: PUBSUB and some of CLIENT.

I/O layer. The receiving node sends the command to all other nodes, merges their responses with its own, and
replies. Inside a transaction, a command covers only the local node's clients.

Invariant: PUBSUB fails rather than omit a member, unless the leader reports that member as *gone*.
portalocker's lock is a subscription, so a count that is too low grants it twice. Only the leader can tell,
because a member that this node cannot reach may still serve its clients.
"""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import batched
from typing import Any, Final, NamedTuple

import msgspec
import structlog
from msgspec.structs import replace

from resplock import limits
from resplock.errors import CommandError
from resplock.node.messages import FanoutMessage, FanoutReply, FanoutRequest
from resplock.resp.commands import find
from resplock.resp.local_call import LocalCall
from resplock.resp.values import ErrorValue
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY, REPLIES_LATER
from resplock.server.clocks import now_ms
from resplock.server.handlers.context import ServerContext
from resplock.types import NodeId

logger = structlog.get_logger()

type LocalStep = Callable[[ServerContext, LocalCall], Any]
"""Runs a command on this node's clients on behalf of another node. The result must be msgpack-encodable."""
type _Responses = dict[NodeId, FanoutReply]
_AS_USER: Final = b"AS-USER"
"""Precedes a user's name and a command in a request for `FanoutCommand.run_as`."""
_PROBE: Final = b"FANOUT.PROBE"
"""Not a command, so a node of any release responds to it immediately, with None."""
_PAUSE: Final = b"FANOUT.PAUSE"
"""Precedes channels to pause; see `PausedChannels`. An older release treats it like a probe."""


class FanoutCommand(NamedTuple):
    """The scatter (`run_local`) and gather (`merge`) steps of a cluster-wide command."""

    run_local: LocalStep
    merge: Callable[..., Any]
    """A local command handler whose optional last argument is a sequence of the other nodes' `run_local`
    results."""
    run_as: Callable[[ServerContext, LocalCall, bytes], Any] | None = None
    """Replaces `run_local` if the command can affect keys, and the caller's user may not write all keys."""
    needs_all: bool = True
    """False for a command that covers whichever nodes it reaches, because operators need it in an outage."""


class _Probe(NamedTuple):
    """A probe that a peer has not responded to."""

    link_since_ms: int
    """Identifies the link. A probe on an earlier link may have been lost."""
    deadline_ms: int


class _PendingFanout(NamedTuple):
    """A fan-out that is waiting for responses."""

    missing: set[NodeId]
    responses: _Responses
    on_complete: Callable[[_Responses], None]
    timer: asyncio.TimerHandle


class Fanout:
    """Fans this node's commands out to the other nodes, and responds to their requests."""

    def __init__(self, context: ServerContext, commands: dict[str, FanoutCommand]) -> None:
        self.responders: dict[bytes, Callable[[list[bytes]], Awaitable[Any]]] = {}
        """Computes the response to a request from `gather`, by the request's first word."""
        self._context = context
        self._commands = commands
        self._pending: dict[int, _PendingFanout] = {}
        self._serial = 0
        """The number of the latest request. Responses repeat it, and `_pending` is keyed by it."""
        self._probes: dict[NodeId, _Probe] = {}
        """The first probe to each peer since its last response."""
        context.clients.paused_channels.announce = self._announce_pause

    def run(self, connection: Connection, call: LocalCall) -> Any:
        """Run a command on all nodes. Return the reply value, NO_REPLY or REPLIES_LATER."""
        command, argv, access = (
            self._commands[call.command.name],
            call.argv,
            connection.login.access,
        )
        if command.run_as is not None and not access.permissions.may_write_all():
            argv = [_AS_USER, access.user.name, *argv]
        recipients = self._send(argv)
        if not recipients:
            return self._merge(connection, call, {})
        submission = connection.start_submission()

        def finish(responses: _Responses) -> None:
            merge = partial(self._merge, connection, call, responses)
            connection.finish(submission, partial(_reply, connection, merge))

        self._await_responses(recipients, finish, limits.FANOUT_TIMEOUT_MS)
        return REPLIES_LATER

    def _merge(self, connection: Connection, call: LocalCall, responses: _Responses) -> Any:
        command, core = self._commands[call.command.name], self._context.engine.node.core
        members = {member.id for member in core.configuration.voters + core.configuration.learners}
        gone = self._gone_members() + tuple(id for each in responses.values() for id in each.gone)
        if missing := ", ".join(sorted(members.difference([core.id], responses, gone))):
            if command.needs_all:
                raise CommandError(f"no response from {missing}; try again later", "CLUSTERDOWN")
            logger.info("nodes did not respond", command=call.command.name, nodes=missing)
        if command.needs_all and core.id not in members:
            raise CommandError("this node is not a member of a cluster", "CLUSTERDOWN")
        decoded = [msgspec.msgpack.decode(each.payload) for each in responses.values()]
        # None: the node could not parse the command, or has nothing to report.
        others = [each for each in decoded if each is not None]
        return command.merge(self._context, connection, call, others)

    def _gone_members(self) -> tuple[NodeId, ...]:
        """On the leader, return the members that have closed their subscribers by now, unless they hang."""
        node = self._context.engine.node
        # A node that is cut off needs two election timeouts to notice, and a second to sweep its clients.
        gone_ms = 2 * node.settings.election_timeout_ms + node.settings.outage_ms + 1_000
        gone_ticks = gone_ms // node.settings.tick_ms
        return tuple(peer.id for peer in node.core.status().peers if peer.last_active > gone_ticks)

    async def gather(self, argv: list[bytes], timeout_ms: int) -> dict[NodeId, msgspec.Raw]:
        """Send a request to the other nodes' `responders`, and return the responses that arrive in time.

        A responder may need all of `timeout_ms`, so a probe tells a busy node from a hung or partitioned one.
        Once a node's probe is overdue, no request waits for that node until it responds again.
        """
        self._send([_PROBE])
        recipients = self._send(argv)
        if not recipients:
            return {}
        loop = asyncio.get_running_loop()
        done: asyncio.Future[_Responses] = loop.create_future()
        self._await_responses(recipients, done.set_result, timeout_ms)
        for peer_id in recipients:
            probe = self._note_probe(peer_id)
            delay_s = (probe.deadline_ms - now_ms()) / 1000
            loop.call_later(delay_s, self._skip_if_silent, self._serial, peer_id, probe)
        # If the caller is canceled, `done` must still accept the result.
        return {id: each.payload for id, each in (await asyncio.shield(done)).items()}

    def _note_probe(self, peer_id: NodeId) -> _Probe:
        """Record the probe that was just sent, and return the oldest unanswered one on the peer's link."""
        link, probe = self._context.link(peer_id), self._probes.get(peer_id)
        assert link is not None, "a request was sent without a link"
        if probe is None or probe.link_since_ms != link.since_ms:
            probe = _Probe(link.since_ms, now_ms() + limits.FANOUT_PROBE_MS)
            self._probes[peer_id] = probe
        return probe

    def _skip_if_silent(self, serial: int, peer_id: NodeId, probe: _Probe) -> None:
        pending = self._pending.get(serial)
        if pending is not None and self._probes.get(peer_id) is probe:
            pending.missing.discard(peer_id)
            if not pending.missing:
                self._complete(serial)

    def _await_responses(
        self, recipients: set[NodeId], finish: Callable[[_Responses], None], timeout_ms: int
    ) -> None:
        """Call `finish` with the responses to the request that was just sent."""
        loop = asyncio.get_running_loop()
        timer = loop.call_later(timeout_ms / 1000, self._complete, self._serial)
        self._pending[self._serial] = _PendingFanout(set(recipients), {}, finish, timer)

    def _announce_pause(self, channels: list[bytes]) -> None:
        for part in batched(channels, limits.ARGUMENTS_MAX - 1, strict=False):
            self._send([_PAUSE, *part])

    def receive(self, peer_id: NodeId, message: FanoutMessage) -> None:
        """Handle a fan-out request or response from a peer."""
        if isinstance(message, FanoutRequest):
            if message.argv[0] == _PAUSE:
                self._context.clients.paused_channels.pause_locally(message.argv[1:])
            elif message.argv[0] in self.responders:
                self._context.run_in_background(self._respond_later(peer_id, message))
            else:
                self._respond(peer_id, message, self._run_local(message.argv))
            return
        self._probes.pop(peer_id, None)
        pending = self._pending.get(message.serial)
        if pending is not None and peer_id in pending.missing:
            pending.missing.remove(peer_id)
            # The payload is a view of the receive buffer, which the copy does not keep alive.
            pending.responses[peer_id] = replace(message, payload=message.payload.copy())
            if not pending.missing:
                self._complete(message.serial)

    async def _respond_later(self, peer_id: NodeId, request: FanoutRequest) -> None:
        self._respond(peer_id, request, await self.responders[request.argv[0]](request.argv))

    def _respond(self, peer_id: NodeId, request: FanoutRequest, response: Any) -> None:
        payload = msgspec.Raw(msgspec.msgpack.encode(response))
        reply = FanoutReply(request.serial, payload, self._gone_members())
        self._context.engine.peers.send_node(peer_id, reply, may_drop=True)
        self._context.engine.peers.flush()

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
        user = None
        if argv[0] == _AS_USER and len(argv) > 2:
            user, argv = argv[1], argv[2:]
        try:
            call = find(argv).bind(argv, 0)
        except CommandError:
            return None  # the sender may run a newer release
        if not isinstance(call, LocalCall):
            return None  # likewise: the command is not local in this release
        command = self._commands[call.command.name]
        if user is not None and command.run_as is not None:
            return command.run_as(self._context, call, user)
        return command.run_local(self._context, call)

    def _complete(self, serial: int) -> None:
        """Complete a fan-out with the responses that have arrived."""
        pending = self._pending.pop(serial)
        pending.timer.cancel()
        pending.on_complete(pending.responses)


def _reply(connection: Connection, merge: Callable[[], Any]) -> None:
    """Send a fan-out's reply, unless the handler has already sent it or will send it later."""
    try:
        value = merge()
    except CommandError as error:
        value = ErrorValue(error.code, error.text)
    if value is not NO_REPLY and value is not REPLIES_LATER:
        connection.output.reply(value)
