"""Large values: those over limits.ARGUMENT_BYTES_MAX, which need feature level RELEASE_0_12.

Pure. An older release would store such a value, but its scripts could not read it, and one write could use
up the memory that it reserves for releases.
"""

from collections.abc import Sequence
from typing import Final

from resplock import levels
from resplock.limits import ARGUMENT_BYTES_MAX
from resplock.operations.feature_levels import Since
from resplock.operations.hashes import HSet
from resplock.operations.lists import LInsert, ListPush, LRem, LSet
from resplock.operations.pubsub import Publish
from resplock.operations.scripts import Eval, FCall
from resplock.operations.strings import DelEx, MSet, SetIf, SetString
from resplock.operations.transactions import Exec

LARGE_VALUES: Final = Since(levels.RELEASE_0_12, f"a value over {ARGUMENT_BYTES_MAX} bytes")


def has_large_value(operation: object) -> bool:
    """Return whether an operation, or any step of a transaction, has a large value."""
    if type(operation) is Exec:
        return any(map(has_large_value, operation.steps))
    return max(map(len, _values_of(operation)), default=0) > ARGUMENT_BYTES_MAX


def _values_of(operation: object) -> Sequence[bytes]:
    match operation:
        case SetString() | DelEx():
            return (operation.value,)
        case SetIf():
            return (operation.value, operation.comparison_value)
        case MSet():
            return operation.values
        case HSet():
            return operation.pairs
        case ListPush():
            return operation.items
        case LSet() | LRem():
            return (operation.item,)
        case LInsert():
            return (operation.pivot, operation.item)
        case Publish():
            return (operation.message,)
        case Eval() | FCall():
            return operation.arguments
        case _:
            return ()
