"""Register and apply mutants. A mutant is a function that patches a bug into the code under test.

Some mutants are detectable only with certain knobs, so the seed search filters or overrides the knobs.
"""

import dataclasses
import inspect
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeAlias

import pytest

from resplock import levels
from resplock.state import snapshots
from resplock.state.legacy_rules import LegacyRules
from resplock.state.table import LockTable
from tests.framework.mutation import Registry
from tests.simulation.sim.environment.world import MS, S, World
from tests.simulation.sim.knobs import Knobs, draw

Patch: TypeAlias = pytest.MonkeyPatch
Mutation: TypeAlias = Callable[[Patch], None]

MUTANTS = Registry(needs=lambda knobs: True, knobs={})
mutant = MUTANTS.add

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


def mutant_when(needs: Callable[[Knobs], bool]) -> Callable[[Mutation], Mutation]:
    """Register a mutant that is detectable only with knobs that satisfy `needs`. The search skips others."""
    return partial(mutant, needs=needs)


def mutant_with(**knobs: Any) -> Callable[[Mutation], Mutation]:
    """Register a mutant that needs specific knobs, which override the drawn ones."""
    return partial(mutant, knobs=knobs)


def knobs_for(name: str, seed: int) -> Knobs:
    """Return the knobs for a short run of this seed with the mutant `name`."""
    world = {"faulty": 20 * S, "healed": 10 * S} | MUTANTS[name].knobs
    return dataclasses.replace(draw(World(seed).rng("knobs")), **world)


def edit_source(patch: Patch, method: Callable[..., Any], old: str, new: str) -> None:
    """Replace `old`, which must occur exactly once, with `new` in the source of a method or function."""
    source = textwrap.dedent(inspect.getsource(method))
    assert source.count(old) == 1, f"{method.__qualname__} has changed: update the mutant's {old!r}"
    module = sys.modules[method.__module__]
    class_name, _, name = method.__qualname__.rpartition(".")
    defined: dict[str, Any] = {}
    exec(source.replace(old, new), vars(module), defined)
    patch.setattr(getattr(module, class_name) if class_name else module, name, defined[name])


def force_legacy_rule(patch: Patch, flag: str, *, is_set: bool) -> None:
    """Give a flag of `LegacyRules` the same value at every feature level."""
    real = LegacyRules.__init__
    assert hasattr(LegacyRules(levels.FIRST), flag), f"LegacyRules has no flag {flag}"

    def init(self: LegacyRules, level: int) -> None:
        real(self, level)
        setattr(self, flag, is_set)

    patch.setattr(LegacyRules, "__init__", init)


def mutate_restored(patch: Patch, change: Callable[[LockTable], None]) -> None:
    """Apply `change` to every state machine that is restored from a snapshot."""
    real = snapshots.restore

    def restore(chunks: Iterator[bytes]) -> LockTable:
        table = real(chunks)
        change(table)
        return table

    patch.setattr(snapshots, "restore", restore)


@contextmanager
def mutant_applied(name: str) -> Iterator[None]:
    """Apply the mutant `name` for the duration of the context."""
    with pytest.MonkeyPatch.context() as patch:
        MUTANTS[name].patch(patch)
        yield
