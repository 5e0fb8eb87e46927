"""Send commands and waits, with timeouts and late replies. The driver does the I/O.

Invariant: a command is written at most once per `Send`, and never after it was reported as `Unsent`. After a
hidden retry, the reply to the duplicate would be indistinguishable from a rejection.
"""

import math
import threading
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from redis.exceptions import (
    AuthenticationError,
    ConnectionError,
    TimeoutError,
)

from resplock.client.process import process_key
from resplock.client.protocol.acquisition import OVERRUN_S
from resplock.client.protocol.commands import Name
from resplock.client.protocol.effects import Attempts, Priority, Send, SharedWait, clock
from resplock.client.protocol.renewal import PendingReleases
from resplock.client.protocol.retries import (
    Skipped,
    Unsent,
    explain,
    is_about_one_request,
    is_node_error,
    reply_timeout_error,
)
from resplock.client.runtime.calls import Call
from resplock.client.runtime.connections import Channel, Connections, copy_of
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.leader import LeaderSearch
from resplock.client.runtime.pipeline import Pipeline, Request, Signal
from resplock.client.runtime.resp import decode_strings

WAKE_INTERVAL_S = 15.0
"""The shortest interval at which a waiter wakes to notice a fork."""
WAKES_PER_S_MAX = 10
"""For all waiters together. Thousands of waking threads queue for the GIL, and starve the renewals."""
_SHORT_WAIT_S = 10.0
"""With less time left, a waiter cannot rely on heartbeats to detect a hung node."""
CONNECTIONS_PER_SEND = 3


class Session:
    """What the locks of one pool, or list of pools, share in one process and event loop. Thread-safe."""

    def __init__(self, driver: Driver, connections: Connections) -> None:
        self.driver = driver
        self.connections = connections
        self.instances: dict[Any, Any] = {}
        self._leader_search = LeaderSearch(driver, connections)
        self._waiter_counts: Counter[Name] = Counter()
        self._mutex = threading.RLock()  # a signal handler may use a lock

    def shared[Value](self, kind: Callable[[], Value]) -> Value:
        """Return the session's only instance of `kind`."""
        found: Value | None = self.instances.get(kind)
        return self.instances.setdefault(kind, kind()) if found is None else found

    def close(self) -> None:
        """Stop retrying releases, and close the connections once they are unused. Safe in a finalizer.

        A held lock reconnects.
        """
        if self.driver.process == process_key() and not self.driver.is_closed:
            if (releases := self.instances.pop(PendingReleases, None)) is not None:
                releases.close()
            self.connections.close_when_unused()

    async def send(self, command: Send, task: Signal | None = None) -> Any:
        """Execute a `Send`. A caller that shares its thread passes itself as `task`, and is never blocked."""
        self._skip_if_contended(command)
        call = self._call_of(command.attempts, task)
        # The server overlaps a connection's writes only if no read is between them. On a slow disk, each
        # poll would therefore delay all later renewals by one commit.
        if command.is_poll and self.connections.waits.current() is not None:
            return await self._send(self.connections.waits, call, command)
        reply = await self._send(self.connections.commands, call, command)
        if call.pipeline.node.endpoint.prefers_leader:
            self._leader_search.on_reply(call.pipeline)
        return reply

    def _skip_if_contended(self, command: Send) -> None:
        """Raise Skipped instead of trying a lock that this session already waits for."""
        if self._waiter_counts and any(map(self._waiter_counts.__contains__, command.try_for)):
            raise Skipped

    async def wait(self, wait: SharedWait) -> Any:
        """Execute a `SharedWait`."""
        command = wait.command(clock())._replace(timeout_s=wait.patience_s)
        channel = self.connections.waits
        self._count_waiter(wait, 1)
        try:
            return await self._send(channel, self._call_of(command.attempts), command, wait)
        finally:
            self._count_waiter(wait, -1)

    def _count_waiter(self, wait: SharedWait, change: int) -> None:
        with self._mutex:
            for name in wait.names:
                self._waiter_counts[name] += change
                if self._waiter_counts[name] <= 0:
                    del self._waiter_counts[name]

    def _call_of(self, attempts: Attempts | None, task: Signal | None = None) -> Call:
        attempts = attempts or Attempts()
        call: Call = attempts.state or Call(task or self.driver.signal(), may_read=task is None)
        attempts.state = call
        return call

    async def _send(
        self, channel: Channel, call: Call, command: Send, wait: SharedWait | None = None
    ) -> Any:
        """Send the command on the channel's connection, unless an earlier copy has been answered."""
        tries = 0
        while not call.has_reply():
            pipeline = channel.current() or await self.connections.get(
                channel, command, call.signal, call.has_reply
            )
            if pipeline is None:
                break
            try:
                return await self.exchange(channel, pipeline, call, command, wait)
            except Unsent as unsent:
                # Unless it timed out, the connection had ended while it was idle.
                tries += 1
                if isinstance(unsent.error, TimeoutError) or tries == CONNECTIONS_PER_SEND:
                    raise
        return self._use_reply(channel, call, command)

    async def exchange(
        self,
        channel: Channel,
        pipeline: Pipeline,
        call: Call,
        command: Send,
        wait: SharedWait | None = None,
    ) -> Any:
        """Write the command, and return the first reply to it or to an earlier copy."""
        now = clock()
        if wait is not None:
            command = wait.command(now)
        data = b"".join(map(pipeline.encode, (command.args, *command.more)))
        request = Request(data, now, call.on_reply, 1 + len(command.more))
        timeout_s = command.reply_timeout_s(pipeline.connection.socket_timeout)
        timeout_s = max(timeout_s, 2 * pipeline.round_trip_s)
        may_read = call.may_read and not channel.has_pushes
        # A caller that reads the socket itself would miss the reply to an earlier copy.
        call.pipeline, call.may_read = pipeline, False
        if wait is not None:
            request.wait, request.repeat_at = wait, now + timeout_s
        elif pipeline.node.endpoint.members is not None and channel is self.connections.commands:
            _refresh_members(pipeline, now)
        try:
            pipeline.callers[call.signal] = None
            pipeline.submit(request, command.priority)
            if may_read:
                pipeline.transport.exchange(request, min(now + timeout_s, command.deadline))
            else:
                pipeline.transport.flush()
            while not (call.has_reply(request) or pipeline.error):
                left_s = (
                    min(_timeout_at(pipeline, request, command, timeout_s), command.deadline)
                    - clock()
                )
                if left_s <= 0:
                    break
                wake_s = max(WAKE_INTERVAL_S, len(pipeline.callers) / WAKES_PER_S_MAX)
                await call.signal.wait(min(left_s, wake_s))
        finally:
            pipeline.callers.pop(call.signal, None)
            is_unsent = not request.is_answered and request.withdraw()
            request.abandoned_at = pipeline.used_at = clock()
            error = pipeline.error
            if pipeline.is_retired or pipeline.closes_when_unused:
                pipeline.transport.close_if_due()
        if call.has_reply(request):
            return self._use_reply(channel, call, command)
        # The end of an idle connection says nothing about the node.
        is_normal = is_unsent and error is not None
        waited_s = round(clock() - now, 1)
        error = copy_of(error or reply_timeout_error(command.args[0], waited_s, pipeline.node.name))
        if not is_normal:
            self.connections.failed(channel, pipeline, error)
        raise Unsent(error) if is_unsent else error

    def _use_reply(self, channel: Channel, call: Call, command: Send) -> Any:
        (request, reply), pipeline = call.replies.popleft(), call.pipeline
        if command.attempts is not None:
            command.attempts.sent_at = request.sent_at
        for error in request.replies or [reply]:
            if isinstance(error, Exception):
                explain(error, command, pipeline.node.name)
                if isinstance(error, AuthenticationError):  # the next connection logs in again
                    pipeline.retire()
                elif not (command.waits and is_about_one_request(error)):
                    self.connections.failed(channel, pipeline, error)
        if isinstance(reply, Exception):
            raise reply
        is_shown = command.args[0] == "LOCK.GET"  # the only reply that applications see
        return decode_strings(reply, pipeline.connection.encoder) if is_shown else reply


def _timeout_at(pipeline: Pipeline, request: Request, command: Send, timeout_s: float) -> float:
    """Return when to try the next node. While other replies arrive, the node is only busy."""
    silent_since = max(request.sent_at, pipeline.heard_at)
    if command.priority is Priority.OTHER:  # a holder cannot wait for the end of a large reply
        silent_since = max(silent_since, pipeline.received_at)
    if request.wait is None:
        return silent_since + timeout_s
    if not request.is_answered and command.deadline - request.sent_at < _SHORT_WAIT_S:
        patience_s = max(request.wait.patience_s, 2 * pipeline.round_trip_s)
        return silent_since + min(timeout_s, patience_s)
    # The pipeline repeats a long wait, but the last reply must leave time for another node.
    is_last = command.deadline - request.sent_at - timeout_s < OVERRUN_S
    return request.sent_at + timeout_s if is_last else math.inf


def _refresh_members(pipeline: Pipeline, now: float) -> None:
    """Queue CLUSTER NODES if the list of members is due for a refresh."""
    members, connection = pipeline.node.endpoint.members, pipeline.connection
    if members is None or not members.start_refresh(now):
        return

    def update(_: Request, reply: Any) -> None:
        if not (isinstance(reply, Exception) and is_node_error(reply)):
            with suppress(ConnectionError):  # the handshake has already identified this node
                members.update((connection.host, connection.port), reply, now)

    pipeline.submit(Request(pipeline.encode(("CLUSTER", "NODES")), now, update), Priority.OTHER)
