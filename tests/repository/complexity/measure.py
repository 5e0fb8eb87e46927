"""Check the documented complexity of every command against its CPU time at two sizes.

usage: .venv/bin/python -m tests.repository.complexity.measure [--all] [TEXT]

Each case in `cases` runs at its limit and at 10% of it, on the in-process server of the
tests: real connections, handlers and state machine, without sockets, Raft or disk. Commands on keys also run
in a script, in a transaction, with a snapshot open, and in a script that is rolled back. The caches in
`tests.repository.complexity.evictions` are measured in the same way, while they are full.

A case is a mismatch if its time grows faster than the command's documented complexity allows. The times
include parsing and the reply, so growth of a few microseconds, such as moving 10,000 pointers, passes as
constant. The exit status is 1 if there is a mismatch, or a command that the table does not cover.
"""

import argparse
import gc
import re
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import NamedTuple

import structlog

from resplock import limits
from resplock.resp.commands import COMMANDS, Command, find
from resplock.state.snapshots.frozen_table import FrozenTable
from tests.repository.complexity.cases import FIXED_SIZE, WORKLOADS, Workload
from tests.repository.complexity.evictions import CACHES, evicting_us
from tests.repository.complexity.server import Server, Words

DIRECT, COPY, ROLLBACK = "direct", "copy", "rollback"
MODES = (DIRECT, "script", "multi", "snapshot", COPY, ROLLBACK)
"""The measurement modes. COPY is the first run after a snapshot starts; `snapshot` is a later run."""
RATIO_MAX = (2.0, 30.0, 300.0)
"""The maximum slowdown at 10 times the size, indexed by the degree of the complexity. The margins allow for
logarithmic factors and CPU caches."""
RUNS = 5
SLOW_NS = 5_000_000
"""A case that takes longer than this runs only twice instead of RUNS times."""
RETRIES = 2
"""How many times a mismatch is remeasured, because other processes distort even CPU time."""

_CALL = b"redis.call(unpack(ARGV)) "
_EXCEED_LIMIT = b"string.rep('x', 1e7)"


class Case(NamedTuple):
    """One line of a workload; see `tests.repository.complexity.cases` for the syntax."""

    variable: str
    before: list[str]
    measured: str
    after: list[str]

    @classmethod
    def parse(cls, line: str) -> Case:
        variable, text = line.split(maxsplit=1)
        steps = text.split("; ")
        at = next((at for at, step in enumerate(steps) if step.startswith("> ")), 0)
        return cls(variable, steps[:at], steps[at].removeprefix("> "), steps[at + 1 :])

    @property
    def command(self) -> Command:
        return find(self.measured.encode().split())


def cases(workload: Workload) -> list[Case]:
    return [Case.parse(line.strip()) for line in workload.cases.splitlines() if line.strip()]


def degree(complexity: str, variable: str) -> int:
    """Return the exponent of a variable in a documented complexity, ignoring logarithms."""
    without_logarithms = re.sub(r"log\(\w\)", "", complexity)
    formulas = re.findall(r"O\(([^)]*)\)", without_logarithms)
    terms = [term for formula in formulas for term in formula.split("+")]
    return max((term.count(variable) for term in terms), default=0)


def coverage_errors() -> list[str]:
    """Return an error for each command that is not in exactly one of WORKLOADS and FIXED_SIZE."""
    commands = [each for top in COMMANDS.values() for each in top.walk()]
    known = {each.name for each in commands if each.bare or not each.subcommands}
    measured = {case.command.name for workload in WORKLOADS for case in cases(workload)}
    listed = {name for names in FIXED_SIZE.values() for name in re.split(r",\s+", names.strip())}
    listed |= {name for name in known if re.search(r"\bHELP$", name)}
    return [
        *(f"{name} is neither measured nor listed" for name in sorted(known - measured - listed)),
        *(f"{name} is both measured and listed" for name in sorted(measured & listed)),
        *(f"{name} is listed, but is not a command" for name in sorted(listed - known)),
    ]


def _wrapped(words: Words, mode: str) -> list[Words]:
    if mode == "multi":
        return [[b"MULTI"], words, [b"EXEC"]]
    if mode in ("script", ROLLBACK):
        source = _CALL + (_EXCEED_LIMIT if mode == ROLLBACK else b"")
        return [[b"EVAL", source, b"0", *words]]
    return [words]


def measure_us(server: Server, case: Case, mode: str) -> float | None:
    """Return the lowest CPU time of several runs, or None if the command is rejected in this mode."""
    times_ns: list[int] = []
    with ExitStack() as stack:
        if mode == "snapshot":
            stack.enter_context(closing(FrozenTable(server.table)))
        for _ in range(RUNS):
            server.run(*case.before)
            if mode == COPY:
                stack.close()
                stack.enter_context(closing(FrozenTable(server.table)))
            taken_ns, error = server.timed(_wrapped(server.expand(case.measured), mode))
            if mode == ROLLBACK:
                error = b"" if b"makes a string of more than" in error else error
            if error or mode == ROLLBACK:
                server.run(case.measured)  # `after` needs its effect; raises in direct mode
            server.run(*case.after)
            server.reconnect_if_unusable()
            if error:
                return None
            times_ns.append(taken_ns)
            if len(times_ns) > 1 and taken_ns > SLOW_NS:
                break
    return max(min(times_ns), 1) / 1000


class Row(NamedTuple):
    """The result of one case in one mode."""

    case: Case
    mode: str
    small_us: float
    large_us: float

    @property
    def ratio(self) -> float:
        return self.large_us / self.small_us

    @property
    def is_mismatch(self) -> bool:
        allowed = degree(self.case.command.complexity, self.case.variable)
        if self.mode in (COPY, ROLLBACK):  # see "Cost of commands" in spec/resource-rules.md
            allowed = max(allowed, 1)
        return self.ratio > RATIO_MAX[allowed]

    def __str__(self) -> str:
        formula = re.split(r" where |,| for ", self.case.command.complexity)[0]
        return (
            f"{self.case.measured[:44]:44} {self.mode:8} {formula[:18]:18} {self.case.variable:6} "
            f"{self.small_us:9.0f} {self.large_us:9.0f} {self.ratio:6.1f}"
            f"{'  MISMATCH' if self.is_mismatch else ''}"
        )


def measure(workload: Workload, wanted: list[Case]) -> Iterator[Row]:
    """Measure the `wanted` cases of a workload at both sizes, and yield a row per case and mode."""
    small, large = Server(workload.limit // 10), Server(workload.limit)
    workload.build(small)
    workload.build(large)
    for case in wanted:
        for mode in MODES if workload.on_keys else (DIRECT,):
            rows: list[Row] = []
            while len(rows) <= RETRIES and all(row.is_mismatch for row in rows):
                small_us, large_us = measure_us(small, case, mode), measure_us(large, case, mode)
                if small_us is None or large_us is None:
                    break
                rows.append(Row(case, mode, small_us, large_us))
            yield from rows[-1:]


def check_evictions(text: str) -> Iterator[str]:
    """Print a row for each full cache whose name contains `text`, and yield an error for each mismatch."""
    for cache in CACHES:
        name, capacity = f"evicting {cache.name}", getattr(limits, cache.limit)
        if text not in name:
            continue
        for _ in range(1 + RETRIES):
            small_us, large_us = evicting_us(cache, capacity // 10), evicting_us(cache, capacity)
            if large_us / small_us <= RATIO_MAX[cache.degree]:
                break
        else:
            yield f"{name} is a mismatch"
        print(f"{name:79} {small_us:9.1f} {large_us:9.1f} {large_us / small_us:6.1f}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description="Check the documented complexity of commands.")
    parser.add_argument("text", nargs="?", default="", help="run the cases that contain this text")
    parser.add_argument("--all", action="store_true", help="show all modes, not only mismatches")
    arguments = parser.parse_args()
    structlog.configure(logger_factory=structlog.ReturnLoggerFactory())
    gc.disable()  # the real server also keeps its state out of garbage collections
    errors = coverage_errors()
    print(f"{'':44} {'mode':8} {'documented':18} varied {'10% (us)':>9} {'100% (us)':>9}  ratio")
    for workload in WORKLOADS:
        wanted = [
            case for case in cases(workload) if arguments.text in f"{workload.name} {case.measured}"
        ]
        if not wanted:
            continue
        print(f"\n{workload.name}: {workload.limit // 10:,} and {workload.limit:,}")
        for row in measure(workload, wanted):
            if row.is_mismatch:
                errors.append(f"{workload.name}: {row.case.measured} ({row.mode}) is a mismatch")
            if row.is_mismatch or row.mode == DIRECT or arguments.all:
                print(row, flush=True)
        gc.collect()
    print()
    errors += check_evictions(arguments.text)
    print(f"\n{time.process_time():.0f} s of CPU time")
    for error in errors:
        print(error, file=sys.stderr)
    return int(bool(errors))


if __name__ == "__main__":
    sys.exit(main())
