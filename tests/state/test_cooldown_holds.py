"""Holds that have ended but keep others out, and the numbers of holds: one rule a test."""

from __future__ import annotations

import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireExtended,
    AcquireOptions,
    Answer,
    Append,
    Break,
    Broken,
    Bulk,
    CheckFencingToken,
    ClientId,
    Copy,
    Del,
    DelEx,
    Disconnect,
    ExtendedOptions,
    GetLock,
    Granted,
    GrantedWithSlot,
    Held,
    LockInfo,
    Lost,
    NotHeld,
    NotOwner,
    Operation,
    Rejected,
    Release,
    Released,
    Rename,
    Renew,
    RevokeUndelivered,
    SCombineStore,
    SetString,
    Stale,
    WrongType,
)
from resplock.state import queries, snapshots
from resplock.types import NodeId
from tests.state.test_waiting import A, B, Script
from tests.state.twin import image

POOL = A
CLIENT = ClientId(NodeId("n1"), 1, 1)


@pytest.fixture
def script() -> Script:
    made = Script()
    made.table.raise_level(levels.RELEASE_0_4)
    return made


def at_least(owner: bytes, ms: int, ttl_ms: int = 10_000, **options: int) -> AcquireExtended:
    return AcquireExtended(A, owner, ttl_ms, options=ExtendedOptions(at_least_ms=ms, **options))


def numbered(owner: bytes, limit: int = 3, ttl_ms: int = 100, **options: int) -> AcquireExtended:
    return AcquireExtended(
        POOL, owner, ttl_ms, options=ExtendedOptions(limit=limit, wants_slot=True, **options)
    )


def numbers(outcomes: list[Answer]) -> list[int | None]:
    """The numbers that were given, and None for each refusal."""
    return [each.semaphore_slot if isinstance(each, GrantedWithSlot) else None for each in outcomes]


def version_of(outcome: Answer) -> int:
    assert isinstance(outcome, Granted)
    return outcome.version


# --- a shortest time -----------------------------------------------------------------------------


def test_a_lock_is_closed_for_the_shortest_time_to_everybody(script: Script) -> None:
    script.run(at_least(b"me", 500))
    assert script.run(Release(A, b"me"), after=100) == [Released()]
    for owner in (b"you", b"me"):
        (held,) = script.run(Acquire(A, owner))
        assert isinstance(held, Held)
        assert (held.owner, held.version, held.ttl_ms) == (None, 0, 400)
    assert isinstance(script.run(Acquire(A, b"you"), after=400)[0], Granted)


def test_a_release_may_be_repeated_meanwhile(script: Script) -> None:
    version = version_of(script.run(at_least(b"me", 500))[0])
    assert script.run(Release(A, b"me", version)) == [Released()]
    assert script.run(Release(A, b"me", version), Release(A, b"me")) == [Released()] * 2
    assert script.run(Release(A, b"me", version + 1), Release(A, b"you")) == [NotHeld(A)] * 2
    assert script.run(Release(A, b"me", version), after=500) == [NotHeld(A)]


def test_the_shortest_time_counts_from_the_grant_and_never_makes_a_hold_longer(
    script: Script,
) -> None:
    script.run(at_least(b"me", 500))
    script.run(Release(A, b"me"), after=500)
    assert isinstance(script.run(Acquire(A, b"you"))[0], Granted)


def test_a_hold_that_expires_before_has_its_shortest_time_too(script: Script) -> None:
    script.run(at_least(b"me", 500, ttl_ms=50))
    assert isinstance(script.run(Acquire(A, b"you"), after=499)[0], Held)
    assert isinstance(script.run(Acquire(A, b"you"), after=1)[0], Granted)


@pytest.mark.parametrize("end", [Del(A), DelEx(A, b"me", True), Break(A)])
def test_so_has_one_that_ends_in_any_other_way(script: Script, end: Del | DelEx | Break) -> None:
    script.run(at_least(b"me", 500))
    script.run(end)
    assert isinstance(script.run(Acquire(A, b"you"), after=499)[0], Held)


@pytest.mark.parametrize("options", [{"at_least_ms": 500}, {"delay_ms": 500}])
@pytest.mark.parametrize(
    "other", [SetString(A, b"other"), Append(A, b"+"), Rename((B, A)), Copy((B, A), replaces=True)]
)
def test_so_has_one_that_another_value_replaces(
    script: Script, other: Operation, options: dict[str, int]
) -> None:
    """Otherwise the lock is free once the other value is deleted."""
    script.run(
        SetString(B, b"there"), AcquireExtended(A, b"me", options=ExtendedOptions(**options))
    )
    script.run(other, Del(A))
    assert isinstance(script.run(Acquire(A, b"you"), after=499)[0], Held)
    assert isinstance(script.run(Acquire(A, b"you"), after=1)[0], Granted)


def test_no_elements_take_the_place_of_such_a_hold(script: Script) -> None:
    script.run(at_least(b"me", 500))
    assert script.run(SCombineStore((A, B), "union")) == [WrongType()]
    assert script.owner() == b"me"


def test_a_grant_that_nobody_heard_of_closes_nothing(script: Script) -> None:
    client = ClientId(NodeId("n1"), 1, 1)
    script.run(Acquire(A, b"you"))
    wanted = AcquireExtended(
        A, b"me", options=ExtendedOptions(wait_ms=9, client=client, at_least_ms=500)
    )
    script.run(wanted, Release(A, b"you"))
    ((_, granted),) = script.ends()
    script.run(RevokeUndelivered((A,), b"me", version_of(granted)))
    assert isinstance(script.run(Acquire(A, b"you"))[0], Granted)


def test_only_a_break_ends_the_shortest_time(script: Script) -> None:
    version = version_of(script.run(at_least(b"me", 500, ttl_ms=50, delay_ms=300))[0])
    script.run(after=50)
    assert script.run(Release(A, b"me", version)) == [NotHeld(A)], "the loss is told"
    assert isinstance(script.run(Acquire(A, b"you"))[0], Held)
    assert script.run(Break(A)) == [Broken(b"", 0)]
    assert isinstance(script.run(Acquire(A, b"you"))[0], Granted)


def test_a_break_that_means_a_hold_opens_nothing(script: Script) -> None:
    """It may be repeated after a lost reply, or come just after the hold has expired."""
    of_two = AcquireOptions(limit=2, delay_ms=300)
    broken = version_of(script.run(Acquire(A, b"a", 0, options=of_two))[0])
    expired = version_of(script.run(Acquire(A, b"b", 50, options=of_two))[0])
    assert script.run(Break(A, broken), Break(A, broken)) == [
        Broken(b"a", broken),
        Stale(A, broken, expired),
    ]
    assert script.run(Break(A, expired), after=50) == [NotHeld(A)]
    assert isinstance(script.run(Acquire(A, b"c", options=of_two))[0], Held)


def test_asking_again_never_makes_the_shortest_time_shorter(script: Script) -> None:
    script.run(at_least(b"me", 500), at_least(b"me", 100), Acquire(A, b"me"))
    script.run(Release(A, b"me"))
    assert isinstance(script.run(Acquire(A, b"you"), after=499)[0], Held)


@pytest.mark.parametrize(
    "kind", [{"shared": True}, {"limit": 3}, {"limit": 3, "wants_slot": True}], ids=str
)
@pytest.mark.parametrize("terms", [{}, {"delay_ms": 500}, {"at_least_ms": 500}], ids=str)
@pytest.mark.parametrize(
    ("loss", "after"),
    [((), 20), ((), 1_000), ((Break(A),), 0), ((Del(A),), 0), ((Disconnect((CLIENT,)),), 0)],
    ids=["expired", "expired long ago", "broken", "deleted", "disconnected"],
)
@pytest.mark.parametrize(
    ("level", "expected"), [(levels.RELEASE_0_4, Released()), (levels.RELEASE_0_5, NotHeld(A))]
)
def test_releasing_a_lost_hold_is_not_mistaken_for_a_repeated_release(
    kind: dict[str, int],
    terms: dict[str, int],
    loss: tuple[Operation, ...],
    after: int,
    level: int,
    expected: Answer,
) -> None:
    script = Script()
    script.table.raise_level(level)
    script.run(at_least(b"me", 60_000, **kind), Release(A, b"me"))
    options = ExtendedOptions(on_close=True, client=CLIENT, **kind, **terms)
    assert isinstance(script.run(AcquireExtended(A, b"me", 20, options=options))[0], Granted)
    script.run(*loss, after=after)
    script.table = snapshots.restore(iter(image(script.table)))
    assert script.run(Release(A, b"me")) == [expected]


def test_releasing_a_lost_string_key_is_not_mistaken_for_a_repeated_release(script: Script) -> None:
    script.table.raise_level(levels.RELEASE_0_5)
    script.run(at_least(b"me", 500), Release(A, b"me"), SetString(A, b"me", 20))
    assert script.run(Release(A, b"me"), after=20) == [NotHeld(A)]


def test_the_latest_release_of_each_owner_can_be_repeated(script: Script) -> None:
    script.table.raise_level(levels.RELEASE_0_5)
    for owner in (b"me", b"me", b"you"):
        script.run(at_least(owner, 500, limit=3), Release(A, owner))
    assert script.run(Release(A, b"me"), Release(A, b"you")) == [Released()] * 2
    assert isinstance(script.run(at_least(b"me", 500, limit=3))[0], Held), "all permits stay taken"


# --- lost holds with a delay ---------------------------------------------------------------------


def test_a_lost_permit_closes_no_other(script: Script) -> None:
    """Below this feature level, one lost permit closed the whole semaphore."""
    of_two = AcquireOptions(limit=2, delay_ms=300)
    script.run(Acquire(A, b"a", 50, options=of_two), Acquire(A, b"b", 0, options=of_two))
    script.run(Release(A, b"b"), after=60)
    (granted, held) = script.run(
        Acquire(A, b"c", 0, options=of_two), Acquire(A, b"d", 0, options=of_two)
    )
    assert isinstance(granted, Granted)
    assert isinstance(held, Held), "the lost permit is not free yet"
    assert isinstance(script.run(Acquire(A, b"d", 0, options=of_two), after=300)[0], Granted)


def test_a_lost_reader_keeps_only_writers_out(script: Script) -> None:
    reader = AcquireOptions(shared=True, delay_ms=300)
    script.run(Acquire(A, b"a", 50, options=reader))
    (granted,) = script.run(Acquire(A, b"b", 0, options=reader), after=60)
    assert isinstance(granted, Granted)
    script.run(Release(A, b"b"))
    assert isinstance(script.run(Acquire(A, b"c"))[0], Held)


def test_whoever_lost_a_lock_ends_its_delay_by_the_version(script: Script) -> None:
    version = version_of(script.run(Acquire(A, b"me", 50, options=AcquireOptions(delay_ms=300)))[0])
    script.run(Acquire(A, b"you", options=AcquireOptions(wait_ms=5_000)), after=60)
    assert script.run(Release(A, b"me"), Release(A, b"you", version)) == [NotHeld(A)] * 2
    assert script.owner() is None, "only its owner, and only by its version"
    assert script.run(Release(A, b"me", version)) == [NotHeld(A)]
    assert script.owner() == b"you"


def test_so_does_one_whose_shortest_time_was_over_before_the_delay(script: Script) -> None:
    version = version_of(script.run(at_least(b"me", 100, ttl_ms=50, delay_ms=300))[0])
    script.run(Acquire(A, b"you", options=AcquireOptions(wait_ms=5_000)), after=150)
    assert script.run(Release(A, b"me", version)) == [NotHeld(A)]
    assert script.owner() == b"you"


def test_the_refusal_names_who_holds_the_lock_as_before(script: Script) -> None:
    of_two = AcquireOptions(limit=2, delay_ms=300)
    version = version_of(script.run(Acquire(A, b"a", 50, options=of_two))[0])
    other = version_of(script.run(Acquire(A, b"b", 0, options=of_two), after=60)[0])
    assert script.run(Release(A, b"a", version)) == [NotOwner(A, b"b", other)]
    again = version_of(script.run(Acquire(A, b"a", 0, options=of_two))[0])
    assert script.run(Release(A, b"a", version)) == [Stale(A, version, again)]


def test_a_spent_hold_has_no_rights(script: Script) -> None:
    script.run(Acquire(A, b"me", 50, options=AcquireOptions(delay_ms=300)), after=1)
    script.run(after=60)
    assert queries.evaluate(script.table, CheckFencingToken(A, 1), script.now) == 0
    assert queries.evaluate(script.table, GetLock(A), script.now) is None
    assert script.run(Renew(A, b"me")) == [NotHeld(A)]
    assert script.run(SetString(A, b"you", condition="NX")) == [Bulk(None)]
    assert script.owner() is None


# --- numbers -------------------------------------------------------------------------------------


def test_each_hold_has_a_number_of_its_own(script: Script) -> None:
    assert numbers(script.run(*map(numbered, (b"a", b"b", b"c", b"d")))) == [0, 1, 2, None]


def test_a_number_stays_with_the_hold(script: Script) -> None:
    script.run(numbered(b"a"), numbered(b"b"))
    script.run(Renew(A, b"b"), Release(A, b"a"))
    assert numbers(script.run(numbered(b"b"))) == [1]
    info = queries.evaluate(script.table, GetLock(A), script.now)
    assert isinstance(info, LockInfo)
    assert [(each.owner, each.semaphore_slot) for each in info.holders] == [(b"b", 1)]


def test_a_released_number_goes_to_the_end_of_the_line(script: Script) -> None:
    script.run(numbered(b"a"), numbered(b"b"), Release(A, b"a"))
    assert numbers(script.run(numbered(b"c"))) == [2], "nobody has had this one"
    script.run(Release(A, b"c"))
    assert numbers(script.run(numbered(b"d"), numbered(b"e"))) == [0, 2]


def test_a_lost_number_rests_for_its_ttl_or_its_delay(script: Script) -> None:
    script.run(numbered(b"a", 2, 100), numbered(b"b", 2, 100, delay_ms=700))
    script.run(after=100)
    assert numbers(script.run(numbered(b"c", 2), after=99)) == [None]
    assert numbers(script.run(numbered(b"c", 2, 0), after=1)) == [0]
    assert numbers(script.run(numbered(b"d", 2), after=599)) == [None]
    assert numbers(script.run(numbered(b"d", 2), after=1)) == [1]


def test_a_number_without_a_ttl_rests_for_the_usual_one(script: Script) -> None:
    client = ClientId(NodeId("n1"), 1, 1)
    options = ExtendedOptions(limit=1, wants_slot=True, on_close=True, client=client)
    script.run(AcquireExtended(A, b"a", 0, options=options), Disconnect((client,)))
    assert numbers(script.run(numbered(b"b", 1), after=limits.TTL_MS_DEFAULT - 1)) == [None]
    assert numbers(script.run(numbered(b"b", 1), after=1)) == [0]


def test_the_owner_gives_a_lost_number_back_by_its_version(script: Script) -> None:
    version = version_of(script.run(numbered(b"a", 1))[0])
    script.run(Release(A, b"a", version), after=100)
    assert numbers(script.run(numbered(b"b", 1))) == [0]


def test_a_limit_may_grow_while_numbers_are_held(script: Script) -> None:
    """As in a rolling update from 2 to 3 workers, and back."""
    script.run(numbered(b"a", 2), numbered(b"b", 2))
    assert numbers(script.run(numbered(b"c", 2), numbered(b"d", 3))) == [None, 2]
    script.run(Release(A, b"d"))
    assert numbers(script.run(numbered(b"e", 2), numbered(b"f", 3))) == [None, 2]
    script.run(Release(A, b"a"))
    assert numbers(script.run(numbered(b"e", 2))) == [0]


def test_who_waits_with_a_higher_limit_gets_a_number_at_once(script: Script) -> None:
    script.run(numbered(b"a", 1, 0), numbered(b"b", 1, 0, wait_ms=900))
    script.run(numbered(b"b", 2, 0, wait_ms=900))
    assert [numbers([outcome]) for _, outcome in script.ends()] == [[None], [1]]


def test_a_request_remembers_its_number(script: Script) -> None:
    options = ExtendedOptions(limit=3, wants_slot=True)
    asked = AcquireExtended(A, b"a", 100, b"r", options=options)
    script.run(numbered(b"b"))
    first, again = script.run(asked, asked)
    assert first == again
    assert numbers([again]) == [1]
    assert script.run(asked, after=100) == [Lost(version_of(first))]


def test_holds_without_a_number_are_refused_beside_those_with_one(script: Script) -> None:
    permit = Acquire(A, b"b", options=AcquireOptions(limit=3))
    script.run(numbered(b"a"))
    (refused,) = script.run(permit)
    assert refused == Rejected("the holds of this semaphore have numbers: ask with SLOT")
    script.run(Release(A, b"a"), permit)
    assert script.run(numbered(b"a")) == [
        Rejected("the holds of this semaphore have no numbers (SLOT)")
    ]


def test_numbers_have_a_bound(script: Script) -> None:
    (refused,) = script.run(numbered(b"a", limits.HOLDERS_PER_LOCK + 1))
    assert refused == Rejected("LIMIT is 4097, and SLOT allows at most 4096")


# --- how they are kept ---------------------------------------------------------------------------


def test_a_snapshot_has_spent_holds_numbers_and_those_who_wait_for_one(script: Script) -> None:
    script.run(
        numbered(b"a", 2, 100, delay_ms=900), numbered(b"b", 2), numbered(b"c", 2, wait_ms=90_000)
    )
    script.run(after=100)
    copy = snapshots.restore(iter(image(script.table)))
    copy.check()
    assert image(copy) == image(script.table)
    for table in (copy, script.table):
        table.apply(script.index, script.now + 1_000, [])
        assert [hold.semaphore_slot for hold in table.locks.get(A).holds] == [1]  # type: ignore[union-attr]


def test_a_delay_that_began_before_the_feature_level_rose_goes_on() -> None:
    script = Script()
    script.run(Acquire(A, b"me", 50, options=AcquireOptions(delay_ms=300)), after=1)
    script.run(after=60)
    script.table.raise_level(levels.RELEASE_0_4)
    assert isinstance(script.run(Acquire(A, b"you"), after=299)[0], Held)
    assert isinstance(script.run(Acquire(A, b"you"), after=1)[0], Granted)
