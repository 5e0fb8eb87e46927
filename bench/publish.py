"""Generate the tables in docs/figures.md and the README's chart and table from the stored results.

usage: .venv/bin/python -m bench.publish

bench.figures, bench.deployed and bench.endurance do this after they have measured. Only the text between
`<!-- begin generated NAME -->` and `<!-- end generated NAME -->` is replaced.
"""

from __future__ import annotations

import statistics
import sys
import textwrap
from collections.abc import Callable, Iterable
from pathlib import Path

from bench.clients.lockbench import parse_point
from bench.endurance import plot
from bench.endurance.timeline import Timeline
from bench.output import chart, dataset
from bench.output.dataset import FAULTS, Dataset
from bench.output.report import INTERVAL_ROUNDS_MIN, confidence_interval, ratios_of
from bench.systems.servers import ROOT, BenchError

DATA = ROOT / "docs" / "figures.json"
DEPLOYED_DATA = ROOT / "docs" / "figures-deployed.json"
ENDURANCE_DATA = ROOT / "docs" / "figures-endurance.json"
CHART = "docs/images/benchmarks.svg"
PLOT = "images/endurance.svg"
LINE_LENGTH = 120
HEADLINE_POINT = "256"
"""The README's load point: the highest one that every system sustains."""
RATIOS = (
    (dataset.COMPILED_SINGLE, dataset.REDIS),
    (dataset.COMPILED_CLUSTER, dataset.REDIS),
    (dataset.COMPILED_CLUSTER, dataset.REDISRAFT),
    (dataset.LEADER_ONLY, dataset.REDISRAFT),
    (dataset.FOLLOWER_ONLY, dataset.REDISRAFT),
    (dataset.COMPILED_CLUSTER, dataset.ETCD),
    (dataset.COMPILED_SINGLE, dataset.PURE_SINGLE),
    (dataset.COMPILED_CLUSTER, dataset.PURE_CLUSTER),
)
"""The pairs of systems whose throughput is compared."""


def table(header: list[str], rows: Iterable[list[str]], text_columns: int = 1) -> str:
    """Format a Markdown table. The columns after the first `text_columns` are right-aligned."""
    rule = ["---" if column < text_columns else "---:" for column in range(len(header))]
    return "\n".join(f"| {' | '.join(row)} |" for row in (header, rule, *rows))


def paragraph(text: str) -> str:
    """Wrap a paragraph of Markdown."""
    return textwrap.fill(text, LINE_LENGTH, break_on_hyphens=False)


def short_version(version: str) -> str:
    """Shorten the result of `Build.version` for use in a sentence."""
    return version.replace(", version", "")


def setup_section(results: Dataset) -> str:
    """Describe the machine, the runs and the systems."""
    text = (
        f"Measured on {results.date} with `make bench-figures`, on a machine with {results.machine}. "
        f"Each value is the median of {results.rounds} runs of {results.seconds:g} s, after a warm-up of "
        f"{results.warmup_s:g} s. The systems take turns. [figures.json](figures.json) has every run."
    )
    if results.discarded:
        text += f" Runs that failed and were repeated: {len(results.discarded)}."
    rows = [[system, version] for system, version in results.versions.items()]
    rows += [[system, f"Skipped: {why.splitlines()[0]}"] for system, why in results.skipped.items()]
    return f"{paragraph(text)}\n\n{table(['System', 'Version'], rows, 2)}"


def throughput_cell(results: Dataset, system: str, point: str) -> str:
    return f"{results.median(system, point, lambda run: run.cycles_per_s):,.0f}"


def latency_cell(results: Dataset, system: str, point: str) -> str:
    p50_ms = results.median(system, point, lambda run: run.acquire_p50_ms)
    p99_ms = results.median(system, point, lambda run: run.acquire_p99_ms)
    return f"{p50_ms:,.2f} / {p99_ms:,.2f}"


def cpu_cell(results: Dataset, system: str, point: str) -> str:
    total_ms = results.median(system, point, lambda run: sum(run.cpu_ms_per_1000))
    busiest_ms = results.median(system, point, lambda run: max(run.cpu_ms_per_1000))
    is_cluster = len(results.runs_of(system, point)[0].cpu_ms_per_1000) > 1
    return f"{busiest_ms:,.0f}" + (f" ({total_ms:,.0f})" if is_cluster else "")


def ratio_cell(results: Dataset, system: str, baseline: str, point: str) -> str:
    # RedisRaft runs one command per connection at a time, so a pipeline would leave it mostly idle.
    their_point = parse_point(point).unpipelined if baseline == dataset.REDISRAFT else point
    if not (theirs := results.runs_of(baseline, str(their_point))):
        return "Not measured"
    ratios = ratios_of(results.runs_of(system, point), theirs)
    low, high = confidence_interval(ratios)
    return f"**{statistics.median(ratios):.2f}** ({low:.2f} to {high:.2f})"


def throughput_section(results: Dataset) -> str:
    """Format the tables of each workload that was measured."""
    if not results.script_runs:
        return workload_tables(results)
    introduction = paragraph(
        "In these tables, every system gets the commands of redis-py and most other Redis lock libraries: "
        "`SET NX PX` with a new token for each cycle, and `EVALSHA` of a script that releases the lock."
    )
    tables = workload_tables(results.script_results())
    return "\n\n".join([workload_tables(results), "### Redis lock libraries", introduction, tables])


def workload_tables(results: Dataset) -> str:
    """Format the tables that have a column for each load point."""
    columns = [point.replace("x", " x ") for point in results.points]

    def row(cell: Callable[..., str], *systems: str) -> list[str]:
        cells = list(systems)
        for point in results.points:
            is_measured = all(results.runs_of(system, point) for system in systems)
            cells.append(cell(results, *systems, point) if is_measured else "Failed")
        return cells

    def by_system(cell: Callable[[Dataset, str, str], str]) -> str:
        return table(["System", *columns], (row(cell, system) for system in results.versions))

    ratios = (row(ratio_cell, *pair) for pair in RATIOS if set(pair) <= set(results.versions))
    interval = (
        "its 95% confidence interval" if results.rounds >= INTERVAL_ROUNDS_MIN else "the range"
    )
    parts = (
        "Throughput in cycles per second, by number of connections:",
        by_system(throughput_cell),
        f"Throughput ratios within each round, as the median and {interval}:",
        table(["System", "Relative to", *columns], ratios, 2),
        "Acquire latency in milliseconds, p50 / p99:",
        by_system(latency_cell),
        "CPU time of the busiest node in microseconds per cycle, with the sum over all nodes in parentheses:",
        by_system(cpu_cell),
    )
    return "\n\n".join(parts)


def deployed_section(results: Dataset) -> str:
    """Describe the runs of bench.deployed, and format their tables."""
    text = (
        f"Measured on {results.date} with `make bench-deployed`, for "
        f"{short_version(results.versions[dataset.COMPILED_CLUSTER])}. Each value is the median of "
        f"{results.rounds} runs of {results.seconds:g} s, after a warm-up of {results.warmup_s:g} s. "
        f"[{DEPLOYED_DATA.name}]({DEPLOYED_DATA.name}) has the versions and every run."
    )
    return f"{paragraph(text)}\n\n{workload_tables(results)}"


def failover_section(results: Dataset) -> str:
    """Format the failover table."""
    if not results.failovers:
        return "Failover was not measured in this run."
    rows = [
        [system, f"{failover.election_timeout_ms:,} ms", str(len(failover.times_ms["kill"]))]
        + [
            f"{statistic(failover.times_ms[fault]):,.0f} ms"
            for fault in FAULTS
            for statistic in (statistics.median, max)
        ]
        for system, failover in results.failovers.items()
    ]
    columns = [f"{fault}, {name}" for fault in FAULTS.values() for name in ("median", "maximum")]
    return table(["System", "Election timeout", "Rounds", *columns], rows)


def endurance_section(timeline: Timeline) -> str:
    """Describe the run of bench.endurance, and format its summary."""
    text = (
        f"Measured on {timeline.date} with `make bench-endurance`, for {short_version(timeline.version)}. "
        f"[{ENDURANCE_DATA.name}]({ENDURANCE_DATA.name}) has the samples."
    )
    rows = (
        [each.what, f"{each.value:,.{1 if each.unit == '%' else 0}f} {each.unit}".rstrip()]
        for each in timeline.measurements()
    )
    parts = paragraph(text), f"![{plot.TITLE}]({PLOT})", table(["Measurement", "Result"], rows)
    return "\n\n".join(parts)


def summary_section(results: Dataset, deployed: Dataset, timeline: Timeline) -> str:
    """Format the README's figures."""
    text = (
        f"Under a [mixed load](docs/figures.md#endurance) of {timeline.cycles:,} cycles, three nodes "
        f"sustain {timeline.median(lambda each: each.cycles_per_s):,.0f} cycles per second, and no node "
        f"uses more than {max(each.memory_mb for each in timeline.samples):,.0f} MB of memory."
    )
    parts = [headline_table(deployed), paragraph(text)]
    if failover := results.failovers.get(dataset.COMPILED_CLUSTER):
        killed_ms, paused_ms = (statistics.median(failover.times_ms[fault]) for fault in FAULTS)
        text = (
            f"If the leader's process crashes, the cluster grants locks again after {killed_ms:,.0f} ms. "
            "If the leader's machine goes silent, the other nodes must wait for the election timeout, "
            f"and failover takes {paused_ms:,.0f} ms. Both are medians."
        )
        parts.append(paragraph(text))
    return "\n\n".join(parts)


def headline_table(results: Dataset) -> str:
    """Format each system's throughput and latency at one load point."""
    point = HEADLINE_POINT if HEADLINE_POINT in results.points else results.points[0]

    def row(system: str) -> list[str]:
        p50_ms = results.median(system, point, lambda run: run.acquire_p50_ms)
        p99_ms = results.median(system, point, lambda run: run.acquire_p99_ms)
        return [
            system,
            throughput_cell(results, system, point),
            f"{p50_ms:,.0f} ms",
            f"{p99_ms:,.0f} ms",
        ]

    header = [
        f"System, with {point} connections",
        "Cycles per second",
        "Acquire latency, p50",
        "p99",
    ]
    return table(
        header, (row(system) for system in results.versions if results.runs_of(system, point))
    )


def sections(results: Dataset) -> dict[str, str]:
    """Return the generated sections of docs/figures.md by name."""
    return {
        "setup": setup_section(results),
        "throughput": throughput_section(results),
        "failover": failover_section(results),
    }


def with_sections(page: Path, texts: dict[str, str]) -> str:
    """Return a page with its generated sections replaced. Raises BenchError if a marker is missing."""
    content = page.read_text()
    for name, text in texts.items():
        begin, end = (f"<!-- {word} generated {name} -->" for word in ("begin", "end"))
        before, _, rest = content.partition(begin)
        _, found, after = rest.partition(end)
        if not found:
            raise BenchError(f"{page} must contain {begin}, followed by {end}")
        content = f"{before}{begin}\n\n{text}\n\n{end}{after}"
    return content


def generated_files(results: Dataset, deployed: Dataset, timeline: Timeline) -> dict[Path, str]:
    """Return the content of each file that depends on the results."""
    figures, readme = ROOT / "docs" / "figures.md", ROOT / "README.md"
    headlines = {
        "chart": f"![{chart.TITLE}]({CHART})",
        "summary": summary_section(results, deployed, timeline),
    }
    sustained = {"deployed": deployed_section(deployed), "endurance": endurance_section(timeline)}
    return {
        figures: with_sections(figures, sections(results) | sustained),
        readme: with_sections(readme, headlines),
        ROOT / CHART: chart.render(results),
        figures.parent / PLOT: plot.render(timeline),
    }


def stored_results() -> tuple[Dataset, Dataset, Timeline]:
    """Return the arguments of `generated_files` that the docs show."""
    return Dataset.load(DATA), Dataset.load(DEPLOYED_DATA), Timeline.load(ENDURANCE_DATA)


def publish() -> None:
    """Update the docs from the stored results."""
    for path, content in generated_files(*stored_results()).items():
        path.write_text(content)


def main() -> int:
    try:
        publish()
    except (BenchError, OSError) as error:
        print(f"bench.publish: {error}", file=sys.stderr)
        return 2
    return 0


if __name__ == "__main__":
    sys.exit(main())
