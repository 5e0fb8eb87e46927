"""Run a program on both builds, in separate processes, and find the first difference."""

import argparse
import subprocess
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import zip_longest
from os import cpu_count

from resplock import compiled
from tests import ROOT

PROGRAMS = ("commands", "tables", "requests", "scripts", "clusters")
BUILDS = ("compiled", "sources")
START = """
import sys
from resplock import compiled
form, program, first, count, is_shown = sys.argv[1:]
if form == "compiled":
    if program == "clusters":
        compiled.choose(exclude=("resplock.server.",))  # as in tests/simulation/sim/__main__.py
    compiled.use_pure_python = lambda: None  # tests/__init__.py would have the sources
from tests.integration.differential.child import main
main(form, program, range(int(first), int(first) + int(count)), is_shown == "shown")
"""
_CONTEXT_CHARS = 300
"""The number of characters shown on each side of a difference."""
_SEEDS_PER_PROCESS = 10
"""The number of seeds per process."""


def difference(program: str, seeds: range) -> str:
    """Describe the first difference or failure for these seeds, or return "" if there is none."""
    try:
        for seed, (one, other) in zip(seeds, zip_longest(*_run(program, seeds)), strict=True):
            if one != other:
                lines = _run(program, range(seed, seed + 1), "shown")
                return f"{program}, seed {seed}: {_explain(*lines)}"
    except ChildProcessError as error:
        return str(error)
    return ""


def _run(program: str, seeds: range, shown: str = "counted") -> list[list[str]]:
    """Return the output lines of both builds. Raises ChildProcessError if one fails."""
    words = [program, str(seeds.start), str(len(seeds)), shown]
    processes = [
        subprocess.Popen(
            [sys.executable, "-c", START, form, *words],
            cwd=ROOT,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        for form in BUILDS
    ]
    found = [process.communicate() for process in processes]
    if any(process.returncode for process in processes):
        raise ChildProcessError("\n".join(errors for _, errors in found))
    return [lines.splitlines() for lines, _ in found]


def _explain(compiled: Sequence[str], sources: Sequence[str]) -> str:
    for number, (one, other) in enumerate(zip_longest(compiled, sources, fillvalue="nothing")):
        if one != other:
            places = enumerate(zip_longest(one, other))
            at = next(at for at, (letter, instead) in places if letter != instead)
            part = slice(max(at - _CONTEXT_CHARS, 0), at + _CONTEXT_CHARS)
            return f"at {number}\n  compiled: {one[part]}\n  sources:  {other[part]}"
    return "one form does not give the same twice"


def main() -> None:
    """Run the command line. Exit with status 1 if the builds differ."""
    parser = argparse.ArgumentParser(
        prog="python -m tests.integration.differential", description=__doc__
    )
    parser.add_argument("programs", nargs="*", choices=("all", *PROGRAMS), default="all")
    parser.add_argument("--seeds", type=int, default=100, help="the number of seeds (default: 100)")
    parser.add_argument("--start", type=int, default=1, help="the first seed (default: 1)")
    options = parser.parse_args()
    if not compiled.is_current():
        parser.error("there is no machine code of these sources: run `make compile`")
    programs = PROGRAMS if "all" in options.programs else options.programs
    end = options.start + options.seeds
    parts = [
        (program, range(first, min(first + _SEEDS_PER_PROCESS, end)))
        for program in programs
        for first in range(options.start, end, _SEEDS_PER_PROCESS)
    ]
    found = 0
    with ThreadPoolExecutor(max(1, (cpu_count() or 1) // len(BUILDS))) as pool:
        for (program, seeds), what in zip(
            parts, pool.map(difference, *zip(*parts, strict=True)), strict=True
        ):
            found += bool(what)
            sys.stdout.write(f"{program} {seeds.start}..{seeds[-1]}: {what or 'alike'}\n")
            sys.stdout.flush()
    sys.exit(bool(found))
