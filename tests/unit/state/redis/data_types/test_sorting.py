"""SORT: behavior that the comparison with Redis does not cover, and limits."""

import pytest

from resplock import levels, limits
from resplock.operations import (
    Answer,
    Busy,
    Eval,
    HSet,
    ListPush,
    LoggedQuery,
    Operation,
    Rejected,
    SAdd,
    ScriptReply,
    SetString,
    Sort,
    SortRo,
    Values,
)
from resplock.types import lock_name
from tests.unit.state.harness import new_table

A = lock_name(0, b"a")


class Log:
    """A lock table at some feature level, and its log."""

    def __init__(self, level: int = levels.NEWEST) -> None:
        self.table = new_table(level)
        self.index = 1

    def run(self, *operations: Operation, at_ms: int = 1) -> list[Answer]:
        answers = self.table.apply(self.index, at_ms, list(operations))
        self.index += len(operations)
        return answers


@pytest.fixture
def log() -> Log:
    return Log()


def sort(by: bytes | None = None, *gets: bytes) -> Sort:
    return Sort(SortRo(A, by, gets))


def test_alpha_sort_by_pattern_is_stable(log: Log) -> None:
    log.run(ListPush(A, (b"x", b"y", b"z", b"none")))
    for member, value in {b"x": b"b", b"y": b"", b"z": b"b"}.items():
        log.run(HSet(lock_name(0, b"h_" + member), (b"f", value)))
    by_text = SortRo(A, b"h_*->f", is_alpha=True)
    assert log.run(LoggedQuery(by_text)) == [Values((b"none", b"y", b"x", b"z"))]


def test_sort_ignores_expired_pattern_keys(log: Log, monkeypatch: pytest.MonkeyPatch) -> None:
    """Even if the entry's expiration limit has not removed them yet."""
    log.run(ListPush(A, (b"1", b"2")), SetString(lock_name(0, b"w_1"), b"9", 100))
    assert log.run(sort(b"w_*"), at_ms=100) == [Values((b"2", b"1"))]
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    assert log.run(sort(b"w_*", b"w_*"), at_ms=101) == [Values((None, None))]


def test_sort_over_work_limit_is_rejected(log: Log) -> None:
    members = tuple([b"%d" % number for number in range(limits.ELEMENTS_MAX)])
    log.run(SAdd(A, members))
    assert isinstance(log.run(sort(b"w_*", b"w_*"))[0], Values)
    for too_much in (sort(b"h_*->f", b"#"), sort(None, b"#", b"#", b"#")):
        assert isinstance(log.run(too_much)[0], Rejected)
    assert isinstance(log.run(*[sort(b"w_*", b"w_*")] * 3)[2], Busy), "for the next entry"
    again = b"for i = 1, 9 do local r = redis.pcall('sort', KEYS[1]) if r.err then return r end end"
    (answer,) = log.run(Eval(again, (A,)))
    assert isinstance(answer, ScriptReply)
    assert answer.resp2.startswith(b"-ERR the script takes more than 200000 steps")


def test_sort_over_reply_byte_limit_is_rejected(log: Log) -> None:
    long = b"x" * limits.ARGUMENT_BYTES_MAX
    log.run(SetString(lock_name(0, b"w_1"), long), ListPush(A, (b"1",) * 17))
    assert isinstance(log.run(sort(None, b"w_*"))[0], Rejected)
    assert isinstance(log.run(Sort(SortRo(A, None, (b"w_*",)), A))[0], Rejected)
    assert log.run(sort()) == [Values((b"1",) * 17)]


def test_sort_in_scripts_needs_feature_level() -> None:
    call = Eval(b"return redis.call('sort', KEYS[1])", (A,))
    (before,) = Log(levels.FIRST).run(call)
    assert isinstance(before, ScriptReply)
    assert b"no SORT, see docs/reference.md" in before.resp2
    assert Log().run(call) == [ScriptReply(b"*0\r\n")]
