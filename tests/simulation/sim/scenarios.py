"""Short runs that provoke one thing: the knobs that tests and mutants share, and how to run them.

Any change to the code under test changes what a seed does. So nothing here names a seed: the first ones are
tried in order, until a run reaches the case.
"""

import dataclasses
from collections.abc import Callable
from typing import Any

from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.report import Report
from tests.simulation.sim.simulation import Simulation
from tests.simulation.sim.swarm import draw_basics

SEEDS = range(1, 21)
"""The seeds to try. If half of all seeds reach a case, one change in a million hides it."""

PAUSES = {"pause": 1500 * MS}
BUSY = {
    "servers": 3,
    "clients": 12,
    "operations_per_s": 40,
    "keys": 4,
    "election_timeout_ms": 500,
    "faulty": 25 * S,
    "healed": 10 * S,
}
QUEUES = {
    "servers": 3,
    "clients": 12,
    "operations_per_s": 40,
    "keys": 4,
    "election_timeout_ms": 500,
    "redirects": False,
    "drift_permille": 0,
    "ends_per_entry": 10_000,
    "requests_per_owner": 128,
    "vanishes": 0.05,
    "waits": 0.7,
    "enqueues": 0.1,
    "wait_ms": (300, 2_000),
    "disturbs": 0.3,
    "requests": 0.4,
    "on_close": 0.3,
    "delays": 0.2,
    "several": 0.1,
    "kinds": ("exclusive", "shared", "semaphore", "reentrant"),
    "priorities": (0, 0, 5),
    "waiter_grace_ms": 800,
    "node_gone_ms": 1_000,
    "faults": {},
    "faulty": 12 * S,
    "healed": 10 * S,
}
"""Knobs for a run in which most acquires wait in a queue."""
STRINGS = QUEUES | {
    "strings": 0.7,
    "waits": 0.4,
    "kinds": ("exclusive", "exclusive", "exclusive", "shared"),
    "delays": 0.0,
}
"""Knobs for a run in which most locks are acquired with string commands and scripts, and some have
waiters."""
WORKERS = QUEUES | {
    "workers": 12,
    "faults": {"kill": 1500 * MS, "partition": 2000 * MS},
}
"""Knobs that add producers and consumers of lists and sorted sets."""
OVERRUNS = WORKERS | {"overruns": 0.4, "faulty": 6 * S}
"""`WORKERS`, plus scripts that hit a limit after popping an item."""
LIBRARIES = QUEUES | {
    "clients": 6,
    "operations_per_s": 10,
    "libraries": 12,
    "faults": {"kill": 1500 * MS, "partition": 2000 * MS},
}
"""Knobs that add clients that lock with hashes and sorted sets."""
ACL_USERS = {
    "servers": 3,
    "clients": 2,
    "operations_per_s": 4,
    "election_timeout_ms": 200,
    "snapshot_entries": 60,
    "redirects": False,
    "members": 16,
    "faults": {"kill": 1000 * MS, "partition": 1000 * MS, "transfer": 500 * MS},
    "faulty": 12 * S,
    "healed": 10 * S,
}
"""Knobs for a run with ACL users whose permissions change constantly."""
DENSE_PIPELINES = {
    "members": 4,
    "user_burst_interval": 20 * MS,
    "has_user_stalls": False,
    "faulty": 4 * S,
}
"""Knobs for a few ACL users, each of which always has commands in flight."""
USERS_FILES = ACL_USERS | {"has_users_files": True, "members": 8, "faulty": 6 * S}
"""`ACL_USERS`, plus users files that change."""


def simulate_with(
    knobs: dict[str, Any],
    seed: int,
    log: Callable[[str], None] | None = None,
    until_us: int = NEVER,
) -> Report:
    """Run a short version of a seed, which has only its basic knobs and the given ones."""
    overrides = {"faulty": 20 * S, "healed": 10 * S} | knobs
    return Simulation(seed, log, dataclasses.replace(draw_basics(seed), **overrides)).run(until_us)


def reach(knobs: dict[str, Any], *outcomes: str) -> None:
    """Run seeds until each outcome has occurred. Raise AssertionError for a violation or a missed one."""
    missing = set(outcomes)
    for seed in SEEDS:
        report = simulate_with(knobs, seed)
        assert not report.violation, f"seed {seed}: {report.violation}"
        missing -= report.coverage.keys()
        if not missing:
            return
    raise AssertionError(f"never reached: {', '.join(sorted(missing))}")
