"""A process that uses locks. It learns its beliefs only from the client's public API."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

import redis.asyncio
from redis import RedisError
from redis.exceptions import LockNotOwnedError

from resplock import client as sdk
from resplock.client.protocol.retries import is_node_error
from tests.framework.beliefs import Asked, Hold, Mode, Terms
from tests.simulation.sim.client.loop import VirtualLoop
from tests.simulation.sim.client.plans import Fault, Plan
from tests.simulation.sim.client.sockets import Socket
from tests.simulation.sim.client.threads import in_thread
from tests.simulation.sim.environment.frontend import PORT
from tests.simulation.sim.environment.world import MS, S, Violation

if TYPE_CHECKING:
    from tests.simulation.sim.client.cluster import Cluster

LIMIT = 2
"""The limit of every semaphore."""
KEYS = {
    "lock": ("a",),
    "election": ("a",),
    "other lock": ("b",),
    "multi": ("a", "b"),
    "reader": ("rw",),
    "writer": ("rw",),
    "semaphore": ("permits",),
    "whole semaphore": ("permits",),
    "slot": ("slots",),
}
"""The kinds of locks, and their keys."""


@dataclass(frozen=True)
class LockSpec:
    """The arguments of a lock object and of its `acquire`. `options` are `LockOptions`."""

    kind: str = "lock"
    ttl_s: float | None = 1.0
    owner: str | None = None
    options: dict[str, Any] = field(default_factory=dict)

    def make(self, client: Any, has_threads: bool) -> Any:
        """Return a new lock object, whose methods are awaitable."""
        keys, options = KEYS[self.kind], {"ttl": self.ttl_s, "thread_local": False, **self.options}

        def new(name: str, *arguments: Any, **more: Any) -> Any:
            kind = getattr(sdk, name if has_threads else f"Async{name}")
            return kind(client, *arguments, **more, **options)

        match self.kind:
            case "election":
                lock = new("Election", keys[0], "candidate")
            case "multi":
                lock = new("MultiLock", keys)
            case "reader" | "writer":
                lock = getattr(new("RWLock", keys[0]), self.kind)()
            case "semaphore" | "whole semaphore" | "slot":
                lock = new("Semaphore", keys[0], LIMIT, self._permits, slot=self.kind == "slot")
            case _:
                lock = new("Lock", keys[0])
        return _Blocking(lock) if has_threads else lock

    def terms(self, slot: int | None, clock_rate: float) -> Terms:
        """Return what the documentation promises for a hold, if no leader's clock is faster than this."""
        mode = Mode.SHARED if self.kind == "reader" else Mode.EXCLUSIVE
        if KEYS[self.kind][0] in ("permits", "slots"):
            mode = Mode.SEMAPHORE
        return Terms(
            mode,
            LIMIT,
            self._permits,
            slot,
            delay_ms=self.options.get("delay", 0) * 1000 / clock_rate,
            at_least_ms=self.options.get("at_least", 0) * 1000 / clock_rate,
        )

    @property
    def _permits(self) -> int:
        return LIMIT if self.kind == "whole semaphore" else 1


class _Blocking:
    """A sync lock whose blocking methods are awaitable."""

    def __init__(self, lock: Any) -> None:
        self._lock = lock

    def __getattr__(self, name: str) -> Any:
        value = getattr(self._lock, name)
        blocks = name in ("acquire", "release", "extend", "owned")
        return partial(in_thread, value) if blocks else value


class Application:
    """One process, with a redis-py client and any number of tasks or threads."""

    def __init__(
        self,
        cluster: Cluster,
        name: str,
        plan: Plan,
        *,
        clock_rate: float = 1.0,
        has_threads: bool = False,
    ) -> None:
        """has_threads: whether it uses the sync classes, with a thread for each program."""
        self.cluster = cluster
        self.name = name
        self.has_threads = has_threads
        self.loop = VirtualLoop(cluster.world, name, clock_rate, self._connect)
        self.loop.on_iteration = self._on_iteration
        self.clients: list[Any] = []
        self.programs: list[asyncio.Task[None]] = []
        self.calling: list[asyncio.Task[Any]] = []
        """The tasks that are inside a call of a lock's method."""
        self.losses = 0
        """How many locks were lost, other than by a release through another object."""
        self._plan = plan
        self._beliefs = cluster.beliefs
        self._checkpoints = 0
        self._delayed: list[tuple[int, Callable[[], None]]] = []
        self._holds: dict[Any, list[Hold]] = {}
        """The acquired lock objects."""
        self._deadlines_ms: dict[Hold, float] = {}
        self._releasing: set[Hold] = set()
        self._first_asked: dict[str, Asked] = {}
        cluster.apps[self.loop] = self

    def use_nodes(self, ids: Sequence[str], *, wraps: bool = False, **settings: Any) -> None:
        """Create a redis-py client for each node. With `wraps`, the pools override `get_connection`."""
        module: Any = redis if self.has_threads else redis.asyncio

        class Overriding(module.ConnectionPool):
            def get_connection(self) -> Any:
                return super().get_connection()

        kind = Overriding if wraps else module.ConnectionPool
        self.clients = [module.Redis.from_pool(kind(host=id, port=PORT, **settings)) for id in ids]

    def close_clients(self) -> None:
        for each in self.clients:
            self.loop.create_task(in_thread(each.close) if self.has_threads else each.aclose())

    def close_pooled_connections(self) -> None:
        """Close only the pools' connections.

        This bypasses the wrapper of `disconnect`, which also closes the locks' own connections.
        """
        for pool in (each.connection_pool for each in self.clients):
            close = partial(type(pool).disconnect, pool)
            self.loop.create_task(in_thread(close) if self.has_threads else close())

    def start(self, program: Coroutine[Any, Any, None]) -> None:
        """Run a program in a new task."""
        self.programs.append(self.loop.create_task(program))

    # --- using locks ------------------------------------------------------------------------------

    async def acquire(self, spec: LockSpec, **arguments: Any) -> Any:
        """Return a new, acquired lock object, or None if the acquire failed or was canceled."""
        lock = spec.make(self.clients, self.has_threads)
        asked = self._beliefs.asking(self.cluster.now_ms)
        if spec.owner is not None:  # it may be granted a hold that an earlier request has made
            asked = self._first_asked.setdefault(spec.owner, asked)
        if await self.call(lock.acquire(token=spec.owner, **arguments)) is not True:
            return None
        holds = [Hold(lock.token.decode(), key, lock.version) for key in KEYS[spec.kind]]
        self.trace("holds", f"{holds[0]} for {lock.remaining:.3f} s")
        self._holds[lock] = holds
        deadline_ms = self._deadline_ms(lock)
        terms = spec.terms(lock.slot, self.cluster.rate_max)
        for hold in holds:
            self._beliefs.began(self.cluster.now_ms, hold, asked, deadline_ms, terms)
            self._deadlines_ms[hold] = deadline_ms
            self._releasing.discard(hold)
        self.cluster.check_holds_exist()
        self.cluster.coverage[spec.kind] += 1
        return lock

    async def release(self, lock: Any) -> None:
        """Release a lock. After an error, retry only if it would not expire soon."""
        holds, expires_soon = self._holds.pop(lock), lock.remaining < 10
        self.losses += bool(lock.lost) and "another lock object" not in lock.lost.reason
        self._releasing.update(holds)
        self._update_beliefs()
        while (outcome := await self.call(lock.release())) is not None:
            if expires_soon or isinstance(outcome, LockNotOwnedError):
                self.cluster.left_to_expire.update(holds)
                return
            await asyncio.sleep(0.05)

    def abandon(self, lock: Any) -> None:
        """Never release a lock, which must have a TTL and no automatic renewal."""
        self.cluster.left_to_expire.update(self._holds[lock])

    def hand_over(self, lock: Any) -> None:
        """Stop relying on a lock that the application is about to end with a command of its own."""
        self.abandon(lock)
        self._releasing.update(self._holds.pop(lock))
        self._update_beliefs()

    async def call(self, call: Awaitable[Any]) -> Any:
        """Return the result of a call, or the documented error that it raised."""
        task = asyncio.current_task()
        assert task is not None
        self.calling.append(task)
        try:
            outcome = await call
        except (RedisError, asyncio.CancelledError) as error:
            if not self.cluster.is_running:
                raise
            _check_error(error)
            self.trace("gets", f"{type(error).__name__}: {error}")
            self.cluster.coverage[type(error).__name__] += 1
            outcome = error.with_traceback(None)
        finally:
            self.calling.remove(task)
        if task.cancelling() and not isinstance(outcome, asyncio.CancelledError):
            await _receive_cancellation()
        while task.cancelling():
            task.uncancel()
        return outcome

    # --- beliefs ----------------------------------------------------------------------------------

    @property
    def is_holding(self) -> bool:
        return any(each > self.cluster.now_ms for each in self._deadlines_ms.values())

    def _deadline_ms(self, lock: Any) -> float:
        return self.cluster.now_ms + lock.remaining * 1000 / self.loop.rate

    def _update_beliefs(self) -> None:
        """Report each change of a deadline. Objects that share a hold believe in it until the last one."""
        now_ms = self.cluster.now_ms
        deadlines_ms = dict.fromkeys(self._deadlines_ms, now_ms)
        for lock, holds in self._holds.items():
            deadline_ms = self._deadline_ms(lock)
            for hold in deadlines_ms.keys() & holds:
                deadlines_ms[hold] = max(deadlines_ms[hold], deadline_ms)
        for hold, deadline_ms in deadlines_ms.items():
            if deadline_ms <= now_ms:
                self._end_belief(hold)
            elif abs(deadline_ms - self._deadlines_ms[hold]) > 0.001:  # not just a rounding error
                self._deadlines_ms[hold] = deadline_ms
                self._beliefs.extended(now_ms, hold, deadline_ms)
        for hold in self._releasing - self._deadlines_ms.keys():
            self._releasing.remove(hold)
            self._beliefs.released(hold)

    def _end_belief(self, hold: Hold) -> None:
        del self._deadlines_ms[hold]
        self._beliefs.lost(hold)

    def _on_iteration(self) -> None:
        if not self.cluster.is_running:
            return
        if self._deadlines_ms:
            self._update_beliefs()
        if self.calling and self.fault_at("iteration", (Fault.CANCEL,)):
            self.calling[0].cancel()

    # --- faults -----------------------------------------------------------------------------------

    def fault_at(self, label: str, choices: Sequence[Fault]) -> Fault | None:
        """Return the fault for a point, if any."""
        fault = None if self.cluster.faults.is_stopped else self._plan.fault_at(label, choices)
        if fault is not None:
            self.cluster.world.note(self.name, f"FAULT {fault.value}: {label}")
            self.cluster.coverage[fault.value] += 1
        return fault

    def at_checkpoint(self, count: int, action: Callable[[], None]) -> None:
        """Run `action` at the `count`th checkpoint from now."""
        self._delayed.append((self._checkpoints + count, action))

    def checkpoint(self, count: int = 1) -> None:
        """Pass checkpoints, and deliver the requests that were held back until then."""
        self._checkpoints += count
        for due, action in self._delayed:
            if due <= self._checkpoints:
                self.cluster.world.after(1 * MS, action)
        self._delayed = [each for each in self._delayed if each[0] > self._checkpoints]

    def trace(self, verb: str, what: object) -> None:
        """Add a line to the trace."""
        self.cluster.world.note(self.name, f"{verb} {what}")

    async def _connect(self, host: str, factory: Callable[[], Any]) -> Any:
        await asyncio.sleep(2 * self.cluster.network.delay_us() / S)
        process = self.cluster.process_at(host)
        if process is None:
            raise ConnectionRefusedError(111, "Connection refused")
        protocol = factory()
        return Socket(self, process, protocol).client, protocol


def _check_error(error: BaseException) -> None:
    """Reject errors that no fault explains, such as a syntax error or a reply to another command."""
    if isinstance(error, asyncio.CancelledError | sdk.LockError):
        return
    assert isinstance(error, Exception)
    # A named owner may still wait for, or hold, a part of another set of locks.
    if not (is_node_error(error) or str(error).startswith("the owner ")):
        raise Violation(f"a lock raised {type(error).__name__}: {error}")


async def _receive_cancellation() -> None:
    """Check that a cancellation which the call did not raise is still pending."""
    try:
        await asyncio.sleep(0)
    except asyncio.CancelledError:
        return
    raise Violation("a call ignored its task's cancellation")
