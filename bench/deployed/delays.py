"""Add the same delay to every sync of every system, and check that each run was subject to it."""

import time
from collections.abc import Iterable
from pathlib import Path

from bench.output.dataset import SyncDelays
from bench.output.report import Run
from bench.systems.servers import BenchError, Server
from bench.systems.slow_syncs import SlowDisk

_HISTOGRAM_ERROR = 0.02
"""lockbench rounds latencies down by up to this share."""


class NotDelayedError(BenchError):
    """A system's syncs were not delayed. Unlike a failed run, this ends the benchmark."""


class SlowSystem:
    """The disks of one system's nodes. Create it before the nodes start. They are fast until `delay`."""

    def __init__(self, nodes: Iterable[Server], directory: Path) -> None:
        directory.mkdir()
        self._disks = {node: SlowDisk(directory / str(n)) for n, node in enumerate(nodes)}
        for node, disk in self._disks.items():
            node.wrapper = disk.prefix
        self._delay_ms = 0.0
        self.start_run()

    def delay(self, delay_ms: float) -> None:
        """Add this time to every sync from now on."""
        self._delay_ms = delay_ms
        for disk in self._disks.values():
            disk.delay(delay_ms / 1000)

    def start_run(self) -> None:
        """Start to count the syncs of a run."""
        self._start = time.monotonic()
        self._before = {node: disk.delays() for node, disk in self._disks.items()}

    def end_run(self, run: Run, totals: SyncDelays, idle_s: float = 0.0) -> None:
        """Add the run's syncs to `totals`. Raises NotDelayedError.

        idle_s: how long ago the load ended.
        """
        totals.seconds += time.monotonic() - self._start - idle_s
        active_nodes = 0
        for node, disk in self._disks.items():
            before, after = self._before[node], disk.delays()
            if not after.syncs:
                raise NotDelayedError(f"no sync of {node.name} has been delayed")
            active_nodes += after.syncs > before.syncs
            totals.syncs += after.syncs - before.syncs
            totals.delayed_s += after.delayed_s - before.delayed_s
            totals.cpu_s += after.cpu_s - before.cpu_s
        # One follower may spend a whole short run on something else, such as a snapshot.
        if 2 * active_nodes <= len(self._disks):
            raise NotDelayedError(f"a run of {run.server} had no delayed syncs on a quorum")
        # The counts alone would miss a log that is written with O_DSYNC, or synced after the reply.
        if run.acquire_p50_ms < self._delay_ms * (1 - _HISTOGRAM_ERROR):
            raise NotDelayedError(
                f"{run.server} granted locks in {run.acquire_p50_ms:.2f} ms, "
                f"so it did not wait for a sync that was delayed by {self._delay_ms:g} ms"
            )
