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
