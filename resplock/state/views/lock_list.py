"""LOCK.LIST: pages of locks, with a cursor that stays valid while the state changes.

Pure. Locks are ordered by hash slot, and by name within a slot. A cursor means the same on every node.

Name order alone would never end if another client kept adding names just ahead of the cursor, as a queue of
numbered jobs does. A listing therefore visits only twice as many names in that order as the slot had when the
listing reached it. It visits the remaining names in SCAN's hashed order, over which new names spread evenly.
"""

from collections.abc import Iterator

import msgspec

from resplock import limits
from resplock.errors import CommandError
from resplock.keys import glob
from resplock.operations import ListLocks, LockInfo, LockPage
from resplock.state.components.records import Hold, Lock
from resplock.state.components.sorted_slots import position_of
from resplock.state.store import Store
from resplock.state.views.lock_info import lock_info, reply_bytes
from resplock.state.views.plain_data import is_plain_data
from resplock.types import DB_PREFIXES, LockName, hash_slot, key_of

LAST_PAGE = b"0"
"""The cursor that requests the first page, and that the last page returns."""
PLAIN_CURSOR_SLOT_MAX = 4096
"""Release 0.5.0 has no third cursor field for slots up to this size, so its feature level adds none."""
_BEFORE_FIRST = LockName(b"")
_HOLD_STEPS = 12
"""The filter steps charged for each of a lock's holds but the first, which LIST_EXAMINED_MAX covers."""


class _Cursor(msgspec.Struct):
    """The start of a page, encoded as `<slot>-<after, in hex>[-<integer>]`.

    Releases up to 0.5.0 put a positive, node-local ID into the third field, and ignore a negative one.
    """

    slot: int = 0
    after: LockName = _BEFORE_FIRST
    """The last name visited in name order."""
    names_left: int | None = None
    """How many more names may be visited in name order; None if they are not counted."""
    hashed_after: LockName | None = None
    """The last name visited in hashed order; None while the listing is in name order."""

    def advance(self, name: LockName) -> bool:
        """Move past a name, and return whether the listing visits it for the first time."""
        if self.hashed_after is not None:
            self.hashed_after = name
            return name > self.after  # the others were visited in name order
        self.after = name
        if self.names_left is not None:
            self.names_left -= 1
        return True

    def encode(self) -> bytes:
        """Encode the cursor. The third field is `-<names_left>` in name order, or `-0<name>` in hashed order.

        The name is written as an integer, because older releases must be able to parse the field.
        """
        start = b"%d-%b" % (self.slot, self.after.hex().encode())
        if self.hashed_after is None and self.names_left is None:
            return start
        if self.names_left is not None and self.names_left > 0:
            return b"%b--%d" % (start, self.names_left)
        # The added byte preserves the name's leading zero bytes.
        return b"%b--0%d" % (start, int.from_bytes(b"\1" + (self.hashed_after or b"")))

    @classmethod
    def decode(cls, slot: bytes, after: bytes, third: bytes) -> _Cursor:
        """Decode the fields of a cursor. Raises ValueError."""
        cursor = cls(int(slot), LockName(bytes.fromhex(after.decode("ascii"))))
        number = -int(third or b"0")
        if third.startswith(b"-0"):
            cursor.hashed_after = LockName(number.to_bytes((number.bit_length() + 7) // 8)[1:])
        elif number > 0:
            cursor.names_left = number
        return cursor


def list_locks(table: Store, query: ListLocks, now_ms: int) -> LockPage:
    """Return the next page. Raises CommandError if the cursor is invalid.

    A lock that exists throughout the iteration is listed exactly once, regardless of other changes.

    The work per page is bounded. A page ends after COUNT locks, limits.LIST_BYTES_MAX bytes,
    limits.LIST_EXAMINED_MAX inspected locks, or limits.LIST_STEPS_MAX filter steps. It may be empty, but
    always makes progress by inspecting at least one lock.
    """
    cursor = _parse_cursor(query.cursor)
    lock_filter = _Filter(query, table)
    found: list[LockInfo] = []
    bytes_left, inspected = limits.LIST_BYTES_MAX, 0
    slot = cursor.slot - 1
    while (slot := table.locks.next_used_slot(slot + 1)) < limits.SLOTS:
        if slot != cursor.slot:
            cursor = _Cursor(slot)
        for name in _remaining_names(table, cursor):
            if inspected >= limits.LIST_EXAMINED_MAX or lock_filter.steps >= limits.LIST_STEPS_MAX:
                return LockPage(cursor.encode(), tuple(found))
            inspected += 1
            if not cursor.advance(name):
                continue
            lock = table.locks.get(name)
            assert lock is not None, "listed key has no lock record"
            if not lock_filter(name, lock):
                continue
            info = lock_info(
                table,
                name,
                lock,
                now_ms,
                hides_addresses=query.hides_addresses,
                bytes_left=bytes_left,
            )
            found.append(info)
            bytes_left -= reply_bytes(info)
            if len(found) >= query.count or bytes_left <= 0:
                return LockPage(cursor.encode(), tuple(found))
    return LockPage(LAST_PAGE, tuple(found))


def _remaining_names(table: Store, cursor: _Cursor) -> Iterator[LockName]:
    """Iterate over the slot's names after the cursor, in the cursor's order."""
    last = cursor.hashed_after
    if last is not None:
        start = (position_of(last) if last else 0, last)
        pairs = table.sorted_slots.positions_from(cursor.slot, start[0])
        return (pair[1] for pair in pairs if pair > start)
    count = table.locks.count(cursor.slot)
    is_plain = table.legacy.small_slots_have_plain_cursors and count <= PLAIN_CURSOR_SLOT_MAX
    if cursor.names_left is None and not is_plain:
        cursor.names_left = 2 * count
    return table.sorted_slots.names_after(cursor.slot, cursor.after)


def _parse_cursor(cursor: bytes) -> _Cursor:
    if cursor == LAST_PAGE:
        return _Cursor()
    slot, dash, rest = cursor.partition(b"-")
    after, _, third = rest.partition(b"-")
    try:
        parsed = _Cursor.decode(slot, after, third)
    except ValueError:
        dash = b""  # reported below
    if not dash or not slot.isdigit() or parsed.slot >= limits.SLOTS:
        raise CommandError(
            "LOCK.LIST: CURSOR must be 0 to begin, or what the last page gave", "ERR"
        )
    if parsed.after and hash_slot(parsed.after) != parsed.slot:
        raise CommandError("LOCK.LIST: CURSOR was not given by any page", "ERR")
    return parsed


class _Filter:
    """The predicate that selects locks for LOCK.LIST. It also counts the work that it does."""

    __slots__ = (
        "_filters_holds",
        "_key_matches",
        "_key_steps",
        "_may_read",
        "_offset_ms",
        "_owner_matches",
        "_owner_steps",
        "_prefix",
        "_query",
        "_table",
        "steps",
    )

    def __init__(self, query: ListLocks, table: Store) -> None:
        self.steps = 0
        """The work so far, in `glob.steps_per_byte` units. Comparing two metadata pairs is one step."""
        self._query = query
        self._table = table
        self._prefix = DB_PREFIXES[query.db]
        self._offset_ms = table.unix_offset_ms
        self._may_read = table.users.read_filter(query.user)
        self._key_matches, self._key_steps = _compile_glob(query.match)
        self._owner_matches, self._owner_steps = _compile_glob(query.owner)
        expires = query.expires_before or query.expires_after
        self._filters_holds = bool(query.owner or expires or query.metadata)

    def __call__(self, name: LockName, lock: Lock) -> bool:
        query = self._query
        if name[:1] != self._prefix or not _matches_state(lock, query):
            return False
        self.steps += self._key_steps * len(name)
        key = key_of(name)
        if not self._key_matches(key) or (self._may_read is not None and not self._may_read(key)):
            return False
        if is_plain_data(self._table, name, lock):
            return False
        if not self._filters_holds:
            return True
        self.steps += _HOLD_STEPS * max(len(lock.holds) - 1, 0)
        return any(self._matches_hold(hold) for hold in lock.holds)

    def _matches_hold(self, hold: Hold) -> bool:
        query = self._query
        if query.owner:
            self.steps += self._owner_steps * len(hold.listed_owner)
            if not self._owner_matches(hold.listed_owner):
                return False
        if not self._matches_expiry(hold):
            return False
        self.steps += len(query.metadata) * len(hold.metadata)
        return all(pair in hold.metadata for pair in query.metadata)

    def _matches_expiry(self, hold: Hold) -> bool:
        before, after = self._query.expires_before, self._query.expires_after
        if not (before or after):
            return True
        expiry_ms = self._table.expiry_ms(hold)
        # A hold that never expires matches neither bound.
        if not expiry_ms:
            return False
        expires_at = expiry_ms + self._offset_ms
        return not ((before and expires_at >= before) or (after and expires_at <= after))


def _matches_state(lock: Lock, query: ListLocks) -> bool:
    """Return whether a lock passes the query's `held` and `contested` filters.

    A lock with neither holders nor waiters, such as one in its lock-delay, is never listed.
    """
    if query.held and not lock.holds:
        return False
    if query.contested:
        return lock.has_waiters
    return bool(lock.holds) or lock.has_waiters


def _compile_glob(pattern: bytes) -> tuple[glob.Matcher, int]:
    return glob.compile(pattern), glob.steps_per_byte(pattern)
