"""The script cache for EVAL, EVALSHA and SCRIPT LOAD, keyed by SHA1.

Pure. All replicas cache the same scripts in the same order. Compiled programs are derived from the sources.
"""

from __future__ import annotations

from resplock import limits
from resplock.script import Dialect, Program, script_sha1


class ScriptCache:
    """An LRU cache of script sources, bounded by count and by total size.

    A client that formats values into its sources sends a new script with every EVAL. Such scripts can be
    inserted in the middle of the order (`demote`), so that they never evict the more recently used half.
    """

    def __init__(self) -> None:
        self._sources: dict[bytes, bytes] = {}
        self._programs: dict[bytes, Program] = {}
        self._bytes = 0
        self._last_used = b""
        """The SHA1 that `get` last moved to the end of the order, if it is still there."""

    def __contains__(self, sha: bytes) -> bool:
        """Return whether the script with this lowercase SHA1 is cached."""
        return sha in self._sources

    def sources(self) -> list[bytes]:
        """Return all sources, the least recently used first."""
        return list(self._sources.values())

    def get(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1 and mark it as most recently used; None if it is not cached."""
        if sha != self._last_used and (source := self._sources.pop(sha, None)) is not None:
            self._sources[sha] = source
            self._last_used = sha
        return self.peek(sha)

    def peek(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1, or None, without changing the replicated LRU order."""
        program = self._programs.get(sha)
        if program is None and sha in self._sources:
            program = self._programs[sha] = Program(self._sources[sha])
        return program

    def add(self, sha: bytes, source: bytes, dialect: Dialect) -> Program:
        """Compile and cache a new script. Raises CompileError."""
        program = Program(source, dialect)
        self._programs[sha] = program
        self.restore(sha, source)
        return program

    def restore(self, sha: bytes, source: bytes) -> None:
        """Cache the source of a script that some node has already compiled, evicting others if necessary."""
        self._sources[sha] = source
        self._last_used = b""
        self._bytes += len(source)
        while len(self._sources) > limits.SCRIPTS_MAX or self._bytes > limits.SCRIPTS_BYTES_MAX:
            oldest = next(iter(self._sources))
            self._bytes -= len(self._sources.pop(oldest))
            self._programs.pop(oldest, None)

    def demote(self, sha: bytes) -> None:
        """Move a new script behind the most recently used ones, up to half of each limit."""
        source = self._sources.pop(sha)
        self._last_used = b""
        protected: list[tuple[bytes, bytes]] = []
        bytes_left = limits.SCRIPTS_BYTES_MAX // 2
        for other, other_source in reversed(self._sources.items()):
            bytes_left -= len(other_source)
            if bytes_left < 0 or len(protected) == limits.SCRIPTS_MAX // 2:
                break
            protected.append((other, other_source))
        self._sources[sha] = source
        for other, other_source in reversed(protected):
            del self._sources[other]
            self._sources[other] = other_source

    def undo_clear(self, sources: list[bytes]) -> None:
        """Cache these scripts again, to roll back a `clear`."""
        for source in sources:
            sha = script_sha1(source)
            if sha not in self._sources:
                self.restore(sha, source)

    def clear(self) -> None:
        """Remove all scripts."""
        self._sources.clear()
        self._programs.clear()
        self._bytes = 0
