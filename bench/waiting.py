"""Measure the cost of wait queues, rejected acquires, mass expiry and subscribers in a cluster.

Requires the repository's .venv and gcc. `make bench-waiting` installs them and runs this benchmark.

    chain        many clients block in LOCK.ACQUIRE ... WAIT on one lock and release it when granted:
                 handoffs per second versus the lock cycles of one uncontended connection, the
                 number of clients woken per release, and memory per waiter
    latency      handover latency with a short queue, versus twice the median uncontended acquire
                 (one round trip and one entry synced on a quorum)
    refusals     throughput of `SET NX PX` on held locks, versus redis-py lock cycles on free locks
    expiry       many locks expire in the same millisecond: PING latency, elections, and the time
                 until every node has removed the locks
    subscribers  uncontended throughput with no subscribers, with subscribers to unrelated keys, and
                 with subscribers to a pattern that matches every key
    large        PING latency while one owner renews 200,000 locks, during a pipeline of 10,000
                 commands, and with 1,000 subscribers
    elements     PING latency while commands and scripts modify keys with 10,000 elements

Each measurement uses a new three-node cluster on this machine, with default settings. `chain` and
`latency` run twice: with all waiters on the leader, and with the waiters spread across all nodes.
Absolute figures vary with the machine and its load, so they are compared with baselines measured
just before and after.
"""

import argparse
import itertools
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, NamedTuple

from bench.clients.client import Client
from bench.clients.lockbench import REDIS_PY, SHARED_NAMES, Lockbench, parse_result
from bench.clients.probe_runner import Probe
from bench.clients.subscribers import listening
from bench.clients.waiters import Handover, Waiters
from bench.measurements.elements import measure_elements
from bench.measurements.large import measure_large
from bench.output.report import Point
from bench.output.results import Measurement, run
from bench.output.terminal import bar, percentile, progress
from bench.systems.cluster import Cluster, Node
from bench.systems.servers import (
    SPARE_FILES,
    BenchError,
    data_parent,
    raise_file_limit,
    report_header,
)

WAITERS_MAX = 10_000
"""The maximum length of a lock's queue."""
BASELINE_S = 1.5
"""The duration of the single-connection baseline, which runs before and after a measurement."""
SINGLE_HANDOVERS = 20
LISTEN_S = 0.05
"""How long to listen for additional wakeups after each of the SINGLE_HANDOVERS."""
LATENCY_RATIO_MAX = 2
"""The maximum handover latency, as a multiple of the latency of an uncontended acquire."""
REJECTED_TO_GRANTED_MIN = 3.0
OWNERS = 10
TTL_MS = 3_600_000
EXPIRY_AHEAD_MS = 5_000
"""The TTL for the mass expiry. It leaves time to align the deadlines of all owners and start the probes."""
PROBED_BEFORE_S = 0.1
PING_MS_MAX = 50.0
EXPIRED_S_MAX = 4.0
EXPIRY_DEADLINE_S = 60.0
POLL_S = 0.01
COST_PERCENT_MAX = 10.0
WARMUP_S = 0.5

_names = itertools.count(1)


type ClusterFactory = Callable[[], Cluster]
"""A factory for a cluster that is not yet started; `with` starts it."""


class Baseline(NamedTuple):
    """The baseline: the performance of one uncontended connection to the leader."""

    cycles_per_s: float
    acquire_ms: float
    """The median acquire latency: one round trip and one entry synced on a quorum."""


def measure_baseline(leader: Node, seconds: float) -> Baseline:
    """Measure the baseline by acquiring and releasing uniquely named locks sequentially."""
    prefix = f"alone-{next(_names)}"
    acquires_ms: list[float] = []
    with Client(leader.connect()) as client:
        began_s = time.perf_counter()
        while (asked_s := time.perf_counter()) - began_s < seconds:
            name = f"{prefix}:{len(acquires_ms)}"
            client.call("LOCK.ACQUIRE", name, "me", "TTL", "30000")
            acquires_ms.append((time.perf_counter() - asked_s) * 1000)
            client.call("LOCK.RELEASE", name, "me")
        took_s = time.perf_counter() - began_s
    return Baseline(len(acquires_ms) / took_s, percentile(acquires_ms, 50))


def mean_of(before: Baseline, after: Baseline) -> Baseline:
    """Return the mean of the baselines taken before and after a measurement."""
    return Baseline(*(statistics.mean(pair) for pair in zip(before, after, strict=True)))


PLACEMENTS: dict[str, Callable[[Cluster], list[Node]]] = {
    "on the leader": lambda cluster: [cluster.leader()],
    "on all nodes": lambda cluster: cluster.nodes,
}
"""The nodes that the waiters connect to, by the label in the report."""


def run_lockbench(command: list[str], refused: bool = False) -> dict[str, Any]:
    """Run lockbench and return its parsed output.

    Raises BenchError unless all acquires were granted or, if `refused` is set, all were rejected.
    """
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    found = parse_result(done.stdout, done.stderr)
    wanted, unwanted = ("refusals", "all_cycles") if refused else ("all_cycles", "refusals")
    if done.returncode or found["errors"] or found[unwanted] or not found[wanted]:
        raise BenchError(f"lockbench reported unexpected replies: {found}")
    return found


# --- chain ---------------------------------------------------------------------------------------


def measure_chain(start: ClusterFactory, options: argparse.Namespace) -> Iterator[Measurement]:
    """Measure handover throughput, wakeups per release and memory for a long queue, on fresh clusters."""
    for where, nodes_of in PLACEMENTS.items():
        with start() as cluster:
            yield from measure_chain_on(cluster, nodes_of(cluster), where, options)


def measure_chain_on(
    cluster: Cluster, nodes: list[Node], where: str, options: argparse.Namespace
) -> Iterator[Measurement]:
    count, label = options.waiters, f"{options.waiters:,} waiters {where}"
    leader = cluster.leader()
    before = measure_baseline(leader, BASELINE_S)
    empty_mb = memory_mb(cluster)
    progress(f"{label}: connecting")
    with Waiters(nodes, count, f"chain-{next(_names)}") as waiters:
        connected_mb = memory_mb(cluster)
        progress(f"{label}: queueing")
        waiters.enqueue_all()
        waiting_mb = memory_mb(cluster)
        woken = [waiters.hand_over_once(LISTEN_S) for _ in range(min(SINGLE_HANDOVERS, count // 2))]
        progress(f"{label}: handing over")
        began_s = time.perf_counter()
        handovers = waiters.hand_over_all()
        took_s = time.perf_counter() - began_s
    progress("")
    baseline = mean_of(before, measure_baseline(leader, BASELINE_S))
    yield Measurement("cycles per second, one connection to the leader", baseline.cycles_per_s, "")
    yield Measurement(
        f"handoffs per second, {label}", len(handovers) / took_s, "", at_least=baseline.cycles_per_s
    )
    for word, most in (("fewest", min(woken)), ("most", max(woken))):
        yield Measurement(f"clients woken per release, {word} of {len(woken)}", most, "", 1, 1)
    for node in cluster.nodes:
        role = role_of(node, leader)
        place_kb = (waiting_mb[node.id] - connected_mb[node.id]) * 1000 / count
        yield Measurement(f"memory per waiter, {label}: {role}", place_kb, "kB")
        if node in nodes:
            connection_kb = (connected_mb[node.id] - empty_mb[node.id]) * 1000 / count * len(nodes)
            yield Measurement(f"  plus its idle connection: {role}", connection_kb, "kB")


def memory_mb(cluster: Cluster) -> dict[str, float]:
    """Wait until all nodes have caught up, and return their resident memory by node ID."""
    cluster.wait_until_healthy()
    return {node.id: node.memory_mb() for node in cluster.nodes}


def role_of(node: Node, leader: Node) -> str:
    return "leader" if node is leader else f"follower {node.id}"


# --- latency -------------------------------------------------------------------------------------


def measure_latency(start: ClusterFactory, options: argparse.Namespace) -> Iterator[Measurement]:
    """Measure handover latency over repeated rounds with a short queue."""
    count = options.line
    for where, nodes_of in PLACEMENTS.items():
        label = f"{count} waiters {where}"
        handovers: list[Handover] = []
        with start() as cluster:
            leader = cluster.leader()
            before = measure_baseline(leader, BASELINE_S)
            with Waiters(nodes_of(cluster), count, f"latency-{next(_names)}") as waiters:
                for number in range(options.rounds):
                    progress(f"{label}: {bar(number, options.rounds)}")
                    waiters.enqueue_all()
                    handovers += waiters.hand_over_all()
            progress("")
            baseline = mean_of(before, measure_baseline(leader, BASELINE_S))
        yield from latency_lines(label, baseline.acquire_ms, handovers)


def latency_lines(label: str, unit_ms: float, handovers: list[Handover]) -> Iterator[Measurement]:
    """Yield the latency results for one waiter placement. `unit_ms` is the uncontended acquire latency."""
    acknowledged_ms = [(each.granted_s - each.acknowledged_s) * 1000 for each in handovers]
    sent_ms = [(each.granted_s - each.sent_s) * 1000 for each in handovers]
    most_ms = LATENCY_RATIO_MAX * unit_ms
    yield Measurement("uncontended acquire, one connection to the leader: p50", unit_ms, "ms")
    for what, times_ms in (("acknowledged", acknowledged_ms), ("sent", sent_ms)):
        what = f"{label}: release {what} to next grant"
        yield Measurement(f"{what}, p50", percentile(times_ms, 50), "ms", most_ms)
        yield Measurement(f"{what}, p99", percentile(times_ms, 99), "ms")


# --- refusals ------------------------------------------------------------------------------------


def measure_rejections(start: ClusterFactory, options: argparse.Namespace) -> Iterator[Measurement]:
    """Compare the throughput of acquires on held locks and on free locks, at the same connection count."""
    lockbench = Lockbench()
    point = Point(options.connections)
    granted: list[float] = []
    refused: list[float] = []
    with start() as cluster:
        leader = cluster.leader()
        with Client(leader.connect()) as client:
            for number in range(SHARED_NAMES):
                client.call("SET", f"held:{number}", "somebody")
        for number in range(options.pairs):
            progress(f"rejected acquires: {bar(number, options.pairs)}")
            free = lockbench.command(leader, point, options.seconds, WARMUP_S, scripts=REDIS_PY)
            granted.append(run_lockbench(free)["cycles_per_s"])
            held = lockbench.command(
                leader, point, options.seconds, WARMUP_S, scripts=REDIS_PY, held="held"
            )
            refused.append(run_lockbench(held, refused=True)["refusals"] / options.seconds)
    progress("")
    ratio = statistics.median(b / a for a, b in zip(granted, refused, strict=True))
    label = f"per second, {point} connections: median"
    yield Measurement(f"locks granted and released {label}", statistics.median(granted), "")
    yield Measurement(f"acquires rejected {label}", statistics.median(refused), "")
    yield Measurement("  ratio of rejected to granted", ratio, "", at_least=REJECTED_TO_GRANTED_MIN)


# --- expiry --------------------------------------------------------------------------------------


def measure_expiry(start: ClusterFactory, options: argparse.Namespace) -> Iterator[Measurement]:
    """Measure PING latency and elections while many locks expire simultaneously."""
    with start() as cluster:
        yield from measure_expiry_on(cluster, options)


def measure_expiry_on(cluster: Cluster, options: argparse.Namespace) -> Iterator[Measurement]:
    leader = cluster.leader()
    wanted = ((f"end:{number}", owner_of(number)) for number in range(options.locks))
    with Client(leader.connect()) as client:
        for held in client.hold(wanted, TTL_MS):
            if held % 10_000 == 0:
                progress(f"{held:,} of {options.locks:,} locks")
        cluster.wait_until_healthy()
        progress("aligning the deadlines")
        end_s = align_deadlines(client, min(OWNERS, options.locks))
    terms = cluster.terms()
    probes = [Probe(node) for node in cluster.nodes]
    with ExitStack() as stack:
        for probe in probes:
            stack.enter_context(probe)
        time.sleep(max(0.0, end_s - PROBED_BEFORE_S - time.perf_counter()))
        for probe in probes:
            probe.start()
        took_s = wait_until_empty(cluster, end_s)
    progress("")
    elections = max(cluster.terms().values()) - max(terms.values())
    yield Measurement("locks that expire in the same millisecond", options.locks, "")
    yield Measurement("  time until every node has removed them", took_s, "s", EXPIRED_S_MAX)
    yield Measurement("  elections", elections, "", 0, 0)
    for node, probe in zip(cluster.nodes, probes, strict=True):
        found = probe.result
        what = f"  PING during expiry, {role_of(node, leader)}"
        yield Measurement(f"{what}: p99 of {found.pings:,}", found.p99_ms, "ms", PING_MS_MAX)
        yield Measurement(f"{what}: max", found.max_ms, "ms")


def owner_of(number: int) -> str:
    return f"owner-{number % OWNERS}"


def align_deadlines(client: Client, owners: int) -> float:
    """Make all locks of the first `owners` owners expire in the same millisecond.

    LOCK.KEEPALIVE gives all locks of one owner the same deadline. For each additional owner, it is repeated
    with an adjusted TTL until the deadline matches the first owner's, which takes a few attempts. Returns
    the deadline as a time.perf_counter value.
    """
    client.call("LOCK.KEEPALIVE", owner_of(0), "TTL", str(EXPIRY_AHEAD_MS))
    first = client.call_map("LOCK.GET", "end:0")
    end_s: float = time.perf_counter() + first["ttl_ms"] / 1000
    for number in range(1, owners):
        late_ms = 0
        while True:
            left_ms = round((end_s - time.perf_counter()) * 1000) - late_ms
            if left_ms < EXPIRY_AHEAD_MS // 5:
                raise BenchError("renewing the locks is too slow to align their deadlines")
            client.call("LOCK.KEEPALIVE", owner_of(number), "TTL", str(left_ms))
            found = client.call_map("LOCK.GET", f"end:{number}")
            off_ms: int = found["expires_at"] - first["expires_at"]
            if off_ms == 0:
                break
            late_ms += off_ms
    return end_s


def wait_until_empty(cluster: Cluster, end_s: float) -> float:
    """Wait until no node has any locks, and return the seconds elapsed since `end_s`."""
    deadline_s = end_s + EXPIRY_DEADLINE_S
    with ExitStack() as stack:
        clients = [stack.enter_context(Client(node.connect())) for node in cluster.nodes]
        while any(client.call_map("RAFT.HEALTH")["locks"] for client in clients):
            if time.perf_counter() > deadline_s:
                raise BenchError(f"not all locks expired within {EXPIRY_DEADLINE_S:.0f} s")
            time.sleep(POLL_S)
    return time.perf_counter() - end_s


# --- subscribers ---------------------------------------------------------------------------------


def measure_subscribers(
    start: ClusterFactory, options: argparse.Namespace
) -> Iterator[Measurement]:
    """Measure how much subscribers reduce throughput. Runs alternate to cancel out changes in load."""
    lockbench = Lockbench()
    with start() as cluster:
        yield from measure_subscribers_on(cluster, lockbench, options)


def measure_subscribers_on(
    cluster: Cluster, lockbench: Lockbench, options: argparse.Namespace
) -> Iterator[Measurement]:
    count = options.subscribers
    point = Point(options.connections)
    kinds = {
        "none": [],
        "outside": [("SUBSCRIBE", f"__keyspace@0__:outside:{each}") for each in range(count)],
        "every": [("PSUBSCRIBE", "__keyspace@0__:*")] * count,
    }
    rates: dict[str, list[float]] = {kind: [] for kind in kinds}
    for number in range(options.pairs):
        for kind in list(kinds) if number % 2 == 0 else reversed(kinds):
            progress(f"subscribers, {number + 1} of {options.pairs}: {kind}")
            leader = cluster.leader()
            with listening(leader, kinds[kind]):
                command = lockbench.command(leader, point, options.seconds, WARMUP_S)
                rates[kind].append(run_lockbench(command)["cycles_per_s"])
    progress("")
    yield Measurement(
        f"cycles per second, {point} connections, no subscribers: median",
        statistics.median(rates["none"]),
        "",
    )
    what = f"cost of {count} subscribers,"
    outside = cost_percent(rates["none"], rates["outside"])
    yield Measurement(f"{what} each on an unrelated key", outside, "%", COST_PERCENT_MAX)
    yield Measurement(f"{what} each on all keys", cost_percent(rates["none"], rates["every"]), "%")


def cost_percent(without: list[float], with_them: list[float]) -> float:
    """Return the median throughput loss, in percent, over the pairs of runs."""
    ratios = [b / a for a, b in zip(without, with_them, strict=True)]
    return (1 - statistics.median(ratios)) * 100


# --- large work ----------------------------------------------------------------------------------


def measure_large_work(start: ClusterFactory, options: argparse.Namespace) -> Iterator[Measurement]:
    """Measure PING latency during a very large KEEPALIVE, a long pipeline, and a wide fan-out."""
    with start() as cluster:
        yield from measure_large(
            cluster, 2 * options.locks, options.waiters, 10 * options.subscribers
        )


def measure_keys_with_elements(
    start: ClusterFactory, _: argparse.Namespace
) -> Iterator[Measurement]:
    """Measure PING latency during commands, scripts and transactions on keys with 10,000 elements."""
    with start() as cluster:
        yield from measure_elements(cluster)


# --- command line --------------------------------------------------------------------------------

MEASUREMENTS: dict[str, Callable[[ClusterFactory, argparse.Namespace], Iterator[Measurement]]] = {
    "chain": measure_chain,
    "latency": measure_latency,
    "refusals": measure_rejections,
    "expiry": measure_expiry,
    "subscribers": measure_subscribers,
    "large": measure_large_work,
    "elements": measure_keys_with_elements,
}


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.waiting",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--nodes", type=int, default=3, help="default: 3")
    parser.add_argument(
        "--waiters", type=int, default=10_000, help="waiters in `chain` (default: 10000)"
    )
    parser.add_argument("--line", type=int, default=64, help="waiters in `latency` (default: 64)")
    parser.add_argument("--rounds", type=int, default=20, help="rounds of `latency` (default: 20)")
    parser.add_argument(
        "--locks", type=int, default=100_000, help="locks in `expiry` (default: 100000)"
    )
    parser.add_argument("--subscribers", type=int, default=100, help="default: 100")
    parser.add_argument(
        "--connections",
        type=int,
        default=64,
        help="connections in `refusals` and `subscribers` (default: 64)",
    )
    parser.add_argument(
        "--pairs",
        type=int,
        default=5,
        help="pairs of runs in `refusals` and `subscribers` (default: 5)",
    )
    parser.add_argument(
        "--seconds", type=float, default=2, help="duration of each of those runs (default: 2)"
    )
    parser.add_argument("--only", choices=list(MEASUREMENTS))
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.add_argument(
        "--check", action="store_true", help="exit with status 1 if a result is out of bounds"
    )
    options = parser.parse_args()
    if not 2 <= options.waiters <= WAITERS_MAX or options.line < 1:
        parser.error(f"--waiters must be 2 to {WAITERS_MAX}, --line at least 1")
    if min(options.rounds, options.locks, options.subscribers, options.pairs) < 1:
        parser.error("--rounds, --locks, --subscribers and --pairs must be at least 1")
    if options.nodes < 1 or options.connections < 1 or options.seconds <= 0:
        parser.error("--nodes, --connections and --seconds must be positive")
    return options


def measure(options: argparse.Namespace) -> Iterator[Measurement]:
    """Run the selected measurements."""
    parent = data_parent()
    # This process, and possibly a single node, needs a file descriptor for every waiter.
    raise_file_limit(options.waiters + 2 * SPARE_FILES, "--waiters")

    def start() -> Cluster:
        return Cluster(parent, options.nodes, "--maxclients", str(WAITERS_MAX + SPARE_FILES))

    print(report_header(parent, start().version()))
    for name, each in MEASUREMENTS.items():
        if options.only in (None, name):
            yield from each(start, options)


def main() -> int:
    options = parse_options()
    return run("bench.waiting", measure(options), options)


if __name__ == "__main__":
    sys.exit(main())
