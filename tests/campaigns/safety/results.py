"""What a run found. Histories stay on disk, so a round takes only a few kilobytes here.

Times are seconds since the clients of the round started.
"""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple


class FaultSpan(NamedTuple):
    """A fault as it was injected."""

    action: str
    name: str
    nodes: str
    start_s: float
    end_s: float
    overlaps: bool = False
    """Whether it was injected during another fault."""


class Latency(NamedTuple):
    """The latency of the replies that arrived in the `LATENCY_INTERVAL_S` from `at_s`."""

    at_s: float
    median_ms: float
    max_ms: float


LATENCY_INTERVAL_S = 0.25


class Grant(NamedTuple):
    """An acquire that was granted."""

    owner: str
    token: int
    sent_s: float
    replied_s: float


class DoubleGrant(NamedTuple):
    """Two grants of one lock, between which the first cannot have ended. `ttl_s` may be infinite."""

    key: str
    ttl_s: float
    first: Grant
    second: Grant


@dataclass
class Check:
    """The checkers' result for one history. They stop at the first key that is not linearizable."""

    violations: list[str] = field(default_factory=list)
    double_grants: list[DoubleGrant] = field(default_factory=list)
    keys: int = 0
    accepted_by_porcupine: int = 0
    accepted_by_built_in: int = 0
    undecided: int = 0
    """The number of keys that no checker accepted or rejected within its limits."""


@dataclass
class Round:
    """One round on one system. `error` says why it could not be completed."""

    number: int
    duration_s: float = 0.0
    replies: int = 0
    """The number of replies, excluding rejections."""
    rejected: int = 0
    unknown: int = 0
    workloads: Counter[str] = field(default_factory=Counter)
    """The replies by workload."""
    waiters_seen: int = 0
    """The number of requests that a read found in a queue."""
    retried: int = 0
    """The number of requests that were sent more than once."""
    snapshots_received: int = 0
    faults: list[FaultSpan] = field(default_factory=list)
    latencies: list[Latency] = field(default_factory=list)
    check: Check = field(default_factory=Check)
    history_file: str = ""
    """The path of the raw history, relative to the report."""
    error: str = ""


@dataclass
class SystemResult:
    """All rounds on one system. `skipped` says why there are none."""

    name: str
    version: str = ""
    rounds: list[Round] = field(default_factory=list)
    skipped: str = ""

    @property
    def violated(self) -> list[Round]:
        return [each for each in self.rounds if each.check.violations]

    @property
    def incomplete(self) -> list[Round]:
        return [each for each in self.rounds if each.error]


@dataclass
class SimulatorResult:
    """A simulator campaign. `error` says why it could not be completed."""

    seeds: range
    failed: list[int] = field(default_factory=list)
    histories: int = 0
    undecided: int = 0
    error: str = ""


@dataclass
class Run:
    """A whole run. The `no_*` fields say why something was unavailable, and are otherwise empty."""

    seed: int
    minutes: float
    started: str = ""
    resplock: SystemResult = field(default_factory=lambda: SystemResult("resplock"))
    control: SystemResult = field(default_factory=lambda: SystemResult("Redis"))
    simulator: SimulatorResult | None = None
    no_partitions: str = ""
    no_power_loss: str = ""
    no_clock_faults: str = ""
    no_porcupine: str = ""
    control_waits: bool = False
    """Whether the control's clients send WAIT."""
    is_interrupted: bool = False
    error: str = ""
    """A failure of the harness outside a round."""
