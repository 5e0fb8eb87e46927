"""Decide which connections a session opens, uses and closes. The driver does the I/O.

A client cannot tell a slow node from a hung one. After a timeout, callers connect to the next node, but the
slow connection stays open: its replies still count, and it is used again if it responds first.
"""

import math
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from redis.exceptions import MovedError, TimeoutError

from resplock.client.process import process_key
from resplock.client.protocol import logs
from resplock.client.protocol.effects import PATIENCE_S, Priority, Send, clock
from resplock.client.protocol.retries import (
    Unsent,
    is_connection_limit,
    is_node_error,
    is_throttled,
    reply_timeout_error,
)
from resplock.client.runtime.dialing import dial
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.nodes import Endpoint, Node, pool_of
from resplock.client.runtime.pipeline import Closed, Pipeline, Signal

PIPELINES_MAX = 4
"""The limit for one channel, including the connections that only await late replies."""
SILENCE_MAX_S = 10.0
IDLE_S = 10.0
"""An unused connection closes after this time, or up to CHECK_INTERVAL_S later."""
COMMANDS_IDLE_S = 300.0
"""The same for the command connection, while the application still has a client for the pool."""
CHECK_INTERVAL_S = 5.0
_HANDSHAKE_MAX_S = 60.0
_CONNECT_PATIENCE_MIN_S = 0.2
_REDIAL_DELAY_S = 0.03
"""Each caller has its own backoff, but a thousand of them would still connect without a pause."""


class Channel:
    """The connections for one purpose. There is only one, except during a failover."""

    def __init__(self, silence_max_s: float = SILENCE_MAX_S, *, has_pushes: bool = False) -> None:
        self.silence_max_s = silence_max_s
        self.has_pushes = has_pushes
        self.pipelines: list[Pipeline] = []
        self.callers: dict[Signal, None] = {}
        """The callers that wait for a connection."""
        self.dial_at = -math.inf
        """No connection is opened before this time."""

    def current(self) -> Pipeline | None:
        """Return the newest connection that is open and trusted, and retire the older ones."""
        found = None
        for each in self.pipelines[::-1]:
            if found is None and each.is_open and each.is_trusted:
                found = each
            elif found is not None and not each.is_retired:
                each.retire()
        return found

    def awaits_handshake(self, pipeline: Pipeline) -> bool:
        """Return whether a slow handshake is still needed, although its callers may be between retries."""
        is_retrying = any(
            clock() - each.created_at < CHECK_INTERVAL_S for each in self.pipelines[-1:]
        )
        return (
            is_retrying
            and not pipeline.is_open
            and clock() - pipeline.created_at < _HANDSHAKE_MAX_S
        )

    def close(self, reason: str) -> None:
        for each in self.pipelines[:]:
            each.close(reason)

    def close_when_unused(self) -> None:
        """Close each connection as soon as no call uses it. Safe in a finalizer."""
        for each in () if self.callers else self.pipelines[:]:
            each.closes_when_unused = True
            each.transport.close_if_due()
            for signal in each.inboxes.copy():
                signal.set()


class Connections:
    """The connections of one session. Thread-safe."""

    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint]) -> None:
        self.endpoints = endpoints
        self.commands = Channel()
        self.waits = Channel(PATIENCE_S, has_pushes=True)
        self._probes = Channel()
        self.pipelines: dict[Pipeline, Channel] = {}
        """All connections that have not ended."""
        self.is_closed = False
        """Whether the application has closed the pool since its last call. Background work may reconnect."""
        self._driver = driver
        self._is_check_scheduled = False
        self._mutex = threading.RLock()  # a signal handler may use a lock

    # --- opening ---------------------------------------------------------------------------------

    async def get(
        self, channel: Channel, command: Send, signal: Signal, is_done: Callable[[], object]
    ) -> Pipeline | None:
        """Wait for an open connection. Return None if `is_done` becomes true first. Raises Unsent."""
        patience_s = min(max(command.timeout_s, _CONNECT_PATIENCE_MIN_S), PATIENCE_S)
        until = min(max(clock(), channel.dial_at) + patience_s, command.deadline)
        dialing = None
        try:
            channel.callers[signal] = None
            while not is_done():
                if (found := channel.current()) is not None:
                    return found
                now = clock()
                if dialing is not None and isinstance(dialing.error, Closed):
                    dialing = None
                if dialing is None and now >= min(channel.dial_at, until):
                    dialing = self._dial(channel)
                if dialing is not None and (dialing.error or now >= until):
                    timeout = reply_timeout_error("HELLO", round(patience_s, 2), dialing.node.name)
                    error = copy_of(dialing.error or timeout)
                    if is_connection_limit(error):
                        self._make_room(channel, dialing, command, error)
                    else:
                        self.failed(channel, dialing, error)
                    raise Unsent(error)
                await signal.wait((until if dialing else min(channel.dial_at, until)) - now)
            return None
        finally:
            channel.callers.pop(signal, None)

    def _dial(self, channel: Channel) -> Pipeline:
        """Start a handshake, unless another caller has done so."""
        with self._mutex:
            others = channel.pipelines[:]
            if others and others[-1].is_trusted:
                return others[-1]
            if len(others) >= PIPELINES_MAX:  # on a slow link, the older ones will respond sooner
                others[-1].close("to try another node")
            self.close_probe()  # it may have the last connection that a node allows
            return self._open(channel, Node(self.endpoints))

    def _open(self, channel: Channel, node: Node) -> Pipeline:
        pipeline = Pipeline(node, clock(), channel.silence_max_s)
        pipeline.has_pushes = channel.has_pushes
        pipeline.on_change = partial(self._on_change, channel, pipeline)
        pipeline.transport = self._driver.transport(pipeline)
        try:
            self.pipelines[pipeline] = channel
            channel.pipelines.append(pipeline)
            if not self._is_check_scheduled:
                self._schedule_check()
            for_waits = channel is self.waits
            pipeline.transport.start(partial(dial, self._driver, pipeline, for_waits=for_waits))
        except BaseException:
            pipeline.close("by an interrupt")
            raise
        return pipeline

    def _on_change(self, channel: Channel, pipeline: Pipeline) -> None:
        if pipeline.error is not None:
            self.pipelines.pop(pipeline, None)
            with suppress(ValueError):
                channel.pipelines.remove(pipeline)
            if not (pipeline.is_open or isinstance(pipeline.error, Closed)):
                channel.dial_at = max(channel.dial_at, clock() + _REDIAL_DELAY_S)
            if channel is self.waits and pipeline.is_open:
                # Allow the next connection more silence, in case the node was only slow.
                is_slow = isinstance(pipeline.error, TimeoutError)
                longer_s = min(2 * pipeline.silence_max_s, 4 * PATIENCE_S)
                channel.silence_max_s = longer_s if is_slow else PATIENCE_S
        for signal in channel.callers.copy():
            signal.set()

    # --- moving to the leader (see `leader`) -----------------------------------------------------

    def open_probe(self, node: Node) -> Pipeline:
        """Start the handshake of a connection that no caller uses."""
        with self._mutex:
            assert all(each.error for each in self._probes.pipelines[:]), "a second probe"
            return self._open(self._probes, node)

    def close_probe(self) -> None:
        self._probes.close("to end its probe")

    def may_move_from(self, origin: Pipeline) -> bool:
        """Return whether `origin` is still the command connection of an open client."""
        return self.commands.current() is origin and not self.is_closed

    def move_commands(self, origin: Pipeline, probe: Pipeline) -> bool:
        """Make a probe the command connection, if possible. `origin` closes once no reply is due."""
        with self._mutex:
            has_room = len(self.commands.pipelines) < PIPELINES_MAX
            if not (has_room and probe.is_trusted and self.may_move_from(origin)):
                return False
            probe.on_change = partial(self._on_change, self.commands, probe)
            self.pipelines[probe] = self.commands
            self.commands.pipelines.append(probe)
            self._probes.pipelines.clear()
        probe.on_change()  # it may have ended since the check above
        return self.commands.current() is probe  # which retires `origin`

    # --- failures --------------------------------------------------------------------------------

    def failed(self, channel: Channel, pipeline: Pipeline, error: Exception) -> None:
        """Move on to the next node, if the error is a reason to."""
        if isinstance(error, Closed) or not is_node_error(error) or is_throttled(error):
            return
        node, is_silent = pipeline.node, isinstance(error, TimeoutError)
        with self._mutex:
            if is_new := not (pipeline.is_suspect or pipeline.is_retired):
                node.endpoint.failed(node, error)
            pipeline.is_suspect = True
        if not is_silent:
            pipeline.retire()
            if channel is self.waits:  # all waiters must move
                pipeline.close(f"after an error: {error}")
        if not is_new:
            return
        for other in self.pipelines.copy():
            if other.is_open and other.node.is_same(node):
                if pipeline.is_open and is_silent:  # spare the other channels their own timeout
                    other.is_suspect = True
                    other.transport.flush()
                elif not (pipeline.is_open or other.is_reply_due):
                    other.mark_open()  # the node accepts no new connection, but this one may work
        if not isinstance(error, MovedError):
            logs.failover.warn(clock(), node.name, error)

    def _make_room(
        self, channel: Channel, rejected: Pipeline, command: Send, error: Exception
    ) -> None:
        """Use fewer connections, because the server has rejected one. Holders go before waiters."""
        spare = [each for each in self.pipelines.copy() if each.is_suspect and each.is_unused]
        if command.priority is not Priority.OTHER and not spare:
            spare = [it for it, its in self.pipelines.copy().items() if its is not channel][:1]
            self.waits.dial_at = clock() + PATIENCE_S
        for each in spare:
            each.close("to make room for another one")
        self.failed(channel, rejected, error)

    # --- closing ---------------------------------------------------------------------------------

    @property
    def is_orphaned(self) -> bool:
        """Whether the application has dropped all clients of a pool. It may still create another one."""
        return not all(each.clients for each in self.endpoints)

    def close_when_unused(self) -> None:
        """Close each connection as soon as no call uses it. Safe in a finalizer."""
        self.is_closed = True
        for channel in dict.fromkeys(self.pipelines.copy().values()):
            channel.close_when_unused()

    def _schedule_check(self) -> None:
        reference = weakref.ref(self)  # the timer must not keep a discarded pool alive

        def check() -> None:
            if (it := reference()) is not None and it._driver.process == process_key():
                it._check()

        self._driver.call_later(CHECK_INTERVAL_S, check)
        self._is_check_scheduled = True

    def _check(self) -> None:
        """Close the idle connections, and move the waiters of a client whose pool was replaced."""
        self._is_check_scheduled = False
        if self.pipelines:
            self._schedule_check()
        for endpoint in self.endpoints:
            for client in (each() for each in endpoint.clients.valuerefs()):
                if client is not None and pool_of(client) is not endpoint.pool():
                    endpoint.clients.pop(id(client), None)
                    self.waits.close("because the client's connection pool was replaced")
        for pipeline, channel in self.pipelines.copy().items():
            if channel.awaits_handshake(pipeline):
                continue
            is_kept = pipeline is self.commands.current() and not self.is_orphaned
            idle_s = CHECK_INTERVAL_S if self.is_closed else COMMANDS_IDLE_S if is_kept else IDLE_S
            is_idle = clock() - pipeline.used_at >= idle_s
            if is_idle and pipeline.is_unused and not (channel.callers or pipeline.is_reply_due):
                pipeline.close("because it was idle")


def copy_of(error: Exception) -> Exception:
    """Copy an exception for one of several callers, whose tracebacks would otherwise pile up in it."""
    own = type(error).__new__(type(error), *error.args)
    own.args, own.__dict__, own.__cause__ = error.args, dict(vars(error)), error.__cause__
    return own
