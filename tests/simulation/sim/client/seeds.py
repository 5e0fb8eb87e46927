"""A random run: several applications with many tasks, under the faults of nodes, connections and clients."""

import asyncio
import random
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from redis import RedisError

from resplock.client import AsyncElection, Election
from tests.simulation.sim.client import recipes
from tests.simulation.sim.client.application import KEYS, Application, LockSpec
from tests.simulation.sim.client.cluster import Cluster
from tests.simulation.sim.client.plans import Fault, RandomPlan
from tests.simulation.sim.client.threads import in_thread
from tests.simulation.sim.environment.world import MS, S, Violation, World
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.report import Report
from tests.simulation.sim.swarm import draw_basics

_FAULTS = ("kill", "power", "blackout", "pause", "partition", "one-way", "sever", "bad-link")
_MORE_FAULTS = ("slow-disk", "clock-jump", "transfer", "rolling-restart", "flap", "election")
_DRIFT_PERMILLE = 9
"""The drift of each clock. Two of them differ by less than the client's margin of 2%."""


def draw_knobs(seed: int) -> Knobs:
    """Draw the nodes' settings and faults. No fault removes a node, because clients keep their addresses."""
    world = World(seed)
    rng = world.rng("python client")
    kinds = rng.sample((*_FAULTS, *_MORE_FAULTS), rng.choice((0, 1, 2, 4)))
    return replace(
        draw_basics(seed),
        servers=rng.choice((1, 3, 3, 3)),
        clients=0,
        faults={kind: rng.choice((2, 5, 10)) * S for kind in kinds},
        drift_permille=rng.choice((0, _DRIFT_PERMILLE)),
        redirects=False,
        append_bytes_max=Knobs.append_bytes_max,
        inflight_messages_max=Knobs.inflight_messages_max,
        request_remembered_ms=Knobs.request_remembered_ms,
        requests_per_owner=Knobs.requests_per_owner,
        waiters_per_lock=rng.choice((2, 10_000, 10_000)),
        tick=25 * MS,
        faulty=8 * S,
    )


def simulate(seed: int, log: Callable[[str], None] | None = None) -> Report:
    """Run one seed."""
    cluster = Cluster(seed, draw_knobs(seed), log)
    rng = cluster.world.rng("applications")
    kinds = rng.sample(list(KEYS), rng.choice((1, 2, 4)))
    prefers_leader = rng.random() < 0.3
    cluster.coverage["prefer_leader"] += prefers_leader

    def start() -> None:
        for number in range(rng.choice((2, 3))):
            app = _new_application(cluster, f"app{number}", rng)
            for task in range(rng.choice((1, 2, 6))):
                name = f"{app.name}/{task}"
                app.start(_use_locks(app, name, kinds, cluster.world.rng(name), prefers_leader))
            if "election" in kinds:
                app.start(_observe(app))

    return cluster.report(cluster.run_programs(start))


def _new_application(cluster: Cluster, name: str, rng: random.Random) -> Application:
    rates = {fault: rng.choice((0.0, 0.0, 0.03, 0.15)) for fault in Fault}
    rates[Fault.PAUSE] /= 5  # it stops all tasks
    app = Application(
        cluster,
        name,
        RandomPlan(cluster.world.rng(name), rates),
        clock_rate=1 + rng.choice((-1, 0, 1)) * _DRIFT_PERMILLE / 1000,
        has_threads=rng.random() < 0.5,
    )
    cluster.coverage["threads" if app.has_threads else "asyncio"] += 1
    ids = [host.id for host in cluster.hosts()]
    rng.shuffle(ids)
    app.use_nodes(
        ids[: rng.choice((1, 3, 3))],
        wraps=rng.random() < 0.15,
        protocol=rng.choice((2, 3)),
        decode_responses=rng.random() < 0.3,
        socket_timeout=rng.choice((None, 0.5, 5.0)),
        max_connections=rng.choice((2, 100)),
    )
    return app


def _draw_spec(rng: random.Random, kind: str, owner: str | None, discovers: bool) -> LockSpec:
    options: dict[str, Any] = {
        "blocking_timeout": rng.choice((0.0, 0.5, 3.0, 3.0)),
        "queue": rng.random() < 0.8,
        "auto_renew": rng.random() < 0.8,
        "priority": rng.choice((0, 0, 5)),
        "retry_timeout": rng.choice((0.5, 10.0)),
        "discover_nodes": discovers,
    }
    if kind != "multi":
        options |= rng.choice(({}, {}, {"delay": 0.5}, {"at_least": 0.5}))
    return LockSpec(kind, rng.choice((0.3, 1.0, 1.0, 3.0, 60.0, None)), owner, options)


async def _use_locks(
    app: Application, name: str, kinds: list[str], rng: random.Random, prefers_leader: bool
) -> None:
    """Take one lock after another, until the faults stop."""
    owner = name if rng.random() < 0.4 else None
    discovers = len(app.clients) == 1 and rng.random() < 0.3
    while not app.cluster.faults.is_stopped:
        await asyncio.sleep(rng.choice((0.0, 0.05, 0.5)) + 0.001)
        kind = rng.choice(kinds)
        if kind == "lock" and rng.random() < 0.2:
            await recipes.hold_until_disconnect(app, f"r{rng.getrandbits(32)}", rng.random())
            continue
        spec = _draw_spec(rng, kind, owner, discovers)
        spec.options["prefer_leader"] = prefers_leader
        if (lock := await app.acquire(spec)) is None:
            continue
        if rng.random() < 0.2:
            lock.on_contended(lambda _: None)
        for _ in range(rng.choice((0, 1, 3))):
            await _work(app, lock, spec, rng)
        if spec.ttl_s and spec.ttl_s <= 1 and not spec.options["auto_renew"] and not owner:
            app.abandon(lock)
        else:
            await app.release(lock)


async def _work(app: Application, lock: Any, spec: LockSpec, rng: random.Random) -> None:
    action = rng.randrange(6)
    if spec.ttl_s and action < 2:
        await app.call(lock.extend(rng.choice((0.2, 2.0)), replace_ttl=bool(action)))
    elif action == 2:
        await app.call(lock.owned())
    app.checkpoint()
    await asyncio.sleep(rng.choice((0.01, 0.3, 1.2)))


async def _observe(app: Application) -> None:
    """Check that an election's observer never goes back to an earlier leader."""
    highest = 0

    def check(leader: Any) -> None:
        nonlocal highest
        if leader is not None and leader.version < highest:
            raise Violation(f"{app.name} sees {leader} after the token {highest}")
        highest = highest if leader is None else leader.version

    async def observe() -> None:
        arguments = (app.clients, KEYS["election"][0], app.name)
        if app.has_threads:
            await in_thread(lambda: [check(each) for each in Election(*arguments).observe()])
        else:
            async for leader in AsyncElection(*arguments).observe():
                check(leader)

    while not app.cluster.faults.is_stopped:
        try:
            await asyncio.wait_for(observe(), 4)
        except RedisError, TimeoutError:
            await asyncio.sleep(0.1)
