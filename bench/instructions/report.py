"""The results of bench.instructions: their table, and their comparison with earlier ones. No I/O."""

from collections.abc import Iterator

import msgspec

from bench.output.tables import paragraph, short_version, table

RISE_MAX = 0.05
ARCHITECTURE = "Architecture"
"""The one entry of a toolchain that must be the same for counts to be comparable."""


class Row(msgspec.Struct, omit_defaults=True):
    """The instructions per cycle of one load."""

    description: str
    cycles: int
    """The number of cycles that were counted."""
    leader: int
    """The leader's event loop."""
    all_nodes: int
    """The event loops of all nodes."""
    history: int
    """The thread that writes the leader's lock history."""
    cache_misses: tuple[int, ...] = ()
    """The leader's simulated misses: of instructions in L1, of data in L1, and of both in the last level."""

    def checked_counts(self) -> dict[str, int]:
        # Under a high load, the history's count is too small to repeat within 5% on its own.
        return {
            "the leader": self.leader,
            "all nodes": self.all_nodes,
            "the leader with its history": self.leader + self.history,
        }


class Results(msgspec.Struct):
    """Everything that `--json` saves."""

    date: str
    version: str
    toolchain: dict[str, str]
    """What determines the counts besides our source, by name."""
    variant: list[str]
    """How the run differs from the default, such as `TLS`."""
    rows: dict[str, Row] = {}


def sections(results: Results) -> str:
    """Format the setup and the counts."""
    variant = f", with {' and '.join(results.variant)}" if results.variant else ""
    tools = ", ".join(f"{name} {value}" for name, value in results.toolchain.items())
    text = (
        f"Counted on {results.date} with `make bench-instructions`, for "
        f"{short_version(results.version)}{variant}. {tools}."
    )
    header = ["Load", "Description", "Leader", "All nodes", "Leader's history"]
    if any(row.cache_misses for row in results.rows.values()):
        header += ["L1 instruction misses", "L1 data misses", "Last-level misses"]
    cells = (
        [name, row.description]
        + [f"{count:,}" for count in (row.leader, row.all_nodes, row.history, *row.cache_misses)]
        for name, row in results.rows.items()
    )
    return f"{paragraph(text)}\n\n{table(header, cells, 2)}"


def changes(results: Results, baseline: Results) -> str:
    """Format each count's change from the baseline, which must have all loads of `results`."""
    cells = (
        [name, *(f"{now / before - 1:+.1%}" for _, now, before in _pairs(row, baseline.rows[name]))]
        for name, row in results.rows.items()
    )
    header = ["Load", "Leader", "All nodes", "Leader with its history"]
    title = f"Changes since the counts of {baseline.date}, for {short_version(baseline.version)}:"
    return f"{title}\n\n{table(header, cells)}"


def rises(results: Results, baseline: Results) -> list[str]:
    """Describe each count that is more than RISE_MAX above the baseline's."""
    return [
        f"{name}: {now:,} instructions per cycle on {where}, up {now / before - 1:.1%} from {before:,}"
        for name, row in results.rows.items()
        for where, now, before in _pairs(row, baseline.rows[name])
        if now > before * (1 + RISE_MAX)
    ]


def _pairs(row: Row, before: Row) -> Iterator[tuple[str, int, int]]:
    old = before.checked_counts()
    return ((where, count, old[where]) for where, count in row.checked_counts().items())


def why_incomparable(results: Results, baseline: Results, loads: list[str]) -> str:
    """Return why the counts of `loads` cannot be checked against the baseline, or an empty string."""
    if missing := [name for name in loads if name not in baseline.rows]:
        return f"the baseline has no count for {', '.join(missing)}"
    if results.variant != baseline.variant:
        now, before = (" and ".join(each.variant) or "defaults" for each in (results, baseline))
        return f"this run has {now}, but the baseline has {before}"
    now, before = (each.toolchain[ARCHITECTURE] for each in (results, baseline))
    return "" if now == before else f"this machine is {now}, but the baseline is of {before}"


def toolchain_note(results: Results, baseline: Results) -> str:
    """Explain what it means that the toolchains differ, or return an empty string if they do not."""
    now, before = results.toolchain, baseline.toolchain
    differences = [
        f"{name} is {now.get(name, 'unused')} instead of {before.get(name, 'unused')}"
        for name in before | now
        if now.get(name) != before.get(name)
    ]
    if not differences:
        return ""
    return paragraph(
        f"The toolchain differs from the baseline's: {'; '.join(differences)}. That alone can move the "
        "counts. A rise still fails, because users would get it too. To check only the source, count the "
        "baseline's commit here with `--checkout DIR --json FILE`, and pass `--check FILE`. If the new "
        "toolchain is to stay, use `--publish`."
    )
