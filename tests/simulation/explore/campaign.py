"""The command line of `make explore`: runs the searches in parallel, and prints the report."""

# ruff: noqa: T201

import argparse
import dataclasses
import fnmatch
import gc
import math
import multiprocessing
import os
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from resplock import compiled
from tests.simulation.explore import raft
from tests.simulation.explore.locks.alphabets import ALPHABETS
from tests.simulation.explore.locks.space import LockSpace
from tests.simulation.explore.search import Search

_LOCK_STATES = 1000
"""Each search of the state machine ends with the level in which it reaches this many states."""
_LOCK_DEPTHS = {"compound": 5, "redis": 4}
"""These families of alphabets have many steps that lead to few new states, so their depth is limited too."""


def all_searches() -> list[Search[Any, Any]]:
    """Return the searches of a full run, the longest first, so that all cores stay busy until the end."""
    locks = [
        Search(
            name, LockSpace(alphabet), _LOCK_DEPTHS.get(name.split("/")[0], math.inf), _LOCK_STATES
        )
        for name, alphabet in ALPHABETS.items()
    ]
    return [*raft.searches(), *locks]


class _Row(NamedTuple):
    text: str
    states: int
    seconds: float
    counterexample: str


def _run(search: Search[Any, Any]) -> _Row:
    gc.set_threshold(100_000)  # each collection would scan the hash slots of a new state machine
    started = time.process_time()
    outcome = search.run()
    seconds = time.process_time() - started
    verdict = "VIOLATION" if outcome.violation else "exhausted" if outcome.is_exhausted else ""
    counts = f"{outcome.depth:>5} {outcome.states:>9} {outcome.transitions:>11} {seconds:>7.1f}"
    return _Row(
        f"{search.name:<36} {counts}  {verdict}".rstrip(),
        outcome.states,
        seconds,
        search.explain(outcome),
    )


def main(arguments: Sequence[str] | None = None) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.explore")
    parser.add_argument(
        "--only", default="*", metavar="GLOB", help="run the searches with matching names"
    )
    parser.add_argument(
        "--depth", type=int, help="search to this depth instead of the default bounds"
    )
    parser.add_argument(
        "--jobs", type=int, default=os.cpu_count(), help="processes (default: one per core)"
    )
    parser.add_argument("--list", action="store_true", help="print the names of the searches")
    parser.add_argument("--pure-python", action="store_true", help="ignore the compiled build")
    options = parser.parse_args(arguments)
    searches = [each for each in all_searches() if fnmatch.fnmatchcase(each.name, options.only)]
    if not searches:
        parser.error(f"no search matches {options.only!r}; --list prints their names")
    if options.list:
        print(*(each.name for each in searches), sep="\n")
        return 0
    if options.depth is not None:
        searches = [
            dataclasses.replace(each, max_depth=options.depth, max_states=math.inf)
            for each in searches
        ]
    print(f"build: {'compiled' if compiled.is_in_use() else 'pure Python'}")
    print(f"{'search':<36} depth    states transitions   CPU s", flush=True)
    rows = []
    # Forked workers inherit the choice of build. Spawned ones get pure Python, which the Raft searches need.
    for method, is_raft in (("spawn", True), ("fork", False)):
        group = [each for each in searches if each.name.startswith("raft/") == is_raft]
        # Each worker runs one search, and so returns its memory.
        with multiprocessing.get_context(method).Pool(options.jobs, maxtasksperchild=1) as pool:
            for row in pool.imap(_run, group):
                print(row.text, flush=True)
                rows.append(row)
    counterexamples = [row.counterexample for row in rows if row.counterexample]
    for each in counterexamples:
        print(f"\n{each}")
    print(
        f"\n{len(rows)} searches, {sum(row.states for row in rows)} states, "
        f"{sum(row.seconds for row in rows):.0f} s of CPU time, {len(counterexamples)} violations"
    )
    return 1 if counterexamples else 0
