"""The script cache for EVAL, EVALSHA and SCRIPT LOAD, keyed by SHA1.

Pure. All replicas cache the same scripts in the same order. Compiled programs are derived from the sources.

From feature level RELEASE_0_7 on, each script is charged to the ACL user that has sent it, and a full cache
evicts the least recently used script of the heaviest user. The scripts that several users have sent form one
more account, so that no user can take over another user's script and then flood it out. So do the scripts
whose sender is unknown, which below that level are all scripts.

Invariant: a script is never evicted while its account has less than 1/(2n) of each limit, less the size of
the new script, where n is the number of accounts.
"""

from itertools import islice
from typing import Final

from resplock import limits
from resplock.script import Dialect, Program, script_sha1

_SHARED: Final = b""
_UNKNOWN: Final = b"\0?"
"""Two special accounts. A user's account is the prefix of its senders: the name and a null byte."""


class ScriptCache:
    """An LRU cache of script sources, bounded by count and by total size.

    A client that formats values into its sources sends a new script with every EVAL. Such scripts can be
    inserted in the middle of the order (`demote`), so that they never evict the more recently used half.
    """

    def __init__(self) -> None:
        self._sources: dict[bytes, bytes] = {}
        self._programs: dict[bytes, Program] = {}
        self._accounts: dict[bytes, bytes] = {}
        """The account of each script whose sender is known, by SHA1."""
        self._counts: dict[bytes, int] = {}
        self._sizes: dict[bytes, int] = {}
        """The number of scripts and their total size, by account."""
        self._bytes = 0
        self._last_used = b""
        """The SHA1 that `get` last moved to the end of the order, if it is still there."""

    def __contains__(self, sha: bytes) -> bool:
        """Return whether the script with this lowercase SHA1 is cached."""
        return sha in self._sources

    def sources(self) -> list[bytes]:
        """Return all sources, the least recently used first."""
        return list(self._sources.values())

    def accounts(self) -> list[tuple[bytes, bytes]]:
        """Return the SHA1 and the account of each script whose sender is known, sorted."""
        return sorted(self._accounts.items())

    def charge(self, sha: bytes, sender: bytes) -> None:
        """Record that a client has loaded or run a cached script. sender: see `operations.senders`."""
        account = self._accounts.get(sha)
        # The first known sender's user is charged. A second user makes the script shared.
        if account is None:
            self._assign(sha, sender.partition(b"\0")[0] + b"\0")
        elif not sender.startswith(account):
            self._assign(sha, _SHARED)

    def restore_accounts(self, accounts: list[tuple[bytes, bytes]]) -> None:
        """Restore a result of `accounts`, for the scripts that are cached."""
        for sha, account in accounts:
            if sha in self._sources:
                self._assign(sha, account)

    def get(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1 and mark it as most recently used; None if it is not cached."""
        # Reinserting moves the script to the end of the order. A repeat of the last script skips that.
        if sha != self._last_used and (source := self._sources.pop(sha, None)) is not None:
            self._sources[sha] = source
            self._last_used = sha
        return self.peek(sha)

    def peek(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1, or None, without changing the replicated LRU order."""
        program = self._programs.get(sha)
        if program is None and sha in self._sources:  # restored scripts are compiled on first use
            program = self._programs[sha] = Program(self._sources[sha])
        return program

    def add(
        self, sha: bytes, source: bytes, dialect: Dialect, is_single_use: bool = False
    ) -> Program:
        """Compile and cache a new script. Raises CompileError.

        is_single_use: whether it must neither evict nor precede the most recently used scripts.
        """
        program = Program(source, dialect)
        self._make_room(len(source), is_single_use)
        self._programs[sha] = program
        self.restore(sha, source)
        if is_single_use:
            self.demote(sha)
        return program

    def restore(self, sha: bytes, source: bytes) -> None:
        """Cache the source of a script that some node has already compiled, evicting others if necessary."""
        self._make_room(len(source), False)  # spares no recent scripts
        self._sources[sha] = source
        self._last_used = b""
        self._tally(sha, 1)

    def _make_room(self, size: int, spares_recent: bool) -> None:
        """Evict scripts until a new one of `size` bytes fits, by count and then by size."""
        spared = len(self._recent()) if spares_recent else 0
        while len(self._sources) >= limits.SCRIPTS_MAX:
            self._evict_heaviest(self._counts, spared)
        while self._bytes + size > limits.SCRIPTS_BYTES_MAX:
            self._evict_heaviest(self._sizes, spared)

    def _evict_heaviest(self, weights: dict[bytes, int], spared: int) -> None:
        """Evict the least recently used script of the heaviest account that has one to lose.

        spared: the number of most recently used scripts that must stay.
        """
        for _, account in sorted([(weights[each], each) for each in weights], reverse=True):
            for sha in islice(self._sources, len(self._sources) - spared):
                if self._accounts.get(sha, _UNKNOWN) == account:
                    self._tally(sha, -1)
                    del self._sources[sha]
                    self._programs.pop(sha, None)
                    self._accounts.pop(sha, None)
                    return
        raise AssertionError("the spared scripts fill the cache")

    def _tally(self, sha: bytes, sign: int) -> None:
        """Add a cached script to the totals (1), or remove it from them (-1)."""
        account, size = self._accounts.get(sha, _UNKNOWN), sign * len(self._sources[sha])
        self._bytes += size
        self._counts[account] = self._counts.get(account, 0) + sign
        self._sizes[account] = self._sizes.get(account, 0) + size
        if not self._counts[account]:
            del self._counts[account], self._sizes[account]

    def _assign(self, sha: bytes, account: bytes) -> None:
        self._tally(sha, -1)
        self._accounts[sha] = account
        self._tally(sha, 1)

    def _recent(self) -> list[bytes]:
        """Return the SHA1s of the most recently used scripts, up to half of each limit, the latest first."""
        recent: list[bytes] = []
        bytes_left = limits.SCRIPTS_BYTES_MAX // 2
        for sha, source in reversed(self._sources.items()):
            bytes_left -= len(source)
            if bytes_left < 0 or len(recent) == limits.SCRIPTS_MAX // 2:
                break
            recent.append(sha)
        return recent

    def demote(self, sha: bytes) -> None:
        """Move a new script behind the most recently used ones."""
        source = self._sources.pop(sha)
        self._last_used = b""
        recent = self._recent()
        self._sources[sha] = source
        for other in reversed(recent):
            self._sources[other] = self._sources.pop(other)

    def undo_clear(self, sources: list[bytes], accounts: list[tuple[bytes, bytes]]) -> None:
        """Cache these scripts again, to roll back a `clear`."""
        for source in sources:
            sha = script_sha1(source)
            if sha not in self._sources:
                self.restore(sha, source)
        self.restore_accounts(accounts)

    def clear(self) -> None:
        """Remove all scripts."""
        self._sources.clear()
        self._programs.clear()
        self._accounts.clear()
        self._counts.clear()
        self._sizes.clear()
        self._bytes = 0
