"""Share the history's space for lost holds among key patterns, so that cache keys do not crowd out locks.

Pure. A key's *pattern* has `*` in place of each word with a digit. That misses IDs without digits, as in
`session:alice`, where every key is a pattern of its own. Patterns therefore have *ancestors*: their first
three words (`session:`), and their shape (`*:*`). The first loss in a pattern counts against its closest
known ancestor, so such keys use up the budget of `session:` and no other.

Invariant: every dropped record is covered by a gap that the next `PatternDrops.collect` declares.
"""

from __future__ import annotations

import re
from typing import Final, final

from resplock.state.journal.records import LOST
from resplock.state.journal.sampling import Drops, GapLog

PATTERN_BURST: Final = 10_000
"""The number of lost holds per key pattern that are kept at any rate: a dead node loses many locks."""
_REFILL_MS: Final = 600
"""After a burst, a pattern may keep one more lost hold per this interval."""
_REFILLED_MAX: Final = 256
"""The number of budgets that refill at the full rate. If more are in use, they share that total."""
_BUDGETS_MAX: Final = 8_192
_NAMED_GAPS_MAX: Final = 256
_PATTERN_BYTES_MAX: Final = 96
_ANCESTOR_WORDS: Final = 3
_ID: Final = re.compile(rb"(?<![A-Za-z0-9])[A-Za-z]*[0-9][A-Za-z0-9]*")
_STAR: Final = 42
"""The byte `*`."""
_HASH_MASK: Final = (1 << 52) - 1


def pattern_of(name: bytes) -> bytes:
    """Return the start of a lock name, with `*` in place of each word that contains a digit."""
    return _ID.sub(b"*", name[:_PATTERN_BYTES_MAX])


def pattern_hash(name: bytes, end: int = _PATTERN_BYTES_MAX) -> int:
    """Return a hash of `pattern_of(name[:end])`, without building the pattern."""
    # Each step multiplies by 257 with a shift, because mypyc allocates for a product above 31 bits.
    result = before_word = 0
    is_id = False
    for position in range(min(len(name), end)):
        byte = name[position]
        if 48 <= byte <= 57:  # a digit, so the whole word becomes `*`
            is_id = True
            result = ((before_word << 8) + before_word + _STAR + 1) & _HASH_MASK
        elif not 97 <= byte | 32 <= 122:  # not a letter, so the word ends
            is_id = False
            result = before_word = ((result << 8) + result + byte + 1) & _HASH_MASK
        elif not is_id:
            result = ((result << 8) + result + byte + 1) & _HASH_MASK
    return result


def _ancestors(name: bytes) -> list[int]:
    """Return the hashes of a pattern's ancestors, closest first: its leading words, and then its shape.

    Patterns, leading words and shapes share one dict of budgets, so their hashes have disjoint ranges: from 0
    up, from -1 down to `-1 - _HASH_MASK`, and below that.
    """
    found: list[int] = []
    shape, is_in_word = 0, False
    for position in range(min(len(name), _PATTERN_BYTES_MAX)):
        byte = name[position]
        if (
            48 <= byte <= 57 or 97 <= byte | 32 <= 122 or byte >= 128
        ):  # a digit, letter or non-ASCII
            is_in_word = True
            continue
        if is_in_word and len(found) < _ANCESTOR_WORDS:
            found.insert(0, -1 - pattern_hash(name, position + 1))
        # The shape is the sequence of separators.
        shape, is_in_word = ((shape << 8) + shape + byte + 1) & _HASH_MASK, False
    found.append(-2 - _HASH_MASK - shape)
    return found


def in_fair_order(names: list[bytes]) -> list[int]:
    """Return the positions of the names, taking one from each pattern in turn.

    Any prefix of the result is a fair selection. Patterns that occur once share their ancestor's turns.
    """
    groups = [pattern_hash(name) for name in names]
    counts: dict[int, int] = {}
    for group in groups:
        counts[group] = counts.get(group, 0) + 1
    # A pattern that occurs once is probably an ID without digits. Regroup it under its closest ancestor that
    # another such pattern has too.
    singles = [(at, _ancestors(names[at])) for at, group in enumerate(groups) if counts[group] == 1]
    for _, ancestors in singles:
        for group in ancestors:
            counts[group] = counts.get(group, 0) + 1
    for at, ancestors in singles:
        for group in ancestors:
            if counts[group] > 1:
                groups[at] = group
                break
    # A name's turn is the number of earlier names in its group. The sort is stable.
    turns: list[int] = []
    counts = {}
    for group in groups:
        turns.append(counts.get(group, 0))
        counts[group] = turns[-1] + 1
    return sorted(range(len(names)), key=turns.__getitem__)


@final
class PatternDrops:
    """Counts dropped records by key pattern, so that queries for other keys report no gap."""

    def __init__(self, reason: str, kinds: int) -> None:
        self.others = Drops(reason, kinds)
        self._by_pattern: dict[int, Drops] = {}

    def of(self, name: bytes, pattern: int) -> Drops:
        """Return the counter for a name with this `pattern_hash`."""
        drops = self._by_pattern.get(pattern)
        if drops is None:
            if len(self._by_pattern) >= _NAMED_GAPS_MAX:
                return self.others
            drops = Drops(self.others.reason, self.others.kinds, pattern_of(name))
            self._by_pattern[pattern] = drops
        return drops

    def collect(self, gaps: GapLog) -> None:
        """Declare the drops."""
        for drops in (self.others, *self._by_pattern.values()):
            gaps.collect(drops)
        self._by_pattern = {}


@final
class _Budget:
    def __init__(self) -> None:
        self.used_ms = 0
        """The time that it takes to refill at the full rate."""


@final
class PatternLimiter:
    """A token bucket per key pattern and ancestor."""

    def __init__(self) -> None:
        self.drops = PatternDrops("limit", LOST)
        self._budgets: dict[int, _Budget] = {}
        self._root = _Budget()
        """The budget of new patterns that have no known ancestor."""
        self._refilled_ms = 0

    def charge(self, name: bytes, clock_ms: int, started_at: int, ended_at: int) -> int:
        """Count a lost hold, and return how much of its budget is now used; 0 if it must be dropped."""
        if clock_ms - self._refilled_ms >= _REFILL_MS:
            self._refill(clock_ms)
        pattern = pattern_hash(name)
        budget = self._budgets.get(pattern)
        if budget is None:
            return self._charge_ancestor(name, pattern, started_at, ended_at)
        if used := _take(budget):
            return used
        self.drops.of(name, pattern).add(started_at, ended_at)
        return 0

    def _charge_ancestor(self, name: bytes, pattern: int, started_at: int, ended_at: int) -> int:
        """Count a pattern's first loss. If that is kept, the pattern and its ancestors get budgets."""
        unknown, closest = [pattern], self._root
        for ancestor in _ancestors(name):
            if (budget := self._budgets.get(ancestor)) is not None:
                closest = budget
                break
            unknown.append(ancestor)
        used = _take(closest)
        if not used:
            self.drops.others.add(started_at, ended_at)
            return 0
        if len(self._budgets) >= _BUDGETS_MAX:
            # A forgotten budget starts full again, so forget those that are closest to full.
            ranked = sorted(self._budgets.items(), key=lambda item: item[1].used_ms)
            self._budgets = dict(ranked[_BUDGETS_MAX // 4 :])
        for each in unknown:
            self._budgets[each] = _Budget()
        _take(self._budgets[pattern])
        return used

    def _refill(self, clock_ms: int) -> None:
        """Credit the elapsed time to every budget, or a share of it if over `_REFILLED_MAX` are in use."""
        in_use = [each for each in self._budgets.values() if each.used_ms]
        share_ms = (clock_ms - self._refilled_ms) * _REFILLED_MAX // max(len(in_use), _REFILLED_MAX)
        for budget in (self._root, *in_use):
            budget.used_ms = max(budget.used_ms - share_ms, 0)
        self._refilled_ms = clock_ms


def _take(budget: _Budget) -> int:
    """Charge one lost hold, and return the number that the budget now counts; 0 if it was exhausted."""
    if budget.used_ms > (PATTERN_BURST - 1) * _REFILL_MS:
        return 0
    budget.used_ms += _REFILL_MS
    return budget.used_ms // _REFILL_MS
