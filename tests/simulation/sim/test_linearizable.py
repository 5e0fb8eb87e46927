"""The simulator's linearizability checker accepts valid lock histories and rejects invalid ones."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.simulation.sim.checkers.linearizable import (
    NEVER,
    TRANSITIONS,
    Hold,
    Kind,
    State,
    Step,
    is_linearizable,
)

A, B, C = b"a", b"b", b"c"


READER, AGAIN = Kind(shared=True), Kind(reentrant=True)
OF_TWO, BOTH = Kind(limit=2), Kind(limit=2, permits=2)


def acquire(
    owner: bytes,
    invoked: int,
    returned: int,
    *reply: object,
    request: bytes = b"",
    hold: Kind = Kind(),  # noqa: B008
) -> Step:
    return Step(
        "acquire", invoked, returned, owner, request=request, reply=reply or None, hold=hold
    )


def promote(owner: bytes, invoked: int, returned: int, version: int, hold: Kind) -> Step:
    return Step("promote", invoked, returned, owner, version, hold=hold)


def release(owner: bytes, invoked: int, returned: int, *reply: object, version: int = 0) -> Step:
    return Step("release", invoked, returned, owner, version, reply=reply or None)


def get(invoked: int, returned: int, *reply: object) -> Step:
    return Step("get", invoked, returned, reply=reply)


def expire(invoked: int, returned: int, version: int) -> Step:
    return Step("expire", invoked, returned, version=version)


UNSEEN_GRANT_THEN_NEW_HOLD = (
    acquire(A, 0, NEVER, request=b"r"),
    Step("delete", 2, 3, reply=("deleted", A)),
    Step("set nx", 4, 5, A, reply=("set",)),
)

POSSIBLE = {
    "acquire, release, acquire by another owner": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, 3, "released"),
        acquire(B, 4, 5, "granted", 2),
    ],
    "concurrent acquires in either order": [
        acquire(A, 0, 9, "granted", 2),
        acquire(B, 1, 3, "granted", 1),
        release(B, 4, 5, "released"),
    ],
    "release without reply takes effect": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, NEVER),
        acquire(B, 4, 5, "granted", 2),
    ],
    "release without reply has no effect": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, NEVER),
        acquire(B, 4, 5, "held", A, 1),
    ],
    "release without reply takes effect later": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, NEVER),
        acquire(B, 4, 5, "held", A, 1),
        acquire(B, 6, 7, "granted", 2),
    ],
    "grant without reply is seen by other clients": [
        acquire(A, 0, NEVER),
        acquire(B, 2, 3, "held", A, 4),
        get(4, 5, "info", A, 4),
        acquire(A, 6, 7, "granted", 4),
    ],
    "holder acquires again": [acquire(A, 0, 1, "granted", 1), acquire(A, 2, 3, "granted", 1)],
    "hold expires": [
        acquire(A, 0, 1, "granted", 1),
        expire(2, 5, 1),
        acquire(B, 3, 4, "granted", 2),
    ],
    "a repeated request has one effect": [
        acquire(A, 0, 1, "granted", 1, request=b"r"),
        release(A, 2, 3, "released"),
        acquire(A, 4, 5, "lost", 1, request=b"r"),
        acquire(B, 6, 7, "granted", 2),
    ],
    "retry after lost reply gets original grant": [
        acquire(A, 0, NEVER, request=b"r"),
        acquire(A, 2, 3, "granted", 1, request=b"r"),
    ],
    "unseen grant does not take the token of the owner's next hold": [
        *UNSEEN_GRANT_THEN_NEW_HOLD,
        get(6, 7, "info", A, 5),
        acquire(A, 8, 9, "lost", 1, request=b"r"),
    ],
    "unseen grant is lost while the owner's next hold is unseen too": [
        *UNSEEN_GRANT_THEN_NEW_HOLD,
        acquire(A, 8, 9, "lost", 1, request=b"r"),
    ],
    "retry gets original rejection": [
        acquire(B, 0, 1, "granted", 1),
        acquire(A, 2, 3, "held", B, 1, request=b"r"),
        release(B, 4, 5, "released"),
        acquire(A, 6, 7, "held", B, 1, request=b"r"),
    ],
    "a stale version": [
        acquire(A, 0, 1, "granted", 2),
        release(A, 2, 3, "stale", 2, version=1),
        get(4, 5, "info", A, 2),
    ],
    "readers share": [
        acquire(A, 0, 1, "granted", 1, hold=READER),
        acquire(B, 2, 3, "granted", 2, hold=READER),
        get(4, 5, "info", A, 1, B, 2),
        release(A, 6, 7, "released"),
        acquire(C, 8, 9, "held", B, 2),
    ],
    "permits are counted": [
        acquire(A, 0, 1, "granted", 1, hold=OF_TWO),
        acquire(B, 2, 3, "held", A, 1, hold=BOTH),
        acquire(C, 4, 5, "granted", 2, hold=OF_TWO),
    ],
    "reentrant hold needs one release per acquire": [
        acquire(A, 0, 1, "granted", 1, hold=AGAIN),
        acquire(A, 2, 3, "granted", 1, hold=AGAIN),
        release(A, 4, 5, "released", 1),
        acquire(B, 6, 7, "held", A, 1),
        release(A, 8, 9, "released", 0),
        acquire(B, 10, 11, "granted", 2),
    ],
    "retry of promoted wait counts once": [
        Step("promote", 0, 1, A, 1, b"r", hold=AGAIN),
        acquire(A, 2, 3, "granted", 1, request=b"r", hold=AGAIN),
        release(A, 4, 5, "released", 0),
        acquire(A, 6, 7, "lost", 1, request=b"r", hold=AGAIN),
    ],
    "waiter is promoted on release": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, 9, "released"),
        promote(B, 3, 5, 2, Kind()),
        acquire(C, 6, 7, "timedout", B, 2),
    ],
}

IMPOSSIBLE = {
    "retry of an ended unseen grant gets the owner's next hold": [
        *UNSEEN_GRANT_THEN_NEW_HOLD,
        acquire(A, 8, 9, "granted", 5, request=b"r"),
    ],
    "retry of an ended unseen grant reports the owner's next hold as lost": [
        *UNSEEN_GRANT_THEN_NEW_HOLD,
        get(6, 7, "info", A, 5),
        acquire(A, 8, 9, "lost", 5, request=b"r"),
    ],
    "two holders": [acquire(A, 0, 1, "granted", 1), acquire(B, 2, 3, "granted", 2)],
    "a stale read": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, 3, "released"),
        get(4, 5, "info", A, 1),
    ],
    "decreasing version": [
        acquire(A, 0, 1, "granted", 5),
        release(A, 2, 3, "released"),
        acquire(B, 4, 5, "granted", 4),
    ],
    "repeated version": [
        acquire(A, 0, 1, "granted", 5),
        release(A, 2, 3, "released"),
        acquire(B, 4, 5, "granted", 5),
    ],
    "a release that is acknowledged and has no effect": [
        acquire(A, 0, 1, "granted", 1),
        release(A, 2, 3, "released"),
        acquire(B, 4, 5, "held", A, 1),
    ],
    "release by non-owner": [
        acquire(A, 0, 1, "granted", 1),
        release(B, 2, 3, "released"),
    ],
    "a hold that ends before the entry that ends it": [
        acquire(A, 0, 1, "granted", 1),
        acquire(B, 2, 3, "granted", 2),
        expire(4, 5, 1),
    ],
    "holder is rejected": [acquire(A, 0, 1, "granted", 1), acquire(A, 2, 3, "held", B, 1)],
    "acquire of free lock is rejected": [acquire(A, 0, 1, "held", B, 1)],
    "acquire without reply takes effect twice": [
        acquire(A, 0, NEVER),
        acquire(B, 2, 3, "held", A, 1),
        release(A, 4, 5, "released"),
        acquire(B, 6, 7, "held", A, 2),
    ],
    "a repeated request with two effects": [
        acquire(A, 0, 1, "granted", 1, request=b"r"),
        release(A, 2, 3, "released"),
        acquire(A, 4, 5, "granted", 2, request=b"r"),
    ],
    "effect before invocation": [get(0, 1, "info", A, 1), acquire(A, 2, 3, "granted", 1)],
    "a release by a stale version": [
        acquire(A, 0, 1, "granted", 2),
        release(A, 2, 3, "released", version=1),
    ],
    "grant before previous hold is broken": [
        acquire(A, 0, 1, "granted", 1),
        acquire(B, 2, 3, "granted", 2),
        Step("break", 4, 5, version=0, reply=("broken", A, 1)),
    ],
    "a writer beside a reader": [
        acquire(A, 0, 1, "granted", 1, hold=READER),
        acquire(B, 2, 3, "granted", 2),
    ],
    "writer is promoted beside reader": [
        acquire(A, 0, 1, "granted", 1, hold=READER),
        promote(B, 2, 3, 2, Kind()),
    ],
    "permits exceed limit": [
        acquire(A, 0, 1, "granted", 1, hold=OF_TWO),
        acquire(B, 2, 3, "granted", 2, hold=BOTH),
    ],
    "a re-entrant hold that one release ends": [
        acquire(A, 0, 1, "granted", 1, hold=AGAIN),
        acquire(A, 2, 3, "granted", 1, hold=AGAIN),
        release(A, 4, 5, "released"),
        acquire(B, 6, 7, "granted", 2),
    ],
    "read omits a reader": [
        acquire(A, 0, 1, "granted", 1, hold=READER),
        acquire(B, 2, 3, "granted", 2, hold=READER),
        get(4, 5, "info", A, 1),
    ],
}


@pytest.mark.parametrize("steps", POSSIBLE.values(), ids=POSSIBLE.keys())
def test_valid_history_is_accepted(steps: list[Step]) -> None:
    assert is_linearizable(steps) is True


@pytest.mark.parametrize("steps", IMPOSSIBLE.values(), ids=IMPOSSIBLE.keys())
def test_invalid_history_is_rejected(steps: list[Step]) -> None:
    assert is_linearizable(steps) is False


@pytest.mark.parametrize(
    ("kind", "closes", "is_valid"),
    [("delex", True, True), ("delex", False, False), ("delete", True, False)],
)
def test_release_can_repeat_only_delex_within_minimum_hold_time(
    kind: str, closes: bool, is_valid: bool
) -> None:
    steps = [
        acquire(A, 0, 1, "granted", 1, hold=Kind(closes=closes)),
        Step(kind, 2, 3, A, reply=("deleted",)),
        release(A, 4, 5, "released", version=1),
    ]
    assert is_linearizable(steps) is is_valid


@pytest.mark.parametrize(
    ("evicted", "at", "is_valid"), [(b"r1", 4, True), (b"r1", 8, False), (b"r2", 4, False)]
)
def test_request_is_executed_again_only_after_its_eviction(
    evicted: bytes, at: int, is_valid: bool
) -> None:
    steps = [
        acquire(A, 0, 1, "granted", 1, request=b"r1"),
        release(A, 2, 3, "released"),
        Step("evict", at, at + 1, A, request=evicted),
        acquire(A, 6, 7, "granted", 2, request=b"r1"),
    ]
    assert is_linearizable(steps) is is_valid


def test_pipelined_commands_must_take_effect_in_order() -> None:
    first = Step("release", 0, 9, A, reply=("notheld",), call=1)
    second = Step("acquire", 0, 9, A, reply=("granted", 1), call=2, after=1)
    assert is_linearizable([first, second]) is True
    first = Step("acquire", 0, 9, A, reply=("granted", 1), call=1)
    second = Step("release", 0, 9, A, reply=("notheld",), call=2, after=1)
    assert is_linearizable([first, second]) is False


def test_search_gives_up_at_step_limit() -> None:
    steps = [acquire(b"%d" % number, 0, NEVER) for number in range(30)]
    steps += [release(b"%d" % number, 0, NEVER) for number in range(30)]
    steps.append(get(100, 101, "info", b"nobody", 1))
    assert is_linearizable(steps, steps_max=1000) is None


class _Lock:
    """A correct lock, for generating histories."""

    def __init__(self) -> None:
        self.owner, self.version, self.last = b"", 0, 0

    def run(self, kind: str, owner: bytes) -> tuple[object, ...]:
        if kind == "acquire":
            if not self.owner:
                self.last += 1
                self.owner, self.version = owner, self.last
            mine = self.owner == owner
            return ("granted", self.version) if mine else ("held", self.owner, self.version)
        if kind == "release":
            if not self.owner:
                return ("notheld",)
            if self.owner != owner:
                return ("notowner", self.owner, self.version)
            self.owner = b""
            return ("released",)
        return ("info", self.owner, self.version) if self.owner else ("nil",)


def _history(rng: random.Random, count: int, lock: _Lock | None = None) -> list[Step]:
    """Generate a history of concurrent clients of one lock. Some commands get no reply."""
    lock, steps = lock or _Lock(), []
    free_at = dict.fromkeys((b"a", b"b", b"c"), 0)
    for moment in range(10, 10 + 10 * count, 10):
        owner = rng.choice([each for each, at in free_at.items() if at < moment] or [b"d"])
        kind = rng.choice(("acquire", "acquire", "release", "get"))
        reply: tuple[object, ...] | None = lock.run(kind, owner)
        invoked, returned = moment - rng.randrange(0, 9), moment + rng.randrange(0, 25)
        if rng.random() < 0.1 and kind != "get":
            reply, returned = None, NEVER
        free_at[owner] = returned if returned != NEVER else moment + 30
        steps.append(Step(kind, invoked, returned, owner, reply=reply))
    return steps


@given(st.integers(0, 10_000))
def test_every_history_of_correct_lock_is_accepted(seed: int) -> None:
    assert is_linearizable(_history(random.Random(seed), 40)) is True


class _BrokenLock(_Lock):
    """Sometimes grants a lock that is held."""

    def run(self, kind: str, owner: bytes) -> tuple[object, ...]:
        if kind == "acquire" and self.owner not in (b"", owner) and self.last % 3 == 0:
            self.last += 1
            self.owner, self.version = owner, self.last
        return super().run(kind, owner)


def test_most_histories_of_broken_lock_are_rejected() -> None:
    """The exceptions are histories in which an unacknowledged release explains the second grant."""
    judged = [
        is_linearizable(_history(random.Random(seed), 60, _BrokenLock())) is False
        for seed in range(50)
    ]
    assert sum(judged) > 25


def test_transitions_do_not_mutate_state() -> None:
    state = State((Hold(A, 3),), 3)
    for kind, rule in TRANSITIONS.items():
        reply = ("nil",) if kind == "get" else (1,) if kind == "check" else None
        rule(state, Step(kind, 0, 1, A, 3, reply=reply))
        assert state == State((Hold(A, 3),), 3)


@pytest.mark.parametrize(("returned", "is_explained"), [(3, False), (NEVER, True)])
def test_optional_step_takes_no_effect_after_its_return(returned: int, is_explained: bool) -> None:
    steps = [
        Step("acquire", 0, 1, b"a", reply=("granted", 1)),
        Step("release", 2, returned, b"a"),
        Step("get", 4, 5, reply=("info", b"a", 1)),
        Step("get", 6, 7, reply=("nil",)),
    ]
    assert is_linearizable(steps) is is_explained
