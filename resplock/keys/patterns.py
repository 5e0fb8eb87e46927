"""Group keys by pattern, so that the lock history can keep and list rare keys beside frequent ones.

Pure. A key's *pattern* has `*` in place of each word with a digit. That misses IDs without digits, as in
`session:alice`, where every key is a pattern of its own. Patterns therefore have *ancestors*: their first
three words (`session:`), and their shape (`*:*`).
"""

import re
from typing import Final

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


def ancestors_of(name: bytes) -> list[int]:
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


def groups_of(names: list[bytes]) -> list[int]:
    """Return an ID for each name's group: its pattern, or an ancestor if the pattern occurs only once."""
    groups = [pattern_hash(name) for name in names]
    counts: dict[int, int] = {}
    for group in groups:
        counts[group] = counts.get(group, 0) + 1
    # A pattern that occurs once is probably an ID without digits. Regroup it under its closest ancestor that
    # another such pattern has too.
    singles = [
        (at, ancestors_of(names[at])) for at, group in enumerate(groups) if counts[group] == 1
    ]
    for _, ancestors in singles:
        for group in ancestors:
            counts[group] = counts.get(group, 0) + 1
    for at, ancestors in singles:
        for group in ancestors:
            if counts[group] > 1:
                groups[at] = group
                break
    return groups


def in_fair_order(names: list[bytes]) -> list[int]:
    """Return the positions of the names, taking one from each group in turn.

    Any prefix of the result is a fair selection.
    """
    # A name's turn is the number of earlier names in its group. The sort is stable.
    turns: list[int] = []
    counts: dict[int, int] = {}
    for group in groups_of(names):
        turns.append(counts.get(group, 0))
        counts[group] = turns[-1] + 1
    return sorted(range(len(names)), key=turns.__getitem__)
