"""Constant answers that the handlers of Redis commands share, to spare an allocation per command."""

from typing import Final

from resplock import operations as ops
from resplock.limits import (
    KEYS_PER_ENTRY,
)

DONE: Final = ops.Done()
NULL_BULK: Final = ops.Bulk(None)
NULL_ARRAY: Final = ops.NullArray()
ZERO: Final = ops.Number(0)
ONE: Final = ops.Number(1)
WRONG_TYPE: Final = ops.WrongType()
TOO_MANY_KEYS: Final = ops.Busy(f"commands name more than {KEYS_PER_ENTRY} keys at once")
SCRIPT_NIL: Final = ops.ScriptReply(b"$-1\r\n", b"_\r\n")
SCRIPT_ZERO: Final = ops.ScriptReply(b":0\r\n")
SCRIPT_ONE: Final = ops.ScriptReply(b":1\r\n")


def number(value: int) -> ops.Number:
    """Return an integer answer."""
    return ZERO if value == 0 else ONE if value == 1 else ops.Number(value)
