"""Format the runs of a `Dataset` as Markdown tables. This module does no I/O."""

import statistics
import textwrap
from collections.abc import Callable, Iterable

from bench.clients.lockbench import parse_point
from bench.output import dataset
from bench.output.dataset import Dataset
from bench.output.report import INTERVAL_ROUNDS_MIN, confidence_interval, ratios_of

LINE_LENGTH = 120
NOT_MEASURED = "Not measured"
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


def release_of(version: str) -> str:
    """Return the name and release in the result of `Build.version`, without the kind of build."""
    return short_version(version).partition(",")[0]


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
        return NOT_MEASURED
    return format_ratios(ratios_of(results.runs_of(system, point), theirs))


def format_ratios(ratios: list[float]) -> str:
    """Format the median of paired ratios, and the interval that `interval_name` describes."""
    low, high = confidence_interval(ratios)
    return f"**{statistics.median(ratios):.2f}** ({low:.2f} to {high:.2f})"


def interval_name(results: Dataset) -> str:
    return "its 95% confidence interval" if results.rounds >= INTERVAL_ROUNDS_MIN else "the range"


def cell_at(results: Dataset, point: str, cell: Callable[..., str], *systems: str) -> str:
    """Return `cell(results, *systems, point)`, or why one of the systems has no result."""
    if any(each not in results.versions or (each, point) in results.omitted for each in systems):
        return NOT_MEASURED
    is_measured = all(results.runs_of(system, point) for system in systems)
    return cell(results, *systems, point) if is_measured else "Failed"


def workload_tables(results: Dataset) -> str:
    """Format the tables that have a column for each load point."""
    columns = [point.replace("x", " x ") for point in results.points]

    def row(cell: Callable[..., str], *systems: str) -> list[str]:
        return [*systems, *(cell_at(results, point, cell, *systems) for point in results.points)]

    def by_system(cell: Callable[[Dataset, str, str], str]) -> str:
        return table(["System", *columns], (row(cell, system) for system in results.versions))

    checkouts = [label for label in results.versions if label.startswith(dataset.CHECKOUT_PREFIX)]
    pairs = [*RATIOS, *((dataset.LEADER_ONLY, label) for label in checkouts)]
    pairs += [(label, dataset.REDISRAFT) for label in checkouts]
    ratios = (row(ratio_cell, *pair) for pair in pairs if set(pair) <= set(results.versions))
    parts = (
        "Throughput in cycles per second, by number of connections:",
        by_system(throughput_cell),
        f"Throughput ratios within each round, as the median and {interval_name(results)}:",
        table(["System", "Relative to", *columns], ratios, 2),
        "Acquire latency in milliseconds, p50 / p99:",
        by_system(latency_cell),
        "CPU time of the busiest node in microseconds per cycle, with the sum over all nodes in parentheses:",
        by_system(cpu_cell),
    )
    return "\n\n".join(parts)
