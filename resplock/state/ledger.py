"""The contents of the lock table, and the changes that keep them consistent.

Pure and deterministic. `table.LockTable` adds the operations. Rules that need more than a few lines are in
modules of their own (`grants`, `acquire`, `handover`, `releases`, `disconnects`, `deadlocks`); they take the
ledger, and change it through the methods below.

Invariants (`check` recomputes them; tests and the simulator call it):

- a lock in the table is held, waited for or kept closed; others take no memory;
- its holds are compatible: one exclusive hold, or only shared ones, or those of a semaphore within its limit;
- no two holds of a lock have one number, spent ones included;
- an owner has at most one hold of a lock, and then no place in its queue;
- no place in front could be granted: what frees a lock also grants it, in the same entry;
- each granted version is above all earlier ones, over the whole table and for ever;
- timers, owners, queues, clients and counts agree with the records.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import OrderedDict
from collections.abc import Iterable, Sequence

from resplock import levels, limits
from resplock.operations import Answer, ClientId, Ended, Event, Offered, Published
from resplock.state.backoff import HoldMeans
from resplock.state.collections import Collections
from resplock.state.groups import ClientGroups, Groups, Holding
from resplock.state.hold_index import HoldIndex, earliest, unshared
from resplock.state.item_waits import ItemWaits
from resplock.state.libraries import Libraries
from resplock.state.queues import Queues, sort_key
from resplock.state.rates import Rates
from resplock.state.records import (
    FREE_LOCK,
    NO_EXTRA,
    Extra,
    Head,
    Hold,
    Lock,
    Mode,
    Now,
    Place,
    SpentHold,
    Totals,
    sooner,
    with_changed,
    with_indexes,
    with_queue,
    without_holds,
    without_repeatable_release,
)
from resplock.state.requests import Requests
from resplock.state.script_cache import ScriptCache
from resplock.state.script_clock import ScriptClock
from resplock.state.sharing import Shared
from resplock.state.slotmap import SlotMap
from resplock.state.sorted_slots import Scans, Sortings
from resplock.state.timers import Timers
from resplock.state.undo import Savepoint, Undo, begin
from resplock.state.users import Users
from resplock.types import LockName, StampMs

_OF_PLACES = ("queued", "cancelled")
"""Events that do not concern a hold."""
_ENDS = ("released", "expired", "broken", "deleted")
"""Events that tell the end of a hold."""

Slot = dict[LockName, Lock]
"""The locks of one hash slot."""


def deadline_at(moment_ms: int) -> int:
    """Return a moment as a deadline: at least 1, since 0 is never, and within 64 bits. It may be past."""
    return min(max(moment_ms, 1), limits.INTEGER_MAX)


class Ledger:
    """All locks and places, and everything that is derived from them."""

    def __init__(self) -> None:
        self.locks: SlotMap[Lock] = SlotMap()
        self.collections = Collections()
        """The elements of the keys that have several."""
        self.item_waits = ItemWaits()
        self.queues = Queues()
        self.requests = Requests()
        self.scripts = ScriptCache()
        self.libraries = Libraries()
        self.users = Users()
        self.script_steps_left = 0
        """Steps that the scripts of the present entry may still take."""
        self.keys_left = 0
        """Keys that commands on several keys may still name in the present entry."""
        self.answer_bytes_left = 0
        """Bytes of values that the answers of the present entry may still have."""
        self.watched: OrderedDict[LockName, int] = OrderedDict()
        """The number of the last change of each key that was watched lately; see `redis.transactions`."""
        self.changes = 0
        """The largest of these numbers so far."""
        self.transaction_steps_left = 0
        """Steps that the transactions of the present entry may still take."""
        self.totals = Totals()
        self.means = HoldMeans(self.totals)
        self.rates = Rates(self.totals)
        self.shared = Shared()
        """The integers and owners of locks that were granted lately."""
        self.owners: Groups[bytes, LockName] = Groups()
        """The locks that each owner holds."""
        self.tied: ClientGroups[Holding] = ClientGroups()
        """The holds that end together with each client's connection."""
        self.departing: dict[ClientId, None] = {}
        """Disconnected clients that still have places or holds, in the order in which they disconnected."""
        self.departing_places: list[int] = []
        """The `sort_key` of each place of these clients, ascending and unique. It may also have stale keys,
        of places that have ended or have another client now."""
        self.skipped: set[int] = set()
        """The indexes of the commands that were left out and whose SKIP entries are not applied yet. The node
        maintains it (`resplock.node.taint`). No command depends on it, and digests ignore it."""
        self.applying = 0
        """The index of the command that is being applied, or was last; 0 before the first one of an entry."""
        self.ends_left = 0
        """Holds and places that may still be ended in the present entry."""
        self.timers: Timers[LockName] = Timers(self.deadline_of)
        self.locks_by_db = [0] * limits.DATABASES
        """The number of held locks in each database."""
        self.endless_by_db = [0] * limits.DATABASES
        """The number of held locks that never expire. They are rare, so that counting them costs little."""
        self.clock_ms = StampMs(0)
        self.unix_offset_ms = 0
        self.now = Now(0, 0)
        """`clock_ms`, also as unix time."""
        self.by = b""
        """The client whose command is being applied, see `operations.senders`."""
        self.script_clock: ScriptClock | None = None
        """The clock of TIME; None while it is unix time, as always below feature level RELEASE_0_3."""
        self.last_version = 0
        self.feature_level = levels.FIRST
        """The rules of `apply` that are in force; see `levels`."""
        self.keeps_events = False
        """Whether `events` are collected. Local to this node."""
        self.sortings = Sortings()
        """The sorted names that LOCK.LIST keeps between pages. Local to this node."""
        self.scans = Scans()
        """The sorted names that SCAN keeps between pages. Local to this node; see `begin_to_lead`."""
        self.draws = 0
        """The number of random keys and elements that this node drew for its own queries."""
        self.drawn = 0
        """The number of random choices that the log has made in the present entry."""
        self.change_steps = 0
        """Steps of scripts for the elements that were added, changed or removed since they last counted."""
        self.undo: Undo | None = None
        """What the present script or transaction has changed; None for all other commands."""
        self.events: list[Event | Published] = []
        self.ends_untold = 0
        """How many holds have ended together whose events are still to come."""
        self.ended: list[Ended | Offered] = []

    def count_keys(self, db: int) -> int:
        """Return the number of keys in a database, for DBSIZE in a script."""
        return self.locks_by_db[db]

    # --- changes ---------------------------------------------------------------------------------

    def savepoint(self) -> Savepoint | None:
        """Begin to note changes, so that those of a script or a transaction can be undone; see `undo`.

        Return None below the feature level that asks for it.
        """
        return begin(self) if self.feature_level >= levels.RELEASE_0_3 else None

    def set_clock(self, stamp_ms: int) -> None:
        """Set the replicated clock to `stamp_ms`, and compute `now` by the present `unix_offset_ms`."""
        self.clock_ms = StampMs(stamp_ms)
        self.now = Now(stamp_ms, stamp_ms + self.unix_offset_ms)

    def adjust_unix_time(self, offset_ms: int) -> None:
        """Set the difference between unix time and the replicated clock."""
        if self.script_clock is not None:
            time_offset_ms = min(self.time_offset_ms, offset_ms)
            has_keys = any(self.locks_by_db)
            self.script_clock = ScriptClock(time_offset_ms, self.clock_ms) if has_keys else None
        self.unix_offset_ms = offset_ms
        self.now = Now(self.clock_ms, self.clock_ms + offset_ms)

    @property
    def time_offset_ms(self) -> int:
        """The difference between TIME and the replicated clock."""
        if self.script_clock is None:
            return self.unix_offset_ms
        return self.script_clock.offset_at(self.clock_ms, self.unix_offset_ms)

    def raise_level(self, level: int) -> None:
        """Follow the rules of a newer level from the next entry on."""
        assert self.feature_level <= level, "a feature level never falls"
        assert level in levels.KNOWN, levels.why_unknown(level)
        self.feature_level = level

    def end_after(self, ttl_ms: int) -> int:
        """Return the deadline of a hold that gets this TTL now; 0 if it never expires."""
        return deadline_at(self.clock_ms + ttl_ms) if ttl_ms else 0

    def expiry_ms(self, hold: Hold) -> int:
        """Return the expiry time that commands report and act on, on the replicated clock; 0 for never.

        An unclaimed grant ends at its claim deadline if that comes before the end of its TTL. Below feature
        level RELEASE_0_5, commands see only the TTL.
        """
        if hold.terms is None or self.feature_level < levels.RELEASE_0_5:
            return hold.deadline_ms
        return hold.ends_ms

    def remaining_ms(self, hold: Hold, now_ms: int) -> int:
        """Return the time from `now_ms` until `expiry_ms`, at least 1; 0 if the hold never expires."""
        expiry_ms = hold.deadline_ms if hold.terms is None else self.expiry_ms(hold)
        return max(expiry_ms - now_ms, 1) if expiry_ms else 0

    def next_version(self, index: int) -> int:
        """Return a new fencing version: above all earlier ones, and not below the log index."""
        version = self.last_version + 1
        if version < index:
            version = index
        self.last_version = version
        return version

    def put(self, name: LockName, before: Lock | None, after: Lock) -> None:
        """Replace the record of a lock, with its timer and counts. A free lock leaves the table."""
        slot = self.locks.writable(name)
        after_ms = after.next_deadline_ms
        before_ms = before.next_deadline_ms if before is not None else 0
        if after.holds or after.extra != NO_EXTRA:
            slot[name] = after
        elif before is not None:
            del slot[name]
        is_held, was_held = bool(after.holds), before is not None and bool(before.holds)
        self.locks_by_db[name[0]] += is_held - was_held
        if not before_ms or not after_ms:
            self.endless_by_db[name[0]] += (is_held and not after_ms) - (was_held and not before_ms)
        if before_ms == after_ms:
            return
        if before_ms:
            self.timers.remove(name, before_ms)
        if after_ms:
            self.timers.add(name, after_ms)

    def put_hold(self, name: LockName, lock: Lock, old: Hold, new: Hold) -> None:
        """Replace a hold by one with the same owner and permits."""
        if old.terms != new.terms:
            self._untie(name, old)
            self._tie(name, new)
        self.put(name, lock, with_changed(lock, old, new))

    def add_hold(self, name: LockName, before: Lock | None, after: Lock, hold: Hold) -> None:
        """Replace a lock by `after`, which has one more hold."""
        extra = after.extra
        if extra is not None and extra.spent and self.feature_level >= levels.RELEASE_0_5:
            after = without_repeatable_release(after, hold.owner)
        self.put(name, before, after)
        self.owners.add(hold.owner, name)
        self._tie(name, hold)
        self.totals.acquisitions += 1
        self.add_event("acquired", name, hold.owner, hold.version)

    def take_holds(
        self, name: LockName, lock: Lock, gone: list[Hold], spent: Sequence[SpentHold] = ()
    ) -> Lock:
        """Remove holds from a lock, and return the lock without them. The caller adds an event for each.

        spent: what is left of them.
        """
        if lock.mode >= Mode.HASH:
            self.collections.remove(name)
        for hold in gone:
            if lock.mode < Mode.HASH:  # elements are no owners: nobody renews all holds of one
                self.owners.remove(hold.owner, name)
            self._untie(name, hold)
        if self.keeps_events:
            self.ends_untold = len(gone)
        after = without_holds(lock, gone, spent)
        self.put(name, lock, after)
        return after

    def put_back(self, name: LockName, before: Lock | None) -> None:
        """Replace the present record of a lock by an earlier one, with all that is derived from it."""
        lock = self.locks.get(name)
        if lock is before:
            return
        if lock is not None:
            for hold in unshared(lock.holds, (before or FREE_LOCK).holds):
                if lock.mode < Mode.HASH:
                    self.owners.remove(hold.owner, name)
                self._untie(name, hold)
        self.put(name, lock, before or FREE_LOCK)
        if before is not None:
            for hold in unshared(before.holds, (lock or FREE_LOCK).holds):
                if before.mode < Mode.HASH:
                    self.owners.add(hold.owner, name)
                self._tie(name, hold)

    def add_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        """Add a lock with one hold, without options, to the table, where its name must be free.

        It is a plain one (`Lock.extra` is None), or the key of a hash, whose elements are no owners.
        """
        slot[name] = lock
        if lock.next_deadline_ms:
            self.timers.add(name, lock.next_deadline_ms)
        else:
            self.endless_by_db[name[0]] += 1
        if lock.extra is None:
            self.owners.add(lock.holds[0].owner, name)
        self.locks_by_db[name[0]] += 1

    def drop_plain(self, slot: Slot, name: LockName, lock: Lock) -> None:
        """Remove a lock that `add_plain` could have added."""
        if lock.next_deadline_ms:
            self.timers.remove(name, lock.next_deadline_ms)
        else:
            self.endless_by_db[name[0]] -= 1
        if lock.extra is None:
            self.owners.remove(lock.holds[0].owner, name)
        del slot[name]
        self.locks_by_db[name[0]] -= 1

    def add_place(self, place: Place) -> None:
        """Put a new place into its queues."""
        for name in place.names:
            if not self.queues.count(name):
                lock = self.locks.get(name)
                self.put(name, lock, with_queue(lock or FREE_LOCK, is_waited_for=True))
        self.queues.add(place)
        if self.departing and place.client in self.departing:
            self._add_departing_places([place])
        if self.undo is not None:
            self.undo.places.append((None, place))

    def replace_place(self, old: Place, new: Place) -> None:
        """Replace a place by one with the same index, priority, locks and owner."""
        self.queues.replace(old, new)
        if self.departing and new.client in self.departing:
            self._add_departing_places([new])
        if self.undo is not None:
            self.undo.places.append((old, new))

    def remove_place(self, place: Place) -> None:
        """Take a place out of its queues."""
        self.queues.remove(place)
        if self.undo is not None:
            self.undo.places.append((place, None))
        for name in place.names:
            if not self.queues.count(name):
                lock = self.locks.get(name)
                assert lock is not None, "a lock with a queue is not in the table"
                self.put(name, lock, with_queue(lock, is_waited_for=False))

    def add_departing(self, clients: Iterable[ClientId]) -> None:
        """Mark clients as disconnected. Their places must be in the queues already."""
        places: list[Place] = []
        for client in clients:
            if client not in self.departing:
                self.departing[client] = None
                indexes = self.queues.by_client.any_of(client)
                places.extend([self.queues.places[index] for index in indexes])
        self._add_departing_places(places)

    def _add_departing_places(self, places: list[Place]) -> None:
        keys = self.departing_places
        added: list[int] = []
        for place in places:
            key = sort_key(place.options.priority, place.index)
            position = bisect_left(keys, key)
            if position == len(keys) or keys[position] != key:
                added.append(key)
        if len(added) == 1:
            keys.insert(bisect_left(keys, added[0]), added[0])
        elif added:
            keys.extend(added)
            keys.sort()

    def end_ticket(self, place: Place, outcome: Answer) -> None:
        """Answer the command that is blocked for a place, if there is one."""
        if place.ticket:
            self.ended.append(
                Ended(
                    place.ticket,
                    place.options.client,
                    outcome,
                    place.names,
                    place.owner,
                    place.request,
                )
            )

    def changed(self, name: LockName) -> None:
        """Count a change of a key, if it is watched."""
        if name in self.watched:
            if self.undo is not None:
                self.undo.numbers.append((name, self.watched[name]))
            self.changes += 1
            self.watched[name] = self.changes

    def add_event(
        self, kind: str, name: LockName, owner: bytes, version: int, reason: bytes = b""
    ) -> None:
        """Collect an event if `keeps_events` is set, and count the change of a watched key.

        The hottest paths call it only if `keeps_events` or `watched` is set.
        """
        if self.watched and kind not in _OF_PLACES:
            self.changed(name)
        if self.keeps_events:
            self.events.append(Event(kind, name, owner, version, reason))
            if kind in _ENDS:
                self._tell_deletion(name, may_be_gone=kind != "expired" and reason != b"replaced")

    def _tell_deletion(self, name: LockName, may_be_gone: bool) -> None:
        """Let the event `del` follow the last of several holds that end together, if it leaves no key.

        may_be_gone: whether the last one has ended in a way after which Redis would say `del`.
        """
        if self.ends_untold > 1:
            self.ends_untold -= 1
            return
        self.ends_untold = 0
        lock = self.locks.get(name)
        if may_be_gone and (lock is None or not lock.holds):
            self.events.append(Event("del", name, b"", 0))

    def publish(self, message: Published) -> None:
        """Collect a message if `keeps_events` is set."""
        if self.keeps_events:
            self.events.append(message)

    def _tie(self, name: LockName, hold: Hold) -> None:
        if hold.terms is not None and hold.terms.client is not None:
            self.tied.add(hold.terms.client, (name, hold.owner))

    def _untie(self, name: LockName, hold: Hold) -> None:
        if hold.terms is not None and hold.terms.client is not None:
            self.tied.remove(hold.terms.client, (name, hold.owner))

    def deadline_of(self, name: LockName) -> int:
        lock = self.locks.get(name)
        return lock.next_deadline_ms if lock else 0

    # --- for restore and for tests ---------------------------------------------------------------

    def adopt_head(self, head: Head) -> None:
        """Take over the first chunk of a snapshot."""
        self.unix_offset_ms = head.unix_offset_ms
        self.set_clock(head.clock_ms)
        self.last_version = head.last_version
        self.feature_level = head.feature_level
        self.totals = head.totals
        self.means = HoldMeans(self.totals)
        self.rates = Rates(self.totals)

    def adopt_lock(self, name: LockName, lock: Lock) -> None:
        """Add a lock from a snapshot to the table, and to everything that is derived from it."""
        if lock.extra is None:
            self.add_plain(self.locks.writable(name), name, lock)
            return
        self.put(name, None, with_indexes(lock))
        for hold in lock.holds:
            if lock.mode < Mode.HASH:
                self.owners.add(hold.owner, name)
            self._tie(name, hold)

    def check(self) -> None:
        """Recompute everything that is derived, and compare. Raises AssertionError. Slow: for tests."""
        assert len(self.watched) <= limits.WATCHED_MAX, "too many keys are watched"
        assert self.changes == max(self.watched.values(), default=0), "the last change is not known"
        owned: dict[bytes, list[LockName]] = {}
        tied: dict[ClientId, list[Holding]] = {}
        by_db, endless = [0] * limits.DATABASES, [0] * limits.DATABASES
        granted: dict[int, bytes] = {}
        for name, lock in self.locks:
            self._check_lock(name, lock)
            by_db[name[0]] += bool(lock.holds)
            endless[name[0]] += bool(lock.holds) and not lock.next_deadline_ms
            for hold in lock.holds:
                if lock.mode < Mode.HASH:
                    owned.setdefault(hold.owner, []).append(name)
                if hold.terms is not None and hold.terms.client is not None:
                    tied.setdefault(hold.terms.client, []).append((name, hold.owner))
                assert hold.version <= self.last_version, "a version above the last one"
                same = granted.setdefault(hold.version, hold.owner)
                assert same == hold.owner, "two owners with one version"
        keyed = {name for name, lock in self.locks if lock.mode >= Mode.HASH}
        assert keyed == self.collections.names(), (
            "elements without a key, or a key without elements"
        )
        assert by_db == self.locks_by_db, "the counts by database are off"
        assert endless == self.endless_by_db, "the counts of what does not end are off"
        assert owned.keys() == self.owners.keyed, "the owner index has strangers or gaps"
        for owner, names in owned.items():
            assert self.owners.members_of(owner) == sorted(names), "the owner index is off"
        assert tied.keys() == self.tied.keyed, "holds are tied to strangers, or not tied"
        for client, holdings in tied.items():
            assert self.tied.members_of(client) == sorted(holdings), "the ties are off"
        self.queues.check()
        departing = set(self.departing_places)
        assert self.departing_places == sorted(departing), "departing places are out of order"
        for place in self.queues.places.values():
            if place.client in self.departing:
                key = sort_key(place.options.priority, place.index)
                assert key in departing, "a place of a disconnected client is not indexed"
            for name in place.names:
                waited_for = self.locks.get(name)
                assert waited_for is not None, "a lock with a queue is not in the table"
                assert waited_for.is_waited_for, "a queue that its lock does not know of"

    def _check_collection(self, name: LockName, lock: Lock) -> None:
        collection = self.collections.get(name)
        assert collection is not None, "a key without its elements"
        collection.check()
        assert collection.mode is lock.mode, "a collection of another type than its key"
        [hold] = lock.holds
        for element, each in collection.elements.items():
            assert (element, each.version) == (hold.owner, hold.version), "not the oldest element"
            break
        versions = [each.version for each in collection.elements.values()]
        assert versions == sorted(set(versions)), "elements out of order, or with one version"
        assert max(versions, default=0) <= self.last_version, "a version above the last one"

    def _check_numbers(self, lock: Lock, extra: Extra) -> None:
        assert all(each.ends_ms for each in extra.spent), "a spent hold that never ends"
        numbers = [hold.number for hold in lock.holds] + [each.number for each in extra.spent]
        if lock.mode is Mode.SEMAPHORE and lock.holds:
            numbered = sum(hold.number is not None for hold in lock.holds)
            assert numbered in (0, len(lock.holds)), (
                "some holds have a number, and others have none"
            )
        known = sorted([each for each in numbers if each is not None] + [*extra.free_numbers])
        assert known == list(range(extra.numbers)), "a number is given twice, or lost"

    def _check_lock(self, name: LockName, lock: Lock) -> None:
        extra, holds = lock.extra or NO_EXTRA, lock.holds
        for sequence in (holds, extra.spent):
            if isinstance(sequence, HoldIndex):
                sequence.check()
        versions = [hold.version for hold in holds]
        assert versions == sorted(set(versions)), "holds are not in the order of their versions"
        assert holds or extra.is_waited_for or extra.reopens_ms, "a free lock is kept"
        assert extra.is_waited_for == bool(self.queues.count(name)), "a queue that is not there"
        assert sooner(earliest(holds), extra.reopens_ms) == lock.next_deadline_ms, "the end"
        self._check_numbers(lock, extra)
        assert len({hold.owner for hold in holds}) == len(holds), "two holds of one owner"
        if lock.mode >= Mode.HASH:
            self._check_collection(name, lock)
        if lock.mode is Mode.EXCLUSIVE:
            assert len(holds) <= 1, "two exclusive holders"
        if lock.mode is Mode.SEMAPHORE:
            used = sum(hold.permits for hold in holds)
            assert used == extra.used <= extra.limit, "more permits than there are"
        else:
            assert extra.used == extra.limit == 0, "permits without a semaphore"
        if extra == NO_EXTRA and len(holds) == 1 and lock.mode is Mode.EXCLUSIVE:
            assert (lock.extra is None) == (holds[0].terms is None), "a plain lock is not short"
        for hold in holds:
            assert self.queues.place_of((name,), hold.owner) is None, "a holder waits"
