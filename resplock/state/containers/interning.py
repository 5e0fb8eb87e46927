"""Interning of the integers and owners that many locks have in common.

Pure. It affects only memory use: without it, a million locks with a thousand owners use 25% more memory.
"""

from typing import Any, Final, final

DEFAULT_CAPACITY = 4096
"""The default maximum number of interned values."""
_OWNER_BYTES_MAX: Final = 256


@final
class Interner:
    """A bounded intern table, which is cleared when it is full."""

    def __init__(self, capacity: int = DEFAULT_CAPACITY) -> None:
        """Create an intern table for at most `capacity` values."""
        self._capacity = capacity
        self._values: dict[Any, Any] = {}

    def __len__(self) -> int:
        return len(self._values)

    def intern_owner(self, owner: bytes) -> Any:
        """Intern an owner, unless it is a long string value, which the table would keep after its key."""
        return self.intern(owner) if len(owner) <= _OWNER_BYTES_MAX else owner

    def intern(self, value: Any) -> Any:
        """Intern a value: return the canonical object that equals it."""
        known = self._values.setdefault(value, value)
        if len(self._values) > self._capacity:
            self._values = {value: value}
        return known


@final
class IntegerInterner:
    """Interns an integer that usually repeats, such as a TTL. A repeat needs no lookup or allocation."""

    def __init__(self, interner: Interner) -> None:
        self._interner = interner
        self._last = 0
        self._last_object: Any = 0  # the compiled build stores an `int` unboxed

    def intern(self, value: int) -> Any:
        """Return the canonical object that equals `value`."""
        if value != self._last:
            self._last, self._last_object = value, self._interner.intern(value)
        return self._last_object
