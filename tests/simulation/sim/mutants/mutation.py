"""Register and apply mutants. A mutant is a function that patches a bug into the code under test.

A mutant has either a `scenario`, which runs a seed and returns a `Report`, or the ID of a directed `test`.
The violation must start with its `rule`.
"""

import inspect
import sys
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import pytest

from resplock import levels
from resplock.state import snapshots
from resplock.state.legacy_rules import LegacyRules
from resplock.state.table import LockTable
from tests.framework.mutation import Registry
from tests.simulation.sim.scenarios import simulate_with

type Patch = pytest.MonkeyPatch
type Mutation = Callable[[Patch], None]

MUTANTS = Registry(scenario=None, rule="", test="")


def mutant_with(**knobs: Any) -> Callable[[Mutation], Mutation]:
    """Register a mutant that most seeds detect, if these knobs override the drawn ones."""
    return partial(MUTANTS.add, scenario=partial(simulate_with, knobs))


mutant = mutant_with()
"""Register a mutant that most seeds detect, whatever knobs they draw."""


def detected_by(file: str, test: str) -> Callable[[Mutation], Mutation]:
    """Register a mutant that a directed test detects. The test must run in CI, and `file` is below tests/."""
    return partial(MUTANTS.add, test=f"tests/{file}::{test}")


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
