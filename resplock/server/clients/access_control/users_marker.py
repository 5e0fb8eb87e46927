"""What a starting node must know about the ACL users that it had before.

Does no I/O: the server keeps these facts in the `users` file, and the simulator on its own disk.
They exist once the node has applied a user change, outlive a corrupt log, and include no rules or passwords.
"""

from collections.abc import Callable
from typing import Final

from resplock.state.table import LockTable

_DEFAULT: Final = b"default"
_RESTORED: Final = b"restored"
_INDEX: Final = b"index="


class UsersMarker:
    """The facts, with one word for each."""

    def __init__(self, stored: bytes | None, store: Callable[[bytes], None]) -> None:
        """stored: what `store` has last received, or None.
        store: makes its argument durable. Raises StorageError.
        """
        self._facts = None if stored is None else set(stored.split())
        self._store = store

    @property
    def has_users(self) -> bool:
        """Whether this node has ever applied a change to the users."""
        return self._facts is not None

    @property
    def has_default(self) -> bool:
        """Whether such a change has defined `default`, so that `requirepass` may be revoked."""
        return _DEFAULT in (self._facts or ())

    @property
    def index(self) -> int:
        """The log index of the latest such change; 0 if it is unknown, as in a file of 0.6.0."""
        words = [each.removeprefix(_INDEX) for each in self._facts or () if each.startswith(_INDEX)]
        return max([int(word) for word in words if word.isdigit()], default=0)

    def is_restored(self, table: LockTable) -> bool:
        """Return whether the users may come from a backup, and the node has not served clients with them.

        That includes a node that joins a restored cluster.
        """
        if self._facts is None:
            return table.restored_version > 0 and len(table.users) > 0
        return _RESTORED in self._facts

    def record(self, *, has_default: bool, is_restored: bool, index: int = 0) -> None:
        """Persist that there are users. `has_default` stays set, because a restart replays older states."""
        facts = {_DEFAULT} if has_default or self.has_default else set()
        if is_restored:
            facts.add(_RESTORED)
        if index:
            facts.add(b"%b%d" % (_INDEX, index))
        if facts != self._facts:
            self._store(b"".join(fact + b"\n" for fact in sorted(facts)))
            self._facts = facts
