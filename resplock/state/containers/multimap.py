"""Compact multimaps for secondary indexes, such as locks by owner and waiters by client.

Pure and derived: rebuilt from the records on restore. Most owners hold one lock, and a set per owner would
use more memory than the lock itself. A single member is therefore stored directly. Two or more are stored as
the keys of a dict.
"""

from collections.abc import Iterable, KeysView
from typing import Any, Protocol, override

from resplock.operations import ClientId
from resplock.state.containers.untracked import untracked
from resplock.types import LockName, NodeId

type HoldKey = tuple[LockName, bytes]
"""Identifies a hold as (lock name, owner)."""


class Sortable(Protocol):
    """A value that can be sorted."""

    def __lt__(self, other: Any, /) -> bool: ...


class MultiMap[Key, Member: Sortable]:
    """A multimap from keys to sets of members. Keys without members are removed."""

    __slots__ = ("_members",)

    def __init__(self) -> None:
        self._members: dict[Key, Member | dict[Member, None]] = untracked({})

    def __len__(self) -> int:
        return len(self._members)

    @property
    def keys(self) -> KeysView[Key]:
        """The keys that have members. Their order differs between replicas, so callers must sort them."""
        return self._members.keys()

    def add(self, key: Key, member: Member) -> None:
        members = self._members.setdefault(key, member)
        if isinstance(members, dict):
            members[member] = None
        elif members is not member and members != member:
            self._members[key] = untracked({members: None, member: None})

    def remove(self, key: Key, member: Member) -> None:
        """Remove a member, which must be present."""
        members = self._members[key]
        if isinstance(members, dict):
            del members[member]
            if members:
                return
        del self._members[key]

    def has(self, key: Key, member: Member) -> bool:
        members = self._members.get(key)
        return member in members if isinstance(members, dict) else member == members

    def count(self, key: Key) -> int:
        """Return how many members a key has."""
        members = self._members.get(key)
        if members is None:
            return 0
        return len(members) if isinstance(members, dict) else 1

    def sorted_members(self, key: Key) -> list[Member]:
        """Return the members of a key, sorted."""
        members = self._members.get(key)
        if members is None:
            return []
        return sorted(members) if isinstance(members, dict) else [members]

    def unordered_members(self, key: Key) -> Iterable[Member]:
        """Return the members of a key in the order of insertion, which may differ between replicas."""
        members = self._members.get(key)
        if members is None:
            return ()
        return members if isinstance(members, dict) else (members,)


class ClientMultiMap[Member: Sortable](MultiMap[ClientId, Member]):
    """A multimap keyed by client that also counts its clients per node incarnation."""

    __slots__ = ("incarnations",)

    def __init__(self) -> None:
        super().__init__()
        self.incarnations: dict[tuple[NodeId, int], int] = {}
        """The number of clients that have members, by (node, incarnation)."""

    @override
    def add(self, key: ClientId, member: Member) -> None:
        if not self.count(key):
            incarnation = (key.node, key.incarnation)
            self.incarnations[incarnation] = self.incarnations.get(incarnation, 0) + 1
        super().add(key, member)

    @override
    def remove(self, key: ClientId, member: Member) -> None:
        super().remove(key, member)
        if self.count(key):
            return
        incarnation = (key.node, key.incarnation)
        self.incarnations[incarnation] -= 1
        if not self.incarnations[incarnation]:
            del self.incarnations[incarnation]
