"""The results of bench.figures, as stored in docs/figures.json. The docs are generated from them."""

from __future__ import annotations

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
FAULTS = {"kill": "Leader killed", "pause": "Leader paused"}
"""The failover scenarios, by their name in bench.failover."""
_RUN_FIELDS = ("runs", "script_runs")


class Failover(msgspec.Struct):
    """The failover times of one cluster."""

    election_timeout_ms: int
    times_ms: dict[str, list[float]]
    """The outage in each round, by key of `FAULTS`."""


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

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` wrote. Raises OSError or msgspec.DecodeError."""
        fields = msgspec.json.decode(path.read_bytes(), type=dict)
        for name in _RUN_FIELDS:
            fields[name] = [Run(**run) for run in fields.get(name, ())]
        return msgspec.convert(fields, cls)

    def save(self, path: Path) -> None:
        """Write the results as JSON."""
        fields = msgspec.to_builtins(self)
        for name in _RUN_FIELDS:
            fields[name] = [run._asdict() for run in getattr(self, name)]
        path.write_bytes(msgspec.json.format(msgspec.json.encode(fields), indent=1) + b"\n")

    def script_results(self) -> Self:
        """Return a dataset whose `runs` are the `script_runs`, with only the systems that have any."""
        measured = {run.server for run in self.script_runs}
        versions = {system: each for system, each in self.versions.items() if system in measured}
        return msgspec.structs.replace(
            self, runs=self.script_runs, script_runs=[], versions=versions
        )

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
