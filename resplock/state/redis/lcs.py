"""LCS: the longest common subsequence of two string values.

Pure and deterministic. The run time is proportional to the product of the two lengths, which is limited to
LCS_CELLS_MAX. Scripts are charged in advance (see `script_cost`).
"""

from collections.abc import Iterator
from typing import Final

from resplock.errors import LimitExceeded
from resplock.limits import LCS_CELLS_MAX
from resplock.operations import Bulk, Lcs, LcsMatches, Number, WrongType
from resplock.state.components.records import Hold
from resplock.state.redis.keys.key_values import string_hold
from resplock.state.store import Store

type Range = tuple[int, int, int, int]
"""A match: (first, last) in the first value, then (first, last) in the second. All bounds are inclusive."""
_TOO_LONG: Final = f"the lengths of two values that are compared may multiply to {LCS_CELLS_MAX}"


def lcs(store: Store, query: Lcs) -> Bulk | Number | LcsMatches | WrongType:
    """Evaluate LCS. Raises LimitExceeded if the values are too long."""
    values = []
    for name in query.names:
        hold = string_hold(store.locks.get(name))
        if isinstance(hold, WrongType):
            return hold
        values.append(b"" if hold is None else hold.owner)
    one, other = values
    if len(one) * len(other) > LCS_CELLS_MAX:
        raise LimitExceeded(_TOO_LONG)
    if not (one and other):
        one = other = b""  # nothing matches, and the other value may be large
    lengths = _length_table(one, other)
    if query.reply_kind == "LEN":
        return Number(lengths[-1][-1])
    ranges = list(_matching_ranges(one, other, lengths))
    if not query.reply_kind:
        return Bulk(b"".join([one[first : last + 1] for first, last, _, _ in reversed(ranges)]))
    long = [each for each in ranges if each[1] - each[0] + 1 >= query.min_match_length]
    return LcsMatches(tuple(long), lengths[-1][-1], query.with_lengths)


def script_cost(store: Store, query: Lcs) -> int:
    """Return the cost of LCS in script steps: one for each cell of the dynamic programming table."""
    cells = 1
    for name in query.names:
        hold = string_hold(store.locks.get(name))
        if isinstance(hold, Hold):
            cells *= len(hold.owner) + 1
    return cells


def _length_table(one: bytes, other: bytes) -> list[list[int]]:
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


def _matching_ranges(one: bytes, other: bytes, lengths: list[list[int]]) -> Iterator[Range]:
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
