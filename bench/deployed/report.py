"""Format the results of bench.deployed, for the terminal and the docs. No I/O."""

import statistics
from collections.abc import Callable

from bench.output import dataset
from bench.output.dataset import (
    ARRIVALS,
    CONNECTIONS,
    GO_SDK,
    LIBRARIES,
    REDISRAFT,
    REDSYNC,
    Dataset,
)
from bench.output.report import ratios_of
from bench.output.tables import (
    cell_at,
    format_ratios,
    interval_name,
    latency_cell,
    paragraph,
    ratio_cell,
    short_version,
    table,
    throughput_cell,
    workload_tables,
)

HEADLINE_POINT = "256"
"""The README's load point: the highest one that every system sustains."""
HEADLINE_ROWS = {
    dataset.LEADER_ONLY: (dataset.COMPILED_CLUSTER, "The leader"),
    dataset.COMPILED_CLUSTER: (dataset.COMPILED_CLUSTER, "All nodes"),
    dataset.FOLLOWER_ONLY: (dataset.COMPILED_CLUSTER, "One follower"),
    REDISRAFT: (REDISRAFT, "The leader"),
    dataset.ETCD: (dataset.ETCD, "All nodes"),
    dataset.REDIS: (dataset.REDIS, "Its one node"),
}
"""The system of each row, and where its clients connect."""


def sections(results: Dataset) -> str:
    """Format every workload that was measured."""
    parts = []
    for disk in results.disks(CONNECTIONS):
        heading = "Slow syncs" if disk.sync_delay_ms else "Local disk"
        parts += [f"### {heading}", _method(results, disk), workload_tables(disk)]
        if disk.sync_delays:
            parts.append(_delays(disk))
    if disks := results.disks(ARRIVALS):
        parts += ["### Random arrivals", _method(results, *disks), _arrivals(disks)]
    if disks := results.disks(LIBRARIES):
        parts += ["### Go SDK and redsync", _method(results, *disks), _libraries(disks)]
    return "\n\n".join(parts)


def headline(results: Dataset, *, with_ratios: bool = True) -> str:
    """Format one client's latency and the throughput at one load point, on each disk."""
    disks = results.disks(CONNECTIONS)
    point = HEADLINE_POINT if HEADLINE_POINT in results.points else results.points[0]
    cycles_cell = _headline_cell if with_ratios else throughput_cell
    columns: list[tuple[str, Dataset, str, Callable[..., str]]] = [
        *(("Latency", disk, "1", _p50_cell) for disk in disks if "1" in disk.points),
        *(("Cycles/s", disk, point, cycles_cell) for disk in disks if point in disk.points),
    ]
    header = [f"{what}, {_disk_name(disk)}" for what, disk, _, _ in columns]
    rows = (
        [*names, *(cell_at(disk, at, cell, label) for _, disk, at, cell in columns)]
        for label, names in HEADLINE_ROWS.items()
        if label in results.versions
    )
    text = f"Measured with {_command_and_release(results)}."
    if "1" in results.points:
        text += " Latency is the median time of a single client's acquire."
    text += f" Throughput is for {point} connections."
    if with_ratios and REDISRAFT in results.versions:
        text += (
            " In parentheses is the median of the ratios to RedisRaft within each round, which can"
            " differ from the ratio of the medians."
        )
    return f"{table(['System', 'Clients connect to', *header], rows, 2)}\n\n{paragraph(text)}"


def _command_and_release(results: Dataset) -> str:
    arguments = f' ARGS="{results.arguments}"' if results.arguments else ""
    version = short_version(
        results.versions.get(dataset.COMPILED_CLUSTER) or results.versions[dataset.LEADER_ONLY]
    )
    return f"`make bench-deployed{arguments}`, for {version}"


def _disk_name(disk: Dataset) -> str:
    return f"syncs +{disk.sync_delay_ms:g} ms" if disk.sync_delay_ms else "local disk"


def _method(results: Dataset, *disks: Dataset) -> str:
    first = disks[0]
    text = (
        f"Measured on {first.date} with {_command_and_release(results)}. Each value is the median of "
        f"{first.rounds} runs of {first.seconds:g} s, after a warm-up of {first.warmup_s:g} s. {first.remark}"
    ).rstrip()
    if failed := sum(len(disk.discarded) for disk in disks):
        text += f" Runs that failed and were discarded: {failed}."
    return paragraph(text)


def _delays(disk: Dataset) -> str:
    text = (
        f"Every `fsync` and `fdatasync` of every node is delayed by {disk.sync_delay_ms:g} ms, in a separate "
        "process. These are its measurements, over all nodes and runs:"
    )
    header = [
        "System",
        "Syncs per second",
        "Mean delay",
        "CPU time for the delays, share of one core",
    ]
    rows = (
        [
            system,
            f"{each.syncs / each.seconds:,.0f}",
            f"{each.delayed_s / each.syncs * 1000:.2f} ms",
            f"{each.cpu_s / each.seconds:.1%}",
        ]
        for system, each in disk.sync_delays.items()
    )
    return f"{paragraph(text)}\n\n{table(header, rows)}"


def _arrivals(disks: list[Dataset]) -> str:
    first = disks[0]
    point = first.points[0]
    text = (
        f"Cycles arrive at random (Poisson) times, {first.arrivals_per_s:,} per second, on a pool of {point} "
        "connections. Latency counts from the arrival, even if earlier cycles are still waiting. The ratios "
        f"are within each round, as the median and {interval_name(first)}; below 1, resplock is faster."
    )
    header = ["Disk", "System", "Acquire latency in ms, p50 / p99", "p50, relative to RedisRaft"]
    rows = (
        [
            _disk_name(disk).capitalize(),
            system,
            cell_at(disk, point, latency_cell, system),
            "1"
            if system == REDISRAFT
            else cell_at(disk, point, _p50_ratio_cell, system, REDISRAFT),
        ]
        for disk in disks
        for system in disk.versions
    )
    return f"{paragraph(text)}\n\n{table(header, rows, 2)}"


def _libraries(disks: list[Dataset]) -> str:
    text = (
        "The goroutines share one client. The Go SDK has `PreferLeader()` and three addresses, with the "
        "leader's last, and each run starts once it has moved there. redsync connects to RedisRaft's leader, "
        "with a connection for each goroutine. The throughput ratios are within each round, as the median "
        f"and {interval_name(disks[0])}."
    )
    header = [
        *("Disk", "Goroutines", "Go SDK, cycles/s", "redsync, cycles/s", "Ratio"),
        *("Go SDK, acquire p50 / p99 in ms", "redsync, acquire p50 / p99 in ms"),
    ]
    rows = (
        [
            *(_disk_name(disk).capitalize(), point),
            *(cell_at(disk, point, throughput_cell, each) for each in (GO_SDK, REDSYNC)),
            cell_at(disk, point, ratio_cell, GO_SDK, REDSYNC),
            *(cell_at(disk, point, latency_cell, each) for each in (GO_SDK, REDSYNC)),
        ]
        for disk in disks
        for point in disk.points
    )
    return f"{paragraph(text)}\n\n{table(header, rows)}"


def _p50_cell(results: Dataset, system: str, point: str) -> str:
    return f"{results.median(system, point, lambda run: run.acquire_p50_ms):,.2f} ms"


def _p50_ratio_cell(results: Dataset, system: str, baseline: str, point: str) -> str:
    pairs = zip(results.runs_of(system, point), results.runs_of(baseline, point), strict=True)
    return format_ratios([ours.acquire_p50_ms / theirs.acquire_p50_ms for ours, theirs in pairs])


def _headline_cell(results: Dataset, system: str, point: str) -> str:
    text = throughput_cell(results, system, point)
    theirs = results.runs_of(REDISRAFT, point)
    if system == REDISRAFT or not theirs:
        return text
    return f"{text} ({statistics.median(ratios_of(results.runs_of(system, point), theirs)):.2f})"
