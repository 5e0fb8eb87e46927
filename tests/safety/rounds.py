"""Run one round: start a system, inject the planned faults under load, and check the history.

Every round starts with empty data directories, so its history can be checked on its own, and a run needs the
same memory however long it is.
"""

from __future__ import annotations

import random
import shutil
import statistics
import time
import traceback
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from math import inf
from pathlib import Path
from typing import Any, Protocol

from tests.e2e.cluster_load import ClusterLoad
from tests.e2e.history import Command, History, State
from tests.e2e.network import Network
from tests.safety import checking, history_files
from tests.safety.faults import Fault, Plan
from tests.safety.results import LATENCY_INTERVAL_S, FaultSpan, Latency, Round, SystemResult

NODE_IDS = ("n1", "n2", "n3")
RECOVERY_DEADLINE_S = 90.0
"""How long a system may take to recover once a fault has ended, on a busy machine."""
QUIET_S = 1.0
"""How long the clients run before, between and after the faults."""


class System(Protocol):
    """Three nodes, each with an `id` and the methods `kill9`, `pause` and `resume`."""

    nodes: list[Any]

    def __init__(self, directory: Path, network: Network | None) -> None: ...

    def start(self) -> str:
        """Start all nodes, wait until they are healthy, and return the version that they run."""

    def restart(self, nodes: list[Any]) -> None:
        """Start nodes that were killed."""

    def wait_until_healthy(self) -> None:
        """Wait until all nodes follow one leader."""

    def leader(self) -> Any:
        """Return the leader or primary."""

    def start_clients(self, rng: random.Random) -> ClusterLoad:
        """Start the workload."""

    def final_state(self) -> State:
        """Return the locks that are held."""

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
        system_type: type[System],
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
        history = History({}, [], {})  # `looked` stays infinite until the final state is known
        with _record_error(round, directory):
            system = self._system_type(directory, self._network)
            with cleanup(system.discard), cleanup(self._heal):
                self.result.version = system.start()
                self._record(system, plan, round, history)
                system.check_logs()
        _summarize(history.commands, round)
        if history.commands:
            with _record_error(round, directory):
                self._save_and_check(history, round, directory)
        if not round.error and not round.check.violations:
            for data in directory.glob("*/data"):
                shutil.rmtree(data)
        self.result.rounds.append(round)
        return round

    def _save_and_check(self, history: History, round: Round, directory: Path) -> None:
        is_complete = history.looked < inf
        path = directory / ("history.jsonl.gz" if is_complete else "incomplete-history.jsonl.gz")
        history_files.save(history, path)
        round.history_file = str(path.relative_to(self._output))
        if is_complete:  # the checkers need the final state
            round.check = checking.check(history, uses_porcupine=self._uses_porcupine)

    def _record(self, system: System, plan: Plan, round: Round, history: History) -> None:
        """Run the clients and the faults. `history` gets the commands even if this fails."""
        rng = random.Random(plan.seed)
        start = time.monotonic()
        load = system.start_clients(rng)
        try:
            for fault in plan.faults:
                load.wait_for_grant(RECOVERY_DEADLINE_S)
                load.run_for(QUIET_S)
                with self._inject(system, fault, rng) as ids:
                    since = time.monotonic() - start
                    load.run_for(fault.duration_s)
                    until = time.monotonic() - start
                round.faults.append(FaultSpan(fault.action, fault.name, ids, since, until))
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
        history.after = system.final_state()
        history.looked = round.duration_s = time.monotonic() - start

    @contextmanager
    def _inject(self, system: System, fault: Fault, rng: random.Random) -> Iterator[str]:
        """Inject a fault, yield the IDs of the affected nodes, and undo it unless the block fails."""
        leader = system.leader()
        follower = rng.choice([node for node in system.nodes if node is not leader])
        targets = {"leader": [leader], "follower": [follower], "all": system.nodes}[fault.target]
        if fault.action == "cut":
            targets = [leader, follower]
            self._network.partition([leader.id], [follower.id])
        for node in targets:
            if fault.action == "kill":
                node.kill9()
            elif fault.action == "pause":
                node.pause()
            elif fault.action == "isolate":
                self._network.partition([node.id], set(NODE_IDS) - {node.id})
        yield ", ".join(node.id for node in targets)
        self._heal()
        if fault.action == "kill":
            system.restart(targets)
        elif fault.action == "pause":
            for node in targets:
                node.resume()

    def _heal(self) -> None:
        if self._network:
            self._network.heal()


@contextmanager
def _record_error(round: Round, directory: Path) -> Iterator[None]:
    """Turn an exception into the round's `error`, and save its traceback."""
    try:
        yield
    except Exception as error:
        cause = error.__context__
        while cause is not None:
            if isinstance(
                cause, KeyboardInterrupt
            ):  # Ctrl-C also stops the nodes, so clients may fail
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
        if each.reply in (None, ("unknown",)):
            round.unknown += 1
        elif each.reply[0] == "refused":
            round.rejected += 1
        else:
            round.replies += 1
            latency_ms = 1000 * (each.returned - each.invoked)
            intervals[int(each.returned / LATENCY_INTERVAL_S)].append(latency_ms)
    round.latencies = [
        Latency(number * LATENCY_INTERVAL_S, statistics.median(values), max(values))
        for number, values in sorted(intervals.items())
    ]
