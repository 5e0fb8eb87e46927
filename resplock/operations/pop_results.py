"""The sizes of the results of pops and moves.

Pure. A pop must never get BUSY for its size, so a log entry does not limit these results, and the node must
check them before it encodes them. They only refer to their values, which cost no further memory until then.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

from resplock.operations.blocking_pops import BlockingPopResult
from resplock.operations.hashes import Members
from resplock.operations.lists import PoppedItems
from resplock.operations.sorted_sets import PoppedScores, ScoredMember, ScoredMembers
from resplock.operations.strings import Bulk, Values

_ELEMENT_BYTES: Final = 8
"""The framing of an element, or its score."""


def _total_bytes(values: Iterable[bytes | None]) -> int:
    return sum([_ELEMENT_BYTES + len(value or b"") for value in values])


_SIZES: Final[dict[type, Callable[[Any], int]]] = {
    Bulk: lambda result: len(result.value or b""),
    Values: lambda result: _total_bytes(result.values),
    Members: lambda result: _total_bytes(result.members),
    PoppedItems: lambda result: _total_bytes(result.items),
    ScoredMember: lambda result: len(result.member),
    ScoredMembers: lambda result: _total_bytes([member for member, _ in result.pairs]),
    PoppedScores: lambda result: _total_bytes([member for member, _ in result.pairs]),
    BlockingPopResult: lambda result: result.size,
}
POP_RESULT_TYPES: Final = frozenset(_SIZES)
"""The types of results that pops, moves and SORT can have. Other commands have some of them too."""


def popped_bytes(result: object) -> int:
    """Return the approximate size of a result's values, or 0 if no pop has such a result."""
    size = _SIZES.get(type(result))
    return 0 if size is None else size(result)
