"""The newest ACL users that this node knows of, even if its state machine has not applied them.

I/O layer, but does no I/O. Normally, these are the state machine's users. `startup_gate` adds the changes in
the log while the node cannot apply them, and the local users file while the cluster cannot commit it.

Invariant: the result is never older than the state machine's users.
"""

from resplock.node import Node
from resplock.node.pending_user_changes import LoggedUsers
from resplock.operations import LoadUsersFile
from resplock.state.users import Users


class LatestUsers:
    """The state machine's users, with unapplied changes on top."""

    def __init__(self, node: Node) -> None:
        self._node = node
        self._logged = LoggedUsers(node.core)
        self.file: LoadUsersFile | None = None
        """The local users file, while it is included although the cluster has not committed it."""
        self._cached: tuple[Users, int, Users] | None = None
        """The state machine's users, the index of their last change, and the result for them."""
        self.is_complete = True
        """Whether the last `update` reached its `end`."""

    @property
    def is_ahead(self) -> bool:
        """Whether there are unapplied changes."""
        return self._logged.has_changes or self.file is not None

    @property
    def index(self) -> int:
        """The log index up to which the users include all changes."""
        return max(self._node.core.applied_index, self._logged.scanned_index)

    def update(self, end: int, file: LoadUsersFile | None = None) -> bool:
        """Include more of the log up to the index `end`, and `file`. Return whether the users may differ."""
        version = self._logged.version
        self.is_complete = self._logged.scan(end)
        if version == self._logged.version and file is self.file:
            return False
        self.file, self._cached = file, None
        return True

    def get(self) -> Users:
        """Return the users."""
        applied = self._node.table.users
        if not self.is_ahead:
            return applied
        if self._cached is None or self._cached[:2] != (applied, applied.changed_at):
            users = self._logged.applied_to(applied)
            if self.file is not None:
                users.load_file(self.file, self._node.core.last_index + 1)  # only if it is newer
            self._cached = (applied, applied.changed_at, users)
        return self._cached[2]
