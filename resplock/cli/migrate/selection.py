"""Which keys a migration copies, and coarser filters with which a server can omit most others. Pure.

A *literal* is a run of bytes without wildcards in a pattern. Every key that matches the pattern contains it,
and so does every key that `Selection.needs`, because such a key contains its lock's name.

Invariant: a filter may pass too many keys, but never omits a selected one.
"""

import re
from collections.abc import Sequence

from resplock import limits
from resplock.keys import glob

_REDISSON_KEY = re.compile(
    rb"redisson_lock_(?:token|queue|timeout):(.+)"
    rb"|(\{.+\})(?::timeout|:[^:]+:\d+:rwlock_timeout:\d+)",
    re.DOTALL,
)
"""Matches the keys in which Redisson stores part of a lock's state, and captures the lock's name."""


class Selection:
    """The keys that match any of some glob patterns."""

    def __init__(self, patterns: Sequence[bytes]) -> None:
        self._matchers = [glob.compile(pattern) for pattern in patterns]
        literals = [_literals(pattern) for pattern in patterns]
        starts = {each[0] for each in literals}
        self.prefixes = sorted(
            start for start in starts if not any(map(start.startswith, starts - {start}))
        )
        """For CLIENT TRACKING, which rejects overlaps. Every selected key starts with one."""
        longest = {max(each, key=len) for each in literals}
        self._infixes = sorted(
            infix for infix in longest if not any(other in infix for other in longest - {infix})
        )
        self.scan_pattern = _covering_pattern(self._infixes)
        """For SCAN, which takes only one pattern. It matches all selected keys, and those that they need."""

    def __contains__(self, name: bytes) -> bool:
        return any(matches(name) for matches in self._matchers)

    def among(self, names: Sequence[bytes]) -> list[bytes]:
        """Return the selected names. One search usually rules out a whole batch of unrelated ones."""
        joined = b"".join(names)
        if not any(infix in joined for infix in self._infixes):
            return []
        return [name for name in names if name in self]

    def needs(self, name: bytes) -> bool:
        """Return whether a key is part of a selected Redisson lock."""
        match = _REDISSON_KEY.fullmatch(name)
        if match is None:
            return False
        # Redisson wraps the lock name in braces, unless the name already contains them.
        lock = match[1] or match[2]
        return lock in self or lock[1:-1] in self


def _literals(pattern: bytes) -> list[bytes]:
    """Return a pattern's literals. The first one is empty if the pattern starts with a wildcard."""
    literals = [bytearray()]
    for element in glob.parse(pattern):
        if element is not None and len(element) == 1:
            literals[-1].extend(element)
        else:
            literals.append(bytearray())
    return [bytes(literal) for literal in literals]


def _covering_pattern(infixes: Sequence[bytes]) -> bytes:
    """Return a pattern for the names that contain any infix: `*[jl]o[bc]*` for `job` and `lock`."""
    pattern = b"*"
    for column in zip(*infixes, strict=False):
        choices = [bytes([byte]) for byte in sorted(set(column))]
        element = b"".join(each if each.isalnum() else b"\\" + each for each in choices)
        if len(choices) > 1:
            element = b"[" + element + b"]"
        if len(pattern) + len(element) >= limits.PATTERN_BYTES_MAX:
            break
        pattern += element
    return pattern if pattern == b"*" else pattern + b"*"
