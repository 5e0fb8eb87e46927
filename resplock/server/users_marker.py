"""The `users` file in the data directory: what a starting node must know about its ACL users.

I/O layer. The file exists once the node has applied a change to the users. It outlives a corrupt log, and
holds no rules or passwords, only one word for each fact. Releases before 0.7.0 check only that it exists.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from resplock.server.disk.files import replace_file, storage_errors
from resplock.state.table import LockTable

NAME: Final = "users"
_DEFAULT: Final = b"default"
_RESTORED: Final = b"restored"


class UsersMarker:
    """Reads and updates the file. All methods raise StorageError."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / NAME
        self._facts: set[bytes] | None = None
        """The words in the file; None if it does not exist."""
        with storage_errors(self._path, "read it"):
            if self._path.exists():
                self._facts = set(self._path.read_bytes().split())

    @property
    def has_users(self) -> bool:
        """Whether this node has ever applied a change to the users."""
        return self._facts is not None

    @property
    def has_default(self) -> bool:
        """Whether such a change has defined `default`, so that `requirepass` may be revoked."""
        return _DEFAULT in (self._facts or ())

    def is_restored(self, table: LockTable) -> bool:
        """Return whether the users may come from a backup, and the node has not served clients with them.

        That includes a node that joins a restored cluster.
        """
        if self._facts is None:
            return table.restored_version > 0 and len(table.users) > 0
        return _RESTORED in self._facts

    def record(self, *, has_default: bool, is_restored: bool) -> None:
        """Persist that there are users. `has_default` stays set, because a restart replays older states."""
        facts = {_DEFAULT} if has_default or self.has_default else set()
        if is_restored:
            facts.add(_RESTORED)
        if facts != self._facts:
            with storage_errors(self._path, "write it"):
                replace_file(self._path, b"".join(fact + b"\n" for fact in sorted(facts)))
            self._facts = facts
