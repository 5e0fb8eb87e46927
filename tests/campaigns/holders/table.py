"""Parse the table of docs/disruptions.md. An unknown or missing row, column or cell is an error."""

from collections.abc import Collection
from enum import Enum
from itertools import dropwhile, takewhile
from typing import NamedTuple

from tests import ROOT

PAGE = ROOT / "docs" / "disruptions.md"


class Kind(Enum):
    """A kind of client, by the header of its column."""

    OFFICIAL = "Official client"
    REDIS_PY = "redis-py lock"
    ONCLOSE = "`ONCLOSE` holder"
    WATCHER = "`CLIENT ALIVE` holder"
    SUBSCRIBER = "Subscriber"
    WAITER = "Waiter"


class Affected(Enum):
    """Which clients of one kind may be disturbed."""

    NEVER = "Never"
    ON_FAILED_NODE = "On that node"
    ON_LAGGING_NODE = "If its node is 2 s behind"
    ON_ANY_NODE = "On any node"


class Election(Enum):
    NO = "No"
    POSSIBLE = "Possible"
    YES = "Yes"


class Latency(Enum):
    """What short commands can expect."""

    LIMITED = "Under 2 s"
    OVERLOADED = "Under 4 s"
    UNLIMITED = "Can wait or fail"


LATENCY_S_MAX = {Latency.LIMITED: 2.0, Latency.OVERLOADED: 4.0}
LAG_S_MIN = 2.0
"""The apply lag from which `Affected.ON_LAGGING_NODE` applies."""
_HEADER = ["Event", *(kind.value for kind in Kind), "Election", "Short commands"]


class Row(NamedTuple):
    """What the manual promises for one event."""

    affected: dict[Kind, Affected]
    election: Election
    latency: Latency


def parse(page: str, events: Collection[str]) -> dict[str, Row]:
    """Return the rows of the page's first table. Raises ValueError unless each event has exactly one."""
    lines = takewhile(str.strip, dropwhile(lambda line: line[:1] != "|", page.splitlines()))
    table = [[cell.strip() for cell in line.strip().strip("|").split("|")] for line in lines]
    if table[:1] != [_HEADER]:
        raise ValueError(f"the first table must have the columns {_HEADER}")
    rows = {}
    for event, *cells in table[2:]:
        if event not in events or event in rows:
            raise ValueError(f"unknown or repeated row {event!r}")
        if len(cells) != len(_HEADER) - 1:
            raise ValueError(f"the row {event!r} must have {len(_HEADER)} cells")
        *affected, election, latency = cells
        by_kind = dict(zip(Kind, map(Affected, affected), strict=True))
        rows[event] = Row(by_kind, Election(election), Latency(latency))
    if missing := [event for event in events if event not in rows]:
        raise ValueError(f"missing row {missing[0]!r}")
    return rows
