"""Check the events that the drill's store has recorded. Pure.

A `write` event shows that its client still had a valid lease for that lock and token at that time.
"""

from collections.abc import Iterator, Sequence
from enum import Enum, auto
from itertools import pairwise
from typing import Any

Event = dict[str, Any]


class Impact(Enum):
    """What an operation may do to clients. Fencing tokens must increase in every case."""

    NONE = auto()
    """A planned operation: no client loses a lock or gets an error."""
    OUTAGE = auto()
    """Clients may lose their locks, but no lock is granted twice."""
    NEW_CLUSTER = auto()
    """A lock may be granted again while a holder from the old cluster still writes."""


def violations(events: Sequence[Event], since_s: float, impact: Impact) -> Iterator[str]:
    """Yield what went wrong from `since_s` on. Earlier events serve as the history."""
    highest: dict[str, int] = {}
    holds: dict[tuple[str, str], Event] = {}
    """The first write of each hold, by lock and owner."""
    for event in sorted(events, key=lambda each: each["at_s"]):
        lock, problem = event["lock"], ""
        if event["kind"] != "write":
            if impact is Impact.NONE:
                problem = f"{event['kind']}: {event['reason']}"
        else:
            token, newest = event["token"], highest.get(lock, 0)
            first = holds.setdefault((lock, event["owner"]), event)
            may_be_stale = impact is Impact.NEW_CLUSTER
            if first is event and token <= newest:
                problem = f"the fencing token went from {newest} to {token}"
            elif token < newest and not may_be_stale:
                problem = f"granted twice: token {token} is still held after token {newest}"
            elif not event["is_accepted"] and impact is Impact.NONE:
                problem = f"the store rejected token {token}"
            highest[lock] = max(newest, token)
        if problem and event["at_s"] >= since_s:
            yield f"{event['client']}, lock {lock}, at {event['at_s'] - since_s:.1f} s: {problem}"


def longest_gap_s(events: Sequence[Event], lock: str, since_s: float) -> float:
    """Return the longest time without a write under a lock."""
    writes = (each for each in events if each["kind"] == "write" and each["lock"] == lock)
    times = sorted(each["at_s"] for each in writes if each["at_s"] >= since_s)
    return max(later - earlier for earlier, later in pairwise([since_s, *times]))
