"""Every reply about an unclaimed grant reports when it really ends; below level 15, the end of its TTL."""

import pytest

from resplock import levels, limits
from resplock.operations import (
    KEEP_TTL,
    Acquire,
    AcquireAll,
    AcquireExtended,
    AcquireOptions,
    Answer,
    Append,
    Copy,
    Disconnect,
    Eval,
    Exec,
    ExecResult,
    Expire,
    ExtendedOptions,
    GetEx,
    GetLock,
    GetTtl,
    Granted,
    Held,
    KeepAlive,
    ListLocks,
    LockInfo,
    LockPage,
    LoggedQuery,
    Number,
    Operation,
    Persist,
    Query,
    Release,
    Renew,
    RevokeUndelivered,
    ScriptReply,
    SetString,
    TimedOut,
)
from resplock.state import queries
from resplock.state.dry_run import DryRun
from resplock.state.redis import native_strings
from resplock.types import TimestampMs
from tests.unit.state.harness import A, B, State, client, wait

TTL_MS = 60_000
CLAIM_MS = limits.WAITER_GRACE_MS
BOTH_LEVELS = pytest.mark.parametrize(
    ("level", "left_ms"), [(levels.RELEASE_0_4, TTL_MS), (levels.RELEASE_0_5, CLAIM_MS)]
)


def request(ttl_ms: int = TTL_MS, **options: int) -> AcquireExtended:
    waiting = ExtendedOptions(wait_ms=60_000, client=client(1), **options)
    return AcquireExtended(A, b"me", ttl_ms, b"r", options=waiting)


def unclaimed(level: int = levels.NEWEST, ttl_ms: int = TTL_MS, **options: int) -> State:
    """Return a table in which A was just granted to a waiter that has disconnected."""
    state = State(level)
    state.run(Acquire(A, b"first"), request(ttl_ms, **options), Disconnect((client(1),)))
    assert state.run(Release(A, b"first"))[0].promoted == b"me"
    state.ends()
    return state


def ask(state: State, query: Query) -> Answer:
    return queries.evaluate(state.table, query, state.now)


def pttl(state: State) -> int:
    return ask(state, GetTtl(A, 1)).value


@BOTH_LEVELS
@pytest.mark.parametrize("kind", [{}, {"shared": True}, {"limit": 2, "wants_slot": True}], ids=str)
def test_get_and_list_report_claim_deadline(level: int, left_ms: int, kind: dict[str, int]) -> None:
    state = unclaimed(level, **kind)
    end_ms = state.now + left_ms
    info = ask(state, GetLock(A))
    assert isinstance(info, LockInfo)
    assert len(info.holders) == bool(kind)
    assert {(each.ttl_ms, each.expires_at) for each in (info, *info.holders)} == {(left_ms, end_ms)}
    page = ask(state, ListLocks(0, expires_after=end_ms - 1, expires_before=end_ms + 1))
    assert isinstance(page, LockPage)
    assert page.locks == (info,)


@BOTH_LEVELS
def test_ttl_commands_report_claim_deadline(level: int, left_ms: int) -> None:
    state = unclaimed(level)
    assert pttl(state) == left_ms
    assert ask(state, GetTtl(A, 1000)) == Number(left_ms // 1000)
    assert ask(state, GetTtl(A, 1, is_unix=True)) == Number(state.now + left_ms)
    assert state.run(
        Exec((LoggedQuery(GetTtl(A, 1)),)), Eval(b"return redis.call('pttl', KEYS[1])", (A,))
    ) == [ExecResult((Number(left_ms),)), ScriptReply(b":%d\r\n" % left_ms)]


@BOTH_LEVELS
@pytest.mark.parametrize("prefix", ["", "local interpreted = 1 "], ids=["native", "interpreted"])
def test_redis_py_extend_adds_to_reported_ttl(level: int, left_ms: int, prefix: str) -> None:
    state = unclaimed(level)
    source = next(source for source, _ in native_strings.NATIVE_SCRIPTS if "pttl" in source)
    state.run(Eval((prefix + source).encode(), (A,), (b"me", b"500", b"0")))
    assert pttl(state) == left_ms + 500


@BOTH_LEVELS
def test_rejections_and_timeouts_report_claim_deadline(level: int, left_ms: int) -> None:
    state = unclaimed(level)
    tries = [Acquire(A, b"you"), AcquireAll((B, A), b"you")]
    dry_run = DryRun(state.table)
    dry_run.start_entry(TimestampMs(state.now))
    for held in [*map(dry_run.try_apply, tries), *state.run(*tries)]:
        assert isinstance(held, Held)
        assert held.ttl_ms == left_ms
    state.run(wait(b"you", wait_ms=100))
    state.run(after=100)
    ((_, timed_out),) = state.ends()
    assert isinstance(timed_out, TimedOut)
    assert timed_out.ttl_ms == left_ms - 100


def test_retry_advice_does_not_exceed_the_claim_deadline() -> None:
    state = unclaimed()
    state.table.hold_times.by_lock[A] = 3_000_000
    state.run(*[wait(b"w%d" % number) for number in range(5)])
    (held,) = state.run(Acquire(A, b"you"))
    assert held.advice.retry_after_ms == CLAIM_MS


@pytest.mark.parametrize(("ttl_ms", "left_ms"), [(0, CLAIM_MS), (TTL_MS, CLAIM_MS), (500, 500)])
def test_unclaimed_grant_ends_exactly_when_reported(ttl_ms: int, left_ms: int) -> None:
    state = unclaimed(ttl_ms=ttl_ms)
    assert pttl(state) == ask(state, GetLock(A)).ttl_ms == left_ms
    assert isinstance(state.run(Acquire(A, b"you"), after=left_ms - 1)[0], Held)
    assert isinstance(state.run(Acquire(A, b"you"), after=1)[0], Granted)


def test_undelivered_grant_reports_claim_deadline() -> None:
    state = State()
    (granted,) = state.run(request())
    state.run(RevokeUndelivered((A,), b"me", granted.version, b"r"))
    assert pttl(state) == CLAIM_MS


@pytest.mark.parametrize(
    "claim", [request(), Acquire(A, b"me", 1), Renew(A, b"me"), KeepAlive(b"me")]
)
def test_claiming_grant_restores_full_ttl(claim: Operation) -> None:
    state = unclaimed()
    state.run(claim)
    assert pttl(state) == TTL_MS


@pytest.mark.parametrize(
    "options",
    [{"at_least_ms": 30_000}, {"delay_ms": 30_000}, {"limit": 1, "wants_slot": True}],
    ids=str,
)
def test_atleast_delay_and_slots_apply_only_if_the_ttl_ends_first(options: dict[str, int]) -> None:
    other = Acquire(A, b"you", options=AcquireOptions())
    assert isinstance(unclaimed(**options).run(other, after=CLAIM_MS)[0], Granted)
    assert isinstance(unclaimed(ttl_ms=500, **options).run(other, after=500)[0], Held)


@pytest.mark.parametrize(
    ("ttl_ms", "command", "at_level_14", "at_level_15"),
    [
        (TTL_MS, Expire(A, 30_000, conditions=("GT",)), TTL_MS, 30_000),
        (TTL_MS, Expire(A, 30_000, conditions=("LT",)), 30_000, CLAIM_MS),
        (0, Expire(A, 30_000, conditions=("XX",)), -1, 30_000),
        (0, Expire(A, 30_000, conditions=("NX",)), 30_000, CLAIM_MS),
        (TTL_MS, GetEx(A, KEEP_TTL), TTL_MS, CLAIM_MS),
        (TTL_MS, SetString(A, b"me", KEEP_TTL), TTL_MS, CLAIM_MS),
        (TTL_MS, Append(A, b"+"), TTL_MS, CLAIM_MS),
    ],
)
def test_commands_compare_and_keep_the_reported_expiry(
    ttl_ms: int, command: Operation, at_level_14: int, at_level_15: int
) -> None:
    for level, expected in ((levels.RELEASE_0_4, at_level_14), (levels.RELEASE_0_5, at_level_15)):
        state = unclaimed(level, ttl_ms)
        state.run(command)
        assert pttl(state) == expected


@BOTH_LEVELS
def test_copy_of_unclaimed_grant_gets_reported_ttl(level: int, left_ms: int) -> None:
    state = unclaimed(level)
    state.run(Copy((A, B)))
    assert ask(state, GetTtl(B, 1)) == Number(left_ms)


@pytest.mark.parametrize("command", [Persist(A), GetEx(A, 0)])
@pytest.mark.parametrize(
    ("level", "owner"), [(levels.RELEASE_0_4, None), (levels.RELEASE_0_5, b"me")]
)
def test_persist_removes_the_claim_deadline(
    command: Operation, level: int, owner: bytes | None
) -> None:
    state = unclaimed(level, ttl_ms=0)
    state.run(command)
    state.run(after=CLAIM_MS)
    assert state.owner() == owner
