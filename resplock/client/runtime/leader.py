"""Move a session's command connection to the leader, for `prefer_leader`. The driver does the I/O.

A *search* sends HELLO on the command connection. If that node is a follower, it opens a *probe* connection to
each other address of the clients in turn, and the leader's probe becomes the command connection. Only the
reply to a command starts a search, so an idle client sends nothing. The driver's timer advances the search,
which therefore has no thread or task, and never makes a caller wait.

Invariants:

- There is at most one search, and one probe.
- A failed probe affects nothing but the time of the next search.
- A move does not change the failover order, which waits and watches follow.
- A move does not change the database or the user.
"""

import math
import random
from collections.abc import Generator
from contextlib import suppress
from contextvars import Context, copy_context
from enum import Enum, auto
from functools import partial
from typing import Any

from resplock.client.process import process_key
from resplock.client.protocol.commands import fields, text
from resplock.client.protocol.effects import PATIENCE_S, Priority, clock
from resplock.client.runtime.connections import Connections
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.nodes import Endpoint, Node, peer_of
from resplock.client.runtime.pipeline import Closed, Pipeline, Request

type Polling[Result] = Generator[None, None, Result]
"""A generator that yields whenever it must be resumed after _POLL_S."""

INTERVAL_MIN_S = 2.0
"""The delay between searches is random, from the interval to twice that."""
INTERVAL_MAX_S = 30.0
_POLL_S = 0.01
_ROUND_TRIP_SAMPLES_MAX = 10
"""More than in the other clients, because a sample includes waits for the GIL or the event loop."""

rng: random.Random = random.SystemRandom()
"""It has no state, so forked workers do not search in lockstep."""


class _Outcome(Enum):
    ON_LEADER = auto()
    INTERRUPTED = auto()
    """The command connection has changed, or the session needed another connection."""
    NO_USABLE_LEADER = auto()


class LeaderSearch:
    """Schedules and runs the searches of one session. Any thread may call `on_reply`."""

    def __init__(self, driver: Driver, connections: Connections) -> None:
        self._driver = driver
        self._connections = connections
        self._interval_s = INTERVAL_MIN_S
        self._scheduled_at = self._due_at = -math.inf
        self._is_running = False
        """Only the timer uses this, so callers that race cannot start two searches."""

    def on_reply(self, origin: Pipeline) -> None:
        """Start a search if one is due. `origin` is the command connection."""
        if self._interval_s > INTERVAL_MIN_S and origin.created_at > self._scheduled_at:
            self._schedule(INTERVAL_MIN_S)  # a failover ends the backoff
        if clock() < self._due_at:
            return
        self._schedule(self._interval_s)
        if _has_choice(self._connections, origin):
            # A credential provider may read the caller's context variables.
            with suppress(RuntimeError):  # the timer's thread cannot start
                self._driver.call_later(0, partial(self._start, origin, copy_context()))

    def _schedule(self, interval_s: float) -> None:
        self._interval_s, self._scheduled_at = min(interval_s, INTERVAL_MAX_S), clock()
        self._due_at = self._scheduled_at + self._interval_s * (1 + rng.random())

    # --- on the timer ----------------------------------------------------------------------------

    def _start(self, origin: Pipeline, context: Context) -> None:
        if not self._is_running:
            self._is_running = True
            self._advance(self._search(origin), origin, context)

    def _advance(self, search: Polling[_Outcome], origin: Pipeline, context: Context) -> None:
        if self._driver.process != process_key():  # a child has inherited the timer
            return
        outcome: _Outcome | None = _Outcome.INTERRUPTED
        try:
            if self._connections.may_move_from(origin):
                context.run(next, search)
                self._driver.call_later(_POLL_S, partial(self._advance, search, origin, context))
                outcome = None
        except StopIteration as end:
            outcome = end.value
        except RuntimeError:  # no thread can be started
            pass
        finally:
            if outcome is not None:
                self._is_running = False
                self._connections.close_probe()
                backs_off = outcome is _Outcome.NO_USABLE_LEADER
                self._schedule(2 * self._interval_s if backs_off else INTERVAL_MIN_S)

    def _search(self, origin: Pipeline) -> Polling[_Outcome]:
        # No timeout, because a connection fails by itself if a reply is overdue.
        if (yield from _is_leader(origin, math.inf)):
            return _Outcome.ON_LEADER
        probed = {peer_of(origin.connection, origin.node.ip)}
        for endpoint in filter(_has_fixed_address, self._connections.endpoints):
            has_more = True
            while has_more:
                probe = self._connections.open_probe(Node.for_probe(endpoint, probed))
                if (yield from _is_probe_on_leader(probe, origin)) and _has_same_login(
                    probe, origin
                ):
                    if _is_clearly_farther(probe, origin):
                        return _Outcome.NO_USABLE_LEADER
                    has_moved = self._connections.move_commands(origin, probe)
                    return _Outcome.ON_LEADER if has_moved else _Outcome.INTERRUPTED
                if isinstance(probe.error, Closed):
                    return _Outcome.INTERRUPTED
                has_more = probe.node.has_unprobed_ips
                self._connections.close_probe()
                yield  # its socket closes before the next one opens
        return _Outcome.NO_USABLE_LEADER


def _is_clearly_farther(probe: Pipeline, origin: Pipeline) -> bool:
    """Return whether the leader is too far away to move to. The margin absorbs the noise within one site."""
    return probe.round_trip_s > 2 * origin.round_trip_s + 0.001


def _has_fixed_address(endpoint: Endpoint) -> bool:
    """Return False for Sentinel and RedisCluster, which find the leader themselves."""
    return not (endpoint.is_cluster or hasattr(endpoint.pool(), "sentinel_manager"))


def _has_choice(connections: Connections, origin: Pipeline) -> bool:
    """Return whether the clients prefer the leader, and may have an address other than that of `origin`."""
    endpoints, node = connections.endpoints, origin.node
    # `ip` is set only for a host name, and `address` only after a redirect or with discovery.
    has_others = len(endpoints) > 1 or node.ip is not None or node.address is not None
    is_enabled = all(each.prefers_leader for each in endpoints)
    return has_others and is_enabled and _has_fixed_address(node.endpoint)


def _is_probe_on_leader(probe: Pipeline, origin: Pipeline) -> Polling[bool]:
    """Wait for the handshake, and ask for the role. Ask again while the round trip seems too long."""
    until = clock() + PATIENCE_S
    while not (probe.is_open or probe.error or clock() >= until):
        yield
    for _ in range(_ROUND_TRIP_SAMPLES_MAX):
        if not (probe.is_open and (yield from _is_leader(probe, until))):
            return False
        if not _is_clearly_farther(probe, origin):
            break
    return True


def _is_leader(pipeline: Pipeline, until: float) -> Polling[bool]:
    """Ask a node for its role. Unlike ROLE, HELLO needs no permission."""
    replies: list[Any] = []
    if not pipeline.error:
        hello = pipeline.encode(("HELLO", pipeline.connection.protocol or 2))
        pipeline.submit(Request(hello, clock(), lambda _, it: replies.append(it)), Priority.OTHER)
        pipeline.transport.flush()
    while not (replies or pipeline.error or clock() >= until):
        yield
    try:
        return bool(replies) and text(fields(replies[0]).get("role")) == "master"
    except TypeError, ValueError:  # an error reply, or a malformed one
        return False


def _has_same_login(probe: Pipeline, origin: Pipeline) -> bool:
    """Return whether two connections have the same database and user. The clients of a list may not."""
    is_same_pool = probe.node.endpoint is origin.node.endpoint
    return is_same_pool or _login_of(probe.connection) == _login_of(origin.connection)


def _login_of(connection: Any) -> tuple[object, ...]:
    """Return all that determines the database and the user, including code that may change them."""
    own = getattr(connection, "_conn", connection)  # client-side caching wraps the connection
    hooks = ("connect", "connect_check_health", "on_connect", "on_connect_check_health")
    return (
        str(own.db or 0),
        text(own.username or "default"),
        own.credential_provider,
        own.redis_connect_func,
        *(getattr(type(own), each, None) for each in hooks),
    )
