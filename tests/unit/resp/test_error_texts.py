"""Errors from `apply` are reworded for clients, while the replicated state keeps the texts of 0.4.0."""

import ast
from pathlib import Path

import pytest

import resplock.state
from resplock import levels, limits
from resplock import operations as ops
from resplock.errors import CommandError
from resplock.resp.error_texts import REWORDED, reword
from resplock.resp.replies import ENCODERS, encode_error
from resplock.state.snapshots import TableSnapshot
from resplock.types import lock_name
from tests.unit.state.harness import Replica

A, B = lock_name(0, b"a"), lock_name(0, b"b")
LEVELS = pytest.mark.parametrize("level", [levels.RELEASE_0_4, levels.NEWEST])


def encode(answer: ops.Answer) -> bytes:
    return ENCODERS[2][type(answer)](answer)


@LEVELS
def test_cached_reply_keeps_the_original_text(level: int) -> None:
    replica = Replica(level)
    shared = ops.Acquire(A, b"me", request=b"1", options=ops.AcquireOptions(shared=True))
    _, rejected = replica.apply(ops.Acquire(A, b"me"), shared)
    snapshot = b"".join(iter(TableSnapshot(replica.table).next_chunk, None))
    assert b"the owner holds the lock, and its hold is exclusive" in snapshot
    assert encode(rejected) == b"-ERR the owner already holds this lock in exclusive mode\r\n"
    assert replica.apply(shared) == [rejected]


@LEVELS
def test_scripts_get_original_error_text(level: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "COMBINED_ELEMENTS_MAX", 2)
    replica = Replica(level)
    replica.run(b"redis.call('SADD', KEYS[1], 1, 2, 3)", (A,))
    store = b"redis.call('SET', KEYS[2], redis.pcall('SUNION', KEYS[1], KEYS[1]).err)"
    replica.run(store, (A, B))
    stored = replica.run(b"return redis.call('GET', KEYS[1])", (B,))
    assert stored == b"$51\r\nERR the keys have more than 30000 elements together\r\n"


def test_busy_err_and_execabort_errors_are_reworded() -> None:
    assert encode(ops.Busy("scripts take more than 500000 steps at once")).startswith(
        b"-BUSY the scripts in one log entry take more than 500000 steps; "
    )
    assert encode_error(CommandError("they are together longer than 19 bytes: use SCAN")) == (
        b"-ERR the matching keys exceed 19 bytes: use SCAN\r\n"
    )
    reason = "commands name more than 10000 keys at once, 4 elements counting as one"
    assert encode(ops.Rejected(f"Transaction discarded because of: {reason}", "EXECABORT")) == (
        b"-EXECABORT Transaction discarded because of: the commands in one log entry access more than "
        b"10000 keys (4 elements count as one key)\r\n"
    )


@pytest.mark.parametrize(
    "text",
    [
        "",
        "no such key",
        "Transaction discarded because of: ",
        "there may be {} libraries at most",
        "Error registering functions: there may be 100 libraries at most",
    ],
)
def test_unlisted_error_text_is_not_reworded(text: str) -> None:
    assert reword(text) == text


def test_reworded_errors_keep_their_numbers() -> None:
    for original, reworded in REWORDED.items():
        numbers = range(11, 11 + original.count("{}"))
        assert reworded.count("{}") == len(numbers)
        assert reword(original.format(*numbers)) == reworded.format(*numbers)


def test_every_reworded_text_exists_in_state_machine_source() -> None:
    """Fails if a replicated text is edited in `state`, or an entry has a typo."""
    literals: set[str] = set()
    paths = list(Path(resplock.state.__file__).parent.rglob("*.py"))
    assert paths, "resplock.state has no source files"
    for path in paths:
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.JoinedStr):
                parts = [
                    each.value if isinstance(each, ast.Constant) else "{}" for each in node.values
                ]
                literals.add("".join(map(str, parts)))
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                literals.add(node.value.replace(" 0 ", " {} "))
    # Some texts are a template that is completed with another literal.
    templates = [each for each in literals if each.count("{}") == 1]
    completed = {
        each.replace("{}", other) for each in templates for other in literals if " " in other
    }
    completed |= {
        each.replace("{}", mode) for each in templates for mode in ("exclusive", "SHARED")
    }
    assert REWORDED.keys() - literals - completed == set()
