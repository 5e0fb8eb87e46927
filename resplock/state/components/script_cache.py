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
from typing import Final, final

from resplock import limits
from resplock.script import Dialect, Program, script_sha1

_SHARED: Final = b""
_UNKNOWN: Final = b"\0?"
"""Two special accounts. A user's account is the prefix of its senders: the name and a null byte."""


@final
class _Script:
    """A cached script."""

    def __init__(self, sha: bytes, source: bytes) -> None:
        self.sha = sha
        self.source = source
        self.account = _UNKNOWN
        self.has_known_sender = False
        self.program: Program | None = None

    def compiled(self) -> Program:
        """Return the program. A restored script is compiled on first use."""
        program = self.program
        if program is None:
            program = self.program = Program(self.source)
        return program


class ScriptCache:
    """An LRU cache of script sources, bounded by count and by total size.

    A client that formats values into its sources sends a new script with every EVAL. Such scripts can be
    inserted in the middle of the order (`demote`), so that they never evict the more recently used half.
    """

    def __init__(self) -> None:
        self._scripts: dict[bytes, _Script] = {}
        """By SHA1, the least recently used first."""
        self._counts: dict[bytes, int] = {}
        self._sizes: dict[bytes, int] = {}
        """The number of scripts and their total size, by account."""
        self._bytes = 0
        self._last_used: _Script | None = None
        """The script that `get` last moved to the end of the order, if it is still there."""

    def __contains__(self, sha: bytes) -> bool:
        """Return whether the script with this lowercase SHA1 is cached."""
        return sha in self._scripts

    def sources(self) -> list[bytes]:
        """Return all sources, the least recently used first."""
        return [script.source for script in self._scripts.values()]

    def accounts(self) -> list[tuple[bytes, bytes]]:
        """Return the SHA1 and the account of each script whose sender is known, sorted."""
        scripts = self._scripts.values()
        return sorted([(each.sha, each.account) for each in scripts if each.has_known_sender])

    def charge(self, sha: bytes, sender: bytes) -> None:
        """Record that a client has loaded or run a cached script. sender: see `operations.senders`."""
        script = self._find(sha)
        assert script is not None, "script is not cached"
        # The first known sender's user is charged. A second user makes the script shared.
        if not script.has_known_sender:
            self._assign(script, sender.partition(b"\0")[0] + b"\0")
        elif not sender.startswith(script.account):
            self._assign(script, _SHARED)

    def restore_accounts(self, accounts: list[tuple[bytes, bytes]]) -> None:
        """Restore a result of `accounts`, for the scripts that are cached."""
        for sha, account in accounts:
            if (script := self._find(sha)) is not None:
                self._assign(script, account)

    def get(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1 and mark it as most recently used; None if it is not cached."""
        script = self._find(sha)
        if script is None:
            return None
        if script is not self._last_used:
            self._move_to_end(script)
            self._last_used = script
        return script.compiled()

    def peek(self, sha: bytes) -> Program | None:
        """Return the script with this SHA1, or None, without changing the replicated LRU order."""
        script = self._find(sha)
        return None if script is None else script.compiled()

    def _find(self, sha: bytes) -> _Script | None:
        last = self._last_used
        return last if last is not None and last.sha == sha else self._scripts.get(sha)

    def _move_to_end(self, script: _Script) -> None:
        del self._scripts[script.sha]
        self._scripts[script.sha] = script

    def add(
        self, sha: bytes, source: bytes, dialect: Dialect, is_single_use: bool = False
    ) -> Program:
        """Compile and cache a new script. Raises CompileError.

        is_single_use: whether it must neither evict nor precede the most recently used scripts.
        """
        program = Program(source, dialect)
        self._make_room(len(source), is_single_use)
        self.restore(sha, source)
        self._scripts[sha].program = program
        if is_single_use:
            self.demote(sha)
        return program

    def restore(self, sha: bytes, source: bytes) -> None:
        """Cache the source of a script that some node has already compiled, evicting others if necessary."""
        self._make_room(len(source), False)  # spares no recent scripts
        script = self._scripts[sha] = _Script(sha, source)
        self._last_used = None
        self._tally(script, 1)

    def _make_room(self, size: int, spares_recent: bool) -> None:
        """Evict scripts until a new one of `size` bytes fits, by count and then by size."""
        spared = len(self._recent()) if spares_recent else 0
        while len(self._scripts) >= limits.SCRIPTS_MAX:
            self._evict_heaviest(self._counts, spared)
        while self._bytes + size > limits.SCRIPTS_BYTES_MAX:
            self._evict_heaviest(self._sizes, spared)

    def _evict_heaviest(self, weights: dict[bytes, int], spared: int) -> None:
        """Evict the least recently used script of the heaviest account that has one to lose.

        spared: the number of most recently used scripts that must stay.
        """
        for _, account in sorted([(weights[each], each) for each in weights], reverse=True):
            for script in islice(self._scripts.values(), len(self._scripts) - spared):
                if script.account == account:
                    self._tally(script, -1)
                    del self._scripts[script.sha]
                    return
        raise AssertionError("the spared scripts fill the cache")

    def _tally(self, script: _Script, sign: int) -> None:
        """Add a cached script to the totals (1), or remove it from them (-1)."""
        account, size = script.account, sign * len(script.source)
        self._bytes += size
        self._counts[account] = self._counts.get(account, 0) + sign
        self._sizes[account] = self._sizes.get(account, 0) + size
        if not self._counts[account]:
            del self._counts[account], self._sizes[account]

    def _assign(self, script: _Script, account: bytes) -> None:
        self._tally(script, -1)
        script.account, script.has_known_sender = account, True
        self._tally(script, 1)

    def _recent(self) -> list[_Script]:
        """Return the most recently used scripts, up to half of each limit, the latest first."""
        recent: list[_Script] = []
        bytes_left = limits.SCRIPTS_BYTES_MAX // 2
        for script in reversed(self._scripts.values()):
            bytes_left -= len(script.source)
            if bytes_left < 0 or len(recent) == limits.SCRIPTS_MAX // 2:
                break
            recent.append(script)
        return recent

    def demote(self, sha: bytes) -> None:
        """Move a new script behind the most recently used ones."""
        script = self._scripts.pop(sha)
        self._last_used = None
        recent = self._recent()
        self._scripts[sha] = script
        for other in reversed(recent):
            self._move_to_end(other)

    def undo_clear(self, sources: list[bytes], accounts: list[tuple[bytes, bytes]]) -> None:
        """Cache these scripts again, to roll back a `clear`."""
        for source in sources:
            sha = script_sha1(source)
            if sha not in self._scripts:
                self.restore(sha, source)
        self.restore_accounts(accounts)

    def clear(self) -> None:
        """Remove all scripts."""
        self._scripts.clear()
        self._last_used = None
        self._counts.clear()
        self._sizes.clear()
        self._bytes = 0
