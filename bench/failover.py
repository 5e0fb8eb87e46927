"""Measure how long no locks are granted when the leader is killed, is paused, or transfers leadership.

Requires the repository's .venv. `make bench-failover` runs this benchmark.

    kill      time from kill -9 of the leader to the first grant of a request sent after it
    pause     the same for SIGSTOP of the leader, which resembles a silent partition
    transfer  the longest gap between grants during RAFT.TRANSFER

Three nodes run on this machine, and clients on each node acquire and release locks continuously.
Timing starts just before the signal is sent, and only clients of the other nodes count. After each
round, the former leader is restarted on its data directory (or resumed), and the next round starts
when all nodes have the same log.

With --priorities, the nodes get these leader priorities before each round, and the leader gets the highest.
Each round then measures the loss of the preferred leader.
"""

import argparse
import gc
import json
import os
import random
import select
import signal
import sys
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, NamedTuple, override

from bench.clients.client import Client, checked, encode
from bench.clients.load import GRANTED, Load, Workload, longest_gap
from bench.output.terminal import bar, percentile, progress, report_failures
from bench.systems.cluster import Cluster, Member, RaftCluster
from bench.systems.servers import BenchError, benchmark, data_parent, report_header

LOAD_BEFORE_S = (0.2, 0.7)
"""The range of the load duration before the fault. It is random so that the fault can occur at any point
between two heartbeats."""
LOAD_AFTER_S = 0.2
"""How long the load continues after the first grant."""
ROUND_DEADLINE_S = 30.0
DRAIN_S = 10.0
TIMEOUTS_MAX = 3
"""The number of election timeouts within which a silent leader must be replaced."""


class Limit(NamedTuple):
    """The upper limit of one latency percentile, for `--check`."""

    percent: float
    at_most_ms: float

    @override
    def __str__(self) -> str:
        name = "max" if self.percent == 100 else f"p{self.percent:g}"
        return f"{name} at most {self.at_most_ms:,.0f} ms"


class Result(NamedTuple):
    """The results of all rounds of one scenario."""

    what: str
    times_ms: list[float]
    limits: list[Limit]
    outcomes: dict[str, int]
    """The number of acquires by outcome, over all rounds."""

    @property
    def missed(self) -> list[str]:
        """Descriptions of the limits that were exceeded."""
        return [
            f"{self.what}: {limit}"
            for limit in self.limits
            if percentile(self.times_ms, limit.percent) > limit.at_most_ms
        ]


class Rounds:
    """Runs failover rounds on a cluster under load. Each public method returns the outage in seconds."""

    def __init__(
        self,
        cluster: RaftCluster[Any],
        load: Workload,
        rng: random.Random,
        priorities: Sequence[int] = (),
    ) -> None:
        """priorities: the leader priorities of the nodes, in any order; empty for the default."""
        self.priorities = sorted(priorities, reverse=True)
        self.cluster: RaftCluster[Member] = cluster
        self.load = load
        self.rng = rng

    def kill(self) -> float:
        """Kill the leader with SIGKILL, and restart it after the failover."""
        leader = self._leader_under_load()
        took_s = self._until_grant(leader, signal.SIGKILL)
        self.load.run(LOAD_AFTER_S)
        self.load.drain(DRAIN_S)
        leader.stop(signal.SIGKILL)
        leader.start()
        return took_s

    def pause(self) -> float:
        """Pause the leader with SIGSTOP, and resume it after the failover."""
        leader = self._leader_under_load()
        try:
            took_s = self._until_grant(leader, signal.SIGSTOP)
            self.load.run(LOAD_AFTER_S)
        finally:
            os.kill(leader.pid, signal.SIGCONT)
        self.load.drain(DRAIN_S)
        return took_s

    def transfer(self) -> float:
        """Send RAFT.TRANSFER, letting the leader choose its successor."""
        leader = self._leader_under_load()
        with Client(leader.connect()) as admin:
            began_s = time.perf_counter()
            admin.connection.sendall(encode("RAFT.TRANSFER"))
            self.load.run_until(lambda: _readable(admin), ROUND_DEADLINE_S)
            checked(admin.read(), "RAFT.TRANSFER")
        self.load.run(LOAD_AFTER_S)
        gap_s = longest_gap(self.load.grants, began_s, time.perf_counter())
        self.load.drain(DRAIN_S)
        if self.cluster.leader() is leader:
            raise BenchError(f"RAFT.TRANSFER succeeded, but {leader.id} is still the leader")
        return gap_s

    def _leader_under_load(self) -> Member:
        """Wait until all nodes have caught up, run the load for a random time, and return the leader."""
        leader = self.cluster.wait_until_healthy()
        while self.priorities:
            self._prefer(leader)
            preferred, leader = leader, self.cluster.wait_until_healthy()
            if leader is preferred:  # otherwise a handover was already under way
                break
        self.load.connect()
        self.load.clear_grants()
        self.load.run(self.rng.uniform(*LOAD_BEFORE_S))
        if not self.load.grants:
            raise BenchError(f"no lock was granted before the fault: {self.load.outcomes}")
        return leader

    def _prefer(self, leader: Member) -> None:
        """Give the leader the highest priority, and the other nodes the remaining ones."""
        others = [node for node in self.cluster.nodes if node is not leader]
        for node, priority in zip([leader, *others], self.priorities, strict=True):
            with Client(node.connect()) as admin:
                admin.call("CONFIG", "SET", "leader-priority", str(priority))

    def _until_grant(self, leader: Member, number: signal.Signals) -> float:
        """Signal the leader, and return the seconds until a client of another node is granted a lock."""
        self.load.clear_grants()
        began_s = time.perf_counter()
        os.kill(leader.pid, number)
        sent_s = time.perf_counter()

        def granted() -> bool:
            return any(
                grant.node is not leader and grant.sent_s > sent_s for grant in self.load.grants
            )

        if not self.load.run_until(granted, ROUND_DEADLINE_S):
            raise BenchError(
                f"no lock was granted in {ROUND_DEADLINE_S:.0f} s after {number.name} of "
                f"{leader.id}; so far: {dict(self.load.outcomes)}"
            )
        return time.perf_counter() - began_s


class Scenario(NamedTuple):
    """A failover scenario and its limits."""

    what: str
    run: Callable[[Rounds], float]
    limits: list[Limit]


def scenarios(election_timeout_ms: int) -> dict[str, Scenario]:
    """Return the scenarios, keyed by their name for --only."""
    return {
        "kill": Scenario(
            "kill -9 of the leader, until the first grant",
            Rounds.kill,
            [Limit(50, 100), Limit(99, 1000)],
        ),
        "pause": Scenario(
            "SIGSTOP of the leader, until the first grant",
            Rounds.pause,
            [Limit(100, TIMEOUTS_MAX * election_timeout_ms)],
        ),
        "transfer": Scenario(
            "leadership transfer, longest gap between grants",
            Rounds.transfer,
            [Limit(99, 50)],
        ),
    }


def measure(kind: Scenario, rounds: Rounds, number: int) -> Result:
    """Run `number` rounds of one scenario."""
    load = rounds.load
    load.outcomes.clear()
    times_ms: list[float] = []
    for done in range(number):
        median = f", median {percentile(times_ms, 50):,.0f} ms" if times_ms else ""
        progress(f"{kind.what} {bar(done, number)}{median}")
        times_ms.append(kind.run(rounds) * 1000)
    progress("")
    return Result(kind.what, times_ms, kind.limits, dict(load.outcomes))


def _readable(client: Client) -> bool:
    return bool(select.select([client.connection], [], [], 0)[0])


def times_header() -> str:
    """Return the table header for the rows that `times` formats."""
    return f"{'':54} {'rounds':>6} {'p50':>9} {'p99':>9} {'max':>9}"


def times(result: Result) -> str:
    """Return the table row with the outage percentiles of one scenario."""
    shown = " ".join(
        f"{percentile(result.times_ms, percent):6,.0f} ms" for percent in (50, 99, 100)
    )
    return f"{result.what:54} {len(result.times_ms):6} {shown}"


def replies(results: list[Result]) -> list[str]:
    """Return a table of acquire outcomes per scenario, with grants in the first column."""
    total: Counter[str] = Counter()
    for result in results:
        total.update(result.outcomes)
    names = [GRANTED, *sorted(set(total) - {GRANTED})]
    width = max(9, *(len(name) for name in names))
    return [
        f"{'replies to LOCK.ACQUIRE':54} " + " ".join(f"{name:>{width}}" for name in names),
        *(
            f"{result.what:54} "
            + " ".join(f"{result.outcomes.get(name, 0):{width},}" for name in names)
            for result in results
        ),
    ]


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m bench.failover",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--rounds", type=int, default=100, help="rounds per scenario (default: 100)"
    )
    parser.add_argument("--nodes", type=int, default=3, help="default: 3")
    parser.add_argument("--clients", type=int, default=8, help="clients per node (default: 8)")
    parser.add_argument("--election-timeout-ms", type=int, default=500, help="default: 500")
    parser.add_argument(
        "--seed", type=int, default=1, help="random seed for the fault timing (default: 1)"
    )
    parser.add_argument(
        "--priorities", type=int, nargs="+", default=[], metavar="N", help="one for each node"
    )
    parser.add_argument("--only", choices=list(scenarios(500)))
    parser.add_argument("--json", type=Path, metavar="FILE", help="also write the results to FILE")
    parser.add_argument(
        "--check", action="store_true", help="exit with status 1 if a failover is too slow"
    )
    options = parser.parse_args()
    if options.rounds < 1 or options.clients < 1 or options.nodes < 3:
        parser.error("--rounds and --clients must be at least 1, --nodes at least 3")
    if len(options.priorities) not in (0, options.nodes):
        parser.error(f"--priorities needs {options.nodes} values, one for each node")
    return options


def measure_all(options: argparse.Namespace) -> list[Result]:
    """Run all selected scenarios on one cluster."""
    parent = data_parent()
    timeout_ms = options.election_timeout_ms
    cluster = Cluster(parent, options.nodes, "--election-timeout-ms", str(timeout_ms))
    results = []
    with cluster, Load(cluster.nodes, options.clients) as load:
        print(
            f"{report_header(parent, cluster.version())}; election timeout {timeout_ms} ms; "
            f"{options.clients} clients on each node"
            + (f"; leader priorities {options.priorities}" if options.priorities else "")
        )
        print(times_header())
        rounds = Rounds(cluster, load, random.Random(options.seed), options.priorities)
        for name, kind in scenarios(timeout_ms).items():
            if options.only in (None, name):
                results.append(measure(kind, rounds, options.rounds))
                print(times(results[-1]), flush=True)
    return results


@benchmark
def main() -> int:
    options = parse_options()
    gc.disable()  # a collection in this process would look like a server outage
    results = measure_all(options)
    print("", *replies(results), sep="\n")
    if options.json:
        options.json.write_text(json.dumps([each._asdict() for each in results], indent=1) + "\n")
    return (
        report_failures([each for result in results for each in result.missed])
        if options.check
        else 0
    )


if __name__ == "__main__":
    sys.exit(main())
