"""What the clients were told, and the checks of it. Pure. All times are from one monotonic clock."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import combinations, takewhile
from typing import NamedTuple

STABLE_S = 5.0
"""How long a client must work without an error to count as recovered."""


@dataclass
class Hold:
    """The time during which a client may rely on a lock."""

    lock: str
    client: str
    start_s: float
    """When the grant arrived."""
    end_s: float
    """When the client started to release, and at most one TTL after it started to acquire."""


class Round(NamedTuple):
    """One iteration of a client's workload."""

    start_s: float
    end_s: float
    error: str = ""


def overlapping_locks(holds: Iterable[Hold]) -> set[str]:
    """Return the locks that two clients held concurrently."""
    return {
        one.lock
        for one, other in combinations(holds, 2)
        if one.lock == other.lock
        and one.client != other.client
        and max(one.start_s, other.start_s) < min(one.end_s, other.end_s)
    }


def recovery_s(rounds: Sequence[Round], since_s: float) -> float | None:
    """Return how long after `since_s` a client completed the first of its latest successful rounds.

    Return None until those rounds span `STABLE_S`.
    """
    streak = list(
        takewhile(lambda each: not each.error and each.start_s >= since_s, reversed(rounds))
    )
    if not streak or streak[0].start_s - streak[-1].end_s < STABLE_S:
        return None
    return streak[-1].end_s - since_s
