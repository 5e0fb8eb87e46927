"""Count one load after another on a running cluster."""

import math
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from bench.instructions.cluster import HEARTBEAT_US, CountedCluster, Dump
from bench.instructions.lockstep import Clients
from bench.instructions.report import Row
from bench.systems.servers import BenchError
from bench.width.loads import lock_cycle, preparation
from bench.width.replay import Plan, Step
from resplock.state.journal.sampling import BURST

INSTRUCTIONS_MIN = 100_000_000
"""What the nodes must execute for one count. The timers at its end are then a small part of it."""
_WARM_UP_CYCLES = 16
"""Enough to compile the scripts, and for CPython to specialize its bytecode."""
_HISTORY_INTERVAL_US = 1_000_000
"""The interval at which the history's thread gets the new records."""
_SPENDING_DEPTH = 80
"""More releases than the history can save up during one load."""
_COUNTED_FILL_MAX = 2_000
"""A larger fill is worth switching the instrumentation off, which discards the translated code."""


class Case(NamedTuple):
    """A load, ready to run."""

    name: str
    description: str
    plan: Plan
    pause_us: int = 0
    """The time between two steps; 0 for a closed loop."""

    @property
    def has_large_fill(self) -> bool:
        commands = sum(len(step.commands) for step in self.plan.fill)
        return commands * self.plan.fill_count > _COUNTED_FILL_MAX


class Runner:
    """Counts loads on a cluster that has just started. Methods raise BenchError or OSError."""

    def __init__(self, cluster: CountedCluster, keep: Path | None) -> None:
        """keep: the directory for each load's profiles."""
        self._cluster, self._keep = cluster, keep
        self._is_counting = False
        self._spend_history_credits(BURST)

    def count(self, case: Case) -> Row:
        plan = case.plan
        self._set_counting(self._is_counting and not case.has_large_fill)
        self._spend_history_credits(_SPENDING_DEPTH)
        self._repeat([preparation(plan)], 1)
        self._repeat(plan.fill, plan.fill_count, depth=math.gcd(plan.fill_count, 100))
        with Clients(self._cluster, plan, case.pause_us) as clients:
            clients.run(
                1 if case.has_large_fill else math.ceil(_WARM_UP_CYCLES / clients.cycles_per_round)
            )
            rounds_max = max(_HISTORY_INTERVAL_US // clients.round_us, 1)
            rounds, dumps = self._profile_enough(clients, rounds_max)
        self._save(case.name, dumps)
        cycles = rounds * clients.cycles_per_round
        # The history stores a sample of fixed size, so a whole interval of this load would cost no more.
        interval_cycles = rounds_max * clients.cycles_per_round
        leader = dumps[0].event_loop.events
        return Row(
            case.description,
            cycles,
            leader=leader["Ir"] // cycles,
            all_nodes=_instructions_of(dumps) // cycles,
            history=dumps[0].history.events["Ir"] // interval_cycles,
            cache_misses=_cache_misses(leader, cycles),
        )

    def _profile_enough(self, clients: Clients, rounds_max: int) -> tuple[int, list[Dump]]:
        """Return a number of rounds, and their profiles. Shorter attempts show how many are needed."""
        rounds, heartbeats = 1, max(self._cluster.catch_up(), 1)
        self._await_history(self._cluster.members[0].history_wakeups())
        self._set_counting(True)
        while True:
            dumps, missing_heartbeats = self._profile(clients, rounds, heartbeats)
            total = _instructions_of(dumps)
            if missing_heartbeats:
                heartbeats += missing_heartbeats
            elif total >= INSTRUCTIONS_MIN or rounds == rounds_max:
                return rounds, dumps
            else:
                rounds = min(math.ceil(1.2 * rounds * INSTRUCTIONS_MIN / total), rounds_max)

    def _profile(self, clients: Clients, rounds: int, heartbeats: int) -> tuple[list[Dump], int]:
        """Profile rounds that start right after the history's thread has run, and its next run.

        heartbeats: how many the followers get to apply the last entries. Asking them would count too.
        Return the profiles, and how many more heartbeats the followers needed.
        """
        cluster = self._cluster
        cluster.reset_counts()
        wakeups = cluster.members[0].history_wakeups()
        clients.run(rounds)
        cluster.pass_time(heartbeats * HEARTBEAT_US)
        dumps = cluster.dump()
        missing_heartbeats = cluster.catch_up()
        if self._await_history(wakeups):
            dumps[0] = dumps[0]._replace(history=cluster.dump()[0].history)
        return dumps, missing_heartbeats

    def _await_history(self, wakeups: int) -> bool:
        """Pass time until the leader's history thread has run again. Return whether that was necessary."""
        for heartbeats in range(2 * _HISTORY_INTERVAL_US // HEARTBEAT_US):
            if self._cluster.members[0].history_wakeups() != wakeups:
                return heartbeats > 0
            self._cluster.pass_time(HEARTBEAT_US)
        raise BenchError("the history's thread did not run")

    def _spend_history_credits(self, count: int) -> None:
        """Release locks, because the history stores a burst of records after a time without releases."""
        self._repeat(lock_cycle().cycle, count, _SPENDING_DEPTH)

    def _repeat(self, steps: Sequence[Step], count: int, depth: int = 1) -> None:
        """Run steps `count` times on one connection, `depth` at a time."""
        for _ in range(count // depth):
            # New clients, because further rounds would put their keys into the same hash slots.
            with Clients(self._cluster, Plan(steps, connections=1, depth=depth)) as clients:
                clients.run(1)

    def _set_counting(self, is_on: bool) -> None:
        if is_on != self._is_counting:
            self._cluster.set_counting(is_on)
            self._is_counting = is_on

    def _save(self, name: str, dumps: list[Dump]) -> None:
        if self._keep is None:
            return
        leader, *followers = dumps
        profiles = {"leader": leader.event_loop, "history": leader.history}
        profiles |= {f"follower{at}": each.event_loop for at, each in enumerate(followers, 1)}
        for thread, profile in profiles.items():
            (self._keep / f"{name}.{thread}").write_text(profile.text)


def _instructions_of(dumps: list[Dump]) -> int:
    return sum(each.event_loop.events["Ir"] for each in dumps)


def _cache_misses(events: Counter[str], cycles: int) -> tuple[int, ...]:
    """Return the misses per cycle as `Row.cache_misses` lists them."""
    if "I1mr" not in events:
        return ()
    kinds = (("I1mr",), ("D1mr", "D1mw"), ("ILmr", "DLmr", "DLmw"))
    return tuple(sum(events[name] for name in names) // cycles for names in kinds)
