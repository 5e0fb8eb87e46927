"""The results of bench.width, and their tables. No I/O."""

import statistics
from typing import NamedTuple

import msgspec

from bench.output.report import INTERVAL_ROUNDS_MIN
from bench.output.tables import NOT_MEASURED, format_ratios, paragraph, short_version, table

OURS, REDISRAFT, REDIS, ETCD = "resplock", "RedisRaft", "Redis", "etcd"
"""The labels of the systems. Any other label is a checkout."""


class Run(NamedTuple):
    """One system's turn in a round."""

    cycles: int
    seconds: float
    cpu_s: list[float]
    """The CPU time of each node, with the leader first."""


class Row(msgspec.Struct):
    """The runs of one load, or why it failed, by system."""

    description: str
    is_program: bool
    runs: dict[str, list[Run]] = {}
    failures: dict[str, str] = {}

    def rates(self, system: str) -> list[float]:
        return [run.cycles / run.seconds for run in self.runs[system]]

    def ratios(self, baseline: str) -> list[float]:
        return [a / b for a, b in zip(self.rates(OURS), self.rates(baseline), strict=True)]

    def cpu_ratios(self, baseline: str, nodes: slice) -> list[float]:
        """Return, for each round, our CPU time per cycle on `nodes` relative to the baseline's."""
        ours, theirs = (
            [sum(run.cpu_s[nodes]) / run.cycles for run in self.runs[system]]
            for system in (OURS, baseline)
        )
        return [a / b for a, b in zip(ours, theirs, strict=True)]


class Results(msgspec.Struct):
    """Everything that `--json` saves."""

    date: str
    machine: str
    rounds: int
    seconds: float
    versions: dict[str, str]
    libraries: set[str] = set()
    rows: dict[str, Row] = {}
    unpublishable: str = "the benchmark did not finish"


def sections(results: Results) -> str:
    """Format the method and all tables."""
    loads = {name: row for name, row in results.rows.items() if not row.is_program}
    programs = {name: row for name, row in results.rows.items() if row.is_program}
    parts = [_method(results)]
    if loads:
        systems = [each for each in results.versions if each != ETCD]
        loads = _worst_first(loads, systems)
        header = ["Load", *systems]
        cpu = ([name, *(_cpu_cell(row, each) for each in systems)] for name, row in loads.items())
        parts += [
            "Cycles per second of resplock, and its throughput relative to the other systems:",
            _ratio_table(loads, systems, "Cycles/s"),
            "CPU time of the leader in microseconds per cycle, with the sum over all nodes in parentheses:",
            table(header, cpu),
        ]
        for checkout in (each for each in systems if each not in (OURS, REDISRAFT, REDIS)):
            parts += [
                f"CPU time per cycle relative to {checkout}, within each round. Below 1, resplock uses less:",
                _cpu_ratio_table(loads, checkout),
            ]
    if programs:
        systems = [each for each in results.versions if each not in (REDIS, REDISRAFT)]
        parts += [
            "Time from start to exit of the command line, and its speed relative to the other programs:",
            _ratio_table(_worst_first(programs, systems), systems, "Milliseconds"),
        ]
    if failures := [
        f"- {name} failed on {system}: `{why[:200]}`"
        for name, row in results.rows.items()
        for system, why in row.failures.items()
    ]:
        parts.append("\n".join(failures))
    return "\n\n".join(parts)


def _method(results: Results) -> str:
    interval = "95% confidence interval" if results.rounds >= INTERVAL_ROUNDS_MIN else "range"
    versions = "; ".join(map(short_version, results.versions.values()))
    text = (
        f"Measured on {results.date} with `make bench-width`, on a machine with {results.machine}. "
        f"The systems are: {versions}. Each load has a warm-up round, and {results.rounds} rounds of "
        f"{results.seconds:g} s per system. A ratio is the median over the rounds, with its {interval}. "
        "Above 1, resplock is faster."
    )
    if results.libraries:
        text += f" The commands were recorded from {', '.join(sorted(results.libraries))}."
    return paragraph(text)


def _worst_first(rows: dict[str, Row], systems: list[str]) -> dict[str, Row]:
    """Sort by the ratio to the first other system. Our failures are first, and its failures last."""

    def ratio(name: str) -> float:
        if OURS not in rows[name].runs:
            return 0
        if len(systems) == 1 or systems[1] not in rows[name].runs:
            return float("inf")
        return statistics.median(rows[name].ratios(systems[1]))

    return {name: rows[name] for name in sorted(rows, key=ratio)}


def _ratio_table(rows: dict[str, Row], systems: list[str], unit: str) -> str:
    header = ["Load", "Description", unit, *(f"Relative to {each}" for each in systems[1:])]
    cells = (
        [name, row.description, *(_cell(row, each) for each in systems)]
        for name, row in rows.items()
    )
    return table(header, cells, 2)


def _cpu_ratio_table(rows: dict[str, Row], checkout: str) -> str:
    nodes = {"Leader": slice(1), "All nodes": slice(None)}
    cells = (
        [name, *(format_ratios(row.cpu_ratios(checkout, each)) for each in nodes.values())]
        for name, row in rows.items()
        if OURS in row.runs and checkout in row.runs
    )
    return table(["Load", *nodes], cells)


def _cell(row: Row, system: str) -> str:
    """Return our own result, or its ratio to another system."""
    if system in row.failures:
        return "Failed"
    if OURS not in row.runs:
        return NOT_MEASURED
    if system != OURS:
        return format_ratios(row.ratios(system))
    rate = statistics.median(row.rates(OURS))
    value = 1000 / rate if row.is_program else rate
    return f"{value:,.{0 if value >= 100 else 1}f}"


def _cpu_cell(row: Row, system: str) -> str:
    if not (runs := row.runs.get(system)):
        return "Failed" if system in row.failures else NOT_MEASURED
    # Totals, not medians, to include occasional work such as snapshots.
    us_per_s = 1e6 / sum(run.cycles for run in runs)
    leader_us = sum(run.cpu_s[0] for run in runs) * us_per_s
    total_us = sum(sum(run.cpu_s) for run in runs) * us_per_s
    return f"{leader_us:,.1f}" + (f" ({total_us:,.1f})" if len(runs[0].cpu_s) > 1 else "")
