"""A client connection: reads commands from a socket, and writes their replies in order.

I/O layer: an asyncio.Protocol that connects the `parts`, each of which owns a share of the state.

    socket -> Input -> Scheduler -> Dispatcher -> engine -> ReplyOrder -> Output -> socket

Blocking: while a client waits for a lock or a list element, its later commands stay in its `Input`. The
socket is still read, to detect a disconnect and remove the waiter. If a blocked client half-closes the
connection, that counts as a disconnect. After HELLO 3 ASYNCWAIT, lock waits do not block; see `async_waits`.

Backpressure never closes a connection. A client's commands stop running while PIPELINE_DEPTH_MAX of them,
or about PIPELINE_BYTES_MAX, are outstanding, or while its `FlowControl` requires it. The socket is read at
most QUERY_BUFFER_BYTES_MAX ahead. Messages and popped values may wait in a `SendQueue`. `Clients` closes
connections that use far too much memory.

A protocol error closes the connection after an error reply. An oversized command only gets an error reply,
like an unknown command.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from socket import socket
from typing import Any, Final, cast, final, override

import structlog

from resplock.errors import ProtocolError
from resplock.limits import PUBSUB_BUFFER_BYTES_MAX, SHORT_MESSAGE_BYTES_MAX
from resplock.node.submissions import Submission
from resplock.operations import NoLeader, Operation, Result, pack_sender
from resplock.operations.pop_results import popped_bytes
from resplock.resp.commands import Route
from resplock.resp.values import ErrorValue
from resplock.server.clients.access_control.access import Access
from resplock.server.clients.parts.async_waits import AsyncWaits
from resplock.server.clients.parts.attachments import Attachment
from resplock.server.clients.parts.endpoint import Endpoint
from resplock.server.clients.parts.flow_control import FlowControl
from resplock.server.clients.parts.input import Input
from resplock.server.clients.parts.login import Login
from resplock.server.clients.parts.output import Output
from resplock.server.clients.parts.reply_order import ReplyOrder
from resplock.server.clients.parts.session import Session
from resplock.server.clients.registry_interface import Registry
from resplock.server.clients.send_queue import Chunk, SendQueue
from resplock.server.engine import Engine

logger = structlog.get_logger()

_SHORT_READ_BYTES: Final = 256
"""Reads up to this size are processed immediately, even if the turn budget is spent. A typical lock command
must fit, because checking the budget costs an extra iteration of the event loop.
"""

_SHORT_PIPELINE_DEPTH: Final = 2
"""The commands from short reads that a connection may have in flight outside of the `WriteWindow`. With
CLIENTS_MAX connections on each of three nodes, they still fit into the leader's PROPOSALS_QUEUED_MAX.
"""

_LARGE_READ_BYTES: Final = 32 * 1024
"""Larger reads count toward the client memory limit immediately; smaller ones at the `Clients` sweep."""

_LARGE_REPLY_BYTES: Final = 16 * 1024
"""Pops with larger replies count toward the turn's budget. An entry has room for 64 MiB of the others."""


_SHUTTING_DOWN = ErrorValue(
    "INDOUBT",
    "this node is shutting down: retry on another node with the same REQUEST to keep your queue position",
)
_SHUTTING_DOWN_POP = ErrorValue("UNBLOCKED", "this node is shutting down: retry on another node")


class CommandScheduler(ABC):
    """The `Scheduler`, which imports this module. The compiled build calls a base class directly."""

    @abstractmethod
    def run(self, connection: Connection, commands: list[list[bytes]]) -> int:
        """Start commands until one has to wait or the connection closes. Return how many have started."""


def _has_large_pop(results: list[Result]) -> bool:
    return any(popped_bytes(result) > _LARGE_REPLY_BYTES for result in results)


@final
class Connection(asyncio.Protocol):
    """A client connection."""

    def __init__(
        self,
        registry: Registry[Connection],
        engine: Engine,
        scheduler: CommandScheduler,
        accepted: socket | None,
    ) -> None:
        self._registry = registry
        self._engine = engine
        self._scheduler = scheduler
        self.id = 0
        self.address = ""
        self.local_address = ""
        self.is_tls = False
        self.created_ms = 0
        self.sender = b""
        """The client's packed user, name and address, which are recorded in its holds."""
        self.session = Session()
        self.login = Login(registry.auth.default)
        self.input = Input()
        self.flow = FlowControl(registry.turn_budget, registry.write_window)
        self.replies = ReplyOrder()
        self.output = Output(registry.errors)
        self.attachment = Attachment(engine)
        self.endpoint = Endpoint(self.output, self.attachment, accepted)
        self.async_waits: AsyncWaits | None = None
        """The pending lock waits, after HELLO 3 ASYNCWAIT; otherwise None."""
        self.waits_in_flight = 0
        """The number of those waits that are neither queued nor finished, including any from before RESET."""
        self.is_normal_mode = True
        """Whether writes may bypass the dispatcher. `update_mode` caches this, and `is_monitored`."""
        self.is_monitored = False
        """Whether this node has a MONITOR client."""

    # --- asyncio.Protocol ------------------------------------------------------------------------

    @override
    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        stream = cast(asyncio.Transport, transport)  # uvloop's is not a subclass
        self.endpoint.open(stream)
        if transport.get_extra_info("ssl_object") is not None:
            self.is_tls = True
            self.output.set_encoders(self._registry.tls_encoders)
        rejection = self._registry.admit(self, stream)
        self.update_sender()
        if rejection is not None:
            self.output.reply_unmuted(rejection)  # not counted as a command error
            self.close()

    @override
    def data_received(self, data: bytes) -> None:
        # If the turn's time is used up, the data is only buffered below, and runs in a later turn.
        if len(data) > _SHORT_READ_BYTES and self.flow.turn_budget.is_spent():
            self.end_turn()
        is_large = len(data) > _LARGE_READ_BYTES
        if is_large:
            self.flow.count_large_read(len(data))
        self.input.feed(data)
        if self.flow.publish_deadline_ms:
            self.end_turn()  # the next turn starts the PUBLISH, which must not delay these commands
        self._parse_and_run()
        if self.input.has_more:
            self._update_read_pause()
        if is_large:
            self._registry.charge_memory(len(data))

    @override
    def eof_received(self) -> bool:
        """Reply to the received commands, then close. Return whether the socket must stay open until then."""
        if self.is_closed:
            return False
        self.endpoint.drain()
        if self.replies.is_only_blocked or not (self.input.has_more or self.replies.outstanding):
            self.close()
            return self.endpoint.queue is not None
        return True

    @override
    def connection_lost(self, error: Exception | None) -> None:
        # An error in the statistics or the log must not keep the client's locks, or its share of maxclients.
        try:
            self._registry.traffic.remove(self.endpoint)  # needs the socket, so it runs first
            self._registry.log_connection_loss(self, error)
        finally:
            self.endpoint.on_lost()
            self.input.discard()
            self._registry.remove(self)

    @override
    def pause_writing(self) -> None:
        self.endpoint.set_socket_full(True)
        self.flow.is_writable = self.endpoint.accepts_replies
        # Queued messages were charged when they were queued.
        self._registry.charge_memory(self.endpoint.unsent_bytes - self.endpoint.queued_push_bytes)
        self._update_read_pause()

    @override
    def resume_writing(self) -> None:
        self.endpoint.set_socket_full(False)
        self.flow.is_writable = self.endpoint.accepts_replies
        self.resume()

    # --- commands in -----------------------------------------------------------------------------

    def _parse_and_run(self) -> None:
        """Parse and run commands until none is left or the client has to wait."""
        parser, flow = self.input.parser, self.flow
        try:
            while True:
                capacity, buffered = self.input.capacity(self.replies.outstanding), parser.buffered
                is_bulk = buffered > _SHORT_READ_BYTES and self.login.authenticated
                if (
                    capacity <= 0
                    or not flow.may_run
                    or self.is_closed
                    or (is_bulk and not flow.enter_window(self._start_turn))
                ):
                    self.input.has_more = True
                    break
                if is_bulk:
                    if commands := parser.commands(min(capacity, flow.window.quantum)):
                        self._run_bulk(commands, buffered - parser.buffered)
                # One at a time before AUTH, which lifts the parser's limits for the next command.
                elif commands := parser.commands(capacity if self.login.authenticated else 1):
                    self._run_short(commands, buffered)
                if not parser.has_more:
                    self.input.has_more = len(self.input.parsed) > 0
                    break
        except ProtocolError as error:
            self.endpoint.reject(error)
            self.input.has_more = False
        self.output.flush_unless_held()
        if self.is_closing:
            self._close_if_drained()

    def _run_short(self, commands: list[list[bytes]], size_bytes: int) -> None:
        """Run the commands of a short read. They are bulk input only as part of a deeper pipeline."""
        if self.replies.outstanding + len(commands) <= _SHORT_PIPELINE_DEPTH:
            self._run(commands)
        elif self.flow.enter_window(self._start_turn):
            self._run_bulk(commands, size_bytes)
        else:
            self.input.parsed += commands
            self.input.parsed_bulk_bytes = size_bytes

    def _run_bulk(self, commands: list[list[bytes]], size_bytes: int) -> None:
        """Like `_run`, and charge the commands that start to the write window."""
        first_sequence = self._engine.node.next_sequence
        self._run(commands)
        self.input.parsed_bulk_bytes = size_bytes * len(self.input.parsed) // len(commands)
        self.flow.window.charge(first_sequence, size_bytes - self.input.parsed_bulk_bytes)

    def _run(self, commands: list[list[bytes]]) -> None:
        """Run commands until one has to wait, and keep the remaining commands for `resume`."""
        done = self._scheduler.run(self, commands)
        if done < len(commands) and not self.is_closed:
            self.input.parsed += commands[done:]

    def resume(self) -> None:
        """Run the parsed and then the unparsed input, after the reason for waiting has cleared."""
        if self.is_closed:  # the input remains until `connection_lost`, in a later turn
            return
        if self.endpoint.is_shutting_down:
            self._close_if_drained()
            return
        if self.input.parsed and self.flow.is_writable:
            if not self.input.parsed_bulk_bytes:
                self._run(self.input.take_parsed())
            elif self.flow.enter_window(self._start_turn):
                self._run_bulk(self.input.take_parsed(), self.input.parsed_bulk_bytes)
        self._parse_and_run()
        self._update_read_pause()

    def end_turn(self) -> None:
        """Yield to other clients, deferring this client's remaining commands to the next turn."""
        self.flow.end_turn(self._start_turn)

    def _start_turn(self) -> None:
        self.flow.start_turn()
        if self.input.has_more:
            self.resume()

    def _update_read_pause(self) -> None:
        """Pause or resume reading from the socket, depending on whether more commands can run."""
        if not self.is_closed:
            self.endpoint.set_reading(
                (
                    not self.input.parsed
                    or self.replies.is_blocked
                    or self.flow.publish_deadline_ms > 0
                )
                and self.flow.is_writable
                and not self.input.is_full
            )

    # --- replies out -----------------------------------------------------------------------------

    def propose(self, operations: list[Operation]) -> None:
        """Propose operations together. None of them may block."""
        self._engine.submit(
            self.start_submission(Route.LOG, len(operations), operations), operations
        )

    def start_submission(
        self, route: Route | None = Route.LOCAL, count: int = 1, commands: Sequence[object] = ()
    ) -> Submission:
        """Mark commands as outstanding until `deliver` or `finish`. See `ReplyOrder.start`."""
        return Submission(self, self.sender, self.replies.start(route, count), count, commands)

    def deliver(self, submission: Submission, results: list[Result]) -> None:
        """Send a submission's results, and resume the commands behind it."""
        is_blocking = self.replies.is_blocking(submission)
        if is_blocking:
            self.endpoint.detect_disconnect()
        if not self._complete(submission, len(results)) or self.is_closed:
            if is_blocking and results:
                self.attachment.return_undelivered(results[0])
            return
        if self.replies.is_writing and _has_large_pop(results):
            self._deliver_pops(results, submission.commands)
        else:
            self.output.deliver(results, submission.commands)
        if self.login.access.quotas is not None:
            self.login.access.count_rejected_results(results)
        if type(results[-1]) is NoLeader:
            self.drain_if_node_isolated()
        if self.input.has_more and self.flow.turn_budget.is_spent():
            self.end_turn()
        elif self.input.has_more or self.is_closing:
            self.resume()

    def _deliver_pops(self, results: list[Result], commands: Sequence[object]) -> None:
        """Send results with large pops. Unlike those of reads and scripts, these have no budget yet."""
        sizes = [popped_bytes(result) for result in results]
        if self.endpoint.can_write and self._registry.output_sender.try_reserve(sum(sizes)):
            self.output.deliver(results, commands)
            return
        for at, result in enumerate(results):
            if self.is_closed:
                break  # evicted for its memory
            if sizes[at] > _LARGE_REPLY_BYTES:
                self._queue().add_large_reply(self.output.encode_later(result), sizes[at])
            else:
                self.output.deliver([result], commands[at : at + 1])

    def _complete(self, submission: Submission, result_count: int) -> bool:
        """Finish a submission if its reply is the next one. Otherwise, close and return False."""
        if self.replies.is_next(submission, result_count):
            self.replies.finish(submission)
            return True
        if not self.is_closed:
            logger.error(
                "client closed: a reply was out of order (this is a bug, please report it)",
                submission=submission.number,
                commands=submission.count,
                results=result_count,
                outstanding=self.replies.outstanding,
                **self.log_fields(),
            )
            self.close()
        return False

    def drain_if_node_isolated(self) -> None:
        """Close after a CLUSTERDOWN reply if the client should try another node; see `isolation`."""
        if self._registry.should_reconnect(self):
            self.start_draining()

    def reply_later(self) -> Callable[[Any], None]:
        """Return a callback that sends a local command's deferred reply. Later commands wait for that
        reply."""
        submission = self.start_submission()

        def send_reply(value: Any) -> None:
            self.finish(submission, lambda: self.output.reply(value))

        return send_reply

    def finish(self, submission: Submission, reply: Callable[[], None]) -> None:
        """Like `deliver`, for a local command: call `reply` to write its output."""
        if self._complete(submission, 1):
            reply()
            self.output.flush()
            self.resume()

    def push(self, data: bytes) -> None:
        """Send an out-of-band message that is for this client only."""
        self.push_chunks([Chunk(data)])

    def push_chunks(self, chunks: list[Chunk]) -> None:
        """Send out-of-band messages. Disconnect the client if it is slow, and too much output is unsent.

        Never raises, because the publisher has other subscribers to serve.
        """
        if self.is_closed:
            return
        endpoint, data = self.endpoint, chunks[0].data
        size = len(data) if len(chunks) == 1 else sum([len(each.data) for each in chunks])
        try:
            if endpoint.can_write and (
                size <= SHORT_MESSAGE_BYTES_MAX or self._registry.output_sender.try_reserve(size)
            ):
                endpoint.write(
                    data if len(chunks) == 1 else b"".join([each.data for each in chunks])
                )
            else:
                self._queue_chunks(chunks)
        except AssertionError:
            raise
        except Exception:
            logger.exception("failed to deliver a push message", **self.log_fields())
            self.abort()
            return
        if endpoint.unsent_bytes > PUBSUB_BUFFER_BYTES_MAX:
            queue = endpoint.queue
            if queue is None or not queue.keeps_up:
                self.disconnect("too many unread push messages")

    def _queue_chunks(self, chunks: list[Chunk]) -> None:
        queue, subscriptions = self._queue(), self._registry.pubsub.of(self)
        # `PSUBSCRIBE *` on a slow link must not throttle the channels of all teams.
        queue.sets_pace = len(subscriptions) > 0 and not subscriptions.patterns
        self._registry.charge_memory(queue.add_chunks(chunks))
        self._on_queue_change()

    def _queue(self) -> SendQueue:
        return self.endpoint.ensure_queue(self._registry.output_sender, self._on_queue_change)

    def _on_queue_change(self) -> None:
        """Stop or resume the client's commands, depending on its queued replies."""
        self.endpoint.end_queue_if_sent()
        is_writable = self.endpoint.accepts_replies
        if is_writable != self.flow.is_writable:
            self.flow.is_writable = is_writable
            self._update_read_pause()
            if is_writable and self.input.has_more:
                self.end_turn()  # not now, because this may run within another client's command

    # --- closing ---------------------------------------------------------------------------------

    def close(self) -> None:
        """Flush buffered replies and close. Outstanding commands get no reply."""
        self.endpoint.close()

    def abort(self) -> None:
        """Close immediately, discarding buffered replies."""
        self.endpoint.abort()

    def disconnect(self, reason: str) -> None:
        """Close immediately, and log the reason."""
        self._registry.close(self, reason)

    def close_when_drained(self) -> None:
        """Close the connection once all received commands have replies."""
        if not self.is_closing:
            self.endpoint.drain()
            self._close_if_drained()

    def start_draining(self) -> None:
        """Like `close_when_drained`, from within a command whose reply is still to be written."""
        if not self.is_closing:
            self.endpoint.drain()

    def shut_down(self) -> None:
        """Stop running commands for a node shutdown, and close once the outstanding commands have replies.

        A blocked command is not awaited: it gets an error, and its queue entry ends.
        """
        if not self.is_closed:
            self.endpoint.shut_down()
            self.input.discard()
            self._close_if_drained()

    def _close_if_drained(self) -> None:
        """Close the connection if no command is outstanding, or only a blocked one, which may never end."""
        if self.is_closed:
            return
        if self.replies.is_only_blocked:
            if self.endpoint.is_shutting_down:
                is_pop = self.attachment.waits_for_item
                self.output.reply(_SHUTTING_DOWN_POP if is_pop else _SHUTTING_DOWN)
            self.close()
            return
        if self.replies.outstanding or self.input.has_more:
            return
        if self.endpoint.protocol_error is not None:
            self.output.reply(ErrorValue("ERR", str(self.endpoint.protocol_error)))
            self._registry.warn("client closed: RESP protocol error", self)
            self.endpoint.linger(self._registry.call_later)
        else:
            self.close()

    # --- changes that span several parts ---------------------------------------------------------

    def update_mode(self) -> None:
        """Recompute the cached flags after a change to any state that they depend on."""
        registry = self._registry
        self.is_normal_mode = (
            not self.output.is_skipping
            and not self.in_subscriber_mode
            and self.session.transaction is None
            and not self.session.missed_changes
            and not self.waits_in_flight
            and not registry.pause
            and not registry.startup_gate
        )
        self.is_monitored = len(registry.monitors) > 0

    def node_mode_changed(self) -> None:
        """Adapt to the start or end of MONITOR, CLIENT PAUSE or the node's startup restrictions."""
        self.update_mode()
        if self.input.has_more:
            self._registry.call_soon(self.resume)

    def miss_changes(self, names: frozenset[str]) -> None:
        """Record that these connection changes were rejected; see `admission`."""
        self.session.missed_changes |= names
        self.update_mode()

    def count_waits_in_flight(self, change: int) -> None:
        """Add to the number of waits in flight. Once none is left, resume the commands behind them."""
        self.waits_in_flight += change
        self.update_mode()
        if self.input.has_more and not self.waits_in_flight:
            self.end_turn()

    def authenticate(self, access: Access) -> None:
        """Mark the client as authenticated with the given permissions."""
        self.login.authenticated = self.login.was_authenticated = True
        self.input.parser.authenticated = True
        self.set_access(access)

    def set_access(self, access: Access) -> None:
        """Switch to a user's permissions."""
        self.login.set_access(access)
        self._registry.user_changed(self)
        self.update_sender()

    def set_name(self, name: bytes) -> None:
        """Set the client's name, for CLIENT SETNAME and HELLO."""
        self.session.name = name
        self.update_sender()

    def update_sender(self) -> None:
        """Recompute `sender`, after a change of the user or the name."""
        client = self._engine.node.client_id(self.attachment.serial)
        self.sender = pack_sender(self.user_name, self.session.name, self.address, client)

    # --- views -----------------------------------------------------------------------------------

    @property
    def is_closed(self) -> bool:
        """Whether the connection has stopped running commands and delivering results."""
        return self.endpoint.is_closed

    @property
    def is_closing(self) -> bool:
        """Whether the connection is closed, or closes once the client has its replies."""
        return self.endpoint.is_closing

    @property
    def idle(self) -> bool:
        """Whether the client has no command that is outstanding or waiting."""
        if self.flow.is_yielding and self.input.has_more:
            return False
        return not self.replies.outstanding and not self.input.parsed and not self.async_waits

    @property
    def is_read_only(self) -> bool:
        """Whether READONLY is in effect; see `submissions.is_read_only`."""
        return self.session.read_only

    @property
    def protocol_version(self) -> int:
        """The version of RESP that the client speaks."""
        return self.output.protocol

    @property
    def in_subscriber_mode(self) -> bool:
        """Whether the client is restricted to subscriber commands, because it has subscriptions in RESP2."""
        return self.session.subscriptions > 0 and self.output.protocol == 2

    @property
    def user_name(self) -> bytes:
        """The name of the client's ACL user."""
        return self.login.access.user.name

    @property
    def current_access(self) -> Access:
        """The user's permissions. Unlike `login.access`, they follow changes after the connection closes."""
        access = self.login.access
        return self._registry.auth.current(access) if self.is_closed else access

    def may_see(self, key: bytes) -> bool:
        """Return whether the client may see a key and its events."""
        return self.login.access.may_see(key)

    def log_fields(self) -> dict[str, Any]:
        """Return the fields that identify the client in log lines."""
        return {"client": self.id, "address": self.address}
