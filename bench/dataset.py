"""The results of bench.figures, as stored in docs/figures.json. The docs are generated from them."""

from __future__ import annotations

import statistics
from collections.abc import Callable
from pathlib import Path
from typing import Self

import msgspec

from bench.report import Run

REDIS = "Redis, 1 node"
COMPILED_SINGLE = "resplock, 1 node"
PURE_SINGLE = "resplock (pure Python), 1 node"
COMPILED_CLUSTER = "resplock, 3 nodes"
PURE_CLUSTER = "resplock (pure Python), 3 nodes"
REDISRAFT = "RedisRaft, 3 nodes"
ETCD = "etcd, 3 nodes"
FAULTS = {"kill": "Leader killed", "pause": "Leader paused"}
"""The failover scenarios, by their name in bench.failover."""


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
    discarded: list[str] = []
    """The error of each run that failed and was repeated."""
    failovers: dict[str, Failover] = {}

    @classmethod
    def load(cls, path: Path) -> Self:
        """Read a file that `save` wrote. Raises OSError or msgspec.DecodeError."""
        fields = msgspec.json.decode(path.read_bytes(), type=dict)
        fields["runs"] = [Run(**run) for run in fields["runs"]]
        return msgspec.convert(fields, cls)

    def save(self, path: Path) -> None:
        """Write the results as JSON."""
        fields = msgspec.to_builtins(self) | {"runs": [run._asdict() for run in self.runs]}
        path.write_bytes(msgspec.json.format(msgspec.json.encode(fields), indent=1) + b"\n")

    @property
    def points(self) -> list[str]:
        """The measured load points, in order."""
        return list(dict.fromkeys(run.point for run in self.runs))

    def runs_of(self, system: str, point: str) -> list[Run]:
        """Return the runs of a system at a load point, one per round."""
        return [run for run in self.runs if (run.server, run.point) == (system, point)]

    def median(self, system: str, point: str, value: Callable[[Run], float]) -> float:
        """Return the median of a value over the rounds."""
        return statistics.median(map(value, self.runs_of(system, point)))
