"""The state that a client sets with commands such as SELECT, MULTI and CLIENT SETNAME."""

from typing import final

from resplock.resp.commands import Command
from resplock.server.clients.parts.transaction import Transaction
from resplock.types import LockName


@final
class Session:
    """One connection's settings and open transaction.

    After a change to `subscriptions`, `transaction` or `missed_changes`, call `Connection.update_mode`.
    """

    def __init__(self) -> None:
        self.db = 0
        self.name = b""
        self.library_name = b""
        self.library_version = b""
        self.no_evict = False
        self.no_touch = False
        self.read_only = False
        """Whether READONLY is in effect, so that a follower never redirects the client's queries."""
        self.subscriptions = 0
        self.transaction: Transaction | None = None
        """The commands queued since MULTI; None outside of a transaction."""
        self.watched_keys: dict[LockName, int] = {}
        """The keys of WATCH, each with its modification number at that time."""
        self.watch_failed = False
        """Whether a WATCH has failed, in which case the next EXEC must abort."""
        self.rejected_watch: list[bytes] = []
        """The keys of a WATCH that was not admitted. EXEC must abort, unless the client repeats it."""
        self.missed_changes: frozenset[str] = frozenset()
        """The rejected commands whose effect the client may assume; see `admission`."""
        self.last: Command | bytes | None = None
        """The last command run, or its name if it took the fast path."""

    def reset(self) -> None:
        """Restore the initial state, for RESET. As in Redis, the library's name and version stay."""
        self.db = self.subscriptions = 0
        self.name = b""
        self.no_evict = self.no_touch = self.read_only = False
        self.transaction = None
        self.missed_changes = frozenset()
        self.unwatch()

    def unwatch(self) -> None:
        """Clear the watched keys."""
        self.watched_keys = {}
        self.watch_failed = False
        self.rejected_watch = []

    def reject_watch(self, keys: list[bytes]) -> None:
        """Record that a WATCH was not admitted. Only one such command can be repeated."""
        if self.rejected_watch not in ([], keys):
            self.watch_failed = True
        self.rejected_watch = keys

    @property
    def has_missed_change(self) -> bool:
        """Whether a change was missed, other than those that the open transaction repeats."""
        if self.transaction is None:
            return bool(self.missed_changes)
        return not self.missed_changes <= self.transaction.connection_changes

    @property
    def transaction_bytes(self) -> int:
        """The approximate number of bytes kept for EXEC: queued commands and watched keys."""
        queued = 0 if self.transaction is None else self.transaction.bytes
        return queued + sum(map(len, self.watched_keys)) + sum(map(len, self.rejected_watch))

    @property
    def last_command(self) -> str:
        """The last command's name as shown by CLIENT LIST; `NULL` before the first command."""
        if isinstance(self.last, bytes):  # the name of a fast path command, so safe to show
            return self.last.decode().lower()
        return self.last.full_name if self.last else "NULL"
