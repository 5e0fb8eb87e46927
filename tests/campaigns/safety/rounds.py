"""Run one round: start a system, inject the planned faults under load, and check the history.

Every round starts with empty data directories, so its history can be checked on its own, and a run needs the
same memory however long it is.
"""

import math
import random
import shutil
import statistics
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from tests.campaigns.safety import checking, disks, history_files
from tests.campaigns.safety.faults import CONNECTION_FAULTS, PARTITIONS, Fault, Plan
from tests.campaigns.safety.results import (
    LATENCY_INTERVAL_S,
    FaultSpan,
    Latency,
    Round,
    SystemResult,
)
from tests.framework.histories.cluster_load import ClusterLoad
from tests.framework.histories.history import Command, History, State, Violation
from tests.framework.network import Network
from tests.framework.waiting import eventually

NODE_IDS = ("n1", "n2", "n3")
RECOVERY_DEADLINE_S = 90.0
"""How long a system may take to recover once a fault has ended, on a busy machine."""
QUIET_S = 1.0
"""How long the clients run before, between and after the faults."""
CONNECTION_FAULT_INTERVAL_S = 0.4
CLOCK_OFFSETS_S = (2, 60, 3600, 30 * 86_400)


class System(Protocol):
    """Three nodes, each with an `id` and the methods `kill9`, `pause` and `resume`."""

    nodes: list[Any]

    def start(self) -> str:
        """Start all nodes, wait until they are healthy, and return the version that they run."""

    def restart(self, nodes: list[Any]) -> None:
        """Start nodes that were killed. Raises Violation if one reports that it lost data."""

    def discard_unsynced_writes(self, node: Any) -> None:
        """Cut the power of a killed node's disk. Only called if the round's actions include `power`."""

    def shift_clock(self, node: Any, offset_s: float) -> None:
        """Set the offset of a node's wall clock. Only called if the round's actions include `clock`."""

    def disturb_connection(self, action: str, nodes: list[Any], rng: random.Random) -> bool:
        """Apply one of `CONNECTION_FAULTS` to a peer connection. Return False if there is none."""

    def compact_log(self) -> None:
        """Make the leader drop its log, so that a follower that is down needs a snapshot."""

    def wait_until_healthy(self) -> None:
        """Wait until all nodes follow one leader."""

    def leader(self) -> Any:
        """Return the leader or primary."""

    def start_clients(self, rng: random.Random) -> ClusterLoad:
        """Start the workload."""

    def final_state(self) -> State:
        """Return the locks that are held."""

    def count_snapshots_received(self) -> int:
        """Return how often a node has received the leader's whole state."""

    def check_logs(self) -> None:
        """Raise AssertionError if a node has logged an internal error."""

    def discard(self) -> None:
        """Kill all processes. Calling this again is harmless."""


@contextmanager
def cleanup(function: Callable[[], object]) -> Iterator[None]:
    """Call `function` after the block, and again if Ctrl-C interrupts it.

    The campaign ignores all signals after the first, so the second call runs to its end.
    """
    try:
        yield
    finally:
        try:
            function()
        except KeyboardInterrupt:
            function()
            raise


class RoundRunner:
    """Runs rounds on one type of system, and adds them to `result`. Files go below `output`."""

    def __init__(
        self,
        system_type: Callable[[Path, Network | None, Collection[str]], System],
        result: SystemResult,
        output: Path,
        network: Network | None,
        *,
        uses_porcupine: bool,
    ) -> None:
        self.result = result
        self._system_type = system_type
        self._output = output
        self._network = network
        self._uses_porcupine = uses_porcupine

    def run(self, plan: Plan) -> Round:
        """Run and check a round. Keep the nodes' logs, and their data too if the round failed."""
        directory = self._output / self.result.name.lower() / f"round-{plan.number}"
        directory.mkdir(parents=True)
        round = Round(plan.number)
        history = History({}, [], {}, is_complete=False)
        with _record_error(round, directory):
            system = self._system_type(directory, self._network, plan.actions)
            with cleanup(system.discard), cleanup(self._heal):
                self.result.version = system.start()
                self._record(system, plan, round, history)
                round.snapshots_received = system.count_snapshots_received()
                system.check_logs()
        _summarize(history.commands, round)
        if history.commands:
            with _record_error(round, directory):
                self._save_and_check(history, round, directory)
        if not round.error and not round.check.violations:
            for data in directory.glob("*/data"):
                shutil.rmtree(data)
                data.with_name(disks.IMAGE_NAME).unlink(missing_ok=True)
        self.result.rounds.append(round)
        return round

    def _save_and_check(self, history: History, round: Round, directory: Path) -> None:
        path = directory / f"{'' if history.is_complete else 'incomplete-'}history.jsonl.gz"
        history_files.save(history, path)
        round.history_file = str(path.relative_to(self._output))
        earlier = round.check.violations
        round.check = checking.check(history, uses_porcupine=self._uses_porcupine)
        round.check.violations[:0] = earlier

    def _record(self, system: System, plan: Plan, round: Round, history: History) -> None:
        """Run the clients and the faults. `history` gets the commands even if this fails."""
        rng = random.Random(plan.seed)
        start = time.monotonic()
        load = system.start_clients(rng)
        try:
            for fault in plan.faults:
                load.wait_for_grant(RECOVERY_DEADLINE_S)
                load.run_for(QUIET_S)
                for span in _Injector(system, self._network, load, rng).run(fault):
                    times = {"start_s": span.start_s - start, "end_s": span.end_s - start}
                    round.faults.append(span._replace(**times))
                system.wait_until_healthy()
                load.rebalance()  # so that the next partition has clients on both sides
            load.wait_for_grant(RECOVERY_DEADLINE_S)
            load.run_for(QUIET_S)
        finally:
            history.commands = [
                replace(each, invoked=each.invoked - start, returned=each.returned - start)
                for each in load.end()
            ]
            round.duration_s = time.monotonic() - start
            for session in load.sessions:
                round.workloads[session.workload] += session.answered
        history.after, history.is_complete = system.final_state(), True
        history.looked = round.duration_s = time.monotonic() - start

    def _heal(self) -> None:
        if self._network:
            self._network.heal()


class _Injector:
    """Injects one fault of a plan into a healthy system."""

    def __init__(
        self, system: System, network: Network | None, load: ClusterLoad, rng: random.Random
    ) -> None:
        self._system, self._network, self._load, self._rng = system, network, load, rng
        leader = system.leader()
        self._follower = rng.choice([node for node in system.nodes if node is not leader])
        self._roles = {"leader": [leader], "follower": [self._follower], "all": system.nodes}

    def run(self, fault: Fault, *, overlaps: bool = False) -> Iterator[FaultSpan]:
        """Inject and undo a fault, and yield the span of each of its parts on the monotonic clock."""
        nodes = self._roles[fault.target] + [self._follower] * (fault.action == "cut")
        since = time.monotonic()
        if fault.action in PARTITIONS and fault.overlap and fault.overlap.action == "pause":
            self._partition_unnoticed(fault.action, nodes, self._roles[fault.overlap.target])
        elif fault.action not in CONNECTION_FAULTS:
            self._inject(fault.action, nodes)
        if fault.overlap:
            yield from self.run(fault.overlap, overlaps=True)
        if fault.until == "failover":
            self._load.wait_for_grant(RECOVERY_DEADLINE_S)
        elif fault.until == "compaction":
            self._system.compact_log()
        if fault.action in CONNECTION_FAULTS:
            self._disturb_connections(fault, nodes)
        else:
            self._load.run_for(fault.duration_s)
        ids = ", ".join(node.id for node in nodes)
        yield FaultSpan(fault.action, fault.name, ids, since, time.monotonic(), overlaps)
        self._undo(fault.action, nodes)

    def _disturb_connections(self, fault: Fault, nodes: list[Any]) -> None:
        """Reset or delay one connection after another. Each of these faults ends by itself."""
        disturb = partial(self._system.disturb_connection, fault.action, nodes, self._rng)
        for _ in range(math.ceil(fault.duration_s / CONNECTION_FAULT_INTERVAL_S)):
            eventually(disturb, "a peer connection", deadline_s=RECOVERY_DEADLINE_S)
            self._load.run_for(CONNECTION_FAULT_INTERVAL_S)

    def _partition_unnoticed(self, action: str, nodes: list[Any], stay_paused: list[Any]) -> None:
        """Partition while all nodes are paused. On a busy machine, that takes an election timeout."""
        self._inject("pause", self._system.nodes)
        self._inject(action, nodes)
        self._undo("pause", [node for node in self._system.nodes if node not in stay_paused])

    def _inject(self, action: str, nodes: list[Any]) -> None:
        ids = [node.id for node in nodes]
        if action in PARTITIONS:
            others = set(NODE_IDS) - set(ids) if action == "isolate" else ()
            self._network.partition(*([id] for id in ids), others)
        elif action == "clock":
            for node in nodes:
                self._system.shift_clock(node, self._rng.choice(CLOCK_OFFSETS_S))
            self._load.run_for(QUIET_S / 2)
            for node in nodes:
                sign = self._rng.choice((-1, 1))
                self._system.shift_clock(node, sign * self._rng.choice(CLOCK_OFFSETS_S))
        else:
            for node in nodes:
                node.pause() if action == "pause" else node.kill9()
            for node in nodes if action == "power" else ():
                self._system.discard_unsynced_writes(node)

    def _undo(self, action: str, nodes: list[Any]) -> None:
        if action in PARTITIONS:
            self._network.heal()
        elif action == "clock":
            for node in nodes:
                self._system.shift_clock(node, 0)
        elif action == "pause":
            for node in nodes:
                node.resume()
        elif action not in CONNECTION_FAULTS:
            self._system.restart(nodes)


@contextmanager
def _record_error(round: Round, directory: Path) -> Iterator[None]:
    """Turn an exception into a violation or the round's `error`, and save an error's traceback."""
    try:
        yield
    except Violation as error:
        round.check.violations.append(f"durability: {error}")
    except Exception as error:
        cause = error.__context__
        while cause is not None:
            # Ctrl-C also stops the nodes, so clients may fail.
            if isinstance(cause, KeyboardInterrupt):
                raise KeyboardInterrupt from error
            cause = cause.__context__
        with (directory / "error.txt").open("a") as file:
            traceback.print_exc(file=file)
        summary = str(error).partition("\n")[0][:200]
        round.error = round.error or f"{type(error).__name__}: {summary}"


def _summarize(commands: list[Command], round: Round) -> None:
    """Count the outcomes of the commands, and compute the latency of each interval."""
    intervals: dict[int, list[float]] = defaultdict(list)
    for each in commands:
        if each.is_unknown:
            round.unknown += 1
        elif each.is_rejected:
            round.rejected += 1
        else:
            round.replies += 1
            latency_ms = 1000 * (each.returned - each.invoked)
            intervals[int(each.returned / LATENCY_INTERVAL_S)].append(latency_ms)
    copies = Counter((each.owner, each.request) for each in commands if each.request)
    round.retried = sum(count > 1 for count in copies.values())
    round.waiters_seen = len({owner for each in commands for owner in each.queue})
    round.latencies = [
        Latency(number * LATENCY_INTERVAL_S, statistics.median(values), max(values))
        for number, values in sorted(intervals.items())
    ]
