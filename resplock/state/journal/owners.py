"""Tell lock owners from string values, which may be secrets.

Pure. A hold does not record whether LOCK.ACQUIRE or SET created it, so this module remembers the owners that
LOCK commands have recently named. If in doubt, an owner counts as opaque, and the history masks it. That
hides it from patterns, so the journal declares a gap for it: see `KnownOwners.unknown_through`.
"""

from typing import TYPE_CHECKING, Final, final

from resplock.state.components.records import Hold, Lock, Mode
from resplock.state.journal.records import Holder

if TYPE_CHECKING:
    from resplock.state.store import Store

CLEAR_BYTES_MAX: Final = 128
"""Longer owners are always masked, which bounds the size of a record."""
_OWNERS_MAX: Final = 20_000


@final
class KnownOwners:
    """The owners that LOCK commands have recently named."""

    def __init__(self, unknown_through: int) -> None:
        self.unknown_through = unknown_through
        """Up to this fencing token, a LOCK command may have named an owner without being remembered."""
        self._owners: set[bytes] = set()

    def add(self, store: Store, owner: bytes) -> None:
        """Remember an owner. If there are too many, forget those that hold no lock."""
        if len(owner) <= CLEAR_BYTES_MAX:
            self._owners.add(owner)
        if len(self._owners) > _OWNERS_MAX:
            holding = {each for each in self._owners if store.owners.count(each)}
            if 2 * len(holding) >= _OWNERS_MAX:  # keeping them would repeat this scan too often
                holding, self.unknown_through = set(), store.last_version
            self._owners = holding
            self._owners.add(owner)

    def is_opaque(self, owner: bytes, mode: Mode) -> bool:
        """Return whether the owner of a lock with this mode may be a string value or a set member."""
        if mode is Mode.EXCLUSIVE:
            return owner not in self._owners
        return mode is Mode.SET or mode is Mode.SORTED_SET

    def is_opaque_hold(self, hold: Hold, mode: Mode) -> bool:
        """Like `is_opaque`, for a hold. Only LOCK commands create terms and metadata."""
        return hold.terms is None and not hold.metadata and self.is_opaque(hold.owner, mode)

    def is_in_doubt(self, hold: Hold, mode: Mode) -> bool:
        """Return whether a hold may be opaque only because its LOCK command is not remembered."""
        # Only exclusive holds are ambiguous, because a string key is one. A long owner is masked anyway.
        is_old = mode is Mode.EXCLUSIVE and hold.version <= self.unknown_through
        return is_old and len(hold.owner) <= CLEAR_BYTES_MAX and self.is_opaque_hold(hold, mode)

    def holder(self, hold: Hold, lock: Lock) -> Holder:
        """Describe one of a lock's holders."""
        return Holder(
            hold.listed_owner, self.is_opaque_hold(hold, lock.mode), hold.sender, hold.version
        )
