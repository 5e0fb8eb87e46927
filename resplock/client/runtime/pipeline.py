"""One pipelined connection: the requests to write, the replies that are due, and its heartbeats. Pure.

The transport calls `poll`, `feed` and `deliver`, from one thread at a time. Any thread may use the methods
for callers. Those consist of atomic steps and take no mutex, so that finalizers and signal handlers are safe.

Invariants:

- A request that was written keeps its place in the reply queue, even if its caller has given up.
- A request that `withdraw` has reported as unsent is never written.
- A push for a wait that has ended is ignored. It may repeat a grant that is in use.
"""

import math
from collections import deque
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

from redis.exceptions import ConnectionError

from resplock.client.protocol.acquisition import OVERRUN_S
from resplock.client.protocol.effects import PATIENCE_S, Args, Priority, SharedWait
from resplock.client.protocol.retries import is_about_one_request, is_throttled, reply_timeout_error
from resplock.client.runtime.nodes import Node
from resplock.client.runtime.resp import INCOMPLETE, Push, encode_command, new_reader

WINDOW = 256
"""With this many replies due, only renewals are written. Each other request has a caller that waits."""
HEARTBEAT_INTERVAL_S = 2.0
PUSHES_MAX = 1024
"""An inbox drops older messages. Renewals and polling detect what they would have reported."""
_HEARTBEAT = ("HELLO", 3)  # unlike PING, it needs no permission
_LAST_CHANCE_S = 0.05
"""The time for a last read before giving up on a connection, in case it was this process that had stalled."""
_THROTTLED_DELAY_S = 15.0


type Work = Callable[[], Coroutine[Any, Any, None]]


class Signal(Protocol):
    """Wakes one caller. A `set` before the `wait` is not lost."""

    def set(self) -> None: ...

    async def wait(self, timeout_s: float) -> None:
        """Return after a `set` or the timeout. Raises ForkedError in a forked child."""


class Transport(Protocol):
    """Moves bytes between one pipeline and its socket."""

    def start(self, dial: Work) -> None:
        """Run `dial` in the background. It opens the redis-py connection, or else fails the pipeline."""

    def flush(self) -> None:
        """Serve the pipeline in the background."""

    def exchange(self, request: Request, until: float) -> None:
        """Like `flush`, but the caller may do the I/O itself, until it has a reply or the time is `until`."""

    def close_if_due(self) -> None:
        """Close the socket if the pipeline asks for that. Safe in a finalizer: it starts no thread."""


class Closed(ConnectionError):
    """The client has closed the connection itself, so its node has not failed."""


class Request:
    """One copy of a command. `on_reply` gets the request and its reply or error reply."""

    wait: SharedWait | None = None
    pushes_due = 0
    """For a wait: how many of its commands have no final reply yet."""
    repeat_at = math.inf
    """For a wait: when to send it again, which restarts its WAIT."""
    abandoned_at = math.inf
    is_answered = False
    """Whether the immediate reply has arrived. For a wait, that is WAITING."""

    def __init__(
        self, data: bytes, now: float, on_reply: Callable[[Request, Any], object], count: int = 1
    ) -> None:
        """If `data` has `count` commands instead of one, `on_reply` gets the list of their replies."""
        self.count = count
        self.replies: list[Any] = []
        self.sent_at = now
        """No later than the write."""
        self.on_reply = on_reply
        self._unwritten = [data]

    def add_reply(self, reply: Any) -> None:
        self.replies.append(reply)
        if len(self.replies) == self.count:
            self.is_answered = True
            self.on_reply(self, reply if self.count == 1 else self.replies)

    def withdraw(self) -> bytes:
        """Return the command, to either its writer or its caller. Whichever is second gets b""."""
        try:
            return self._unwritten.pop()
        except IndexError:
            return b""


class Pipeline:
    """The state of a connection, from the start of its handshake."""

    transport: Transport

    def __init__(self, node: Node, now: float, silence_max_s: float) -> None:
        self.node = node
        self.connection: Any = None
        """The redis-py connection that owns the socket."""
        self.is_open = False
        """Whether the handshake has succeeded."""
        self.has_pushes = False
        self.error: Exception | None = None
        """Why the connection has ended."""
        self.is_suspect = False
        """Whether a caller has timed out since the last message. If so, callers prefer a new connection."""
        self.is_retired = False
        """Whether to take no more requests, and close once no reply is due."""
        self.closes_when_unused = False
        self.on_change: Callable[[], None] = lambda: None
        """Called when the pipeline opens, ends, or is no longer suspect."""
        self.callers: dict[Signal, None] = {}
        """The callers that wait for a reply."""
        self.inboxes: dict[Signal, deque[Any]] = {}
        """The listeners for push messages."""
        self.created_at = self.used_at = self.heard_at = self._silent_since = now
        self.received_at = now
        """When bytes last arrived. Unlike `heard_at`, it advances during a large reply on a slow link."""
        self.round_trip_s = 0.0
        """The shortest one so far, so that a stall does not slow down a later failover."""
        self.silence_max_s = silence_max_s
        """The connection fails after this much silence while a reply is due."""
        self._reader = new_reader()
        self._outboxes: list[deque[Request]] = [deque() for _ in Priority]
        self._due: deque[Request] = deque()
        self._waits: dict[tuple[bytes, bytes], Request] = {}
        self._scan_at = now + HEARTBEAT_INTERVAL_S
        self._fails_at: float | None = None

    # --- for callers -----------------------------------------------------------------------------

    @property
    def is_trusted(self) -> bool:
        return not (self.error or self.is_suspect or self.is_retired)

    @property
    def is_unused(self) -> bool:
        return not (self.callers or self.inboxes)

    @property
    def is_reply_due(self) -> bool:
        return bool(self._due)

    def encode(self, args: Args) -> bytes:
        return encode_command(args, self.connection)

    def submit(self, request: Request, priority: Priority) -> None:
        """Queue a request. The caller must then tell the transport."""
        self._outboxes[priority].append(request)

    def fail(self, error: Exception) -> None:
        """End the connection, and wake its users."""
        self.error = self.error or error
        for signal in (*self.callers.copy(), *self.inboxes.copy()):
            signal.set()
        self.on_change()

    def close(self, reason: str) -> None:
        self.fail(Closed(f"the connection to {self.node.name} was closed {reason}"))
        self.transport.close_if_due()

    def retire(self) -> None:
        self.is_retired = True
        self.transport.close_if_due()

    # --- for the transport -----------------------------------------------------------------------

    @property
    def is_busy(self) -> bool:
        """Whether there is anything to write or to read."""
        return bool(self._due or self._waits or self.inboxes or self.is_write_due)

    @property
    def is_write_due(self) -> bool:
        return any(self._outboxes)

    @property
    def read_options(self) -> dict[str, bool]:
        """The arguments for `read_response`, if the connection's class has its own I/O."""
        return {"disable_decoding": True, "push_request": True} if self.has_pushes else {}

    def mark_open(self) -> None:
        self.is_open, self.is_suspect = True, False
        self.on_change()

    def mark_broken(self, cause: object) -> None:
        self.fail(ConnectionError(f"the connection to {self.node.name} failed: {cause}"))

    def must_close(self) -> bool:
        """Return whether the socket must be closed. Ends a pipeline that is no longer needed."""
        if self.closes_when_unused or (self.is_retired and not self.is_busy):
            if self.is_unused:
                self.fail(Closed(f"the connection to {self.node.name} was closed"))
        return self.error is not None

    @property
    def poll_at(self) -> float:
        """When `poll` must be called next, unless a request or a message arrives first."""
        scan_at = self._scan_at if self._waits else math.inf
        if self._due:
            silence_s = max(self.silence_max_s, 4 * self.round_trip_s)
            return self._fails_at or self._silent_since + silence_s
        return min(scan_at, self._heartbeat_at)

    @property
    def _heartbeat_at(self) -> float:
        is_needed = self._waits or (self.inboxes and self.is_suspect)
        return self.heard_at + HEARTBEAT_INTERVAL_S if is_needed else math.inf

    def poll(self, now: float) -> bytes:
        """Handle the timers, and return the bytes to write."""
        if not self._due:
            self._silent_since = now
            if now >= self._heartbeat_at:
                self.submit(
                    Request(self.encode(_HEARTBEAT), now, self._on_heartbeat), Priority.OTHER
                )
        elif now >= self.poll_at:
            if self._fails_at is not None:
                self.fail(reply_timeout_error("a command", self.silence_max_s, self.node.name))
            self._fails_at = now + _LAST_CHANCE_S
        parts = self._repeat_waits(now) if self._waits and now >= self._scan_at else []
        for outbox in self._outboxes:
            while outbox and (
                len(self._due) < WINDOW or outbox is self._outboxes[Priority.RENEWAL]
            ):
                request = outbox.popleft()
                if data := request.withdraw():
                    parts.append(data)
                    self._due += [request] * request.count
                    if request.wait is not None:
                        self._add_wait(request, request.wait)
        return b"".join(parts)

    def feed(self, data: bytes, now: float) -> None:
        """Handle received bytes. After an exception, the transport must call `mark_broken`."""
        self.received_at = self._silent_since = now
        self._fails_at = None
        self._reader.feed(data)
        while (message := self._reader.gets()) is not INCOMPLETE:
            self.deliver(message, type(message) is Push, now)

    def deliver(self, message: Any, is_push: bool, now: float) -> None:
        """Handle one message."""
        self.heard_at = self._silent_since = now
        self._fails_at = None
        if is_push and message[0] == b"wait":  # followed by the owner, the request ID and the reply
            self._end_wait((message[1], message[2]), message[3], now)
        elif is_push and message[0] != b"subscribe":  # which is the reply to SUBSCRIBE
            for signal, inbox in self.inboxes.copy().items():
                inbox.append(message)
                signal.set()
        elif not self._due:
            raise ConnectionError(f"unexpected reply {message!r:.100}")
        else:
            request = self._due.popleft()
            self.round_trip_s = min(self.round_trip_s, now - request.sent_at)
            if request.wait is None:
                request.add_reply(message)
            else:
                request.is_answered = True
                if message != b"WAITING":
                    self._end_wait(_key(request.wait), message, now)
        if self.is_suspect:
            self.mark_open()

    # --- waits -----------------------------------------------------------------------------------

    def _on_heartbeat(self, _request: Request, _reply: Any) -> None:
        self.silence_max_s = PATIENCE_S  # it may have been raised, in case the node was only slow

    def _add_wait(self, request: Request, wait: SharedWait) -> None:
        earlier = self._waits.get(_key(wait))
        request.pushes_due = 1 + (0 if earlier is None else earlier.pushes_due)
        self._waits[_key(wait)] = request

    def _repeat_waits(self, now: float) -> list[bytes]:
        """Return the waits to send again. Waking thousands of callers instead would starve the renewals."""
        self._scan_at, parts = now + HEARTBEAT_INTERVAL_S, []
        for key, request in list(self._waits.items()):
            assert request.wait is not None
            if now >= request.abandoned_at + OVERRUN_S:
                del self._waits[key]
            elif now >= request.repeat_at and request.abandoned_at == math.inf:
                command = request.wait.command(now)
                request.repeat_at = now + command.timeout_s
                request.pushes_due += 1
                self._due.append(request)
                parts.append(self.encode(command.args))
        return parts

    def _end_wait(self, key: tuple[bytes, bytes], reply: Any, now: float) -> None:
        if (request := self._waits.get(key)) is None:
            return
        request.pushes_due -= 1
        if request.pushes_due and isinstance(reply, Exception) and is_about_one_request(reply):
            # Either a repetition has superseded this command, or it was rejected and the wait continues.
            if is_throttled(reply):
                request.repeat_at = now + _THROTTLED_DELAY_S
        else:
            del self._waits[key]
            request.on_reply(request, reply)


def _key(wait: SharedWait) -> tuple[bytes, bytes]:
    return wait.owner, wait.request.encode()
