"""The loaded Redis function libraries (FUNCTION LOAD).

Pure. All replicas have the same libraries in the same order, and compiled programs are derived from the
sources. Function names are unique across libraries. As in Redis, function names are case-insensitive and
library names are case-sensitive.
"""

from collections.abc import Iterable, Iterator

from resplock import limits
from resplock.script import Library


class Libraries:
    """The libraries by name, in load order."""

    def __init__(self) -> None:
        self._by_name: dict[bytes, Library] = {}
        self._by_function: dict[bytes, tuple[Library, bytes]] = {}  # by lowercase name

    def __iter__(self) -> Iterator[Library]:
        return iter(self._by_name.values())

    def __len__(self) -> int:
        return len(self._by_name)

    def __contains__(self, name: bytes) -> bool:
        return name in self._by_name

    def copy(self) -> Libraries:
        """Return an independent copy."""
        copy = Libraries()
        copy._by_name, copy._by_function = dict(self._by_name), dict(self._by_function)
        return copy

    def find_function(self, name: bytes) -> tuple[Library, bytes] | None:
        """Return the library that defines a function and the function's registered name, or None."""
        return self._by_function.get(name.lower())

    @property
    def function_count(self) -> int:
        """The number of functions in all libraries."""
        return len(self._by_function)

    def add(self, added: Iterable[Library], *, replaces: bool) -> str:
        """Load all of these libraries or none. Return "" on success, or a Redis error message."""
        by_name = dict(self._by_name)
        for library in added:
            if library.name in by_name and not replaces:
                return f"Library '{library.name.decode()}' already exists"
            by_name[library.name] = library
        by_function: dict[bytes, tuple[Library, bytes]] = {}
        for library in by_name.values():
            for function in library.functions:
                if function.lower() in by_function:
                    return f"Function {function.decode()} already exists"
                by_function[function.lower()] = library, function
        if len(by_name) > limits.LIBRARIES_MAX:
            return f"there may be {limits.LIBRARIES_MAX} libraries at most"
        self._by_name, self._by_function = by_name, by_function
        return ""

    def delete(self, name: bytes) -> None:
        """Delete a library, which must exist."""
        for function in self._by_name.pop(name).functions:
            del self._by_function[function.lower()]

    def clear(self) -> None:
        """Delete all libraries."""
        self._by_name.clear()
        self._by_function.clear()
