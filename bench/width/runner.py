"""Run one load on all systems, in turns."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

from bench.clients.client import Client
from bench.systems.cluster import RaftCluster
from bench.systems.servers import BenchError, Resplock, Server
from bench.width.loads import Load, Program, preparation
from bench.width.replay import Plan, Replay
from bench.width.report import ETCD, REDIS, REDISRAFT, Results, Row, Run

type System = Server | RaftCluster[Any]


class Runner:
    """Measures loads on running systems, and adds their rows to `results`."""

    def __init__(self, systems: dict[str, System], results: Results, etcdctl: Path | None) -> None:
        self._systems, self._results, self._etcdctl = systems, results, etcdctl
        self._replay = Replay()

    def measure_load(self, name: str, load: Load) -> None:
        row = self._results.rows[name] = Row(load.description, is_program=False)
        turns: dict[str, Callable[[], Run]] = {}
        for label, system in self._systems.items():
            if label == ETCD:
                continue
            planner = load.theirs if load.theirs and label in (REDIS, REDISRAFT) else load.ours
            try:
                plan = planner()
                self._prepare(system, plan)
                turns[label] = partial(self._run_load, system, plan)
            except (BenchError, OSError) as error:
                row.failures[label] = " ".join(str(error).split())
        self._take_turns(row, turns)

    def measure_program(self, name: str, program: Program) -> None:
        row = self._results.rows[name] = Row(program.description, is_program=True)
        labels = [each for each in self._systems if each not in (REDIS, REDISRAFT)]
        self._take_turns(row, {each: partial(self._run_program, each, program) for each in labels})

    def _take_turns(self, row: Row, turns: dict[str, Callable[[], Run]]) -> None:
        """Run a warm-up round and the measured rounds. A system drops out at its first failure."""
        row.runs = {label: [] for label in turns}
        for number in range(self._results.rounds + 1):
            # Alternating the order cancels drift, and work that a system defers until after its turn.
            for label in list(row.runs)[:: -1 if number % 2 else 1]:
                try:
                    run = turns[label]()
                except BenchError as error:
                    row.failures[label] = " ".join(str(error).split())
                    del row.runs[label]
                else:
                    row.runs[label] += [run] if number else []

    def _prepare(self, system: System, plan: Plan) -> None:
        """Replace the system's data with what the plan needs."""
        nodes = system.processes()
        with Client(nodes[0].connect()) as client:
            for command in preparation(plan).commands:
                client.call(*command)
        if plan.fill:
            self._replay.run(nodes, Plan(plan.fill), cycles=plan.fill_count)
        if plan.library:
            self._results.libraries.add(plan.library)

    def _run_load(self, system: System, plan: Plan, may_repeat: bool = True) -> Run:
        nodes = system.processes()
        try:
            return self._replay.run(nodes, plan, self._results.seconds, cycles=1)
        except BenchError:
            # Only an election excuses a failure. Otherwise, a second attempt could hide an occasional BUSY.
            if not may_repeat or system.processes()[0] is nodes[0]:
                raise
            self._prepare(system, plan)
            return self._run_load(system, plan, may_repeat=False)

    def _run_program(self, label: str, program: Program) -> Run:
        leader = self._systems[label].processes()[0]
        # Without a bytecode cache, most of the time would be spent on compiling.
        ignored = ("RESPLOCK_", "ETCDCTL_", "PYTHONDONTWRITEBYTECODE")
        variables = {
            name: value for name, value in os.environ.items() if not name.startswith(ignored)
        }
        if isinstance(leader, Resplock):
            variables["RESPLOCK_URL"] = f"redis://{leader.host}:{leader.port}"
            command = [sys.executable, "-m", leader.build.module, *program.resplock.split()]
        else:
            variables["ETCDCTL_ENDPOINTS"] = f"{leader.host}:{leader.port}"
            command = [str(self._etcdctl), *program.etcdctl.split()]
        start = time.monotonic()
        done = subprocess.run(
            command,
            cwd=leader.working_directory,
            env=variables,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise BenchError(f"exit status {done.returncode}: {done.stderr or done.stdout}")
        return Run(1, round(time.monotonic() - start, 6), [])
