"""The simulator's runtimes for the client's effects, and the replacements for its clock and randomness."""

import asyncio
import itertools
import logging
import random
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import pytest
import redis.backoff
from redis.asyncio import Connection

from resplock.client import lock_base, locks
from resplock.client.protocol import effects, logs
from resplock.client.protocol.effects import Dependencies, Effect, LockMutex, Send, Sleep, Steps
from resplock.client.protocol.hold import Hold
from resplock.client.runtime import leader, naming
from resplock.client.runtime.async_runtime import AsyncRuntime
from resplock.client.runtime.clients import RuntimeBase
from resplock.client.runtime.connections import Connections
from resplock.client.runtime.sync_runtime import SyncRuntime
from tests.simulation.sim.client.plans import Fault
from tests.simulation.sim.client.sockets import SLOW_US
from tests.simulation.sim.client.threads import simulated_threads

if TYPE_CHECKING:
    from tests.simulation.sim.client.application import Application
    from tests.simulation.sim.client.cluster import Cluster


class _FaultPoints(RuntimeBase):
    """Adds a fault point before and after each effect of a runtime."""

    def __init__(self, client: Any, app: Application) -> None:
        super().__init__(client)
        self._app = app

    def _with_fault_points(self, steps: Steps[Any], task: Any) -> Steps[Any]:
        try:
            effect = next(steps)
            while True:
                try:
                    outcome = yield from self._execute(effect, task)
                except GeneratorExit:
                    raise
                except BaseException as error:  # noqa: BLE001 - the rule handles or re-raises it
                    effect = steps.throw(error)
                else:
                    effect = steps.send(outcome)
        except StopIteration as end:
            return end.value

    def _execute(self, effect: Effect, task: Any) -> Steps[Any]:
        name = str(effect.args[0]) if isinstance(effect, Send) else type(effect).__name__
        # A cancellation takes effect at the effect's first `await`, but a pause needs one of its own.
        if self._inject(f"before {name}", task) is Fault.PAUSE:
            yield Sleep(0)
        outcome = yield effect
        # No `await` separates the acquisition of a mutex from the rule that must release it.
        if not isinstance(effect, LockMutex) and self._inject(f"after {name}", task):
            yield Sleep(0)
        return outcome

    def _inject(self, label: str, task: Any) -> Fault | None:
        app = self._app
        # An application can cancel only its own calls.
        choices = (Fault.PAUSE, Fault.CANCEL) if task in app.calling else (Fault.PAUSE,)
        fault = app.fault_at(label, choices)
        if fault is Fault.PAUSE:
            app.loop.pause(SLOW_US)
        elif fault is Fault.CANCEL:
            task.cancel()
        return fault


class SimAsyncRuntime(_FaultPoints, AsyncRuntime):
    async def run(self, steps: Steps[Any]) -> Any:
        return await super().run(self._with_fault_points(steps, asyncio.current_task()))


class SimSyncRuntime(_FaultPoints, SyncRuntime):
    def run(self, steps: Steps[Any]) -> Any:
        return super().run(self._with_fault_points(steps, asyncio.current_task()))

    def start_task(self, steps: Steps[Any], then: Callable[[], None]) -> Any:
        return super().start_task(self._with_fault_points(steps, None), then)


@contextmanager
def simulated_client(cluster: Cluster) -> Iterator[None]:
    """Make the client, redis-py and the server's connections depend on nothing but the seed."""
    world, ids = cluster.world, itertools.count(1)
    rng = world.rng("client library")

    def new_id() -> str:
        return f"r{next(ids)}"

    def new_runtime(kind: type[_FaultPoints], client: Any) -> _FaultPoints:
        return kind(client, cluster.apps[asyncio.get_running_loop()])

    simulator_thread = threading.get_ident()

    def clock_gettime(clock_id: int) -> float:
        if threading.get_ident() != simulator_thread:  # the timer thread of an earlier test
            return time.clock_gettime(clock_id)
        return asyncio.get_running_loop().time()

    connections: list[Connection] = []
    connect = Connection._connect

    async def remember_and_connect(connection: Connection) -> None:
        connections.append(connection)
        await connect(connection)

    move_commands = Connections.move_commands

    def move_and_count(*arguments: Any) -> bool:
        has_moved = move_commands(*arguments)
        cluster.coverage["moved to leader"] += has_moved
        return has_moved

    # A warning starts a thread, unless an earlier run in this process has used up its rate limit.
    logs.failover.reset()
    logs.failed_renewal.reset()
    with (
        simulated_threads(world.rng("threads"), lambda loop: list(cluster.apps).index(loop)),
        pytest.MonkeyPatch.context() as patch,
    ):
        patch.setattr(Connection, "_connect", remember_and_connect)
        patch.setattr(locks, "AsyncRuntime", partial(new_runtime, SimAsyncRuntime))
        patch.setattr(locks, "SyncRuntime", partial(new_runtime, SimSyncRuntime))
        patch.setattr(effects, "time", SimpleNamespace(clock_gettime=clock_gettime))
        patch.setattr(lock_base, "DEFAULT_DEPENDENCIES", Dependencies(effects.clock, rng, new_id))
        patch.setattr(lock_base, "new_token", lambda: b"o%d" % next(ids))
        patch.setattr(leader, "rng", world.rng("leader search"))
        patch.setattr(Connections, "move_commands", move_and_count)
        patch.setattr(naming, "default_name", lambda: "app")
        patch.setattr(redis.backoff, "random", random.Random(rng.random()))
        patch.setattr(Hold, "__hash__", lambda hold: hold.version)  # the client iterates over sets
        patch.setattr(logging.getLogger("resplock.client"), "disabled", True)
        try:
            yield
        finally:
            for connection in connections:  # or its finalizer would warn, during some later test
                connection._close()
