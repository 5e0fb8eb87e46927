"""The data of the state machine, and the mutations that keep its indexes consistent.

Pure and deterministic. `table.LockTable` extends `Store` with the operations. The longer rules are in
`grants`, `acquire`, `handoffs`, `releases`, `disconnects` and `deadlocks`, which modify the store only
through the methods below.

Invariants (verified by `check`, which tests and the simulator call):

- a stored lock has a hold, a waiter, a cooldown hold or a lock-delay; free locks use no memory;
- a lock's holds are compatible: one exclusive hold, only shared holds, or semaphore holds within the limit;
- semaphore slots are unique among a lock's holds, including cooldown holds;
- an owner has at most one hold on a lock, and never both holds it and waits for it;
- the head of a queue is never grantable: the log entry that frees a lock also grants it to the next waiter;
- each fencing token is greater than all earlier tokens, across all locks;
- the timers, queues, counts and indexes by owner and client agree with the records.

A `LockName` is one byte for the database number, followed by the client's key. Modes from `Mode.HASH` on are
collections: hashes, sets, sorted sets and lists. A plain lock (`Lock.extra` is None) has one exclusive hold
without options, and no waiters. A deadline of 0 means never.
"""

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterable, Sequence
from typing import Final

from resplock import levels, limits
from resplock.operations import (
    Answer,
    ClientId,
    ItemOffered,
    LockEvent,
    PublishedMessage,
    WaitEnded,
)
from resplock.state.components.backoff import MeanHoldTimes
from resplock.state.components.blocked_pops import BlockedPops
from resplock.state.components.collections import Collections
from resplock.state.components.deadlines import EntryTime
from resplock.state.components.hold_index import (
    memory_bytes,
    without_shared,
)
from resplock.state.components.libraries import Libraries
from resplock.state.components.lock_updates import (
    with_indexes,
    with_reissued_hold,
    with_replaced_hold,
    with_waiters_flag,
    without_holds,
    without_repeatable_release,
)
from resplock.state.components.memory import (
    HOLD_OVERHEAD,
    KEY_OVERHEAD,
    MemoryMeter,
    hold_bytes,
    plain_lock_bytes,
)
from resplock.state.components.queues import WaitQueues, sort_key
from resplock.state.components.rates import Rates
from resplock.state.components.records import (
    FREE_LOCK,
    NO_EXTRA,
    CooldownHold,
    Hold,
    Lock,
    Mode,
    QueueEntry,
    SnapshotHeader,
)
from resplock.state.components.reply_cache import ReplyCache, connection_key
from resplock.state.components.script_cache import ScriptCache
from resplock.state.components.script_clock import ScriptClock
from resplock.state.components.sorted_slots import SMALL_SLOT_MAX, SortedSlots
from resplock.state.components.token_keys import TokenKeys
from resplock.state.components.totals import Totals
from resplock.state.containers.interning import IntegerInterner, Interner
from resplock.state.containers.multimap import ClientMultiMap, HoldKey, MultiMap
from resplock.state.containers.slotmap import SlotMap
from resplock.state.containers.timers import Timers
from resplock.state.journal.journal import Journal
from resplock.state.legacy_rules import LegacyRules
from resplock.state.undo import Savepoint, UndoLog, create_savepoint
from resplock.state.users import Users
from resplock.types import LockName, TimestampMs

_WAITER_EVENTS = ("queued", "cancelled")
"""The kinds of events that concern a waiter instead of a hold."""
_HOLD_END_EVENTS = ("released", "expired", "broken", "deleted")
"""The kinds of events that report the end of a hold."""
_PLAIN_OVERHEAD: Final = KEY_OVERHEAD + HOLD_OVERHEAD
_SMALL_ANSWER_BYTES: Final = limits.ARGUMENT_BYTES_MAX
_UNBOXED_INTEGER_MAX: Final = 2**61
"""The compiled build compares integers up to this size without allocating, unlike INTEGER_MAX."""

type Slot = dict[LockName, Lock]
"""The locks of one hash slot."""


def clamp_deadline(time_ms: int) -> int:
    """Clamp a time, which may be in the past, to a valid deadline: at least 1 (0 means never), in 64 bits."""
    if 0 < time_ms < _UNBOXED_INTEGER_MAX:
        return time_ms
    return min(max(time_ms, 1), limits.INTEGER_MAX)


def lock_bytes(name: LockName, lock: Lock, other: Lock | None = None) -> int:
    """Return the estimated size of a key, without its elements and waiters; see `memory`.

    other: another record of the key, if only the difference in size matters. Shared holds may then be omitted
    from both sizes.
    """
    extra = lock.extra
    if extra is not None and lock.mode >= Mode.HASH:
        return _PLAIN_OVERHEAD + len(name)  # the hold shares its owner with the oldest element
    size, holds = KEY_OVERHEAD + len(name), lock.holds
    if isinstance(holds, tuple):
        for hold in holds if other is None else tuple(without_shared(holds, other.holds)):
            size += hold_bytes(hold)
    else:
        size += memory_bytes(holds)
    return size + memory_bytes(extra.cooldowns) if extra is not None and extra.cooldowns else size


class Store:
    """All locks, keys and waiters, and the indexes derived from them."""

    def __init__(self) -> None:
        self.locks: SlotMap[Lock] = SlotMap()
        self.sorted_slots = SortedSlots(self.locks)
        self.token_keys = TokenKeys(self.locks)
        self.reclaims_left = 0
        """The current entry's remaining budget for deleting token keys."""
        self.memory = MemoryMeter()
        self.collections = Collections(self.memory)
        """The elements of all hashes, sets, sorted sets and lists."""
        self.blocked_pops = BlockedPops(self.memory)
        self.queues = WaitQueues(self.memory)
        self.reply_cache = ReplyCache(self.memory)
        self.scripts = ScriptCache()
        self.libraries = Libraries()
        self.users = Users()
        self.script_steps_left = 0
        """The current entry's remaining budget of script steps."""
        self.keys_left = 0
        """The current entry's remaining budget of keys for multi-key commands."""
        self.reply_bytes_left = 0
        """The current entry's remaining budget of value bytes in replies."""
        self.watched: OrderedDict[LockName, int] = OrderedDict()
        """The latest change number of each recently watched key; see `redis.transactions`."""
        self.watched_bytes = 0
        """The total length of the keys in `watched`."""
        self.last_change_number = 0
        """The highest change number in `watched`."""
        self.transaction_steps_left = 0
        """The current entry's remaining budget of transaction steps."""
        self.totals = Totals()
        self.hold_times = MeanHoldTimes(self.totals, self.memory)
        self.rates = Rates(self.totals)
        self.interner = Interner()
        """Interns the integers and owners of recently granted locks."""
        self.ttl_interner = IntegerInterner(self.interner)
        self.deadline_interner = IntegerInterner(self.interner)
        self.owners: MultiMap[bytes, LockName] = MultiMap()
        """The locks that each owner holds."""
        self.on_close_holds: ClientMultiMap[HoldKey] = ClientMultiMap()
        """Each client's ONCLOSE RELEASE holds, which end when its connection closes."""
        self.former_ties: MultiMap[ClientId, HoldKey] = MultiMap()
        """The part of `on_close_holds` whose holds are tied only to former clients; see `locks.ties`."""
        self.disconnected: dict[ClientId, None] = {}
        """Disconnected clients that still have waiters or holds, in order of disconnection."""
        self.disconnected_waiters: list[int] = []
        """The `sort_key` of each waiter of a `disconnected` client, ascending and unique. It may include
        stale keys, of waiters that have ended or that now belong to another client.
        """
        self.skipped: set[int] = set()
        """The indexes of skipped commands whose SKIP entries have not been applied yet. The node maintains
        this set (`resplock.node.recovery.taint`). No command depends on it, and digests ignore it.
        """
        self.applying_index = 0
        """The log index of the current or most recent command; 0 before an entry's first command."""
        self.expiries_left = 0
        """The current entry's remaining budget for ending holds and waits (limits.EXPIRATIONS_PER_ENTRY)."""
        self.ended_in_piece = 0
        """The holds and waits that the current entry has ended since `should_yield` returned True. It decides
        only where `apply_incrementally` pauses, never a result.
        """
        self.piece_size = limits.OPERATIONS_PER_YIELD
        """The commands, or the ends of holds and waits, after which `apply_incrementally` pauses."""
        self.deferred_handoffs: list[LockName] | None = None
        """The locks to promote when the current command ends, or None if it promotes immediately."""
        self.timers: Timers[LockName] = Timers(self.deadline_of)
        self.locks_by_db = [0] * limits.DATABASES
        """The number of held locks in each database."""
        self.persistent_by_db = [0] * limits.DATABASES
        """The number of held locks without an expiry, by database. They are rare, so this is cheap."""
        self.clock_ms = TimestampMs(0)
        self.unix_offset_ms = 0
        """Unix time minus the replicated clock."""
        self.now = EntryTime(0, 0)
        """The current entry's time: `clock_ms` and the corresponding Unix time."""
        self.sender = b""
        """The client whose command is being applied; see `operations.senders`."""
        self.script_clock: ScriptClock | None = None
        """The clock for TIME in scripts. None while TIME is Unix time."""
        self.last_version = 0
        """The highest fencing token issued so far."""
        self.restored_version = 0
        """Holds with fencing tokens up to this one come from a backup; 0 if there was no restore."""
        self.has_compact_tokens = False
        """Whether the tokens were last raised in the compact unit, which a restore then keeps."""
        self.feature_level = levels.FIRST
        """The feature level; see `levels`."""
        self.legacy = LegacyRules(levels.FIRST)
        """The old rules that `apply` follows at that level."""
        self.collects_events = False
        """Whether `events` are collected. Local to this node."""
        self.collects_command_events = False
        """Whether `events` include those of `notify`, which few subscribers want. Local to this node."""
        self.journal: Journal | None = None
        """The observer for the lock history, or None if there is no history. Local to this node."""
        self.open_entry = 0
        """The first log index of the entry that is being applied or has failed, else 0. For the journal."""
        self.script_arguments: tuple[bytes, ...] = ()
        """The arguments of the running script. For the journal."""
        self.released_owner = b""
        """The owner of the last LOCK.RELEASE. For the journal; cheaper than calling `owner_named`."""
        self.local_random_count = 0
        """Counts this node's random draws for queries, and seeds the next one. Local to this node."""
        self.entry_random_count = 0
        """Counts the random draws by logged commands in the current entry, to give each its own seed."""
        self.uncharged_steps = 0
        """Steps for element changes that have not yet been charged to the script or transaction."""
        self.undo: UndoLog | None = None
        """The undo log of the running script or transaction; None for all other commands."""
        self.spare_undo: UndoLog | None = None
        """The last undo log, which the next script or transaction reuses."""
        self.events: list[LockEvent | PublishedMessage] = []
        self.pending_end_events = 0
        """The number of holds that ended together and whose events have not been emitted yet."""
        self.ended_waits: list[WaitEnded | ItemOffered] = []
        """The notifications for blocked commands that the current entry has produced."""

    def count_keys(self, db: int) -> int:
        """Return the number of keys in a database, for DBSIZE in a script."""
        return self.locks_by_db[db]

    def must_disconnect(self, client: ClientId) -> bool:
        """Return whether a client's node must close it, so that an ONCLOSE RELEASE hold can end."""
        return self.former_ties.count(client) > 0

    def connection_of(self, sender: bytes) -> int:
        """Return the `CachedReply.connection` for a request from this sender."""
        return 0 if self.legacy.evicts_oldest_reply else connection_key(sender)

    def is_request_queued(self, owner: bytes, request: bytes, names: tuple[LockName, ...]) -> bool:
        """Return whether a REQUEST ID belongs to a waiter for any of these locks.

        Only the end of that wait may then cache a reply.
        """
        if self.legacy.queued_request_can_be_reused:
            return False
        if not self.queues.has_request(owner, request):
            return False
        if self.legacy.request_ids_span_keys:
            return True
        for name in names:
            waiter = self.queues.find_waiter((name,), owner)
            if waiter is not None and waiter.request == request:
                return True
        return False

    # --- mutations --------------------------------------------------------------------------------

    def savepoint(self) -> Savepoint | None:
        """Start recording changes, so that a script or transaction can be rolled back; see `undo`."""
        return None if self.legacy.lacks_rollback else create_savepoint(self)

    def set_clock(self, timestamp_ms: int) -> None:
        """Set the replicated clock to `timestamp_ms`, and recompute `now` with `unix_offset_ms`."""
        self.clock_ms = TimestampMs(timestamp_ms)
        self.now = EntryTime(timestamp_ms, timestamp_ms + self.unix_offset_ms)

    def adjust_unix_time(self, offset_ms: int, outage_ms: int = 0) -> None:
        """Set the offset of Unix time from the replicated clock; see `SetUnixOffset`."""
        if self.script_clock is not None:
            # TIME follows a backward jump immediately, but a forward jump could expire locks whose deadlines
            # are stored as scores. Without keys, there are no such locks.
            passed_ms = min(outage_ms, max(offset_ms - self.unix_offset_ms, 0))
            time_offset_ms = min(self.time_offset_ms + passed_ms, offset_ms)
            has_keys = any(self.locks_by_db)
            self.script_clock = ScriptClock(time_offset_ms, self.clock_ms) if has_keys else None
        if self.journal is not None:
            self.journal.clock_stepped(self.now.unix_ms, self.clock_ms + offset_ms)
        self.unix_offset_ms = offset_ms
        self.now = EntryTime(self.clock_ms, self.clock_ms + offset_ms)

    @property
    def time_offset_ms(self) -> int:
        """The offset of TIME in scripts from the replicated clock."""
        if self.script_clock is None:
            return self.unix_offset_ms
        return self.script_clock.offset_at(self.clock_ms, self.unix_offset_ms)

    def raise_level(self, level: int) -> None:
        """Raise the feature level, effective from the next entry."""
        assert self.feature_level <= level, "feature level must not decrease"
        assert level in levels.KNOWN, levels.unsupported_reason(level)
        self._set_level(level)

    def _set_level(self, level: int) -> None:
        self.feature_level = level
        self.legacy = LegacyRules(level)
        self.reply_cache.set_rules(self.legacy)
        self.memory.bounds_tracked_keys = not self.legacy.tracked_keys_ignore_memory_limit

    def mark_restored(self, token_floor: int) -> None:
        """Declare this state a restored backup, whose later fencing tokens must exceed `token_floor`."""
        self.last_version = self.restored_version = token_floor

    def deadline_after(self, ttl_ms: int) -> int:
        """Return the deadline for a TTL that starts now; 0 (no expiry) if the TTL is 0."""
        return clamp_deadline(self.clock_ms + ttl_ms) if ttl_ms else 0

    def expiry_ms(self, hold: Hold) -> int:
        """Return the expiry time that commands report and act on, on the replicated clock; 0 for never.

        An unclaimed grant ends at its claim deadline if that comes before the end of its TTL.
        """
        if hold.terms is None or self.legacy.hides_claim_deadline:
            return hold.deadline_ms
        return hold.ends_ms

    def remaining_ms(self, hold: Hold, now_ms: int) -> int:
        """Return the time from `now_ms` until `expiry_ms`, at least 1; 0 if the hold never expires."""
        expiry_ms = hold.deadline_ms if hold.terms is None else self.expiry_ms(hold)
        return max(expiry_ms - now_ms, 1) if expiry_ms else 0

    def next_version(self, index: int) -> int:
        """Allocate a fencing token that exceeds all earlier tokens and is at least the log index."""
        version = self.last_version + 1
        if version < index:
            version = index
        self.last_version = version
        return version

    def put(self, name: LockName, before: Lock | None, after: Lock) -> None:
        """Replace a lock's record, and update its timer and the counts. A free lock is deleted."""
        slot = self.locks.writable(name)
        is_held, after_ms = bool(after.holds), after.next_deadline_ms
        was_held, before_ms = False, 0
        if before is not None:
            was_held, before_ms = bool(before.holds), before.next_deadline_ms
        if (stored := slot.get(name)) is not None:
            self.memory.used_bytes -= lock_bytes(name, stored, after)
        # A lock without holds is kept for its waiters, cooldown holds or lock-delay.
        if is_held or after.extra != NO_EXTRA:
            slot[name] = after
            self.memory.used_bytes += lock_bytes(name, after, stored)
            # Only a large hash slot has a sorted index to update.
            if stored is None and len(slot) > SMALL_SLOT_MAX:
                self.sorted_slots.on_added(name)
        elif before is not None:
            del slot[name]
            if len(slot) >= SMALL_SLOT_MAX:
                self.sorted_slots.on_removed(name)
        self.token_keys.on_changed(name, stored, after)
        if is_held != was_held:
            self.locks_by_db[name[0]] += is_held - was_held
        if change := (is_held and not after_ms) - (was_held and not before_ms):
            self.persistent_by_db[name[0]] += change
        if before_ms == after_ms:
            return
        if before_ms:
            self.timers.remove(name, before_ms)
        if after_ms:
            self.timers.add(name, after_ms)

    def put_hold(self, name: LockName, lock: Lock, old: Hold, new: Hold) -> None:
        """Replace hold `old` with `new`, which must have the same owner and permits."""
        if old.terms != new.terms:
            self._unindex_on_close(name, old)
            self._index_on_close(name, new)
        self.put(name, lock, with_replaced_hold(lock, old, new))

    def reissue_hold(self, name: LockName, lock: Lock, old: Hold, new: Hold) -> None:
        """Replace hold `old` with `new`, which has a new fencing token, as a release and a grant."""
        if self.journal is not None:
            self.journal.holds_ending(name, lock, [old], "released", b"")
        self._unindex_on_close(name, old)
        self._index_on_close(name, new)
        self.put(name, lock, with_reissued_hold(lock, old, new))
        self.totals.releases += 1
        self.add_hold_event("released", name, old)
        self.record_grant(name, new.owner, new.version)

    def add_hold(self, name: LockName, before: Lock | None, after: Lock, hold: Hold) -> None:
        """Store `after`, which is `before` plus `hold`. Update the indexes and emit the `acquired` event."""
        extra = after.extra
        # If the new hold is lost, its release must not pass for a repeated release of an earlier hold.
        if extra is not None and extra.cooldowns and not self.legacy.release_stays_repeatable:
            after = without_repeatable_release(after, hold.owner)
        self.put(name, before, after)
        owner = hold.owner
        self.owners.add(owner, name)
        self._index_on_close(name, hold)
        self.record_grant(name, owner, hold.version)

    def record_grant(self, name: LockName, owner: bytes, version: int) -> None:
        """Count a new hold or element, emit its `acquired` event, and report it to the journal."""
        self.totals.acquisitions += 1
        self.add_event("acquired", name, owner, version)
        if self.journal is not None:
            self.journal.hold_granted(name, owner)

    def record_rejection(self, name: LockName, owner: bytes) -> None:
        """Report to the journal that `owner` found the lock held."""
        if self.journal is not None:
            self.journal.rejected(self, name, owner, self.locks.get(name))

    def record_use(self, name: LockName, owner: bytes, version: int, action: str, at: int) -> None:
        """Report to the journal a use of a hold that may be lost, at Unix time `at`; see `Journal.late`."""
        if self.journal is not None:
            self.journal.late(name, owner, version, action, at)

    def remove_holds(
        self,
        name: LockName,
        lock: Lock,
        removed: list[Hold],
        cooldowns: Sequence[CooldownHold],
        end: str,
        reason: bytes = b"",
    ) -> Lock:
        """Remove holds from a lock, and return the updated lock. The caller emits an event for each hold.

        cooldowns: the cooldown holds that the removed holds leave behind.
        end, reason: how the holds end, for the journal.
        """
        self.ended_in_piece += len(removed)
        if self.journal is not None:
            if lock.has_waiters:
                self.journal.queue_changing(name)
            self.journal.holds_ending(name, lock, removed, end, reason)
        is_collection = lock.mode >= Mode.HASH
        if is_collection:
            self.collections.remove(name)
        for hold in removed:
            if not is_collection:  # collections are not in the owner index
                self.owners.remove(hold.owner, name)
            self._unindex_on_close(name, hold)
        if self.collects_events:
            self.pending_end_events = len(removed)
        after = without_holds(lock, removed, cooldowns)
        self.put(name, lock, after)
        return after

    def roll_back_lock(self, name: LockName, before: Lock | None) -> None:
        """Roll a lock back to an earlier record, and update all derived indexes."""
        lock = self.locks.get(name)
        if lock is before:
            return
        if lock is not None:
            # Holds that both records share need no reindexing, which saves time on a lock with many holds.
            for hold in without_shared(lock.holds, (before or FREE_LOCK).holds):
                if lock.mode < Mode.HASH:
                    self.owners.remove(hold.owner, name)
                self._unindex_on_close(name, hold)
        self.put(name, lock, before or FREE_LOCK)
        if before is not None:
            for hold in without_shared(before.holds, (lock or FREE_LOCK).holds):
                if before.mode < Mode.HASH:
                    self.owners.add(hold.owner, name)
                self._index_on_close(name, hold)

    def add_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        """Add a lock that has one hold and no options. The name must not be in use.

        The lock is either plain (`Lock.extra` is None) or a collection key, which is not indexed by owner.
        """
        hold = lock.holds[0]
        owner = hold.owner
        if lock.extra is None:
            self.owners.add(owner, name)
            size = plain_lock_bytes(name, owner, hold.metadata)
        else:
            size = lock_bytes(name, lock)
        self._add_key(slot, name, lock, owner, lock.next_deadline_ms, size)

    def _add_key(
        self, slot: Slot, name: LockName, lock: Lock, owner: bytes, deadline_ms: int, size: int
    ) -> None:
        """Finish `add_plain`, given the lock's owner, deadline and `lock_bytes`."""
        slot[name] = lock
        if len(slot) > SMALL_SLOT_MAX:
            self.sorted_slots.on_added(name)
        if deadline_ms:
            self.timers.add(name, deadline_ms)
        else:
            self.persistent_by_db[name[0]] += 1
            self.token_keys.on_changed(name, None, lock)
        self.memory.used_bytes += size
        self.locks_by_db[name[0]] += 1
        if self.journal is not None:
            self.journal.hold_granted(name, owner)

    def remove_plain(self, slot: Slot, name: LockName, lock: Lock, hold: Hold, end: str) -> None:
        """Remove a lock that `add_plain` could have added. `end` tells the journal how its hold ends."""
        if deadline_ms := lock.next_deadline_ms:
            self.timers.remove(name, deadline_ms)
        else:
            self.persistent_by_db[name[0]] -= 1
        mode = lock.mode
        is_plain = mode is Mode.EXCLUSIVE
        if is_plain:
            owner = hold.owner
            self.owners.remove(owner, name)
            self.memory.used_bytes -= plain_lock_bytes(name, owner, hold.metadata)
        else:
            self.memory.used_bytes -= lock_bytes(name, lock)
        if not (is_plain and deadline_ms):
            self.token_keys.on_changed(name, lock, None)
        del slot[name]
        if len(slot) >= SMALL_SLOT_MAX:
            self.sorted_slots.on_removed(name)
        self.locks_by_db[name[0]] -= 1
        if self.journal is not None:
            self.journal.hold_ended(name, hold, mode, end, b"")

    def add_waiter(self, waiter: QueueEntry) -> None:
        """Add a new waiter to the queues of its locks."""
        if self.journal is not None:
            self.journal.wait_starting(waiter)
        for name in waiter.names:
            if not self.queues.count(name):
                lock = self.locks.get(name)
                self.put(name, lock, with_waiters_flag(lock or FREE_LOCK, has_waiters=True))
        self.queues.add(waiter)
        if self.disconnected and self.has_disconnected_client(waiter):
            self._index_disconnected_waiters([waiter])
        if self.undo is not None:
            self.undo.waiters.append((None, waiter))

    def replace_waiter(self, old: QueueEntry, new: QueueEntry) -> None:
        """Replace waiter `old` with `new`, which must have the same index, priority, locks and owner."""
        self.queues.replace(old, new)
        if self.disconnected and self.has_disconnected_client(new):
            self._index_disconnected_waiters([new])
        if self.undo is not None:
            self.undo.waiters.append((old, new))

    def remove_waiter(self, waiter: QueueEntry, end: str | None) -> None:
        """Remove a waiter from the queues of its locks.

        end: how the wait ends, for the journal; None if the waiter is rejected before it has waited.
        """
        if self.journal is not None:
            for name in waiter.names:
                self.journal.queue_changing(name)
            if end is not None:
                self.journal.wait_ended(waiter, end)
        self.queues.remove(waiter)
        self.ended_in_piece += 1
        if self.undo is not None:
            self.undo.waiters.append((waiter, None))
        for name in waiter.names:
            if not self.queues.count(name):
                lock = self.locks.get(name)
                assert lock is not None, "lock has a queue but is missing from the table"
                self.put(name, lock, with_waiters_flag(lock, has_waiters=False))

    def should_yield(self) -> bool:
        """Return whether enough holds and waits have ended for one piece. If so, the next piece starts."""
        if self.ended_in_piece < self.piece_size:
            return False
        self.ended_in_piece = 0
        return True

    def mark_disconnected(self, clients: Iterable[ClientId]) -> None:
        """Mark clients as disconnected. Their waiters must already be in the queues."""
        indexes: dict[int, None] = {}  # a waiter can be tied to several of the clients
        for client in clients:
            if client not in self.disconnected:
                self.disconnected[client] = None
                indexes.update(dict.fromkeys(self.queues.by_client.unordered_members(client)))
        self._index_disconnected_waiters([self.queues.entries[index] for index in indexes])

    def has_disconnected_client(self, waiter: QueueEntry) -> bool:
        """Return whether a waiter is tied to a client in `disconnected`."""
        return any(client in self.disconnected for client in waiter.clients)

    def _index_disconnected_waiters(self, waiters: list[QueueEntry]) -> None:
        keys = self.disconnected_waiters
        added: list[int] = []
        for waiter in waiters:
            key = sort_key(waiter.options.priority, waiter.index)
            position = bisect_left(keys, key)
            if position == len(keys) or keys[position] != key:
                added.append(key)
        # One key is inserted in place. For several, one sort is cheaper than shifting the list for each.
        if len(added) == 1:
            keys.insert(bisect_left(keys, added[0]), added[0])
        elif added:
            keys.extend(added)
            keys.sort()

    def unblock_with(self, waiter: QueueEntry, outcome: Answer) -> None:
        """Record the reply for the command that is blocked on a waiter, if there is one."""
        if waiter.ticket:  # 0 after LOCK.ENQUEUE or a disconnect
            self.ended_waits.append(
                WaitEnded(
                    waiter.ticket,
                    waiter.options.client,
                    outcome,
                    waiter.names,
                    waiter.owner,
                    waiter.request,
                )
            )

    def touch_watched(self, name: LockName) -> None:
        """Assign a new change number to a key, if it is watched (WATCH)."""
        if name in self.watched:
            if self.undo is not None:
                self.undo.change_numbers.append((name, self.watched[name]))
            self.last_change_number += 1
            self.watched[name] = self.last_change_number

    def charge_answer(self, size: int) -> None:
        """Charge an answer of `size` bytes to the entry's budget."""
        if size > _SMALL_ANSWER_BYTES and not self.legacy.large_answers_count_in_full:
            size = max(size // limits.LARGE_ANSWER_DIVISOR, _SMALL_ANSWER_BYTES)
        self.reply_bytes_left -= size

    def add_event(
        self, kind: str, name: LockName, owner: bytes, version: int, reason: bytes = b""
    ) -> None:
        """Collect an event if `collects_events` is set, and mark a watched key as changed."""
        if self.watched and kind not in _WAITER_EVENTS:
            self.touch_watched(name)
        if self.collects_events:
            shown = owner[: limits.ARGUMENT_BYTES_MAX]  # as in `Hold.listed_owner`
            self.events.append(LockEvent(kind, name, shown, version, reason))
            if kind in _HOLD_END_EVENTS:
                # Redis emits no `del` when a key expires or is overwritten.
                self._emit_del_event(name, emits_del=kind != "expired" and reason != b"replaced")

    def add_hold_event(self, kind: str, name: LockName, hold: Hold, reason: bytes = b"") -> None:
        """Call `add_event` for a hold. Its fields are read only if the event has an effect."""
        if self.collects_events or self.watched:
            self.add_event(kind, name, hold.owner, hold.version, reason)

    def _emit_del_event(self, name: LockName, emits_del: bool) -> None:
        """Emit a `del` event after the last of the holds that ended together, if no hold remains.

        emits_del: whether the last hold ended in a way for which Redis emits `del`.
        """
        if self.pending_end_events > 1:
            self.pending_end_events -= 1
            return
        self.pending_end_events = 0
        lock = self.locks.get(name)
        if emits_del and (lock is None or not lock.holds):
            self.events.append(LockEvent("del", name, b"", 0))

    def notify(self, kind: str, name: LockName) -> None:
        """Collect the keyspace event that Redis sends for a command; see `resp.events.COMMAND_EVENTS`.

        Call this before a change that may remove the key, so that `del` or `expired` follows the event.
        """
        if self.collects_command_events:
            self.events.append(LockEvent(kind, name, b"", 0))

    def notify_set(self, name: LockName, has_expiry: bool) -> None:
        """Collect the keyspace events of SET."""
        self.notify("set", name)
        if has_expiry:
            self.notify("expire", name)

    def publish(self, message: PublishedMessage) -> None:
        """Collect a Pub/Sub message if `collects_events` is set."""
        if self.collects_events:
            self.events.append(message)

    def _index_on_close(self, name: LockName, hold: Hold) -> None:
        """Index an ONCLOSE RELEASE hold under each connection that it is tied to.

        If `terms.client` is None, its latest connection has closed, and only former ones remain.
        """
        if (terms := hold.terms) is not None:
            for client in terms.clients:
                self.on_close_holds.add(client, (name, hold.owner))
                if terms.client is None:
                    self.former_ties.add(client, (name, hold.owner))

    def _unindex_on_close(self, name: LockName, hold: Hold) -> None:
        if (terms := hold.terms) is not None:
            for client in terms.clients:
                self.on_close_holds.remove(client, (name, hold.owner))
                if terms.client is None:
                    self.former_ties.remove(client, (name, hold.owner))

    def deadline_of(self, name: LockName) -> int:
        """Return a lock's earliest deadline, or 0. `timers` uses it to recognize stale entries."""
        lock = self.locks.get(name)
        return lock.next_deadline_ms if lock else 0

    # --- snapshot restore and invariant checks ----------------------------------------------------

    def restore_header(self, header: SnapshotHeader) -> None:
        """Restore the scalar fields from a snapshot's first chunk."""
        self.unix_offset_ms = header.unix_offset_ms
        self.set_clock(header.clock_ms)
        self.last_version = header.last_version
        self._set_level(header.feature_level)
        self.restored_version = header.restored_version
        self.totals.restore(header.totals)
        self.hold_times = MeanHoldTimes(self.totals, self.memory)
        self.rates = Rates(self.totals)

    def restore_lock(self, name: LockName, lock: Lock) -> None:
        """Restore a lock from a snapshot, and add it to all derived indexes."""
        if lock.extra is None:
            self.add_plain(self.locks.writable(name), name, lock)
            return
        self.put(name, None, with_indexes(lock))
        for hold in lock.holds:
            if lock.mode < Mode.HASH:
                self.owners.add(hold.owner, name)
            self._index_on_close(name, hold)
