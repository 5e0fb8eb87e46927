"""The checkers on short histories of lock types, retries, queues and string keys.

In `make checkers`, porcupine must reach each verdict too.
"""

from dataclasses import replace
from math import inf
from typing import Any

import pytest

from tests.campaigns.safety import checking
from tests.framework.histories.history import Command, History

pytestmark = pytest.mark.timeout(400)  # Go may have to fetch and compile porcupine first

REJECTED = "the built-in checker"
TWICE = "a retry was executed twice"


def at(invoked: float, owner: str, kind: str, *reply: Any, **fields: Any) -> Command:
    """Return a command on the key `k`, whose reply takes 0.5 s by default."""
    fields.setdefault("returned", inf if reply == ("unknown",) else invoked + 0.5)
    return Command(0, 0, kind, "k", owner, invoked, reply=reply, **fields)


def grant(invoked: float, owner: str, token: int, **fields: Any) -> Command:
    return at(invoked, owner, "ACQUIRE", "granted", token, **fields)


@pytest.fixture(params=["built-in", pytest.param("porcupine", marks=pytest.mark.nightly)])
def uses_porcupine(request: pytest.FixtureRequest) -> bool:
    return request.param == "porcupine"


def violations(commands: list[Command], uses_porcupine: bool) -> list[str]:
    """Check the commands, each on its own connection, and return the prefix of each violation."""
    commands = [replace(each, connection=number) for number, each in enumerate(commands)]
    history = History({}, commands, {}, is_complete=False)
    result = checking.check(history, uses_porcupine=uses_porcupine)
    assert not result.undecided
    if not result.violations:
        assert (result.accepted_by_built_in, result.accepted_by_porcupine) == (1, uses_porcupine)
    return [each.partition(":")[0] for each in result.violations]


READERS = [grant(1, "a", 1, shared=True, ttl=5), grant(2, "b", 2, shared=True, ttl=5)]
PERMITS = [grant(1, "a", 1, limit=3, permits=2), grant(2, "b", 2, limit=3)]
REQUEST = {"request": "r", "reentrant": True}
RETRIED = [at(1, "a", "ACQUIRE", "unknown", **REQUEST), grant(2, "a", 1, **REQUEST)]
RELEASED = [*RETRIED, at(3, "a", "RELEASE", "released", 0)]
STRING = [at(1, "a", "SET NX", "set", ttl=5)]
EXTENDED = [*STRING, at(4, "a", "EXTEND", "there", ttl=5)]


def queue(first: str, second: str, *, seen: tuple[str, ...], second_sent: float) -> list[Command]:
    """Return a history in which `a` holds the lock while a read sees a queue, and then two others do."""
    return [
        grant(0, "a", 1),
        grant(1, first, 2, returned=5.5) if first in seen else grant(4, first, 2, returned=5.5),
        grant(second_sent, second, 3, returned=6.5),
        at(3, "a", "GET", "info", "a", 1, queue=seen),
        at(5, "a", "RELEASE", "released"),
        at(6, first, "RELEASE", "released"),
    ]


VALID = {
    "read lists both readers": [*READERS, at(3, "c", "GET", "info", "a", 1, "b", 2)],
    "writer after both readers expired": [*READERS, grant(7, "c", 3)],
    "permit after release": [
        *PERMITS,
        at(3, "b", "RELEASE", "released"),
        grant(4, "c", 3, limit=3),
    ],
    "timeout names holder": [*PERMITS, at(3, "c", "ACQUIRE", "timedout", "b", 2, limit=3)],
    "timeout names no holder": [grant(1, "a", 1), at(2, "b", "ACQUIRE", "timedout", "", 0)],
    "retry takes effect once": RELEASED,
    "first copy took effect": [*RETRIED, at(1.2, "b", "ACQUIRE", "held", "a", 1)],
    "repeat while held": [*RETRIED, grant(3, "a", 1, **REQUEST)],
    "repeat after release": [*RELEASED, at(4, "a", "ACQUIRE", "lost", 1, **REQUEST)],
    "only reply is lost": [
        at(1, "a", "ACQUIRE", "unknown", ttl=2, **REQUEST),
        at(4, "a", "ACQUIRE", "lost", 1, ttl=2, **REQUEST),
    ],
    "waiters granted in order": queue("b", "c", seen=("b", "c"), second_sent=1),
    "later request granted later": queue("b", "c", seen=("b",), second_sent=4),
    "string key expires after extension": [*EXTENDED, at(9, "b", "SET NX", "set", ttl=5)],
    "string key of other owner": [*STRING, at(2, "b", "DELETE", "nothing")],
}
INVALID = {
    "writer beside one reader": ([*READERS, grant(6, "c", 3)], REJECTED),
    "reader beside writer": ([grant(1, "a", 1), grant(2, "b", 2, shared=True)], REJECTED),
    "read omits reader": ([*READERS, at(3, "c", "GET", "info", "a", 1)], REJECTED),
    "permits exceed limit": ([*PERMITS, grant(3, "c", 3, limit=3)], REJECTED),
    "timeout names former holder": (
        [*RELEASED, at(4, "b", "ACQUIRE", "timedout", "a", 1)],
        REJECTED,
    ),
    "retry counted twice": ([*RETRIED, at(3, "a", "RELEASE", "released", 1)], REJECTED),
    "repeat granted again": ([*RELEASED, grant(4, "a", 2, **REQUEST)], TWICE),
    "repeat reports released grant": ([*RELEASED, grant(4, "a", 1, **REQUEST)], REJECTED),
    "repeat reports held grant as lost": (
        [*RETRIED, at(3, "a", "ACQUIRE", "lost", 1, **REQUEST)],
        REJECTED,
    ),
    "waiters swapped": (queue("b", "c", seen=("c", "b"), second_sent=1), "queue order"),
    "later request overtakes": (queue("b", "c", seen=("c",), second_sent=1), "queue order"),
    "string key set twice": ([*STRING, at(2, "b", "SET NX", "set", ttl=5)], REJECTED),
    "string key ignores extension": ([*EXTENDED, at(7, "a", "LOOK", "nothing")], REJECTED),
    "string key deleted by other owner": ([*STRING, at(2, "b", "DELETE", "deleted")], REJECTED),
}


@pytest.mark.parametrize("name", VALID)
def test_valid_history_is_accepted(name: str, uses_porcupine: bool) -> None:
    assert violations(VALID[name], uses_porcupine) == []


@pytest.mark.parametrize("name", INVALID)
def test_invalid_history_is_rejected(name: str, uses_porcupine: bool) -> None:
    commands, expected = INVALID[name]
    if uses_porcupine and expected == REJECTED:
        expected = f"porcupine and {REJECTED}"
    assert violations(commands, uses_porcupine) == [expected]
