"""The undo log is reused, so nothing of one script or transaction may remain for the next."""

from typing import Any

import pytest

from resplock import operations as ops
from resplock.state.undo import UndoLog
from resplock.types import lock_name
from tests.unit.state.harness import new_table

HASH, LIST, LOCK = [lock_name(0, each) for each in (b"hash", b"list", b"lock")]
WRITES = b"""
    redis.call('hdel', KEYS[1], 'a') redis.call('rpush', KEYS[2], 1) redis.call('set', 'large', ARGV[1])
    redis.call('sadd', 'new', 1)
"""


def contents(log: UndoLog) -> list[dict[str, Any]]:
    """Return every attribute of a log and its parts, except the references to the state."""
    parts = (log, log.locks, log.hold_times, log.reply_cache, log.collections)
    return [
        {
            name: getattr(part, name)
            for name in (*getattr(part, "__dict__", ()), *vars(type(part)).get("__slots__", ()))
            if not name.startswith("_recent") and getattr(part, name) not in parts
        }
        for part in parts
    ]


@pytest.mark.parametrize("ending", [b"", b"while true do end"], ids=["kept", "rolled back"])
def test_closed_undo_log_equals_new_one(ending: bytes) -> None:
    table = new_table()
    table.apply(1, 1000, [ops.HSet(HASH, (b"a", b"1", b"b", b"2")), ops.Watch((HASH,))])
    steps = (
        ops.Acquire(LOCK, b"one", 5000, request=b"request"),
        ops.Acquire(LOCK, b"two", 5000, options=ops.AcquireOptions(wait_ms=9000, blocking=False)),
        ops.Release(LOCK, b"one"),
        ops.ScriptFlush(),
        ops.Eval(WRITES + ending, (HASH, LIST), (bytes(70_000),)),
    )
    table.apply(3, 1001, [ops.Exec(steps)])
    assert (table.collections.get(LIST) is None) == bool(ending)
    assert table.spare_undo is not None
    assert contents(table.spare_undo) == contents(UndoLog(table))
