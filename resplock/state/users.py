"""The replicated ACL users, and their permissions in scripts.

Pure and deterministic. The node that receives a command checks its permissions before it is logged. A
script's commands are known only when the script runs, so every replica checks those during apply.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from resplock import limits
from resplock.acl.permissions import Permissions
from resplock.operations import AclDelUser, AclSetUser, Numbers, Rejected, User

if TYPE_CHECKING:
    from resplock.state.store import Store


class Users:
    """All users by name. The `default` user is included only after a command has changed its rules."""

    def __init__(self) -> None:
        self._by_name: dict[bytes, User] = {}
        self._permissions: dict[bytes, Permissions] = {}
        self.changed_at = 0
        """The log index of the last change to any user."""
        self.removed: set[bytes] = set()
        """The users that were deleted since this node last updated its connections. They may have been
        created again. Local to this node.
        """

    def __len__(self) -> int:
        return len(self._by_name)

    def get(self, name: bytes) -> User | None:
        """Return a user, or None."""
        return self._by_name.get(name)

    def all(self) -> list[User]:
        """Return all users, sorted by name."""
        return [self._by_name[name] for name in sorted(self._by_name)]

    def permissions(self, name: bytes) -> Permissions:
        """Return a user's permissions. A deleted user has none."""
        found = self._permissions.get(name)
        if found is None:
            found = self._permissions[name] = Permissions(self.get(name) or User(name))
        return found

    def read_filter(self, name: bytes) -> Callable[[bytes], bool] | None:
        """Return a predicate for the keys that a user may read, or None (all keys) if `name` is empty."""
        return self.permissions(name).may_read if name else None

    def put(self, user: User, index: int) -> None:
        """Add or replace a user."""
        self._by_name[user.name] = replace(user, changed_at=index)
        self._changed(index)

    def remove(self, name: bytes, index: int) -> bool:
        """Remove a user, and return whether it existed."""
        if self._by_name.pop(name, None) is None:
            return False
        self.removed.add(name)
        self._changed(index)
        return True

    def restore(self, users: list[User], changed_at: int) -> None:
        """Restore users from a snapshot."""
        self._by_name.update((user.name, user) for user in users)
        self.removed.update(user.name for user in users)  # any may have been recreated
        self.changed_at = max(self.changed_at, changed_at)

    def _changed(self, index: int) -> None:
        self._permissions.clear()
        self.changed_at = index


def acl_setuser(store: Store, operation: AclSetUser, index: int) -> Numbers | Rejected:
    """Apply ACL SETUSER as a compare-and-set on the user's `changed_at`.

    Return (1, log index) on success, or (-1, current `changed_at`) if the user has changed in the meantime.
    """
    users, name = store.users, operation.user.name
    known = users.get(name)
    changed_at = known.changed_at if known is not None else 0
    if operation.expected_changed_at != changed_at:
        return Numbers((-1, changed_at))
    if known is None and len(users) >= limits.USERS_MAX:
        return Rejected(f"there are at most {limits.USERS_MAX} users")
    users.put(operation.user, index)
    return Numbers((1, index))


def acl_deluser(store: Store, operation: AclDelUser, index: int) -> Numbers:
    """Apply ACL DELUSER. Return the number of deleted users, and the log index or 0 if none was deleted."""
    count = sum([store.users.remove(name, index) for name in operation.names])
    return Numbers((count, index if count else 0))


HANDLERS: Final[dict[type[Any], Callable[[Store, Any, int], Numbers | Rejected]]] = {
    AclSetUser: acl_setuser,
    AclDelUser: acl_deluser,
}
"""The handler for each operation type: (store, operation, log index) -> answer."""
