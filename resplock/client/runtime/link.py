"""Send a client's commands: get a connection, write, and wait for the reply.

Slow is not dead. If a connection attempt or a reply takes too long, the caller moves on to the next node, but
the work continues in the background. When the caller sends the command again, whichever finishes first is
used. A connection that is merely slow therefore returns to its pool, and its reply still counts.

Invariant: only the caller writes a command, and at most once per `Send`. A background job never does, so a
command that was reported as `Unsent` is never sent.

redis-py retries only connecting, never a command: after a hidden retry, the reply to the duplicate would be
indistinguishable from a rejection.

Terms: a dial is one attempt to get a usable connection, and a lease is a borrowed connection. A race collects
the results of one command's background jobs. A gate limits concurrent commands, each of which is identified
by a ticket. A probe is the PING that precedes a command if its node has not replied recently. A slice is one
part of a long wait, on a connection of its own.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections import deque
from contextlib import suppress
from typing import Any, NamedTuple, Union

from redis import ResponseError
from redis.exceptions import ConnectionError, MaxConnectionsError, TimeoutError

from resplock.client.protocol.effects import PATIENCE_S, Attempts, Priority, Send, clock
from resplock.client.protocol.retries import (
    Skipped,
    Unsent,
    explain,
    is_connection_limit,
    is_node_error,
    is_throttled,
    reply_timeout_error,
)
from resplock.client.runtime.connectors import AnyConnector, Clients, encode_command, node_of
from resplock.client.runtime.gate import LIMITED_S, WIDTH_MIN, Gate
from resplock.client.runtime.leases import ERRORS, Lease, Node
from resplock.client.runtime.platform import NO_REPLY, Job, Platform, Signal, Source

BACKGROUND_TIMEOUT_S = 10.0
"""How long the background waits for a reply that the caller has stopped waiting for."""
_CONNECT_PATIENCE_MIN_S = 0.2
_POOL_POLL_S = 0.01
_SLICE_EXTENSION_MAX_S = 120.0


class _Reply(NamedTuple):
    """The late reply, or error reply, to a command that was written at `sent_at`."""

    value: Any
    sent_at: float


class _Failure(NamedTuple):
    """The failure of the background work that `origin` identifies."""

    origin: object
    error: Exception


_Event = Union[Lease, _Reply, _Failure]


class _Race:
    """Collects the results of the background work for one command. Thread-safe."""

    def __init__(self, signal: Signal) -> None:
        self.signal = signal
        self.started_at = clock()
        self.events: deque[_Event] = deque()
        self.is_connecting = False
        """Whether the caller is waiting for a connection."""
        self.has_late_reply = False
        """Whether the reply to an earlier send may still arrive."""
        self._mutex = threading.Lock()

    def offer(self, event: _Event) -> bool:
        """Pass a result to the caller. Return False for a connection that it does not need."""
        with self._mutex:
            if isinstance(event, Lease) and not self.is_connecting:
                return False
            self.events.append(event)
        self.signal.set()
        return True

    def stop_connecting(self) -> list[Lease]:
        """Return the connections that were offered but not used."""
        with self._mutex:
            self.is_connecting = False
            unused = [each for each in self.events if isinstance(each, Lease)]
            for each in unused:
                self.events.remove(each)
            return unused


class _Dial:
    """One attempt to get a usable connection."""

    def __init__(self, node: Node, source: Source, command: Send) -> None:
        self.node = node
        self.source = source
        self.command = command
        self.is_connected = False
        self.pool_error: Exception | None = None
        """Set while the attempt is waiting for an exhausted pool."""


class Link:
    """The connections of one client, in one process and event loop. Thread-safe."""

    def __init__(self, platform: Platform) -> None:
        self.platform = platform
        self.waiting: set[Any] = set()
        """The connections that only waiters use. One is closed if a holder cannot connect."""
        self._commands = Gate()
        self._wait_dials = Gate(WIDTH_MIN)
        """Limits the handshakes of waiters separately, so that they cannot starve other commands."""
        self._waits_paused_until = -math.inf
        """Until this time, waiters open no connection, so that a holder gets the one that was freed."""
        self._round_trips_s: deque[float] = deque(maxlen=3)
        self.round_trip_s = 0.0
        """The shortest recent round trip, so that a single stall does not slow down a later failover."""

    async def send(self, clients: Clients[AnyConnector], command: Send) -> Any:
        """Execute a `Send`."""
        attempts = command.attempts or Attempts()
        if command.waits:
            return await self._send_blocking(clients, command, attempts)
        gate, ticket, has_reply = self._commands, object(), False
        try:
            if not gate.enter(ticket, command.priority):
                # A first try is optional: the acquire can go straight to the shared connection.
                if command.try_for:
                    raise Skipped
                await self._queue(gate, ticket, command, clients)
            node = Node(clients.current)
            found: Lease | _Reply | None = None
            # The fast path: no earlier send is pending, no probe is due, and a connection may be idle.
            if (
                attempts.state is None
                and node.probe is None
                and node.connector.has_idle_connection is not False
            ):
                found = await self._take_idle(node, command)
            if found is None:
                found = await self._connect(node, Source.POOL, command, attempts)
            reply = await self._exchange(found, command, attempts)
            has_reply = True
            return reply
        except ResponseError:
            has_reply = True
            raise
        finally:
            gate.leave(ticket, has_succeeded=has_reply)

    async def open_for_waits(
        self, clients: Clients[AnyConnector], source: Source, command: Send, attempts: Attempts
    ) -> Lease | _Reply:
        """Return a connection for waiters, or the late reply to an earlier send. Raises Unsent."""
        gate, ticket, found = self._wait_dials, object(), None
        try:
            if not gate.enter(ticket, command.priority):
                await self._queue(gate, ticket, command, clients)
            if (pause_s := min(self._waits_paused_until, command.deadline) - clock()) > 0:
                await self.platform.signal().wait(pause_s)
            found = await self._connect(Node(clients.current), source, command, attempts)
            return found
        finally:
            gate.leave(ticket, has_succeeded=found is not None)

    async def _send_blocking(
        self, clients: Clients[AnyConnector], command: Send, attempts: Attempts
    ) -> Any:
        found = await self.open_for_waits(clients, Source.WAIT, command, attempts)
        connection = found.connection if isinstance(found, Lease) else None
        try:
            self.waiting.add(connection)
            return await self._exchange(found, command, attempts)
        finally:
            self.waiting.discard(connection)

    # --- getting a connection --------------------------------------------------------------------

    async def _queue(
        self, gate: Gate, ticket: object, command: Send, clients: Clients[AnyConnector]
    ) -> None:
        """Wait for a place, for as long as other commands make progress. Raises Unsent."""
        signal, started_at = self.platform.signal(), clock()
        gate.enter(ticket, command.priority, signal)
        while ticket not in gate:
            # On a slow link, allow for the several round trips of the handshakes ahead in the queue.
            timeout_s = max(command.timeout_s, PATIENCE_S, 8 * self.round_trip_s)
            until = min(max(started_at, gate.progress_at) + timeout_s, command.deadline)
            if (left_s := until - clock()) <= 0:
                node = clients.current.node or "the server"
                raise Unsent(TimeoutError(f"all connections to {node} are waiting for a reply"))
            await signal.wait(left_s)

    async def _take_idle(self, node: Node, command: Send) -> Lease | None:
        """Borrow an open connection without a background job. Return None if another caller was faster."""
        lease = None
        try:
            borrowed = await self.platform.take(node.connector, Source.POOL_NOWAIT)
            lease = Lease(self.platform, node, borrowed)
            if lease.needs_name:
                await lease.set_name(self._patience_s(command, command.timeout_s))
            return lease
        except BaseException as error:
            if lease is not None:
                await lease.end(is_reusable=False)
            if not isinstance(error, ERRORS):
                raise
            if _is_exhausted(error):
                return None
            await self._connect_failed(node, command, error)
            raise Unsent(error) from error

    async def _connect(
        self, node: Node, source: Source, command: Send, attempts: Attempts
    ) -> Lease | _Reply:
        """Connect in the background, and return the first connection or late reply. Raises Unsent."""
        race = self._race_of(attempts)
        dial, jobs = _Dial(node, source, command), list[Job]()
        base_s = min(max(command.timeout_s, _CONNECT_PATIENCE_MIN_S), PATIENCE_S)
        patience_s = self._patience_s(command, base_s)
        halfway_at = clock() + patience_s / 2
        try:
            race.is_connecting = True
            node.connector.prefer_open_connections()
            # A late reply that has already arrived needs no connection.
            if not any(isinstance(each, _Reply) for each in list(race.events)):
                jobs.append(self.platform.spawn(self._dial(dial, race), BACKGROUND_TIMEOUT_S))
            event = await _next_event(race, dial, halfway_at)
            if event is None:
                if source is not Source.EXTRA and not (dial.is_connected or dial.pool_error):
                    jobs.append(self.platform.spawn(self._help(dial, race), BACKGROUND_TIMEOUT_S))
                event = await _next_event(race, dial, halfway_at + patience_s / 2)
            if isinstance(event, Lease) and event.node is node:  # from this dial
                jobs[0].join()
        except BaseException:  # an interrupt or a cancellation
            for job in jobs:
                job.cancel()
            raise
        finally:
            for unused in race.stop_connecting():
                await unused.end(is_reusable=True)
        if isinstance(event, (Lease, _Reply)):
            return event
        # Without an event, the time ran out: the pool stayed exhausted, or the node was silent.
        error = dial.pool_error if event is None else event.error
        if error is None:
            error = reply_timeout_error(
                "PING", round(clock() - race.started_at, 1), node.connector.node
            )
        if not isinstance(error, ERRORS):
            raise error
        if command.try_for and _is_exhausted(error):
            raise Skipped
        await self._connect_failed(node, command, error)
        raise Unsent(error) from error

    async def _dial(self, dial: _Dial, race: _Race) -> None:
        """In the background, connect, probe and name a connection, and offer it or the error to `race`."""
        lease = None
        try:
            lease = Lease(self.platform, dial.node, await self._take(dial, race))
            dial.is_connected = True
            if (probe := dial.node.probe) is not None:
                sent_at = clock()
                await lease.probe(probe, BACKGROUND_TIMEOUT_S)
                self._round_trips_s.append(clock() - sent_at)
                self.round_trip_s = min(tuple(self._round_trips_s))
            if lease.needs_name:
                await lease.set_name(BACKGROUND_TIMEOUT_S)
        except BaseException as error:
            if lease is not None:
                await lease.end(is_reusable=isinstance(error, ERRORS) and is_throttled(error))
            if not isinstance(error, Exception):
                raise
            race.offer(_Failure(dial, error))
            return
        if not race.offer(lease):
            await lease.end(is_reusable=True)

    async def _take(self, dial: _Dial, race: _Race) -> Any:
        """Borrow a connection. Polls an exhausted pool, whose other users do not signal a return."""
        connector, command, source = dial.node.connector, dial.command, dial.source
        is_renewal = command.priority is Priority.RENEWAL
        # Neither may block on the pool: a renewal opens an extra connection, and a try is skipped.
        if source is Source.POOL and (is_renewal or command.try_for):
            source = Source.POOL_NOWAIT
        while True:
            try:
                return await self.platform.take(connector, source)
            except ConnectionError as error:
                if not _is_exhausted(error) or command.try_for or not race.is_connecting:
                    raise
                if is_renewal:  # the application has all of the pool's connections
                    return await self.platform.take(connector, Source.EXTRA)
                dial.pool_error = error
            await self.platform.signal().wait(_POOL_POLL_S)

    async def _help(self, dial: _Dial, race: _Race) -> None:
        """Find a way around a dial that has not connected yet.

        Use a connection that has returned to the pool since. Otherwise, connect once without retries, and
        report the error: redis-py retries a refused connection for seconds, which looks like a hung node.
        """
        connector = dial.node.connector
        if connector.has_idle_connection:
            await self._dial(_Dial(Node(connector), dial.source, dial.command), race)
            return
        with suppress(*ERRORS):  # after any other error, the dial's own outcome is more accurate
            try:
                close, connection = await self.platform.take(dial.node.connector, Source.EXTRA)
            except ConnectionError as error:
                if not is_connection_limit(error):  # the dial may have the last connection
                    race.offer(_Failure(dial, error))
            else:
                await close(connection)

    async def _connect_failed(self, node: Node, command: Send, error: Exception) -> None:
        if _is_exhausted(error) or is_throttled(error):
            return  # the node has not failed
        if is_connection_limit(error):
            await self._make_room(node, command, error)
        self._commands.narrow()
        node.failed(error)

    async def _make_room(self, node: Node, command: Send, error: Exception) -> None:
        """Use fewer connections, because the server has rejected one. Holders go before waiters."""
        self._commands.limit()
        if command.waits:
            # The limit of a user, unlike that of a node, may be used up by this client's own pool.
            if isinstance(error, ResponseError):
                await self.platform.close_spare(node.connector)
        # A holder's command, with no other in flight whose connection it could reuse: close a waiter's.
        elif command.priority is not Priority.OTHER and len(self._commands) == 1:
            self._waits_paused_until = clock() + LIMITED_S
            victim = next((each for each in list(self.waiting) if each is not None), None)
            if victim is not None:
                self.waiting.discard(victim)
                self.platform.interrupt(victim)

    # --- the command -----------------------------------------------------------------------------

    async def _exchange(self, found: Lease | _Reply, command: Send, attempts: Attempts) -> Any:
        """Write the command, and return the first reply to it or to an earlier send."""
        if not isinstance(found, Lease):
            return _use(found, attempts)
        lease, connection, race = found, found.connection, attempts.state
        timeout_s = self._patience_s(command, command.reply_timeout_s(connection.socket_timeout))
        # The new send of a wait supersedes the earlier one, so only its own reply matters.
        is_racing = race is not None and race.has_late_reply and not command.waits
        sent_at = attempts.sent_at = clock()
        is_written = False
        try:
            await self.platform.write(connection, encode_command(connection, command.args))
            is_written = True
            # While an earlier reply may still arrive, read in the background, and take whichever is first.
            reply = NO_REPLY if is_racing else await self.platform.read(connection, timeout_s)
            while (
                reply is NO_REPLY and command.waits and self._extends_slice(lease, command, sent_at)
            ):
                reply = await self.platform.read(connection, timeout_s)
        except BaseException as error:
            is_canceled = isinstance(error, asyncio.CancelledError)
            if is_canceled and is_written and command.priority is Priority.RENEWAL:
                # The release has canceled it, and may need this connection.
                self._read_in_background(lease, command, sent_at, self._race_of(attempts))
                raise
            await self._end_after_error(lease, command, error)
            if isinstance(error, ERRORS):
                await self._command_failed(lease.node, command, error)
            raise
        if reply is not NO_REPLY:
            lease.node.replied()
            await lease.put_back(connection)
            return reply
        race = self._race_of(attempts)
        self._read_in_background(lease, command, sent_at, race)
        event = await _next_event(race, lease, sent_at + timeout_s) if is_racing else None
        if isinstance(event, _Reply):
            return _use(event, attempts)
        if isinstance(event, _Failure):
            failure = event.error
        else:
            failure = reply_timeout_error(command.args[0], timeout_s, node_of(connection))
        if not command.waits:  # the end of a slice is normal
            await self._command_failed(lease.node, command, failure)
        raise failure

    def _extends_slice(self, lease: Lease, command: Send, sent_at: float) -> bool:
        """Return whether a blocked waiter should keep its connection, because other waiters need to connect.

        Their handshakes show that the node is alive. Replacing every connection on time would crowd them out.
        """
        now, dials = clock(), self._wait_dials
        is_busy = len(dials) >= WIDTH_MIN and now - dials.progress_at < PATIENCE_S
        has_time = now + command.timeout_s < min(command.deadline, sent_at + _SLICE_EXTENSION_MAX_S)
        return is_busy and has_time and lease.node.is_current

    def _read_in_background(self, lease: Lease, command: Send, sent_at: float, race: _Race) -> None:
        race.has_late_reply = True
        self.platform.spawn(self._read_late(lease, command, sent_at, race), BACKGROUND_TIMEOUT_S)

    async def _read_late(self, lease: Lease, command: Send, sent_at: float, race: _Race) -> None:
        try:
            reply = await self.platform.read(lease.connection, BACKGROUND_TIMEOUT_S)
        except BaseException as error:
            await self._end_after_error(lease, command, error)
            if not isinstance(error, Exception):
                raise
            if isinstance(error, ResponseError) and not is_node_error(error):
                race.offer(_Reply(error, sent_at))
            else:  # closing a pool under this job can raise any exception
                failure = error if isinstance(error, ERRORS) else ConnectionError(str(error))
                race.offer(_Failure(lease, failure))
            return
        await lease.end(is_reusable=reply is not NO_REPLY)
        if reply is not NO_REPLY:
            lease.node.replied()
            race.offer(_Reply(reply, sent_at))

    async def _end_after_error(self, lease: Lease, command: Send, error: BaseException) -> None:
        # After an error reply, the connection is still usable, unless the server is about to close it.
        is_reply = isinstance(error, ResponseError) and not is_connection_limit(error)
        if isinstance(error, ResponseError):
            lease.node.replied()
            explain(error, command, node_of(lease.connection))
        await lease.end(is_reusable=is_reply)

    async def _command_failed(self, node: Node, command: Send, error: Exception) -> None:
        if is_node_error(error):
            await self._connect_failed(node, command, error)

    def _race_of(self, attempts: Attempts) -> _Race:
        if attempts.state is None:
            attempts.state = _Race(self.platform.signal())
        race: _Race = attempts.state
        return race

    def _patience_s(self, command: Send, base_s: float) -> float:
        """Return how long to wait before the next attempt, allowing for the link and the deadline."""
        patience_s = max(2 * self.round_trip_s, base_s)
        if command.deadline == math.inf:
            return patience_s
        return min(patience_s, max(round(command.deadline - clock(), 3), 0.001))


async def _next_event(race: _Race, origin: object, until: float) -> _Event | None:
    """Return the next connection or reply, or the failure of `origin`. Return None at the time `until`."""
    while True:
        while race.events:
            event = race.events.popleft()
            if not isinstance(event, _Failure) or event.origin is origin:
                return event
        if (left_s := until - clock()) <= 0:
            return None
        await race.signal.wait(left_s)


def _use(reply: _Reply, attempts: Attempts) -> Any:
    attempts.sent_at = reply.sent_at
    if isinstance(reply.value, ResponseError):
        raise reply.value
    return reply.value


def _is_exhausted(error: Exception) -> bool:
    # The pools of older redis-py versions raise a plain ConnectionError.
    return isinstance(error, MaxConnectionsError) or str(error) == "Too many connections"
