"""Find the session of the application's redis-py clients, and tie its lifetime to theirs.

Sessions are stored on the pool, so that all clients of a pool share them, and they end with it. redis-py has
no event for closing, so the pool's `disconnect` is wrapped. It also runs in `Redis.__del__`. The connections
of a pool that is only dropped close when they are idle, or when ORPHANS_MAX newer pools have been dropped.

A held lock reconnects after a close, for up to 10 seconds after each use, except in a `__del__` at
interpreter shutdown, where `release` raises RuntimeError. If a client gets a new `connection_pool`, all its
locks use that one, and a held lock is lost if it leads to another cluster.
"""

import asyncio
import copy
import os
import sys
import weakref
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any, ClassVar, Self

import redis
import redis.asyncio

from resplock.client.process import process_key, stop_if_forked
from resplock.client.protocol.effects import (
    Args,
    Effect,
    LockMutex,
    Send,
    SharedWait,
    Sleep,
    Steps,
    clock,
)
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.runtime.dialing import ONE_CLIENT_PER_URL
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.hooks import overrides, weak_method
from resplock.client.runtime.nodes import pool_of
from resplock.client.runtime.pipeline import Signal
from resplock.client.runtime.pool_checks import CheckedEndpoint, CheckedSession
from resplock.client.runtime.pushes import PushConnection
from resplock.client.runtime.session import Session

ORPHANS_MAX = 8
_POOL_STATE, _LAST_POOL_STATE = "_resplock_pool", "_resplock_last_pool"


class PoolState(CheckedEndpoint):
    """The locks' attribute of a pool."""

    def __init__(self, pool: Any) -> None:
        super().__init__(pool)
        if hasattr(pool, "make_connection") and overrides(pool, "make_connection"):
            self.make_connection = weak_method(pool, "make_connection")
        self.process = process_key()
        self.sessions: dict[tuple[Any, ...], CheckedSession] = {}
        """The sessions that use the pool, by driver and list of pools."""
        self.predecessors: list[Session] = []
        """The sessions of a pool that this one has replaced."""

    def own_sessions(self) -> list[Session]:
        """Return the sessions of this process whose event loop, if any, is still open."""
        sessions = self.sessions.copy().values()
        return [
            it for it in sessions if it.driver.process == process_key() and not it.driver.is_closed
        ]

    def reconnect(self) -> None:
        """Make later calls use new connections, with the pool's current settings."""
        self.own = None
        for session in self.own_sessions():
            for pipeline in session.connections.pipelines.copy():
                pipeline.retire()


class RuntimeBase:
    """The part of `runtime_api.Runtime` that is the same for threads and asyncio."""

    is_async: ClassVar[bool]
    clock = staticmethod(clock)
    task: Signal | None = None
    """Set in the copy that runs a task of `sync_tasks`, and so must not block."""

    def __init__(self, client: Any) -> None:
        """Raises TypeError if `client` is of the wrong kind, and ValueError for an empty list."""
        self._clients = list(_flatten(client))
        for each in self._clients:
            _check_client(each, self.is_async)
        self._pools = [(weakref.ref(each), pool_of(each)) for each in self._clients]
        self._session: CheckedSession | None = None

    def driver(self) -> Driver:
        raise NotImplementedError

    @staticmethod
    def close_pool(sessions: list[Session], close: Callable[[], Any]) -> Any:
        """Close the sessions of a pool, and return the result of redis-py's own `close`."""
        raise NotImplementedError

    def session(self) -> CheckedSession:
        """Return the session for the clients' current pools, in the caller's process and event loop."""
        session, driver = self._session, self.driver()
        for index, (reference, pool) in enumerate(self._pools):
            if (client := reference()) is not None and pool_of(client) is not pool:
                self._pools[index], session = (reference, pool_of(client)), None
        if session is None or session.driver is not driver:
            states = self._states()
            session = states[0].sessions.get((driver, *states)) or self.new_session(driver, states)
            self._session = session
        return session

    async def sleep(self, seconds: float) -> None:
        raise NotImplementedError

    def lock_mutex(self, mutex: Any) -> Awaitable[Any]:
        raise NotImplementedError

    async def drive[Value](self, steps: Steps[Value], error: BaseException | None = None) -> Value:
        """Run a rule from its start, or resume it by throwing `error` into it.

        A cancellation leaves the rule suspended, and the caller must resume it.
        """
        process = process_key()
        outcome = None
        try:
            while True:
                # Outside the handler below, whose exception would replace the caller's as the `__context__`
                # of any error that the rule raises later.
                effect = steps.send(outcome) if error is None else steps.throw(error)
                outcome = error = None
                try:
                    outcome = await self._perform(effect)
                except asyncio.CancelledError:
                    raise
                except BaseException as raised:  # noqa: BLE001 - the rule handles or re-raises it
                    error = raised
                stop_if_forked(steps, process)
        except StopIteration as end:
            result: Value = end.value
            return result
        finally:
            del error  # its traceback refers to this frame

    def _perform(self, effect: Effect) -> Awaitable[Any]:
        if isinstance(effect, (Send, SharedWait)):
            session = self.session()
            if self._clients:  # unlike background work, the application's call reopens its client
                session.connections.is_closed = False
            return session.perform(effect, self.task, self._clients)
        if isinstance(effect, Sleep):
            return self.sleep(effect.seconds)
        if isinstance(effect, LockMutex):
            return self.lock_mutex(effect.mutex)
        return effect.connection.receive(effect.args, effect.timeout_s)

    def new_session(self, driver: Driver, states: list[PoolState]) -> CheckedSession:
        """Create a session, and clean up those that the application has left behind."""
        others = filter(None, (each() for each in driver.sessions.valuerefs()))
        orphans = [it for it in others if it.connections.pipelines and it.connections.is_orphaned]
        for each in orphans[:-ORPHANS_MAX]:
            each.close()
        session = CheckedSession(driver, states)
        # A release that is in doubt still matters after a pool was replaced.
        for each in (*states[0].own_sessions(), *states[0].predecessors):
            if each.driver is driver:
                session.instances[NamedOwners] = each.shared(NamedOwners)
        for state in states:
            for key in state.sessions.copy():
                if key[0].is_closed or any(each.pool() is None for each in key[1:]):
                    state.sessions.pop(key, None)
            session = state.sessions.setdefault((driver, *states), session)
        driver.sessions[id(session)] = session
        return session

    def _states(self) -> list[PoolState]:
        states = []
        for reference, pool in self._pools:
            state = vars(pool).get(_POOL_STATE) or self._attach(pool)
            client = reference()
            if client is not None and vars(client).get(_LAST_POOL_STATE) is not state:
                _add_client(state, client)
            states.append(state)
        return states

    def _attach(self, pool: Any) -> PoolState:
        new = PoolState(pool)
        state: PoolState = vars(pool).setdefault(_POOL_STATE, new)
        if state is new:
            name = "disconnect" if not state.is_cluster else "aclose" if self.is_async else "close"
            for each in filter(partial(hasattr, pool), (name, "disconnect_connection_pools")):
                close = weak_method(pool, each)
                setattr(pool, each, partial(_on_close, self.close_pool, state, close))
            if hasattr(pool, "reset"):
                pool.reset = partial(_on_reset, state, weak_method(pool, "reset"))
        return state

    def for_background(self) -> Self:
        """Return a copy that does not keep the clients alive, so that it is noticed if they are dropped."""
        other = copy.copy(self)
        other._clients, other._pools = [], self._pools[:]
        return other

    def enable_discovery(self) -> None:
        """Let all locks of these pools fail over to the other members of the cluster."""
        for state in self._states():
            state.enable_discovery()

    def prefer_leader(self) -> None:
        """Let all locks of these pools move their commands to the leader."""
        for state in self._states():
            state.prefers_leader = True

    def node_count(self) -> int:
        """Return how many nodes the clients can try."""
        return sum(each.node_count for each in self.session().connections.endpoints)

    def reset_waits(self) -> None:
        """Close the connection that the waiters share."""
        self.session().connections.waits.close("to remove an abandoned waiter")

    def push_connection(self, subscription: Args = ()) -> PushConnection:
        """Return a new push connection. `subscription` is the command to send first on each connect."""
        return PushConnection(self.for_background().session, subscription)

    def shared[Value](self, kind: Callable[[], Value]) -> Value:
        """Return the instance of `kind` that all locks of the session share."""
        return self.session().shared(kind)


def _add_client(state: PoolState, client: Any) -> None:
    state.clients[id(client)] = client
    previous, vars(client)[_LAST_POOL_STATE] = vars(client).get(_LAST_POOL_STATE), state
    # The new pool may lead to another cluster, so it inherits no addresses.
    if previous is not None:
        state.predecessors = previous.own_sessions() or previous.predecessors
        previous.predecessors = []
        state.prefers_leader |= previous.prefers_leader
        if previous.members is not None:
            state.enable_discovery()


def _on_reset(state: PoolState, reset: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    """Reconnect after `reset`, which is how an application applies changed `connection_kwargs`."""
    # redis-py also resets a pool when a child first uses it, and that changes no setting.
    is_inherited = getattr(state.pool(), "pid", os.getpid()) != os.getpid()
    result = reset(*args, **options)
    if not is_inherited:
        state.reconnect()
    return result


def _on_close(
    close_pool: Callable[..., Any],
    state: PoolState,
    close: Callable[..., Any],
    /,
    *args: Any,
    **options: Any,
) -> Any:
    # Sentinel closes only the idle connections, whenever it finds a new leader.
    closes_all = args[0] if args else options.get("inuse_connections", True)
    sessions = state.own_sessions() if closes_all and not sys.is_finalizing() else []
    return close_pool(sessions, partial(close, *args, **options))


def _flatten(client: Any) -> Iterator[Any]:
    if not isinstance(client, (list, tuple)):
        yield client
    elif not client:
        raise ValueError("the list of clients is empty")
    else:
        for each in client:
            yield from _flatten(each)


def _check_client(client: Any, is_async: bool) -> None:
    if type(client) is (redis.asyncio.Redis if is_async else redis.Redis):
        return
    if not (hasattr(client, "connection_pool") or hasattr(client, "nodes_manager")):
        expected = "a redis.Redis, a redis.RedisCluster, or a list of clients"
        hint = f"; {ONE_CLIENT_PER_URL}" if isinstance(client, str) else ""
        raise TypeError(f"the client must be {expected}, got {type(client).__name__}{hint}")
    bases = client.__class__.__mro__  # isinstance is slow, because the clients are protocols
    for base in bases:  # the exceptions and connections of redis-py's forks differ
        if (library := base.__module__.partition(".")[0]) in ("valkey", "aioredis", "coredis"):
            raise TypeError(
                f"resplock requires a redis-py client, but this one is from {library}; "
                "create a redis.Redis or redis.asyncio.Redis for the locks"
            )
    if is_async and (redis.Redis in bases or redis.RedisCluster in bases):
        raise TypeError(
            "this client is not from redis.asyncio: use it with Lock or another sync class"
        )
    if not is_async and (redis.asyncio.Redis in bases or redis.asyncio.RedisCluster in bases):
        raise TypeError(
            "this client is from redis.asyncio: use it with AsyncLock or another Async class"
        )
