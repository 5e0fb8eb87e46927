"""`Journal`: the hooks through which the state machine reports to the lock history.

Pure. The state machine knows everything about a hold until it ends, so there is one record per hold, made
when it ends. Every node applies the same ends with the same timestamps, so each keeps its own history.

Invariants:

- the journal never modifies the state machine;
- no hook raises: an exception would make this node's `apply` differ from the others', so it goes to `error`;
- changes that are rolled back leave no record: while an undo log is open, records wait in it;
- the records of an entry are handed out only once it is fully applied, because it may yet fail.
"""

# ruff: noqa: BLE001 (see the invariants)

from collections.abc import Callable, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final, final

from resplock import limits
from resplock import operations as ops
from resplock.keys.once_markers import MARKER_INFIX, is_marker
from resplock.keys.patterns import pattern_hash
from resplock.state.components.collections import Collection
from resplock.state.components.records import FREE_LOCK, Element, Hold, Lock, Mode, QueueEntry
from resplock.state.journal.budgets import PatternDrops, PatternLimiter
from resplock.state.journal.clients import may_share_pool, user_of
from resplock.state.journal.losses import Losses
from resplock.state.journal.owners import KnownOwners
from resplock.state.journal.permits import after_grant
from resplock.state.journal.records import (
    EVERYTHING,
    LOST,
    RELEASED,
    EndedHold,
    EndedWait,
    Gap,
    record_bytes,
)
from resplock.state.journal.sampling import Drops, DurationSampler, GapLog, Histogram
from resplock.state.journal.user_counts import UserCounts
from resplock.state.journal.waits import WaitTracker
from resplock.types import LockName, key_of

if TYPE_CHECKING:
    from resplock.state.store import Store

RECORDS_MAX: Final = 30_000
"""The number of ended holds that can wait for the recorder."""
RECORDS_BYTES_MAX: Final = 20 << 20
"""The memory that they can keep alive, by `record_bytes`. So that other traffic cannot crowd out an
incident, quiet key patterns can exceed both limits by 10%, and successors, at most a few per lost hold,
are exempt."""
ELEMENTS_MAX: Final = 64
"""The number of elements that get a record when a whole collection ends, and for one SPOP."""
_OWNER_BYTES_MAX: Final = 4096
"""A longer string value is data, not a lock. Records would keep it in memory."""
_MODE_FIELD: Final = b"mode"
"""Redisson's read-write lock keeps its mode among the holders."""
_QUIET_LOSSES_MAX: Final = 100
"""A key pattern that has used no more of its budget than this is quiet."""
_HOLDERS_KEPT_MAX: Final = 4
"""The hold that is current at a late attempt is kept like a successor, for this many attempts per lost hold.
Without a bound, a client that keeps retrying would turn off the sampling of a busy lock."""
_SHORTENED_MAX: Final = 10_000
# The Redis commands by which `script_had_no_effect` recognizes a lock library's script.
_PROBES: Final = (b"EXISTS", b"HGET")
_REJECTIONS: Final = (b"EXISTS", b"PTTL")
_OWNER_CHECKS: Final = (b"GET", b"MGET", b"HGET", b"HEXISTS", b"SISMEMBER")


@final
class Journal:
    """Collects ended holds and waits until the recorder takes them."""

    def __init__(
        self,
        store: Store,
        stored_index: int = 0,
        stored_clock_ms: int = 0,
        sample_rate: int = limits.HISTORY_SAMPLE_RATE_DEFAULT,
        counts_from: int = 0,
    ) -> None:
        """Start to observe a state machine.

        stored_index, stored_clock_ms: the last entry whose records an earlier run has stored.
        sample_rate: the number of releases, and of waits, to keep per second.
        counts_from: the Unix time, in milliseconds, from which events count in the metrics. A node that
        restarts or replaces its disk also applies older entries, which the cluster has already counted.
        """
        self.gaps = GapLog()
        self.owners = KnownOwners(store.last_version)
        self.waits = WaitTracker(self.owners, self.gaps, stored_clock_ms, sample_rate, counts_from)
        self.hold_times = Histogram()
        self.losses = Losses()
        self.overlaps = self.last_overlap_at = 0
        """The number of late attempts after a conflicting grant, and the time of the last one."""
        self.user_overlaps, self.user_losses = UserCounts(), UserCounts()
        """The overlaps and the lost holds, by the user that lost the hold."""
        self.is_leader = False
        self.error: Exception | None = None
        """The last exception in a hook. The recorder then declares a gap, and replaces the journal."""
        self._store = store
        self._stored_index = stored_index
        self._counts_from = counts_from
        self._ended: list[EndedHold] = []
        self._ended_bytes = 0
        self._shortened: dict[int, int] = {}
        """The deadlines of the holds whose holders have shortened their TTL, by fencing token."""
        self._sampler = DurationSampler(RELEASED, sample_rate)
        self._limiter = PatternLimiter()
        self._overflow = Drops("dropped", RELEASED | LOST)
        self._omitted_elements = Drops("limit", RELEASED | LOST)
        self._masked = PatternDrops("masked", RELEASED | LOST)
        store.journal = self
        self._catch_up(())

    def restore_losses(self, records: Sequence[EndedHold]) -> None:
        """Remember the holds that were lost before the state machine's snapshot, oldest first."""
        self._catch_up(records)

    def move_to(self, store: Store) -> None:
        """Follow the node to a state machine that it has received or rebuilt."""
        before = self._store
        if first := before.open_entry:  # that entry failed, so its records are void
            self._ended = [each for each in self._ended if each.index < first]
            self.waits.ended = [each for each in self.waits.ended if each.index < first]
            self.losses.discard_from(first)
        # A rebuild after a failed entry misses nothing, but a peer's snapshot skips entries.
        if not first or store.clock_ms > before.clock_ms:
            times = (before.now.unix_ms, store.now.unix_ms)
            self.gaps.declare(Gap("snapshot", EVERYTHING, min(times), max(times)))
            self.owners.unknown_through = store.last_version
            self.losses.forget_clients()
        self._store, before.journal, store.journal = store, None, self
        self._catch_up(())

    def _catch_up(self, lost: Sequence[EndedHold]) -> None:
        """Take note of the state machine's queues and holds, which the journal may not have seen start."""
        try:
            store, losses = self._store, self.losses
            self.waits.track_queues(store)
            for record in lost:
                losses.add(record)
            for name in losses.by_lock:
                lock = store.locks.get(name) or FREE_LOCK
                for hold in self.open_holds(name, lock):
                    losses.note_grant(name, hold.listed_owner, hold.sender, hold.version, lock.mode)
        except Exception as error:
            self.error = error

    def set_leader(self, is_leader: bool) -> None:
        """Start or stop tracking the clients that poll."""
        try:
            if self.is_leader and not is_leader:
                self.waits.forget_pollers()
        except Exception as error:
            self.error = error
        self.is_leader = is_leader

    def take(self) -> tuple[list[EndedHold], list[EndedWait]]:
        """Return and clear the new and changed records of the fully applied entries."""
        holds, waits = self._ended + list(self.losses.changed.values()), self.waits.ended
        self._ended, self.losses.changed, self.waits.ended = [], {}, []
        if first := self._store.open_entry:
            self._ended = [each for each in holds if each.index >= first]
            self.waits.ended = [each for each in waits if each.index >= first]
            holds = [each for each in holds if each.index < first]
            waits = [each for each in waits if each.index < first]
        self._ended_bytes = sum(record_bytes(each) for each in self._ended)
        for drops in (self._sampler.drops, self._overflow, self._omitted_elements):
            self.gaps.collect(drops)
        for by_pattern in (self._limiter.drops, self._masked, self.losses.forgotten):
            by_pattern.collect(self.gaps)
        return holds, waits

    def commit(self, deferred: list[Callable[[], None]]) -> None:
        """Record the changes of a script or transaction, which can no longer be rolled back."""
        try:
            for record in deferred:
                record()
        except Exception as error:
            self.error = error

    # --- holds -----------------------------------------------------------------------------------

    def owner_named(self, store: Store, owner: bytes) -> None:
        """Note that a LOCK command names an owner, which is therefore not a secret."""
        try:
            self.owners.add(store, owner)
        except Exception as error:
            self.error = error

    def hold_granted(self, name: LockName, owner: bytes) -> None:
        """Note a grant, which may follow a loss or end a poller's wait."""
        try:
            lost, pollers = self.losses.by_lock, self.waits.pollers
            if (lost and name in lost) or (pollers and name in pollers):
                store = self._store
                sender, version = store.sender, store.last_version
                lock = store.locks.get(name) or FREE_LOCK
                mode, (spare, slot) = lock.mode, after_grant(lock)
                if store.undo is None:
                    self._granted(name, owner, sender, version, mode, spare, slot)
                else:
                    record = partial(self._granted, name, owner, sender, version, mode, spare, slot)
                    store.undo.journal_records.append(record)
        except Exception as error:
            self.error = error

    def _granted(
        self,
        name: LockName,
        owner: bytes,
        sender: bytes,
        version: int,
        mode: Mode,
        spare: int,
        slot: int | None,
    ) -> None:
        """Report a grant that can no longer be rolled back."""
        if name in self.losses.by_lock and owner != _MODE_FIELD:
            self.losses.note_grant(name, owner, sender, version, mode)
            if (permits := self.losses.semaphores.get(name)) is not None:
                permits.note_grant(version, spare, slot)
        if self.waits.pollers:
            self.waits.grant(self._store, name, owner, sender)

    def ttl_shortened(self, hold: Hold) -> None:
        """Note a hold whose deadline has just moved closer, which is how ShedLock ends a short job."""
        try:
            store = self._store
            if hold.owner in store.script_arguments or may_share_pool(store.sender, hold.sender):
                if len(self._shortened) >= _SHORTENED_MAX:  # most of them have been released
                    self._shortened = dict(list(self._shortened.items())[_SHORTENED_MAX // 2 :])
                self._shortened[hold.version] = hold.deadline_ms
        except Exception as error:
            self.error = error

    def holds_ending(
        self, name: LockName, lock: Lock, holds: Sequence[Hold], end: str, reason: bytes
    ) -> None:
        """Record the ends of some of a lock's holds, or of a collection, before they are removed."""
        try:
            mode = lock.mode
            if mode < Mode.HASH:  # not a collection
                for hold in holds:
                    # A hold that ends before its TTL was granted to a waiter that never claimed it.
                    is_unclaimed = end == "expired" and hold.ends_ms != hold.deadline_ms
                    self.hold_ended(name, hold, mode, "unclaimed" if is_unclaimed else end, reason)
                return
            collection = self._store.collections.get(name)
            if collection is not None and not collection.elements:
                return  # a list, or a key whose last element has already been recorded
            for hold in self.open_holds(name, lock):
                self.hold_ended(name, hold, mode, end, reason)
            if collection is not None and len(collection.elements) > ELEMENTS_MAX:
                self._omitted_elements.add(name, lock.holds[0].acquired_at, self._store.now.unix_ms)
        except Exception as error:
            self.error = error

    def open_holds(self, name: LockName, lock: Lock) -> Sequence[Hold]:
        """Return a lock's holds, or a collection's oldest elements as holds."""
        collection = self._store.collections.get(name) if lock.mode >= Mode.HASH else None
        if collection is None:
            return lock.holds
        return [
            self._as_hold(owner, element, lock.holds[0].modified_at)
            for owner, element in islice(collection.oldest_first(), ELEMENTS_MAX)
            if owner != _MODE_FIELD
        ]

    def element_removed(
        self, name: LockName, owner: bytes, element: Element, mode: Mode, end: str
    ) -> None:
        """Record the removal of a hash field or a member."""
        try:
            if owner != _MODE_FIELD:
                self.hold_ended(name, self._as_hold(owner, element, 0), mode, end, b"")
        except Exception as error:
            self.error = error

    def range_removed(self, name: LockName, before: Collection, start: int, end: int) -> None:
        """Record the first members with the ranks [start, end) in `before`, and a gap for any others."""
        try:
            for _, owner in before.by_score.between(start, min(end, start + ELEMENTS_MAX)):
                element = before.elements[owner]
                self.element_removed(name, owner, element, Mode.SORTED_SET, "deleted")
            if end - start > ELEMENTS_MAX and not self._is_replaying():
                # The key's oldest member bounds the gap, which saves visiting the range.
                started_at = before.elements[before.oldest[0]].acquired_at
                self._omitted_elements.add(name, started_at, self._store.now.unix_ms)
        except Exception as error:
            self.error = error

    def members_popped(self, name: LockName, popped: list[tuple[bytes, Element]]) -> None:
        """Record the first members that one SPOP has removed, and a gap for any others.

        Recording a member costs more than removing it, and a popped member is never a lost hold.
        """
        try:
            for owner, element in popped[:ELEMENTS_MAX]:
                self.element_removed(name, owner, element, Mode.SET, "released")
            if len(popped) > ELEMENTS_MAX and not self._is_replaying():
                started_at = min([element.acquired_at for _, element in popped[ELEMENTS_MAX:]])
                self._omitted_elements.add(name, started_at, self._store.now.unix_ms)
        except Exception as error:
            self.error = error

    def _as_hold(self, owner: bytes, element: Element, renewed_at: int) -> Hold:
        """Convert an element, which has no TTL and only a Unix time, to a hold."""
        at = element.acquired_at
        acquired_ms = min(at - self._store.unix_offset_ms, self._store.clock_ms)
        return Hold(
            owner,
            element.version,
            0,
            0,
            acquired_ms,
            at,
            max(at, renewed_at),
            sender=element.sender,
        )

    def hold_ended(self, name: LockName, hold: Hold, mode: Mode, end: str, reason: bytes) -> None:
        """Record the end of a hold, if it is sampled."""
        try:
            store = self._store
            is_lost = end != "released"
            if is_lost:
                owner = hold.owner
                # Redisson's helper keys have the value 0 or 1, and are meant to expire.
                if len(owner) > _OWNER_BYTES_MAX or (len(owner) == 1 and _is_redisson_helper(name)):
                    return
                # A marker is meant to expire too. Its deletion is recorded, because its job can run again.
                if end == "expired" and is_once_marker(name, hold, mode):
                    return
                if end == "deleted" and self._is_deleted_by_holder(name, hold, mode, reason):
                    end, is_lost = "released", False
                # A different deadline means that the hold was renewed again, or the change rolled back.
                elif end == "expired" and self._shortened.get(hold.version) == hold.deadline_ms:
                    reason = b"shortened"
            if store.undo is None:
                self._record(name, hold, mode, end, is_lost, reason, store.last_version)
            else:
                record = partial(
                    self._record, name, hold, mode, end, is_lost, reason, store.last_version
                )
                store.undo.journal_records.append(record)
        except Exception as error:
            self.error = error

    def _is_deleted_by_holder(self, name: LockName, hold: Hold, mode: Mode, reason: bytes) -> bool:
        """Return whether the current command is a release, which is how Redis libraries delete a key."""
        store = self._store
        sender = store.sender
        # A release script gets the owner as an argument. A plain DEL is recognized by its connection.
        if hold.owner in store.script_arguments or (sender and sender == hold.sender):
            return True
        # A former holder is deleting its successor's key.
        if (lost := self.losses.take_by_sender(name, sender)) is not None:
            if reason != b"replaced":  # an overwrite is a new grant
                self._note_late(lost, "release", store.now.unix_ms)
            return False
        # A pool can delete through any connection, but LOCK commands' clients send LOCK.RELEASE.
        return may_share_pool(sender, hold.sender) and self.owners.is_opaque_hold(hold, mode)

    def _record(
        self,
        name: LockName,
        hold: Hold,
        mode: Mode,
        end: str,
        is_lost: bool,
        reason: bytes,
        end_version: int,
    ) -> None:
        """Buffer an ended hold's record if the limits admit it, and remember a lost hold.

        end_version: the highest fencing token that had been issued when the hold ended.
        """
        store, losses = self._store, self.losses
        clock_ms = store.clock_ms
        unix_ms, held_ms = clock_ms + store.unix_offset_ms, clock_ms - hold.acquired_ms
        is_stored, is_successor = self._is_replaying(), False
        if losses.successors and name in losses.successors:
            is_successor = losses.take_successor(name, hold, mode, end)
        if is_stored:
            if not is_lost:
                return  # A lost hold is still needed, to recognize late attempts.
        elif not self._admits(name, hold, is_lost, is_successor, held_ms, unix_ms):
            if not is_successor:
                return
            # A successor is kept beyond the limits. If it was lost too, it is not remembered as a loss,
            # or each further successor would bypass the limits in turn.
            is_lost = False
        # LOCK.RELEASE has named this owner, so it is not a secret.
        if not is_lost and hold.owner == store.released_owner:
            self.owners.add(store, hold.owner)
        record = EndedHold(
            name,
            hold,
            mode,
            self.owners.is_opaque_hold(hold, mode),
            end,
            reason,
            store.sender if end in ("broken", "deleted") else b"",
            unix_ms,
            held_ms,
            store.applying_index or store.open_entry,
            end_version,
            is_successor,
        )
        if not is_stored:
            self._ended.append(record)
            self._ended_bytes += record_bytes(record)
            if self.owners.is_in_doubt(hold, mode):
                self._masked.of(name, pattern_hash(name)).add(name, hold.acquired_at, unix_ms)
        if is_lost:
            losses.add(record)

    def _is_replaying(self) -> bool:
        """Return whether the current entry's records were already stored before a restart."""
        return 0 < self._store.open_entry <= self._stored_index

    def _admits(
        self,
        name: LockName,
        hold: Hold,
        is_lost: bool,
        is_successor: bool,
        held_ms: int,
        ended_at: int,
    ) -> bool:
        """Count an ended hold, and return whether it is within the limits."""
        is_counted = ended_at >= self._counts_from
        if is_counted:
            self.hold_times.record(held_ms)
        clock_ms, started_at = self._store.clock_ms, hold.acquired_at
        tenths = 10  # how much of the buffer this record may fill; see RECORDS_BYTES_MAX
        if is_lost:
            user = user_of(hold.sender)
            if is_counted:
                self.user_losses.add(self._store.users, user)
            used = self._limiter.charge(name, clock_ms, started_at, ended_at, user)
            if not used:
                return False
            tenths += used <= _QUIET_LOSSES_MAX
        elif is_successor:
            return True
        elif not self._sampler.admits(name, held_ms, clock_ms, started_at, ended_at):
            return False
        if (
            len(self._ended) >= RECORDS_MAX // 10 * tenths
            or self._ended_bytes >= RECORDS_BYTES_MAX // 10 * tenths
        ):
            self._overflow.add(name, started_at, ended_at)
            return False
        return True

    def clock_stepped(self, from_ms: int, to_ms: int) -> None:
        """Note a change of the Unix time, which jumps ahead after an outage. After a step back, some times
        occur twice.
        """
        try:
            if self._is_replaying():
                return
            if to_ms < from_ms:
                self.gaps.declare(Gap("clock", EVERYTHING, to_ms, from_ms, to_ms))
            elif to_ms > from_ms:
                self.waits.charge_outage(self._store, to_ms - from_ms, to_ms)
        except Exception as error:
            self.error = error

    # --- waits -----------------------------------------------------------------------------------

    def queue_changing(self, name: LockName) -> None:
        """Charge a queue's waiting up to now, before its length or its lock's holders change."""
        try:
            self.waits.charge_queue(self._store, name)
        except Exception as error:
            self.error = error

    def wait_starting(self, waiter: QueueEntry) -> None:
        """Note a waiter before it joins its queues."""
        try:
            for name in waiter.names:
                self.waits.charge_queue(self._store, name)
                if self.waits.pollers:
                    self.waits.join_queue(name, waiter.owner)
        except Exception as error:
            self.error = error

    def wait_ended(self, waiter: QueueEntry, outcome: str) -> None:
        """Record the end of a queued wait."""
        try:
            store = self._store
            index = store.applying_index or store.open_entry
            self.owners.add(store, waiter.owner)  # it may have been forgotten while it waited
            if self._is_replaying():
                return
            if store.undo is None:
                self.waits.end_queued(store, waiter, outcome, index)
            else:
                record = partial(self.waits.end_queued, store, waiter, outcome, index)
                store.undo.journal_records.append(record)
        except Exception as error:
            self.error = error

    def rejected(self, store: Store, name: LockName, owner: bytes, lock: Lock | None) -> None:
        """Note an attempt that found the lock held. `store` may be a dry run, here and below."""
        try:
            if self.losses.by_lock and name in self.losses.by_lock:
                self.losses.supersede(name, owner, store.sender)
            if self.is_leader:
                self.waits.reject(store, name, owner, FREE_LOCK if lock is None else lock)
        except Exception as error:
            self.error = error

    # --- late attempts ---------------------------------------------------------------------------

    def late(self, name: LockName, owner: bytes, version: int, action: str, unix_ms: int) -> None:
        """Note a failed command, if it refers to a lost hold: by fencing token if given, else by owner."""
        try:
            record = self.losses.by_owner(name, owner, version)
            if record is None:
                return
            # If the loss and the next grant are in the open entry, the successor has no reply yet, so the
            # two clients have not overlapped.
            if 0 < self._store.open_entry <= record.index and self.losses.has_successor(name):
                return
            self._note_late(record, action, unix_ms)
        except Exception as error:
            self.error = error

    def _note_late(self, record: EndedHold, action: str, unix_ms: int) -> None:
        """Add a late attempt to a record. After a conflicting grant, also count it as an overlap."""
        losses, earlier_count = self.losses, record.late_count
        losses.note_late(record, action, unix_ms)
        if record.late_count == earlier_count or not losses.was_overtaken(record):
            return
        if unix_ms >= self._counts_from and not self._is_replaying():
            self.overlaps += 1
            self.last_overlap_at = unix_ms
            self.user_overlaps.add(self._store.users, user_of(record.hold.sender))
        holds = self.open_holds(record.name, self._store.locks.get(record.name) or FREE_LOCK)
        if holds and holds[-1].version > record.end_version and earlier_count < _HOLDERS_KEPT_MAX:
            losses.keep(holds[-1].version, record)

    def deletion_missed(self, store: Store, name: LockName) -> None:
        """Note a deletion of a key that does not exist, which is late if its connection has lost the key."""
        try:
            if (record := self.losses.take_by_sender(name, store.sender)) is not None:
                self._note_late(record, "release", store.now.unix_ms)
        except Exception as error:
            self.error = error

    def late_script(self, store: Store, script: ops.Eval | ops.FCall, action: str) -> None:
        """Note a script that has the owner of a lost hold as an argument."""
        try:
            for name in script.names:
                if name in self.losses.by_lock:
                    for argument in script.arguments:
                        self.late(name, argument, 0, action, store.now.unix_ms)
        except Exception as error:
            self.error = error

    def script_had_no_effect(
        self, store: Store, script: ops.Eval | ops.FCall, first: bytes, last: bytes
    ) -> None:
        """Classify an interpreted script that changed nothing, by its first and last command.

        An acquire script probes the key, and gives up if it exists. A release or renewal gives up after
        reading the owner.
        """
        try:
            if last in _OWNER_CHECKS:
                self.late_script(store, script, "script")
            elif first in _PROBES and last in _REJECTIONS and script.names:
                lock = store.locks.get(script.names[0])
                # Redisson passes the TTL first.
                position = int(lock is not None and lock.mode is Mode.HASH)
                if lock is not None and position < len(script.arguments):
                    self.rejected(store, script.names[0], script.arguments[position], lock)
        except Exception as error:
            self.error = error


def is_once_marker(name: LockName, hold: Hold, mode: Mode) -> bool:
    """Return whether a hold is the marker of `resplock run --once`, and so not a lock."""
    # Every expiry gets here. This saves about 0.5 microseconds, because `is_marker` is not compiled.
    if name.find(MARKER_INFIX) < 0:
        return False
    if mode is not Mode.EXCLUSIVE or not hold.deadline_ms or hold.metadata:
        return False
    is_renewed = hold.modified_at != hold.acquired_at
    return is_marker(
        key_of(name), hold.owner, hold.version, hold.acquired_at, is_renewed=is_renewed
    )


def _is_redisson_helper(name: bytes) -> bool:
    """Return whether a key is one of those that Redisson keeps beside each lock."""
    return b"redisson_unlock_latch:" in name or b":rwlock_timeout:" in name
