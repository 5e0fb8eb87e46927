"""Systematic runs: short scripts, with each fault at each of their points in turn.

One application, the subject, runs a script and gets the faults. A rival competes for the same lock. A run
without faults lists the subject's points. Each fault at each point gives a new run, whose later points are
listed in turn if the sweep goes deeper.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from dataclasses import replace
from functools import partial
from typing import NamedTuple

from tests.simulation.sim.client import recipes
from tests.simulation.sim.client.application import Application, LockSpec
from tests.simulation.sim.client.cluster import Cluster
from tests.simulation.sim.client.plans import Fault, Faults, FixedPlan
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.knobs import Knobs

Program = Callable[[Application], Awaitable[None]]

_KNOBS = Knobs(servers=1, clients=0, jitter=0, sync_jitter=0, tick=50 * MS, faulty=20 * S)
_LONG_TTL_S = 60.0


class Script(NamedTuple):
    """The programs of the subject and the rival. `knobs` replace the defaults."""

    subject: Program
    rival: Program
    knobs: Mapping[str, object] = {}
    has_threads: bool = False
    """Whether the subject uses the sync classes."""


class Outcome(NamedTuple):
    """The result of one run, and the subject's points."""

    faults: Faults
    violation: str
    plan: FixedPlan


async def _hold_twice(spec: LockSpec, app: Application) -> None:
    """Acquire, renew, extend and release, twice, so that each command can meet the next hold."""
    await asyncio.sleep(0.05)  # a rival that holds first has the lock by now
    for _ in range(2):
        if (lock := await app.acquire(spec)) is None:
            continue
        await asyncio.sleep(0.4)
        if spec.ttl_s:
            await app.call(lock.extend(2 * spec.ttl_s))
        app.checkpoint()
        await asyncio.sleep(1.2)
        await app.release(lock)


async def _hold_through_two_objects(app: Application) -> None:
    """Use one owner with two TTLs, first one after the other and then concurrently."""
    short, long = LockSpec(owner="named"), LockSpec(ttl_s=4.0, owner="named")
    for specs in ((short,), (long, short), (long,)):
        locks = [lock for spec in specs if (lock := await app.acquire(spec))]
        app.checkpoint()
        await asyncio.sleep(1.2)
        for lock in locks:
            await app.release(lock)


async def _compete(spec: LockSpec, first_s: float, app: Application) -> None:
    """Hold the lock for `first_s`, and then take it briefly whenever it is free."""
    if first_s and (lock := await app.acquire(spec)):
        await asyncio.sleep(first_s)
        await app.release(lock)
    while not app.cluster.is_finished_except(app):
        await asyncio.sleep(0.25)
        if lock := await app.acquire(spec, blocking=False):
            await app.release(lock)


def _against(spec: LockSpec, rival: str = "", first_s: float = 0.3, **knobs: object) -> Script:
    """Return the script in which the subject first waits for `first_s`, and later finds the lock free."""
    rival_spec = LockSpec(rival or spec.kind, options={"queue": False})
    return Script(partial(_hold_twice, spec), partial(_compete, rival_spec, first_s), knobs)


async def _wait_and_hold(app: Application) -> None:
    await asyncio.sleep(0.1)
    if lock := await app.acquire(LockSpec(ttl_s=_LONG_TTL_S)):
        await asyncio.sleep(0.3)
        await app.release(lock)


async def _close_while_holding(app: Application) -> None:
    """Return with a lock, so that its background work starts only after the client is closed."""
    if lock := await app.acquire(LockSpec(ttl_s=2.0, options={"auto_renew": False})):
        lock.on_contended(lambda _: None)
        app.abandon(lock)


_NAMED = LockSpec(owner="named", options={"retry_timeout": 0})
"""Without retries, the next acquire can follow a release that has no reply."""
SCRIPTS = {
    "lock": _against(LockSpec()),
    "long-ttl": _against(LockSpec(ttl_s=_LONG_TTL_S)),
    "no-ttl": _against(LockSpec(ttl_s=None)),
    "polling": _against(LockSpec(ttl_s=None, options={"queue": False})),
    "timeout": _against(LockSpec(ttl_s=None, options={"blocking_timeout": 0.3}), first_s=0.5),
    "delay": _against(LockSpec(options={"delay": 1.0, "at_least": 2.0})),
    "named": _against(_NAMED),
    "named-no-ttl": _against(LockSpec(ttl_s=None, owner="named")),
    "two-objects": Script(_hold_through_two_objects, partial(_compete, LockSpec(), 0)),
    "closed": Script(_close_while_holding, lambda _: asyncio.sleep(0)),
    "election": _against(LockSpec("election")),
    "reader": _against(LockSpec("reader"), "writer"),
    "writer": _against(LockSpec("writer"), "reader"),
    "semaphore": _against(LockSpec("semaphore"), "whole semaphore"),
    "slot": _against(LockSpec("slot")),
    "multi": _against(LockSpec("multi"), "other lock"),
    "named-multi": _against(replace(_NAMED, kind="multi"), "other lock"),
    "onclose": Script(
        partial(recipes.hold_until_disconnect, request="r", work_s=0.5),
        partial(_compete, LockSpec(), 0),
        {"servers": 3},
    ),
    "transaction": Script(_wait_and_hold, partial(recipes.replace_in_transaction, work_s=0.3)),
}
SCRIPTS |= {
    f"{name}-threads": SCRIPTS[name]._replace(has_threads=True)
    for name in ("lock", "no-ttl", "timeout", "named", "two-objects", "closed", "multi")
}


def run(script: Script, faults: Faults, log: Callable[[str], None] | None = None) -> Outcome:
    """Run a script with these faults."""
    cluster, plan = Cluster(1, replace(_KNOBS, **script.knobs), log), FixedPlan(faults)
    subject = Application(cluster, "app", plan, has_threads=script.has_threads)
    rival = Application(cluster, "rival", FixedPlan())

    def start() -> None:
        for app, program in ((subject, script.subject), (rival, script.rival)):
            app.use_nodes([host.id for host in cluster.hosts()])
            app.start(program(app))

    violation = cluster.run_programs(start)
    if subject.losses and len(faults) < 2 and Fault.PAUSE not in faults.values():
        violation = violation or "a lock was lost, although its renewal could have been retried"
    return Outcome(faults, violation, plan)


def sweep(
    script: Script,
    depth: int = 1,
    kinds: Collection[Fault] = tuple(Fault),
    labels: Callable[[str], bool] = lambda _: True,
    faults: Faults | None = None,
) -> Iterator[Outcome]:
    """Yield the run with `faults`, and every run with up to `depth` more of `kinds` at later points."""
    faults = faults or {}
    yield (outcome := run(script, faults))
    if not depth or outcome.violation:
        return
    points = outcome.plan.points
    last = max((number for number, each in enumerate(points) if each[0] in faults), default=-1)
    for point, choices in points[last + 1 :]:
        for fault in choices:
            if fault in kinds and labels(point.label):
                yield from sweep(script, depth - 1, kinds, labels, {**faults, point: fault})
