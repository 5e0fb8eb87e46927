"""Generate the tables and charts of bench/RESULTS.md, docs/figures.md and the README from the stored results.

usage: .venv/bin/python -m bench.publish

bench.figures, bench.deployed and bench.endurance do this after they have measured. Only the text between
`<!-- begin generated NAME -->` and `<!-- end generated NAME -->` is replaced.
"""

import statistics
import sys
from pathlib import Path

from bench.deployed import report
from bench.endurance import plot
from bench.endurance.timeline import Timeline
from bench.output import chart, dataset
from bench.output.dataset import FAULTS, Dataset
from bench.output.tables import paragraph, release_of, short_version, table, workload_tables
from bench.systems.servers import ROOT, BenchError

DATA = ROOT / "docs" / "figures.json"
DEPLOYED_DATA = ROOT / "docs" / "figures-deployed.json"
ENDURANCE_DATA = ROOT / "docs" / "figures-endurance.json"
CHART = "docs/images/benchmarks.svg"
PLOT = "docs/images/endurance.svg"


def link_to(data: Path) -> str:
    """Return a link from bench/RESULTS.md to a file of results."""
    return f"[{data.name}](../{data.relative_to(ROOT)})"


def setup_section(results: Dataset) -> str:
    """Describe the machine, the runs and the systems."""
    text = (
        f"Measured on {results.date} with `make bench-figures`, on a machine with {results.machine}. "
        f"Each value is the median of {results.rounds} runs of {results.seconds:g} s, after a warm-up of "
        f"{results.warmup_s:g} s. The systems take turns. {link_to(DATA)} has every run."
    )
    if results.discarded:
        text += f" Runs that failed and were repeated: {len(results.discarded)}."
    rows = [[system, version] for system, version in results.versions.items()]
    rows += [[system, f"Skipped: {why.splitlines()[0]}"] for system, why in results.skipped.items()]
    return f"{paragraph(text)}\n\n{table(['System', 'Version'], rows, 2)}"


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


def deployed_section(results: Dataset) -> str:
    """Format the tables of bench.deployed."""
    text = f"{link_to(DEPLOYED_DATA)} has the versions and every run."
    return f"{text}\n\n{report.sections(results)}"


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
    text = paragraph(
        f"Measured on {results.date} with `make bench-figures`, for "
        "[these versions](../bench/RESULTS.md#throughput-and-latency)."
    )
    return f"{text}\n\n{table(['System', 'Election timeout', 'Rounds', *columns], rows)}"


def endurance_section(timeline: Timeline) -> str:
    """Describe the run of bench.endurance, and format its summary."""
    text = (
        f"Measured on {timeline.date} with `make bench-endurance`, for {short_version(timeline.version)}. "
        f"{link_to(ENDURANCE_DATA)} has the samples."
    )
    rows = (
        [each.what, f"{each.value:,.{1 if each.unit == '%' else 0}f} {each.unit}".rstrip()]
        for each in timeline.measurements()
    )
    parts = paragraph(text), f"![{plot.TITLE}](../{PLOT})", table(["Measurement", "Result"], rows)
    return "\n\n".join(parts)


def summary_section(results: Dataset, deployed: Dataset, timeline: Timeline) -> str:
    """Format the README's figures."""
    text = (
        f"Under a [mixed load](bench/RESULTS.md#endurance) of {timeline.cycles:,} cycles, three nodes "
        f"sustain {timeline.median(lambda each: each.cycles_per_s):,.0f} cycles per second, and no node "
        f"uses more than {max(each.memory_mb for each in timeline.samples):,.0f} MB of memory "
        f"(`make bench-endurance`, {release_of(timeline.version)})."
    )
    parts = [report.headline(deployed, with_ratios=False), paragraph(text)]
    if failover := results.failovers.get(dataset.COMPILED_CLUSTER):
        killed_ms, paused_ms = (statistics.median(failover.times_ms[fault]) for fault in FAULTS)
        text = (
            f"If the leader's process crashes, the cluster grants locks again after {killed_ms:,.0f} ms. "
            "If the leader's machine goes silent, the other nodes must wait for the election timeout, "
            f"and failover takes {paused_ms:,.0f} ms. Both are medians "
            f"(`make bench-figures`, {release_of(results.versions[dataset.COMPILED_CLUSTER])})."
        )
        parts.append(paragraph(text))
    return "\n\n".join(parts)


def sections(results: Dataset) -> dict[str, str]:
    """Return the generated sections of bench.figures by name."""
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
    pages = {
        ROOT / "bench" / "RESULTS.md": {
            "deployed": deployed_section(deployed),
            "endurance": endurance_section(timeline),
            "setup": setup_section(results),
            "throughput": throughput_section(results),
        },
        ROOT / "docs" / "figures.md": {
            "headline": report.headline(deployed),
            "failover": failover_section(results),
        },
        ROOT / "README.md": {
            "chart": f"![{chart.TITLE}]({CHART})",
            "summary": summary_section(results, deployed, timeline),
        },
    }
    images = {ROOT / CHART: chart.render(results), ROOT / PLOT: plot.render(timeline)}
    return {page: with_sections(page, texts) for page, texts in pages.items()} | images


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
