"""The results of bench.figures and bench.deployed, as stored in docs/. The docs are generated from them."""

import statistics
from collections.abc import Callable
from pathlib import Path
from typing import Self

import msgspec

from bench.output.report import Run

REDIS = "Redis, 1 node"
COMPILED_SINGLE = "resplock, 1 node"
PURE_SINGLE = "resplock (pure Python), 1 node"
COMPILED_CLUSTER = "resplock, 3 nodes"
LEADER_ONLY = "resplock, 3 nodes, clients on the leader"
FOLLOWER_ONLY = "resplock, 3 nodes, clients on one follower"
"""These two are only in bench.deployed, where the clients of `COMPILED_CLUSTER` use all nodes."""
PURE_CLUSTER = "resplock (pure Python), 3 nodes"
REDISRAFT = "RedisRaft, 3 nodes"
ETCD = "etcd, 3 nodes"
GO_SDK = "Go SDK on resplock"
REDSYNC = "redsync on RedisRaft"
CHECKOUT_PREFIX = "resplock in "
"""Starts the label of a cluster from another checkout, with clients on the leader. Its directory follows."""
FAULTS = {"kill": "Leader killed", "pause": "Leader paused"}
"""The failover scenarios, by their name in bench.failover."""
CONNECTIONS, ARRIVALS, LIBRARIES = "connections", "arrivals", "libraries"
"""The workloads of bench.deployed."""
_RUN_FIELDS = ("runs", "script_runs")


def part_name(workload: str, is_slow: bool) -> str:
    """Return a workload's key in `Dataset.parts`."""
    return f"{workload} with slow syncs" if is_slow else workload


class Failover(msgspec.Struct):
    """The failover times of one cluster."""

    election_timeout_ms: int
    times_ms: dict[str, list[float]]
    """The outage in each round, by key of `FAULTS`."""


class SyncDelays(msgspec.Struct):
    """The delayed syncs of one system, summed over its nodes and its runs."""

    seconds: float = 0.0
    """The duration of the runs."""
    syncs: int = 0
    delayed_s: float = 0.0
    cpu_s: float = 0.0
    """The CPU time of the processes that delayed the syncs."""


class Dataset(msgspec.Struct, kw_only=True):
    """Everything that one run measured. Systems are identified by their labels, such as `REDIS`."""

    date: str
    machine: str
    rounds: int
    seconds: float
    warmup_s: float
    versions: dict[str, str] = {}
    """The version of each measured system, in table order."""
    skipped: dict[str, str] = {}
    """The reason why each other system was not measured."""
    runs: list[Run] = []
    script_runs: list[Run] = []
    """The runs with the commands of Redis lock libraries; see `lockbench.REDIS_PY`."""
    discarded: list[str] = []
    """The error of each run that failed and was repeated."""
    failovers: dict[str, Failover] = {}

    # Only bench.deployed uses the remaining fields.
    arguments: str = ""
    """The options that changed what was measured."""
    remark: str = ""
    """Describes the runs for which `rounds` and `seconds` do not hold."""
    omitted: list[tuple[str, str]] = []
    """The systems and load points that were left out on purpose."""
    failed: list[tuple[str, str]] = []
    """The systems and load points that have no runs because they failed."""
    sync_delay_ms: float = 0
    sync_delays: dict[str, SyncDelays] = {}
    arrivals_per_s: int = 0
    """The rate of an open loop, or 0 for a closed one."""
    unpublishable: str = ""
    """Why the results must not be published, if so."""
    parts: dict[str, Dataset] = {}
    """The results of further workloads and disks, by `part_name`. The outer dataset has `CONNECTIONS` on
    the local disk."""

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` wrote. Raises OSError or msgspec.DecodeError."""
        fields = msgspec.json.decode(path.read_bytes(), type=dict)
        for part in (fields, *fields.get("parts", {}).values()):
            for name in _RUN_FIELDS:
                part[name] = [Run(**run) for run in part.get(name, ())]
        return msgspec.convert(fields, cls)

    def save(self, path: Path) -> None:
        """Write the results as JSON."""
        fields = msgspec.to_builtins(self)
        for part in (fields, *fields.get("parts", {}).values()):
            for name in _RUN_FIELDS:
                part[name] = [Run(*run)._asdict() for run in part[name]]
        path.write_bytes(msgspec.json.format(msgspec.json.encode(fields), indent=1) + b"\n")

    def script_results(self) -> Self:
        """Return a dataset whose `runs` are the `script_runs`, with only the systems that have any."""
        measured = {run.server for run in self.script_runs}
        versions = {system: each for system, each in self.versions.items() if system in measured}
        return msgspec.structs.replace(
            self, runs=self.script_runs, script_runs=[], versions=versions
        )

    def disks(self, workload: str) -> list[Dataset]:
        """Return a workload's results on each disk that has any, with the local disk first."""
        parts: dict[str, Dataset] = {CONNECTIONS: self, **self.parts}
        found = (parts.get(part_name(workload, is_slow)) for is_slow in (False, True))
        return [part for part in found if part and part.runs]

    @property
    def points(self) -> list[str]:
        """The measured load points, with the pipelined ones last."""
        return sorted(dict.fromkeys(run.point for run in self.runs), key=lambda point: "x" in point)

    def runs_of(self, system: str, point: str) -> list[Run]:
        """Return the runs of a system at a load point, one per round."""
        return [run for run in self.runs if (run.server, run.point) == (system, point)]

    def median(self, system: str, point: str, value: Callable[[Run], float]) -> float:
        """Return the median of a value over the rounds."""
        return statistics.median(map(value, self.runs_of(system, point)))
