"""Compare the record of one event with its row of the table. Pure.

Missing evidence is a problem too, so an empty record fails. Times are `time.monotonic` values.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.campaigns.holders import table
from tests.campaigns.holders.table import Affected, Election, Kind, Latency, Row

NODES = ("n1", "n2", "n3")
PROBES = ("read", "write")


class Disturbance(NamedTuple):
    at_s: float
    reason: str


@dataclass
class Fate:
    """What happened to one client."""

    kind: Kind
    node: str
    node_failed_s: float = math.inf
    """When its node first stopped or was cut off, if that was after the client started."""
    disturbance: Disturbance | None = None
    is_verified: bool = False
    """Whether it still had its lock, subscription or queue position after the event."""


class Progress(NamedTuple):
    """One reply to RAFT.STATUS."""

    at_s: float
    node: str
    commit_index: int
    last_applied: int


@dataclass
class Record:
    """The observations of one event."""

    start_s: float = 0
    fates: list[Fate] = field(default_factory=list)
    progress: list[Progress] = field(default_factory=list)
    latency_s: dict[tuple[str, str], float] = field(default_factory=dict)
    """The highest latency, by node and probe."""
    probe_errors: dict[tuple[str, str], str] = field(default_factory=dict)
    """The first error, by node and probe."""
    elections: int = 0
    evidence: str = ""
    """What shows that the event took effect."""
    errors: list[str] = field(default_factory=list)
    """Failures of the drill or of a node, which no row allows."""


def lag_s(progress: list[Progress], node: str, until_s: float = math.inf) -> float:
    """Return the longest that a node was seen to lack an entry that was committed before `until_s`."""
    samples = sorted(progress)
    commits = [each for each in samples if each.at_s <= until_s]
    longest_s, oldest = 0.0, 0
    for sample in (each for each in samples if each.node == node):
        while oldest < len(commits) and commits[oldest].commit_index <= sample.last_applied:
            oldest += 1
        if oldest < len(commits):
            longest_s = max(longest_s, sample.at_s - commits[oldest].at_s)
    return longest_s


def problems(row: Row, record: Record) -> list[str]:
    """Return each way in which the record contradicts the row, or is incomplete."""
    found = [*record.errors, *_client_problems(row, record), *_probe_problems(row, record)]
    if not record.evidence:
        found.append("the event did not take effect")
    if row.election is Election.NO and record.elections:
        found.append(f"unexpected election: the term rose by {record.elections}")
    if row.election is Election.YES and not record.elections:
        found.append("the expected election did not occur")
    return found


def _client_problems(row: Row, record: Record) -> Iterator[str]:
    started = {(fate.kind, fate.node) for fate in record.fates}
    for kind in Kind:
        yield from (
            f"{kind.value} on {id} never started" for id in NODES if (kind, id) not in started
        )
    for fate in record.fates:
        name = f"{fate.kind.value} on {fate.node}"
        if fate.disturbance is None:
            if not fate.is_verified:
                yield f"{name} was not checked after the event"
        elif not _is_allowed(row.affected[fate.kind], fate, fate.disturbance.at_s, record):
            after_s = fate.disturbance.at_s - record.start_s
            yield f"{name}, at {after_s:.1f} s: {fate.disturbance.reason}"


def _is_allowed(affected: Affected, fate: Fate, at_s: float, record: Record) -> bool:
    if at_s < record.start_s:
        return False
    if affected is Affected.ON_FAILED_NODE:
        return at_s >= fate.node_failed_s
    if affected is Affected.ON_LAGGING_NODE:
        return lag_s(record.progress, fate.node, at_s) >= table.LAG_S_MIN
    return affected is Affected.ON_ANY_NODE


def _probe_problems(row: Row, record: Record) -> Iterator[str]:
    for key in ((id, probe) for id in NODES for probe in PROBES):
        name = f"a short {key[1]} on {key[0]}"
        if key not in record.latency_s:
            yield f"{name} never succeeded"
        elif row.latency is not Latency.UNLIMITED:
            if key in record.probe_errors:
                yield f"{name} failed: {record.probe_errors[key]}"
            if record.latency_s[key] >= table.LATENCY_S_MAX[row.latency]:
                yield f"{name} took {record.latency_s[key]:.1f} s"
