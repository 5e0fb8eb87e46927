"""Let all waiters of a client share one connection.

After HELLO 3 ASYNCWAIT, the server replies WAITING to an acquire with WAIT, and later pushes the real reply.
One background job owns the connection: it writes and repeats the waiters' commands, hands out the pushes,
and sends heartbeats. If the connection fails, each waiter gets an error and repeats its request, as after
any other error, and so keeps its queue position.

Invariant: a push for a request that has no waiter is ignored. It may be a duplicate for a hold that is in
use, and a waiter that gives up cancels its request itself.
"""

from __future__ import annotations

import math
import random
import threading
from collections import Counter, deque
from typing import Any

from redis import ResponseError
from redis.exceptions import ConnectionError

from resplock.client.process import ForkedError, process_key
from resplock.client.protocol.commands import Name
from resplock.client.protocol.effects import PATIENCE_S, Attempts, Send, SharedWait, clock
from resplock.client.protocol.retries import (
    RetryBackoff,
    Skipped,
    Unsent,
    explain,
    is_about_one_request,
    is_node_error,
    reply_timeout_error,
    unwrap,
)
from resplock.client.runtime.connectors import (
    AnyConnector,
    Clients,
    check_pool,
    encode_command,
    node_of,
)
from resplock.client.runtime.leases import Lease
from resplock.client.runtime.link import Link
from resplock.client.runtime.platform import Receiver, Signal, Source

HEARTBEAT_INTERVAL_S = 2.0
IDLE_S = 15.0
"""How long the connection stays open without waiters."""
UNSUPPORTED_S = 60.0
"""How long to remember that the server lacks ASYNCWAIT. It may be upgraded."""
_SILENCE_MAX_S = 8.0
_LAST_CHANCE_S = 0.05
"""A last read before giving up on a connection, in case it was this process that had stalled."""
_WAKE_INTERVAL_S = 15.0
"""The shortest interval at which a waiter wakes to notice a fork."""
_WAKES_PER_S_MAX = 10
"""For all waiters together. Thousands of waking threads queue for the GIL, and starve the renewals."""
_BUSY_DELAY_S = 15.0
_BATCH_MAX = 256
_ENABLE = ("HELLO", 3, "ASYNCWAIT")
_HEARTBEAT = ("HELLO", 3)  # unlike PING, it needs no permission
_PENDING = object()


class _Waiter:
    def __init__(self, wait: SharedWait, signal: Signal) -> None:
        self.wait = wait
        self.key = (wait.owner, wait.request.encode())
        self.signal = signal
        self.outcome: Any = _PENDING
        """The reply, or the exception to raise."""
        self.command: Send | None = None
        """The last command that was sent."""
        self.unanswered = 0
        """How many sends of the request have no final reply yet."""
        self.repeat_at = math.inf
        """When to send the request again, which restarts its WAIT; infinity while it is in the outbox."""


class SharedWaits:
    """The waiters of one client, in one process and event loop. Thread-safe."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self._waiters: dict[tuple[bytes, bytes], _Waiter] = {}
        self._count_by_name: Counter[Name] = Counter()
        self._outbox: deque[_Waiter] = deque()
        """The waiters whose requests the background job has yet to write."""
        self._receiver: Receiver | None = None
        self._is_running = self._must_reset = False
        self._unsupported_until = self._next_scan_at = -math.inf
        self._timeouts = 0
        """How many connections in a row were given up for their silence."""
        self._mutex = threading.RLock()  # a signal handler may use a lock

    async def send(self, clients: Clients[AnyConnector], command: Send) -> Any:
        """Execute a `Send`, unless it is a try that the shared connection makes unnecessary."""
        if command.try_for:
            if self._unsupported_until > clock():  # a wait would cost a connection
                command = command._replace(try_for=())
            elif self._waiters and any(map(self._count_by_name.__contains__, command.try_for)):
                raise Skipped
        return await self._link.send(clients, command)

    async def wait(self, clients: Clients[AnyConnector], wait: SharedWait) -> Any:
        """Execute a `SharedWait`."""
        platform = self._link.platform
        if self._unsupported_until > clock() or not platform.may_share_waits():
            raise Skipped
        waiter, started_at = _Waiter(wait, platform.signal()), clock()
        try:
            self._add(clients, waiter)
            while waiter.outcome is _PENDING:
                if (now := clock()) >= wait.deadline:
                    waited_s = round(now - started_at, 1)
                    raise reply_timeout_error("LOCK.ACQUIRE", waited_s, clients.current.node)
                interval_s = max(_WAKE_INTERVAL_S, len(self._waiters) / _WAKES_PER_S_MAX)
                await waiter.signal.wait(min(wait.deadline - now, interval_s))
        finally:
            self._remove(waiter)
        if isinstance(waiter.outcome, Exception):
            raise waiter.outcome
        return waiter.outcome

    def reset(self) -> None:
        """Close the connection, which is the only other way to remove a waiter that cannot be canceled."""
        with self._mutex:
            if self._receiver is not None:
                self._must_reset = True
                self._receiver.wake()

    # --- waiters ---------------------------------------------------------------------------------

    def _add(self, clients: Clients[AnyConnector], waiter: _Waiter) -> None:
        with self._mutex:
            self._waiters[waiter.key] = waiter
            self._count_by_name.update(waiter.wait.names)
            self._enqueue(waiter)
            if not self._is_running:
                self._link.platform.spawn(self._run(clients), None)
                self._is_running = True

    def _enqueue(self, waiter: _Waiter) -> None:
        with self._mutex:
            waiter.repeat_at = math.inf
            self._outbox.append(waiter)
            if self._receiver is not None and len(self._outbox) == 1:  # one wakeup is enough
                self._receiver.wake()

    def _remove(self, waiter: _Waiter) -> bool:
        """Remove a waiter, and return whether it was present."""
        with self._mutex:
            if self._waiters.get(waiter.key) is not waiter:
                return False
            del self._waiters[waiter.key]
            for name in waiter.wait.names:
                self._count_by_name[name] -= 1
                if self._count_by_name[name] <= 0:
                    del self._count_by_name[name]
            return True

    def _finish(self, waiter: _Waiter, outcome: Any) -> None:
        if self._remove(waiter):
            waiter.outcome = outcome
            waiter.signal.set()

    def _fail_all(self, error: Exception) -> None:
        with self._mutex:
            self._outbox.clear()
            for waiter in list(self._waiters.values()):
                self._finish(waiter, _error_for(waiter, error))

    # --- the background job ----------------------------------------------------------------------

    async def _run(self, clients: Clients[AnyConnector]) -> None:
        backoff, attempts, process = RetryBackoff(random.Random()), Attempts(), process_key()
        try:
            while self._has_waiters():
                started_at = clock()
                try:
                    await self._serve(clients, attempts)
                except ForkedError:  # the parent still runs this job, so its copy must not retry
                    raise
                except Exception as error:  # noqa: BLE001 - each waiter retries or raises it
                    self._fail_all(unwrap(error))
                    if clock() - started_at > PATIENCE_S:  # this was not an immediate failure
                        backoff.reset()
                    await self._link.platform.signal().wait(backoff.next_s(clock()))
        except BaseException:  # the task was canceled, or this is its copy in a forked child
            with self._mutex:
                self._is_running = False
                self._fail_all(ConnectionError("the connection for waiters was closed"))
            # In a forked child, end quietly: its waiters have their error.
            if process == process_key():
                raise

    def _has_waiters(self) -> bool:
        """Return whether any waiters remain. If not, the next waiter restarts the job."""
        with self._mutex:
            self._is_running = bool(self._waiters)
            if not self._is_running:
                self._outbox.clear()
            return self._is_running

    async def _serve(self, clients: Clients[AnyConnector], attempts: Attempts) -> None:
        """Serve the waiters on one connection, until it is idle or fails."""
        link, process = self._link, process_key()
        lease = await self._open(clients, attempts)
        try:
            link.waiting.add(lease.connection)
            self._must_reset = False
            self._receiver = receiver = link.platform.receiver(lease.connection)
            await self._converse(clients, lease, receiver)
        except Exception as error:
            # A deliberate reset is no reason to leave the node.
            if is_node_error(error) and not self._must_reset:
                lease.node.failed(error)
            raise
        finally:
            link.waiting.discard(lease.connection)
            if process == process_key():  # a forked child shares the parent's sockets
                with self._mutex:
                    closing, self._receiver = self._receiver, None
                if closing is not None:
                    closing.close()
                await lease.end(is_reusable=False)

    async def _open(self, clients: Clients[AnyConnector], attempts: Attempts) -> Lease:
        """Open the connection. Raises Skipped if the server does not support shared waits."""
        command, lease = Send(_ENABLE, PATIENCE_S, waits=True), None
        try:
            found = await self._link.open_for_waits(clients, Source.EXTRA, command, attempts)
            assert isinstance(found, Lease), "a reply arrived although no command was sent"
            lease = found
            if isinstance(reply := await lease.call(_ENABLE, self._silence_s), ResponseError):
                raise reply
        except BaseException as raised:
            if lease is not None:
                await lease.end(is_reusable=False)
            if not isinstance(raised, Exception):
                raise
            error = unwrap(raised)
            if isinstance(error, ResponseError) and not is_node_error(error):
                self._unsupported_until = clock() + UNSUPPORTED_S
                raise Skipped from error
            # The node failed during HELLO. `open_for_waits` has already recorded any earlier failure.
            if lease is not None:
                self._timeouts += 1
                lease.node.failed(error)
            raise
        return lease

    @property
    def _silence_s(self) -> float:
        """How long the connection may be silent while a reply is due."""
        base_s = max(PATIENCE_S, 4 * self._link.round_trip_s)
        # Double the time after each of the first two timeouts, in case the node is only slow.
        return max(base_s, min(base_s * (1 << min(self._timeouts, 2)), _SILENCE_MAX_S))

    async def _converse(
        self, clients: Clients[AnyConnector], lease: Lease, receiver: Receiver
    ) -> None:
        """Write requests and heartbeats, and dispatch messages. Return once the connection is not needed."""
        due: deque[_Waiter | None] = deque()
        """The commands whose immediate replies are outstanding. None is a heartbeat."""
        silent_since = clock()
        while True:
            if self._must_reset:
                raise ConnectionError("the connection was closed to remove an abandoned waiter")
            check_pool(lease.node.connector)
            now, was_due = clock(), bool(due)
            # The comparison avoids scanning all waiters in the common case.
            is_unused = len(self._waiters) <= len(self._outbox) and self._is_unused()
            has_moved = clients.current is not lease.node.connector or not lease.node.is_current
            if is_unused and (has_moved or now - silent_since > IDLE_S):
                return
            self._repeat_long_waits(now)
            batch = self._next_batch(now)
            if self._waiters and not (batch or due) and now - silent_since >= HEARTBEAT_INTERVAL_S:
                batch = [(None, _HEARTBEAT)]
            if batch:
                due.extend(waiter for waiter, _ in batch)
                parts = (it for _, args in batch for it in encode_command(lease.connection, args))
                await self._link.platform.write(lease.connection, [b"".join(parts)])
                # Silence counts from the oldest unanswered write, so further writes cannot hide it.
                silent_since = silent_since if was_due else clock()
            limit_s = self._silence_s if due else HEARTBEAT_INTERVAL_S if self._waiters else IDLE_S
            left_s = silent_since + limit_s - clock()
            # Do not block while there is more to write.
            timeout_s = 0 if self._outbox and left_s > 0 else max(left_s, _LAST_CHANCE_S)
            started_at = clock()
            if messages := await receiver.receive(timeout_s):
                silent_since = clock()
            # A read that returned early was only woken, and does not count as the last chance.
            elif due and left_s <= 0 and clock() - started_at >= _LAST_CHANCE_S / 2:
                self._timeouts += 1
                raise reply_timeout_error("a heartbeat", limit_s, node_of(lease.connection))
            for message in messages:
                self._dispatch(message, due, lease)

    def _is_unused(self) -> bool:
        """Return whether no waiter has sent its request on this connection."""
        with self._mutex:
            return not any(each.unanswered for each in self._waiters.values())

    def _repeat_long_waits(self, now: float) -> None:
        """Put the requests that are due again in the outbox, without waking their waiters."""
        if now < self._next_scan_at:
            return
        self._next_scan_at = now + HEARTBEAT_INTERVAL_S
        with self._mutex:
            for waiter in [each for each in self._waiters.values() if now >= each.repeat_at]:
                self._enqueue(waiter)

    def _next_batch(self, now: float) -> list[tuple[_Waiter | None, Any]]:
        """Take the next commands from the outbox, and count them as sent."""
        batch: list[tuple[_Waiter | None, Any]] = []
        with self._mutex:
            while self._outbox and len(batch) < _BATCH_MAX:
                waiter = self._outbox.popleft()
                if self._waiters.get(waiter.key) is waiter:
                    command = waiter.command = waiter.wait.command(now)
                    waiter.unanswered += 1
                    waiter.repeat_at = now + command.timeout_s
                    batch.append((waiter, command.args))
        return batch

    def _dispatch(self, message: Any, due: deque[_Waiter | None], lease: Lease) -> None:
        """Handle a reply, or a push: `wait`, owner, request ID, reply."""
        if isinstance(message, list):
            if message[0] == b"wait" and (waiter := self._waiters.get((message[1], message[2]))):
                self._answer(waiter, message[3], lease)
        elif (waiter := due.popleft()) is None:  # a heartbeat's reply
            self._timeouts = 0
        elif isinstance(message, Exception):  # otherwise it is WAITING, and a push follows
            self._answer(waiter, message, lease)

    def _answer(self, waiter: _Waiter, reply: Any, lease: Lease) -> None:
        waiter.unanswered -= 1
        if not isinstance(reply, Exception):
            self._finish(waiter, reply)
        elif is_about_one_request(reply) and waiter.unanswered > 0:
            # Either this send was superseded, or the repetition was rejected and the wait goes on.
            if str(reply).startswith("BUSY"):
                waiter.repeat_at = clock() + _BUSY_DELAY_S
        else:
            explain(reply, waiter.command or Send(_ENABLE, 0), node_of(lease.connection))
            self._finish(waiter, reply)
            if is_node_error(reply) and not is_about_one_request(reply):
                raise reply  # the node is unusable, so all waiters must move


def _error_for(waiter: _Waiter, error: Exception) -> Exception:
    """Return the exception for one of the waiters of a connection that has failed with `error`."""
    if isinstance(error, Skipped):
        return Skipped()
    # Each caller needs its own exception, or their tracebacks would pile up in one.
    own = type(error).__new__(type(error))
    own.args, own.__dict__ = error.args, dict(vars(error))
    if not waiter.unanswered:
        return Unsent(own)
    # The error reply was another waiter's. This request was sent, so its outcome is in doubt.
    return ConnectionError(str(error)) if isinstance(error, ResponseError) else own
