"""Dry runs: replying to scripts that change nothing, without a log entry.

For other commands, see `test_table_model` and `tests.unit.node.requests.test_contended_fast_path`.
"""

import random
from collections.abc import Callable

import pytest

from resplock import levels, limits
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Eval,
    LoggedQuery,
    Operation,
    ScriptLoad,
    ScriptReply,
    SetString,
)
from resplock.script import script_sha1
from resplock.state import dry_run
from resplock.state.dry_run import DryRun, is_likely_rejected
from resplock.state.snapshots import restore
from resplock.state.table import LockTable
from resplock.types import LockName, TimestampMs, lock_name
from tests import ROOT
from tests.release.formats.commands import Commands, scripts_in
from tests.unit.state.harness import new_table
from tests.unit.state.redis.data_types.advanced_commands import (
    CALL,
    KEYS,
    UNORDERED,
    of_hashes_and_lists,
    of_sets,
    of_sorted_sets,
    of_sorting,
)
from tests.unit.state.string_model import EXTEND, RELEASE, TAKE, TAKE_UNTIL
from tests.unit.state.twin import image

UNIT_TESTS = ROOT / "tests" / "unit"
MINE, YOURS, FREE, SHARED, OVERDUE = (
    lock_name(0, key) for key in (b"mine", b"yours", b"free", b"shared", b"overdue")
)
NOW_MS = TimestampMs(2_000)
LOOK = b"return {redis.call('GET', KEYS[1]), redis.call('PTTL', KEYS[1]), redis.call('TIME')[1]}"
TRY = b"return redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', 1000) and 1 or 0"
TRY_ALL = b"return redis.call('MSETNX', KEYS[1], ARGV[1], KEYS[2], ARGV[1])"
SOURCES = (RELEASE, EXTEND, TAKE, TAKE_UNTIL, LOOK, TRY, TRY_ALL)


def known_table(*sources: bytes) -> LockTable:
    """Return a table in which `mine` has the value `me`, and `overdue` is due to expire."""
    table = new_table()
    setup: list[Operation] = [
        *(ScriptLoad(source) for source in (*SOURCES, *sources)),
        SetString(MINE, b"me", 60_000),
        SetString(YOURS, b"you", 60_000),
        Acquire(SHARED, b"they", options=AcquireOptions(shared=True)),
        SetString(OVERDUE, b"late", 500),
    ]
    table.apply(1, 1_000, setup)
    return table


def by_sha(source: bytes, *names: LockName, value: bytes = b"me") -> Eval:
    return Eval(script_sha1(source), names, (value, b"1000"), by_sha=True)


def try_dry_run(table: LockTable, operation: Operation) -> object:
    trial = DryRun(table)
    trial.start_entry(NOW_MS)
    before = image(table)
    outcome = trial.try_apply(operation)
    assert image(table) == before, "not even which script was used last"
    return outcome


UNCHANGING = [
    by_sha(RELEASE, YOURS),
    by_sha(RELEASE, FREE),
    by_sha(RELEASE, SHARED),
    by_sha(EXTEND, YOURS),
    by_sha(TAKE, YOURS),
    by_sha(TAKE, FREE, YOURS),
    by_sha(TAKE_UNTIL, YOURS),
    by_sha(TRY, YOURS),
    by_sha(TRY, SHARED),
    by_sha(LOOK, YOURS),
    by_sha(LOOK, FREE),
    by_sha(b"not known", YOURS),
    by_sha(TRY, YOURS, FREE),
    by_sha(TRY_ALL, FREE, YOURS),
    by_sha(TRY_ALL, SHARED, FREE),
    Eval(TRY, (YOURS,), (b"me",)),
    Eval(LOOK, (YOURS,), (b"me",), read_only=True),
    Eval(TRY, (YOURS,), (b"me",), read_only=True),
]


@pytest.mark.parametrize("operation", UNCHANGING)
def test_dry_run_of_unchanging_script_matches_apply(operation: Eval) -> None:
    table = known_table()
    outcome = try_dry_run(table, operation)
    copy = restore(iter(image(table)))
    assert [outcome] == copy.apply(100, NOW_MS, [operation])
    assert isinstance(outcome, ScriptReply)


CHANGING = [
    by_sha(RELEASE, MINE),
    by_sha(EXTEND, MINE),
    by_sha(TAKE, FREE),
    by_sha(TAKE_UNTIL, FREE),
    by_sha(TRY, FREE),
    by_sha(TRY, OVERDUE),
    by_sha(TRY_ALL, FREE, lock_name(0, b"free too")),
    by_sha(TAKE, OVERDUE),
    by_sha(LOOK, OVERDUE),
    Eval(b"return 7", (YOURS,), (b"me",)),  # adds the script to the cache
]


@pytest.mark.parametrize("operation", CHANGING)
def test_dry_run_gives_up_on_script_that_may_write(operation: Eval) -> None:
    assert try_dry_run(known_table(), operation) is None


@pytest.mark.parametrize(
    "call",
    [
        "'SET', KEYS[1], 'x'",
        "'SET', KEYS[2], 'x', 'NX'",
        "'DEL', KEYS[1]",
        "'GETDEL', KEYS[1]",
        "'APPEND', KEYS[1], 'x'",
        "'SETNX', KEYS[2], 'x'",
        "'MSET', KEYS[1], 'x', KEYS[2], 'x'",
        "'MSETNX', KEYS[2], 'x'",
        "'GETSET', KEYS[1], 'you'",
        "'GETEX', KEYS[1], 'PX', '7'",
        "'EXPIRE', KEYS[1], '7'",
        "'PERSIST', KEYS[1]",
        "'INCR', KEYS[2]",
        "'DELIFEQ', KEYS[1], 'you'",
    ],
)
def test_pcall_cannot_hide_write_from_dry_run(call: str) -> None:
    source = (
        f"local before = redis.pcall('GET', KEYS[1]) pcall(redis.call, {call}) return 1".encode()
    )
    assert try_dry_run(known_table(source), by_sha(source, YOURS, FREE)) is None


def test_dry_runs_stop_when_turn_budget_is_used_up() -> None:
    source = b"local n = 0 for i = 1, 2000 do n = n + i end return n"
    table = known_table(source)
    trial = DryRun(table)
    for _ in range(2):
        trial.start_entry(NOW_MS)
        answers = [trial.try_apply(by_sha(source, YOURS)) for _ in range(100)]
        count = answers.index(None)
        assert all(answers[:count])
        assert not any(answers[count:])
        steps = limits.SCRIPT_DRY_RUN_STEPS_PER_TURN - trial.script_steps_left
        assert (
            limits.SCRIPT_DRY_RUN_STEPS_PER_TURN <= steps < 2 * limits.SCRIPT_DRY_RUN_STEPS_PER_TURN
        )


def test_abandoned_dry_run_is_charged_maximum_steps() -> None:
    """One script is not cached yet; the other runs for long before it writes."""
    late = b"for i = 1, 1500 do end return redis.call('SET', KEYS[1], 'x')"
    trial = DryRun(known_table(late))
    for operation in (Eval(b"return 7", (YOURS,), (b"me",)), by_sha(late, YOURS)):
        trial.start_entry(NOW_MS)
        for _ in range(2):
            assert trial.script_steps_left > 0
            assert trial.try_apply(operation) is None
        assert trial.script_steps_left <= 0


def test_dry_run_counts_rejections_unless_abandoned() -> None:
    trial = DryRun(
        known_table(b"redis.call('SETNX', KEYS[1], 1) return redis.call('DEL', KEYS[1])")
    )
    trial.start_entry(NOW_MS)
    both = b"redis.call('SETNX', KEYS[1], 1) return redis.call('DEL', KEYS[1])"
    answers = [trial.try_apply(by_sha(source, YOURS)) for source in (TRY, RELEASE, both)]
    assert answers == [ScriptReply(b":0\r\n"), ScriptReply(b":0\r\n"), None]
    assert trial.totals.refusals == 1


@pytest.mark.parametrize(
    ("operation", "looks"),
    [
        (by_sha(TRY, YOURS), True),
        (by_sha(TRY, MINE, YOURS), True),
        (by_sha(TRY, FREE), False),
        (by_sha(RELEASE, MINE), False),
        (Eval(LOOK, (FREE,), (b"me",), read_only=True), True),
    ],
)
def test_rejection_is_predicted_for_other_owner_or_read_only(operation: Eval, looks: bool) -> None:
    assert is_likely_rejected(known_table(), operation) is looks


def test_dry_run_propagates_attribute_error_when_patched(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A misspelled attribute must not be mistaken for a write."""
    monkeypatch.setattr(dry_run.ReadOnlyHoldTimes, "advice", lambda means, *_: means.misspelt)
    with pytest.raises(AttributeError, match="misspelt"):
        try_dry_run(known_table(), Acquire(YOURS, b"me"))


@pytest.mark.standard
@pytest.mark.parametrize("level", [levels.FIRST, levels.RELEASE_0_4, levels.NEWEST])
def test_dry_run_of_random_operation_gives_up_or_matches_apply(level: int) -> None:
    table, rng = new_table(level), random.Random(7)
    sources = [*scripts_in(UNIT_TESTS / "script"), *scripts_in(UNIT_TESTS / "state")]
    commands = Commands(rng, table, sources, ())
    trial = DryRun(table)
    stamp_ms, answered = 1, 0
    for index in range(1, 3_000):
        stamp_ms += rng.choice((0, 1, 5, 40, 700))
        operation = commands.draw()
        trial.start_entry(TimestampMs(stamp_ms))
        expected = trial.try_apply(operation)
        if type(operation) is LoggedQuery:  # a GetTtl may have a unit of 0 here
            continue
        (outcome,) = table.apply(index, stamp_ms, [operation])
        if expected is not None and table.ended_waits == []:
            answered += 1
            assert outcome == expected, operation
    assert answered > 100


def test_dry_run_helper_detects_state_change_when_patched(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Injected bug: scripts run on the table's own cache."""
    monkeypatch.setattr(dry_run, "ReadOnlyScripts", lambda scripts: scripts)
    with pytest.raises(AssertionError, match="not even which script"):
        try_dry_run(known_table(), by_sha(RELEASE, MINE))


def test_dry_run_treats_publish_as_write() -> None:
    """Even without local subscribers: other nodes may have some."""
    source = b"return redis.call('publish', 'c', 'm')"
    table = known_table(source)
    assert try_dry_run(table, by_sha(source, YOURS)) is None


@pytest.mark.standard
@pytest.mark.parametrize("draw", [of_sets, of_sorted_sets, of_hashes_and_lists, of_sorting])
def test_dry_run_of_collection_commands_matches_apply(
    draw: Callable[[random.Random], list[str]],
) -> None:
    table, rng = new_table(), random.Random(3)
    trial, answered = DryRun(table), 0
    for index in range(1, 1_000):
        words = [rng.choice(KEYS) if word == "k" else word for word in draw(rng)]
        call = Eval(CALL, (), tuple([word.encode() for word in words]))
        trial.start_entry(TimestampMs(1))
        outcome = trial.try_apply(call)
        [done] = table.apply(index, 1, [call])
        assert outcome in (None, done) or words[0] in UNORDERED, words
        answered += outcome is not None
    assert answered > 100
