"""`Prefixes`: a bounded summary of lock names, which tells whose records a gap can hide.

Pure. Invariant: every name that was added starts with one of the prefixes.
"""

from collections.abc import Iterable
from typing import Final, final

PREFIXES_MAX: Final = 32
_PREFIX_BYTES_MAX: Final = 64


@final
class Prefixes:
    """The starts of some names, all cut to the greatest length that leaves at most `PREFIXES_MAX`."""

    def __init__(self, names: Iterable[bytes] = ()) -> None:
        self.found: set[bytes] = set()
        self._length = _PREFIX_BYTES_MAX
        self._recent: bytes | None = None
        """The prefix of the latest name that was cut, which usually covers the next name too."""
        for name in names:
            self.add(name)

    def add(self, name: bytes) -> None:
        """Cover one more name or prefix."""
        if self._recent is not None and name.startswith(self._recent):
            return
        prefix = name[: self._length]
        self.found.add(prefix)
        if len(prefix) == self._length:
            self._recent = prefix
        while len(self.found) > PREFIXES_MAX:
            self._length = length = max([len(each) for each in self.found]) - 1
            self.found = {each[:length] for each in self.found}
