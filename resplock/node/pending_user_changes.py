"""Finds ACL user changes that are in the local log but not yet applied.

Pure. A restarted node has applied only its snapshot until a leader confirms the rest of its log, and a stuck
node applies nothing. `LoggedUsers` lets both authenticate clients with the users in their logs.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple, final

import msgspec

from resplock.node.replay import operations_in
from resplock.operations import AclDelUser, AclSetUser, LoadUsersFile, Operation, UserOperation
from resplock.raft.core import RaftCore
from resplock.raft.entries import Entry, EntryKind
from resplock.state.users import Users
from resplock.types import Index

_PAGE_BYTES: Final = 2 << 20
"""How much of the log one `LoggedUsers.scan` reads, so that a long log does not block the event loop."""


def changes_users(operations: Sequence[Operation]) -> bool:
    """Return whether any of the operations may change a user."""
    kinds = set(map(type, operations))
    return AclSetUser in kinds or AclDelUser in kinds or LoadUsersFile in kinds


def _changes_in(entry: Entry, skipped: Sequence[int]) -> list[tuple[int, UserOperation]]:
    """Return the user changes in an entry, each with its log index."""
    if entry.kind is not EntryKind.BATCH:
        return []
    try:
        operations = operations_in(entry, skipped)[0]
    except msgspec.MsgspecError:
        return []  # the entry will never be applied; see `recovery.state_health`
    return [
        (entry.first + position, operation)
        for position, operation in enumerate(operations)
        if isinstance(operation, AclSetUser | AclDelUser | LoadUsersFile)
    ]


class _Change(NamedTuple):
    term: int
    operation: UserOperation


@final
class LoggedUsers:
    """Collects the unapplied user changes, to compute the users that applying the log will yield."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self._changes: dict[int, _Change] = {}
        """By log index."""
        self.scanned_index = 0
        self._scanned_term = 0
        """The last index and the term of the last entry that `scan` read. The term reveals a truncation."""
        self.version = 0
        """Increases whenever the collected changes do."""

    @property
    def has_changes(self) -> bool:
        """Whether the last `scan` left any unapplied changes."""
        return bool(self._changes)

    def scan(self, end: int) -> bool:
        """Read the next part of the log, up to the index `end`. Return whether all of it has been read."""
        core = self._core
        self._drop_obsolete(end)
        if not self._is_unapplied(self.scanned_index, self._scanned_term):
            self.scanned_index = core.applied_index  # overtaken by `apply`, or truncated
        if self.scanned_index < end:
            for entry in core.log.entries_from(Index(self.scanned_index + 1), _PAGE_BYTES) or ():
                if entry.last > end:
                    break
                for index, operation in _changes_in(entry, core.skips.offsets_in(entry, end)):
                    self._changes[index] = _Change(entry.term, operation)
                    self.version += 1
                self.scanned_index, self._scanned_term = entry.last, entry.term
        return self.scanned_index >= end

    def applied_to(self, applied: Users) -> Users:
        """Return a copy of the state machine's users, with the collected changes applied."""
        users = applied.copy()
        for index in sorted(self._changes):
            # A partially applied entry, or one applied since the last scan, has already made its changes.
            if index > applied.changed_at:
                users.apply(self._changes[index].operation, index)
        return users

    def _drop_obsolete(self, end: int) -> None:
        """Forget the changes that have been applied, truncated or skipped, and those after `end`."""
        for index, change in list(self._changes.items()):
            if (
                index > end
                or not self._is_unapplied(index, change.term)
                or self._core.skips.is_skipped(index, end)
            ):
                del self._changes[index]
                self.version += 1
        # `end` has moved back. Start again at the applied index, to find the dropped changes.
        if self.scanned_index > end:
            self.scanned_index = 0

    def _is_unapplied(self, index: int, term: int) -> bool:
        """Return whether the entry of `term` at `index` is still in the log, and not yet applied."""
        core = self._core
        return (
            core.applied_index < index <= core.last_index and core.log.term_at(Index(index)) == term
        )
