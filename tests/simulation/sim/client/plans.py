"""Fault points, and the plans that choose a fault for each.

A point is a moment in one application's run, such as its second LOCK.RENEW. A checkpoint is a moment at which
a stale command does the most harm: an application has just acquired or extended a lock.
"""

import random
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import NamedTuple, Protocol


class Fault(Enum):
    """What happens at a point. Faults with a checkpoint act at the next or the second next one."""

    # A request or a reply
    SLOW = "slow"
    LOST = "lost"
    RESET = "reset"
    # A request that arrives at a checkpoint, while its connection is silent
    LATE = "late"
    LATER = "later"
    # The same, after its connection was reset
    CUT_LATE = "cut-late"
    CUT_LATER = "cut-later"
    # A request that arrives on time, and again at a checkpoint
    COPY_LATE = "copy-late"
    COPY_LATER = "copy-later"
    # An effect or an iteration of the event loop
    CANCEL = "cancel"
    PAUSE = "pause"


class Point(NamedTuple):
    """The `number`th occurrence of `label`, counted from 1."""

    label: str
    number: int


Faults = Mapping[Point, Fault]


def parse_faults(texts: Iterable[str]) -> Faults:
    """Parse faults such as `late:LOCK.RELEASE:1`."""
    parts = (text.split(":") for text in texts)
    return {Point(label, int(number)): Fault(fault) for fault, label, number in parts}


def describe(faults: Faults) -> str:
    """Return the command-line arguments that inject these faults."""
    return " ".join(
        f"--fault '{fault.value}:{point.label}:{point.number}'" for point, fault in faults.items()
    )


class Plan(Protocol):
    """Chooses the faults of one application."""

    def fault_at(self, label: str, choices: Sequence[Fault]) -> Fault | None:
        """Return the fault for the next point with this label, if any."""


class FixedPlan:
    """Injects given faults, and records all points."""

    def __init__(self, faults: Faults | None = None) -> None:
        self.points: list[tuple[Point, Sequence[Fault]]] = []
        self._faults = faults or {}
        self._counts = Counter[str]()

    def fault_at(self, label: str, choices: Sequence[Fault]) -> Fault | None:
        self._counts[label] += 1
        point = Point(label, self._counts[label])
        self.points.append((point, choices))
        return self._faults.get(point)


class RandomPlan:
    """Injects each kind of fault with its own probability per point."""

    def __init__(self, rng: random.Random, rates: Mapping[Fault, float]) -> None:
        self._rng = rng
        self._rates = rates

    def fault_at(self, label: str, choices: Sequence[Fault]) -> Fault | None:
        fault = self._rng.choice(choices)
        # A call has about ten times as many iterations as effects.
        rate = self._rates.get(fault, 0.0) / (10 if label == "iteration" else 1)
        return fault if self._rng.random() < rate else None
