"""Start the systems on one disk, and run the workloads on them in turns."""

import argparse
import itertools
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

from bench import figures
from bench.clients.go_libraries import GoLibraries
from bench.compare import SETTLE_S, RunningLoad, schedule
from bench.deployed import plan
from bench.deployed.aging import AGING, AGING_POINT, AGING_RUN_S, Aging
from bench.deployed.delays import NotDelayedError, SlowSystem
from bench.deployed.plan import OURS, Setup, Workload
from bench.output import dataset
from bench.output.dataset import Dataset, SyncDelays
from bench.output.report import Point, Run
from bench.systems.cluster import RaftCluster, resplock_of
from bench.systems.security import Security
from bench.systems.servers import BenchError, Build, data_parent


def measure_survivors(
    run: Callable[[Setup, Point, float], Run], workload: Workload, results: Dataset
) -> None:
    """Add the runs of each setup at the load points where it completes every round. Report the others.

    run: gets the seconds to wait after the load. Each setup may repeat one failed run per load point.
    """
    by_rounds: dict[int, list[Point]] = {}
    for point in workload.points:
        by_rounds.setdefault(plan.rounds_at(point, results.rounds), []).append(point)
    turns = [
        (setup, point)
        for rounds, points in by_rounds.items()
        for setup, point in schedule(workload.setups, points, rounds)
        if (setup.label, str(point)) not in workload.omitted
    ]
    runs: list[Run] = []
    failures: list[tuple[str, str]] = []
    for (setup, point), following in itertools.zip_longest(turns, turns[1:]):
        # resplock's deferred work must not slow another system down. Its own next run may inherit that work,
        # as in the steady state.
        is_repeated = following is not None and following[0].system == setup.system
        settle_s = SETTLE_S if plan.is_resplock(setup.system) and not is_repeated else 0.0
        while failures.count((setup.label, str(point))) < 2:
            try:
                runs.append(run(setup, point, settle_s))
                break
            except NotDelayedError:
                raise
            except BenchError as error:
                print(f"{setup.label}: failed with {point} connections: {error}", flush=True)
                failures.append((setup.label, str(point)))
                results.discarded.append(f"{setup.label} at {point}: {error}")
    results.failed = [each for each in dict.fromkeys(failures) if failures.count(each) == 2]
    results.runs += [each for each in runs if (each.server, each.point) not in results.failed]


class Site:
    """The systems on one disk. They all run throughout, and only one at a time has load."""

    def __init__(self, options: argparse.Namespace, security: Security, is_slow: bool) -> None:
        """Find the systems, and build the load generators."""
        self._options, self._is_slow = options, is_slow
        self._found = figures.empty_results(options)
        ours = dataset.PURE_CLUSTER if options.smoke else OURS
        labels = [dataset.REDIS, ours, dataset.REDISRAFT, dataset.ETCD]
        if options.checkout:
            labels = [ours, dataset.REDISRAFT]
        self._systems = figures.find_systems(options, self._found, labels, security)
        if ours not in self._systems:
            raise BenchError(self._found.skipped[ours])
        self._systems[OURS] = self._systems.pop(ours)
        self._found.versions[OURS] = self._found.versions.pop(ours)
        self._checkouts = [
            self._add_checkout(each, security) for each in dict.fromkeys(options.checkout)
        ]
        has_libraries = not options.checkout and dataset.LIBRARIES not in options.skip
        self._libraries = GoLibraries(security) if has_libraries else None
        self._aging = Aging(self._run_aging)
        self._disks: dict[str, SlowSystem] = {}

    def _add_checkout(self, directory: Path, security: Security) -> str:
        """Add a cluster of another checkout, and return its label."""
        label, build = f"{dataset.CHECKOUT_PREFIX}{directory}", Build(directory.absolute())
        if not self._options.smoke and not build.is_compiled():
            raise BenchError(
                f"the compiled build of {directory} is missing or outdated; run `make compile` there"
            )
        cluster = resplock_of(data_parent(), figures.NODES, build).secured(security)
        self._systems[label] = self._systems[OURS]._replace(server=cluster)
        self._found.versions[label] = build.version()
        return label

    def measure(self) -> Iterator[tuple[str, Dataset]]:
        """Start the systems, and yield the name and results of each workload."""
        with ExitStack() as stack:
            directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=data_parent())))
            for number, (label, (server, _, _)) in enumerate(self._systems.items()):
                # Even without a delay, slowsync costs time, so the local disk's servers run without it.
                if self._is_slow:
                    nodes = server.nodes if isinstance(server, RaftCluster) else [server]
                    self._disks[label] = SlowSystem(nodes, directory / str(number))
                stack.enter_context(server)
            for setup in plan.SETUPS:
                if setup.system in self._systems and setup.system != OURS:
                    self._age(setup)
            for workload in plan.workloads(self._options.points, self._is_slow, self._checkouts):
                if workload.points and workload.name not in self._options.skip:
                    yield workload.name, self._measure_workload(workload)

    def _measure_workload(self, workload: Workload) -> Dataset:
        setups = [setup for setup in workload.setups if setup.system in self._systems]
        results = figures.empty_results(self._options)
        results.versions = {setup.label: self._found.versions[setup.system] for setup in setups}
        results.skipped, results.omitted = self._found.skipped, workload.omitted
        results.sync_delay_ms = plan.SYNC_DELAY_MS if self._is_slow else 0
        if workload.name == dataset.ARRIVALS:
            results.arrivals_per_s = plan.ARRIVALS_PER_S
            results.seconds *= 2  # a run needs several hundred arrivals for its p99
        if self._libraries and dataset.REDSYNC in results.versions:
            results.versions[dataset.REDSYNC] += f", {self._libraries.redsync_version}"
        workload = workload._replace(setups=setups)
        results.remark = plan.remark_on(workload)
        measure_survivors(
            lambda setup, point, settle_s: self._run(setup, point, settle_s, results),
            workload,
            results,
        )
        return results

    def _run(self, setup: Setup, point: Point, settle_s: float, results: Dataset) -> Run:
        if plan.is_resplock(setup.system):
            self._age(plan.on_leader(setup.system))
        stretch, start = plan.stretch_at(setup, point), time.monotonic()
        seconds, disks = results.seconds * stretch, self._disks.get(setup.system)
        if disks:
            disks.delay(results.sync_delay_ms)
        with self._start_load(setup, point, seconds, results.warmup_s * stretch) as load:
            if disks:
                disks.start_run()
            run = load.result(settle_s)._replace(server=setup.label)
        # A ratio to a system that has all but stopped would be meaningless.
        if run.cycles_per_s * seconds < point.connections:
            raise BenchError("it completed fewer cycles than there are connections")
        if disks:
            disks.end_run(run, results.sync_delays.setdefault(setup.label, SyncDelays()), settle_s)
        self._aging.count(setup, start, run.cycles_per_s * seconds)
        return run

    def _age(self, setup: Setup) -> None:
        if not self._options.smoke and AGING not in self._options.skip:
            self._aging.top_up(setup)

    def _run_aging(self, setup: Setup) -> float:
        if disks := self._disks.get(setup.system):
            disks.delay(0)
        with self._start_load(setup, AGING_POINT, AGING_RUN_S, 0) as load:
            return load.result().cycles_per_s * AGING_RUN_S

    def _start_load(
        self, setup: Setup, point: Point, seconds: float, warmup_s: float
    ) -> RunningLoad:
        system = self._systems[setup.system]
        generator = self._libraries if setup in plan.LIBRARY_SETUPS else system.generator
        assert generator is not None
        durations = argparse.Namespace(seconds=seconds, warmup=warmup_s)
        return RunningLoad(
            generator, durations, system.server, point, setup.scripts, targets=setup.targets
        )
