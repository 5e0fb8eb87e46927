"""Slow down the disks of a three-node cluster while official clients hold locks, and count the lost locks.

Each scenario starts a new cluster with default settings. It then delays the syncs of the leader, a follower
or all nodes, and optionally kills the leader. The scenarios mostly wait, so several run concurrently.
"""

import argparse
import itertools
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple, override

from bench.systems.cluster import Cluster, Member
from bench.systems.etcd import EtcdCluster
from bench.systems.servers import (
    ROOT,
    BenchError,
    data_parent,
    find_program,
    output_of,
    stop_on_sigterm,
)
from bench.systems.slow_syncs import SlowDisk, slowsync

NODES = 3
HOLDERS = 12
TTL_S = 10
DELAYS_S = (0.005, 0.3, 0.6, 1.0, 2.0)
STALL_S = 8.0
PLACES = ("follower", "leader", "all")
SECONDS = 40
"""The duration of a scenario."""
_STARTING = threading.Lock()
"""Only starting a cluster takes much CPU time, so one starts at a time."""
_KILL_AT_S = 5
_SETTLED_S = 10
"""The grant latency is that of the scenario's last seconds."""
_CYCLE_SYNCS = 10
"""The longest lock cycle, in syncs: an acquire and a release each take up to four, plus one retry."""
_ELECTION_TIMEOUT_S = 0.5
_TOLERATED_SHARE = 0.1
"""With --check, no lock may be lost while all syncs take at most this share of the TTL."""


class Scenario(NamedTuple):
    """Which disks are slow, how slow they are, and whether the leader is killed."""

    place: str
    seconds: float
    is_stall: bool = False
    """Whether syncs hang once for `seconds`, instead of each one taking that long."""
    kills_leader: bool = False

    @override
    def __str__(self) -> str:
        delay = f"{self.seconds:g} s stall" if self.is_stall else f"{self.seconds * 1000:g} ms"
        return f"{self.place}, {delay}{', leader killed' if self.kills_leader else ''}"

    def must_keep_locks(self, ttl_s: float, had_election: bool) -> bool:
        """Return whether docs/slow-disks.md promises that no lock is lost."""
        has_fast_quorum = self.place == "leader" or (
            self.place == "follower" and not self.kills_leader
        )
        # The delay starts suddenly, so the leader may step down before any follower can report it.
        loses_leader = self.kills_leader or (had_election and self.seconds >= _ELECTION_TIMEOUT_S)
        # An election takes about twice as many syncs as a renewal does.
        tolerated_s = ttl_s * _TOLERATED_SHARE / (3 if loses_leader else 1)
        return has_fast_quorum or self.seconds <= tolerated_s


class Result(NamedTuple):
    """What the clients saw in one scenario."""

    lost: int
    outage_s: float
    """The longest time without a grant."""
    latency_s: float | None
    """The median latency of the last grants; None if there were none."""
    slow_node_latency_s: float | None
    """The same for the clients that list a slow node first, whom the overall median can hide."""
    terms: int
    """The number of terms that started."""
    final_pause_s: float
    """The time without a grant at the end of the scenario."""

    @override
    def __str__(self) -> str:
        latency = "no grants" if self.latency_s is None else f"{self.latency_s * 1000:,.0f} ms"
        slow_s = self.slow_node_latency_s
        slow = "-" if slow_s is None else f"{slow_s * 1000:,.0f} ms"
        return f"{self.lost} | {self.outage_s:.1f} s | {latency} | {slow} | {self.terms}"


def scenarios() -> Iterator[Scenario]:
    """Yield every combination of place, delay and crash."""
    delays = [*((delay_s, False) for delay_s in DELAYS_S), (STALL_S, True)]
    for kills_leader, place, delay in itertools.product((False, True), PLACES, delays):
        yield Scenario(place, *delay, kills_leader)


def measure(scenario: Scenario, ttl_s: int = TTL_S, etcd: Path | None = None) -> Result:
    """Run a scenario on resplock, or on the given etcd binary. Raises BenchError."""
    with tempfile.TemporaryDirectory(dir=data_parent()) as name:
        parent = Path(name)
        cluster: Cluster | EtcdCluster
        if etcd is None:
            cluster = Cluster(parent, NODES)
            program = [sys.executable, "-m", "bench.clients.holders"]
        else:
            cluster = EtcdCluster(parent, NODES, etcd)
            program = [str(_ETCD_HOLDERS)]
        disks: dict[Member, SlowDisk] = {}
        for node in cluster.nodes:
            disks[node] = SlowDisk(parent / f"{node.id}.delay")
            node.wrapper = disks[node].prefix
        addresses = [f"{node.host}:{node.port}" for node in cluster.nodes]
        command = [*program, str(HOLDERS), str(ttl_s), *addresses]
        with ExitStack() as stack:
            with _STARTING:
                stack.enter_context(cluster)
            return _run(scenario, cluster, disks, command, max(SECONDS, 3 * ttl_s))


def _run(
    scenario: Scenario,
    cluster: Cluster | EtcdCluster,
    disks: dict[Member, SlowDisk],
    command: list[str],
    seconds: float,
) -> Result:
    pipe = subprocess.PIPE
    with (
        ThreadPoolExecutor(1) as reader,
        subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, cwd=ROOT) as clients,
    ):
        try:
            assert clients.stdout is not None
            if "ready\n" not in clients.stdout:
                raise BenchError(f"the clients exited before they had their locks: {command}")
            output = reader.submit(clients.stdout.read)
            leader, term = cluster.leader(), max(cluster.terms().values())
            follower = next(node for node in disks if node is not leader)
            start = time.time()
            places: dict[str, list[Member]] = {
                "leader": [leader],
                "follower": [follower],
                "all": list(disks),
            }
            for node in places[scenario.place]:
                (disks[node].stall if scenario.is_stall else disks[node].delay)(scenario.seconds)
            time.sleep(_KILL_AT_S)
            if scenario.kills_leader:
                leader.kill9()
            time.sleep(seconds - _KILL_AT_S)
            end = time.time()
            if clients.poll() is not None:
                raise BenchError(f"the clients exited with status {clients.returncode}: {command}")
        finally:
            clients.kill()
            for disk in disks.values():
                disk.delay(0)
        lines = output.result().splitlines()
    terms = max(cluster.terms().values(), default=term) - term
    slow_addresses = [f"{node.host}:{node.port}" for node in places[scenario.place]]
    return summarize(lines, start, end, terms, slow_addresses)


def summarize(
    lines: Sequence[str], start: float, end: float, terms: int, slow_addresses: Sequence[str] = ()
) -> Result:
    """Return the result from the clients' output. `start` and `end` are Unix times."""
    words = (line.split() for line in lines if line.startswith("grant "))
    grants = [(float(sent), float(done), address) for _, sent, done, address in words]
    times = [start, *sorted(done for _, done, _ in grants if start < done < end), end]
    settled = [(done - sent, address) for sent, done, address in grants if done > end - _SETTLED_S]
    latencies = [latency for latency, _ in settled]
    slow_latencies = [latency for latency, address in settled if address in slow_addresses]
    return Result(
        lost=lines.count("lost"),
        outage_s=max(later - earlier for earlier, later in itertools.pairwise(times)),
        latency_s=statistics.median(latencies) if latencies else None,
        slow_node_latency_s=statistics.median(slow_latencies) if slow_latencies else None,
        terms=terms,
        final_pause_s=end - times[-2],
    )


def problem_of(scenario: Scenario, result: Result, ttl_s: float = TTL_S) -> str:
    """Return the documented promise that resplock's result breaks, or an empty string."""
    cycle_s = 0 if scenario.is_stall else _CYCLE_SYNCS * scenario.seconds
    if result.final_pause_s >= max(_SETTLED_S, cycle_s):
        return "no lock was granted at the end"
    if result.lost and scenario.must_keep_locks(ttl_s, had_election=result.terms > 0):
        return f"{result.lost} of {HOLDERS} locks were lost"
    is_slow_leader = scenario.place == "leader" and scenario.seconds >= 0.5
    if is_slow_leader and (result.latency_s is None or result.latency_s >= scenario.seconds):
        return "grants still wait for the slow disk"
    return ""


_ETCD_HOLDERS = ROOT / "build" / "etcd-holders"


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m bench.slow_disks", description=__doc__)
    parser.add_argument("--etcd", type=Path, metavar="FILE", help="measure this etcd instead")
    parser.add_argument("--ttl", type=int, default=TTL_S, help="the TTL of the locks, in seconds")
    parser.add_argument("--jobs", type=int, default=3, help="concurrent scenarios (default: 3)")
    parser.add_argument("--check", action="store_true", help="fail if a promise is broken")
    parser.add_argument(
        "--only",
        action="append",
        metavar="SCENARIO",
        help="run only this scenario, such as 'all, 1000 ms, leader killed'; may be repeated",
    )
    options = parser.parse_args()
    by_name = {str(scenario): scenario for scenario in scenarios()}
    if unknown := set(options.only or ()) - by_name.keys():
        parser.error(f"unknown scenario {min(unknown)!r}; choose from: {'; '.join(by_name)}")
    options.scenarios = [by_name[name] for name in options.only or by_name]
    return options


def main() -> None:
    """Print a row for each scenario. With --check, exit with status 1 if one has a problem."""
    options = _parse_options()
    stop_on_sigterm()
    slowsync()
    etcd = options.etcd and options.etcd.absolute()
    if etcd:
        go = find_program("go", "install Go to build the clients for etcd")
        output_of([go, "build", "-o", str(_ETCD_HOLDERS), "./holders"], ROOT / "bench/etcdbench")
    print(
        f"| Slow disks | Lost locks, of {HOLDERS} | Longest pause | Grant latency "
        "| Slow node's clients | Elections |"
    )
    print("| --- | ---: | ---: | ---: | ---: | ---: |", flush=True)
    problems = []
    with ThreadPoolExecutor(options.jobs) as pool:
        results = pool.map(lambda each: measure(each, options.ttl, etcd), options.scenarios)
        for scenario, result in zip(options.scenarios, results, strict=True):
            print(f"| {scenario} | {result} |", flush=True)
            if problem := problem_of(scenario, result, options.ttl):
                problems.append(f"{scenario}: {problem}")
    if problems and options.check:
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    try:
        main()
    except BenchError as error:
        sys.exit(f"bench.slow_disks: {error}")
