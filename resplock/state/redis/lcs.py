"""LCS: the longest common subsequence of two string values.

Pure and deterministic. The run time is proportional to the product of the two lengths, which is limited to
COMPARED_MAX. Scripts are charged in advance (see `steps_for`).
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, TypeAlias

from resplock.errors import LimitReached
from resplock.limits import COMPARED_MAX
from resplock.operations import Bulk, CompareStrings, Matches, Number, WrongType
from resplock.state.ledger import Ledger
from resplock.state.records import Hold
from resplock.state.redis.strings import hold_of

Range: TypeAlias = tuple[int, int, int, int]
"""A match: (first, last) in the first value, then (first, last) in the second. All bounds are inclusive."""
_TOO_LONG: Final = f"the lengths of two values that are compared may multiply to {COMPARED_MAX}"


def compare(ledger: Ledger, query: CompareStrings) -> Bulk | Number | Matches | WrongType:
    """Evaluate LCS. Raises LimitReached if the values are too long."""
    values = []
    for name in query.names:
        hold = hold_of(ledger.locks.get(name))
        if isinstance(hold, WrongType):
            return hold
        values.append(b"" if hold is None else hold.owner)
    one, other = values
    if len(one) * len(other) > COMPARED_MAX:
        raise LimitReached(_TOO_LONG)
    lengths = _lengths(one, other)
    if query.shows == "LEN":
        return Number(lengths[-1][-1])
    ranges = list(_ranges(one, other, lengths))
    if not query.shows:
        return Bulk(b"".join([one[first : last + 1] for first, last, _, _ in reversed(ranges)]))
    long = [each for each in ranges if each[1] - each[0] + 1 >= query.length_min]
    return Matches(tuple(long), lengths[-1][-1], query.with_lengths)


def steps_for(ledger: Ledger, query: CompareStrings) -> int:
    """Return the cost of LCS in script steps: one for each cell of the dynamic programming table."""
    cells = 1
    for name in query.names:
        hold = hold_of(ledger.locks.get(name))
        if isinstance(hold, Hold):
            cells *= len(hold.owner) + 1
    return cells


def _lengths(one: bytes, other: bytes) -> list[list[int]]:
    """Return the dynamic programming table: [i][j] is the LCS length of `one[:i]` and `other[:j]`."""
    above = [0] * (len(other) + 1)
    rows = [above]
    for byte in one:
        row = [0]
        left = 0
        for j, each in enumerate(other):
            if each == byte:
                left = above[j] + 1
            elif above[j + 1] > left:
                left = above[j + 1]
            row.append(left)
        rows.append(row)
        above = row
    return rows


def _ranges(one: bytes, other: bytes, lengths: list[list[int]]) -> Iterator[Range]:
    """Yield the matching ranges from last to first, breaking ties as Redis does."""
    i, j = len(one), len(other)
    while i and j:
        if one[i - 1] == other[j - 1]:
            last_i, last_j = i - 1, j - 1
            while i and j and one[i - 1] == other[j - 1]:
                i, j = i - 1, j - 1
            yield i, last_i, j, last_j
        elif lengths[i - 1][j] > lengths[i][j - 1]:
            i -= 1
        else:
            j -= 1
