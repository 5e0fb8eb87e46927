"""`LockTable`, the state machine: applies log entries and dispatches their operations.

Pure and deterministic: replicas that apply the same entries have the same state. `ledger` defines the data
and its invariants. Operations on plain locks (`Lock.extra` is None: one exclusive hold without options, and
no waiters) are the common case and have fast paths here.

The current time is the entry's timestamp. Each command first processes overdue expiries on the locks that it
touches, so it never sees an expired hold, even if the entry's expiry budget has run out.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from resplock import levels, limits
from resplock import operations as ops
from resplock.operations import KEEP_TTL, Acquire, Granted, Held, KeepAlive, Look, Release
from resplock.state import acquire, disconnects, releases, users
from resplock.state.collections import MODES
from resplock.state.grants import NO_OPTIONS, can_be_granted, claim, extend, names_of
from resplock.state.ledger import Ledger, Slot
from resplock.state.records import Hold, Lock, Mode, Remembered, confirmed, plain, renewed
from resplock.state.redis import (
    blocking_pops,
    data_types,
    keyspace,
    messages,
    scripts,
    strings,
    transactions,
)
from resplock.state.sorted_slots import Scans, Sorting, Sortings
from resplock.types import LockName, NodeId, key_of


def _change_nothing(_: ops.Operation, __: int) -> ops.Done:
    return _DONE


class LockTable(Ledger):
    """The replicated state machine: a `Ledger` and the operations on it.

    `apply` modifies it, `queries` and `snapshots` read it, and `snapshots.restore` builds a new one.
    """

    def __init__(self) -> None:
        super().__init__()
        self.handlers: dict[type, Callable[[Any, int], ops.Answer]] = {
            Acquire: self.acquire,
            ops.AcquireHold: self.acquire,
            Release: self.release,
            ops.Renew: self.renew,
            KeepAlive: self.keep_alive,
            ops.Break: self.break_lock,
            ops.Settle: self.settle_all,
            ops.SetUnixOffset: self.set_unix_offset,
            ops.AcquireAll: self.acquire_all,
            ops.Cancel: self.cancel,
            ops.Disconnect: self.disconnect,
            ops.NodeGone: self.node_gone,
            ops.Unblock: self.unblock,
            ops.Undelivered: self.undelivered,
            ops.AddRefusals: self.add_refusals,
            ops.NameOrigins: _change_nothing,
            **{kind: partial(handler, self) for kind, handler in strings.HANDLERS.items()},
            **{kind: partial(handler, self) for kind, handler in data_types.HANDLERS.items()},
            **{kind: partial(handler, self) for kind, handler in keyspace.HANDLERS.items()},
            **{kind: partial(handler, self) for kind, handler in scripts.HANDLERS.items()},
            **{kind: partial(handler, self) for kind, handler in users.HANDLERS.items()},
            **{kind: partial(self.answer_long, handler) for kind, handler in LONG.items()},
            ops.SetString: self.set_string,
            ops.Delete: self.delete,
            ops.Watch: partial(transactions.watch, self),
            ops.Execute: self.execute,
            ops.Publish: self._publish,
        }
        self.on_applied: (
            Callable[[int, int, Sequence[ops.Operation], list[ops.Answer]], None] | None
        ) = None
        """Called after each entry with its first index, stamp, operations and answers. The simulator checks
        its invariants here, because it cannot wrap `apply` in the compiled build."""

    # --- interface for the node -------------------------------------------------------------------

    def apply(
        self,
        first: int,
        stamp_ms: int,
        operations: Sequence[ops.Operation],
        senders: ops.Senders | None = None,
    ) -> list[ops.Answer]:
        """Apply one log entry, and return one answer per operation.

        `operations[i]` has log index `first + i`. An empty entry only advances the replicated clock to
        `stamp_ms`. `senders` lists the clients of the leading operations, and is None if all are unknown.
        """
        self._begin(first, stamp_ms)
        outcomes: list[ops.Answer] = []
        each: Sequence[bytes] = ()
        if senders is not None:
            each = senders.each() if senders.counts else senders.clients
        known = len(each)
        run = operations if isinstance(operations, list) else [*operations]
        for position, operation in enumerate(run):
            client = each[position] if position < known else b""
            self.by = self.shared.one(client) if client else b""
            outcomes.append(self._carry_out(operation, first + position))
        if self.on_applied is not None:
            self.on_applied(first, stamp_ms, operations, outcomes)
        return outcomes

    def may_take_long(self, operations: Sequence[ops.Operation]) -> bool:
        """Return whether an entry is expensive enough to need `apply_in_pieces`."""
        if len(operations) == 1:
            only = operations[0]
            if type(only) is KeepAlive:
                return self.owners.count(only.owner) > limits.KEEPALIVE_PIECE
            return False
        if len(operations) > limits.OPERATIONS_PIECE:
            return True
        return not _LARGE.isdisjoint(map(type, operations))

    def apply_in_pieces(
        self,
        first: int,
        stamp_ms: int,
        operations: Sequence[ops.Operation],
        senders: ops.Senders | None = None,
    ) -> Generator[None, None, list[ops.Answer]]:
        """Apply one entry like `apply`, but yield periodically so that the caller can do other work.

        Until the generator finishes, the caller must not apply another entry or rely on a consistent state.
        """
        self._begin(first, stamp_ms)
        outcomes: list[ops.Answer] = []
        sent_by = map(self.shared.one, () if senders is None else senders.each())
        script_steps = self.script_steps_left - limits.SCRIPT_STEPS_PIECE
        for index, operation in enumerate(operations, first):
            self.by = next(sent_by, b"")
            if isinstance(operation, KeepAlive):
                self.applying = index
                outcomes.append((yield from self._keep_alive_in_pieces(operation, index)))
            else:
                outcomes.append(self._carry_out(operation, index))
            if type(operation) is ops.Evaluate:
                if self.script_steps_left < script_steps:
                    script_steps = self.script_steps_left - limits.SCRIPT_STEPS_PIECE
                    yield
            elif type(operation) in _LARGE:
                yield
            if len(outcomes) % limits.OPERATIONS_PIECE == 0:
                yield
        if self.on_applied is not None:
            self.on_applied(first, stamp_ms, operations, outcomes)
        return outcomes

    def _begin(self, first: int, stamp_ms: int) -> None:
        """Start an entry: set the clock, reset the budgets, and process the expiries that are due."""
        assert stamp_ms >= self.clock_ms, "replicated clock must not go backward"
        self.applying = 0
        self.by = b""
        self.set_clock(stamp_ms)
        if self.ended or self.events:
            self.ended, self.events = [], []
        self.ends_left = limits.ENDS_PER_ENTRY
        self.script_steps_left = limits.SCRIPT_STEPS_PER_ENTRY
        self.keys_left = limits.KEYS_PER_ENTRY
        self.drawn = 0
        self.transaction_steps_left = limits.TRANSACTION_STEPS_PER_ENTRY
        self.answer_bytes_left = limits.ANSWER_BYTES_PER_ENTRY
        releases.end_due(self, first)
        if self.item_waits.waits:
            blocking_pops.end_due(self)
        if self.departing:
            disconnects.end_departing(self, first)
        self.rates.sample(stamp_ms)

    def take_ended(self) -> list[ops.Ended | ops.Offered]:
        """Return and clear the waits that the last entry ended and the items that it offered, in log order.

        Call this after each entry.
        """
        ended, self.ended = self.ended, []
        return ended

    def take_events(self) -> list[ops.Event | ops.Published]:
        """Return and clear the last entry's events, in log order. Requires `keeps_events`."""
        events, self.events = self.events, []
        return events

    def is_waiting(self, wanted: Acquire | ops.AcquireAll | ops.TakeItem, ticket: int) -> bool:
        """Return whether the command that was answered `Blocked` with this ticket is still waiting."""
        if isinstance(wanted, ops.TakeItem):
            return ticket in self.item_waits.waits or ticket in self.item_waits.deliveries
        place = self.queues.place_of(names_of(wanted), wanted.owner)
        return place is not None and place.ticket == ticket

    def unconfirmed_version(self, wanted: Acquire | ops.AcquireAll, ticket: int) -> int:
        """Return the fencing token of the unconfirmed grant that ended this wait, or 0.

        Once the owner has sent another command, return 0: its current hold may belong to that command.
        """
        for name in names_of(wanted):
            lock = self.locks.get(name)
            hold = lock.hold_of(wanted.owner) if lock is not None else None
            if hold is not None and hold.terms is not None and hold.terms.ticket == ticket:
                return hold.version
        return 0

    def attached_lives(self) -> list[tuple[NodeId, int]]:
        """Return the sorted (node, incarnation) pairs whose clients have waits or ONCLOSE RELEASE holds."""
        attached = (self.queues.by_client, self.tied, self.item_waits.by_client)
        return sorted({life for clients in attached for life in clients.lives})

    def end_due(self, now_ms: int) -> bool:
        """Return whether an expiry or cleanup is due by `now_ms`. If so, the leader logs an entry."""
        if self.departing or self.timers.due(now_ms) is not None:
            return True
        if self.queues.timers.due(now_ms) is not None:
            return True
        if self.item_waits.timers.due(now_ms) is not None:
            return True
        return 0 < self.requests.next_deadline_ms <= now_ms

    @property
    def soonest_end_ms(self) -> int:
        """A lower bound on the time at which `end_due` becomes True; 0 if there are no deadlines."""
        if self.departing:
            return self.clock_ms
        soonest_ms = self.timers.soonest_ms
        if (end_ms := self.queues.timers.soonest_ms) and not 0 < soonest_ms <= end_ms:
            soonest_ms = end_ms
        if (end_ms := self.item_waits.timers.soonest_ms) and not 0 < soonest_ms <= end_ms:
            soonest_ms = end_ms
        if (end_ms := self.requests.next_deadline_ms) and not 0 < soonest_ms <= end_ms:
            soonest_ms = end_ms
        return soonest_ms

    def prepare(self, now_ms: int) -> bool:
        """Move some upcoming deadlines into the timer heaps, and return whether any were moved."""
        had_much = self.timers.prepare(now_ms)
        had_much = self.queues.timers.prepare(now_ms) or had_much
        return self.item_waits.timers.prepare(now_ms) or had_much

    def begin_to_lead(self) -> None:
        """Discard the sorted names that LOCK.LIST and SCAN cached during an earlier leadership."""
        self.sortings, self.scans = Sortings(), Scans()

    @property
    def records(self) -> int:
        """The approximate number of records in a snapshot."""
        return sum(self.locks_by_db) + len(self.requests) + len(self.queues) + len(self.item_waits)

    @property
    def has_deadlines(self) -> bool:
        """Whether any deadline is pending, in which case the leader must log the clock periodically."""
        timers = (self.timers, self.queues.timers, self.item_waits.timers)
        return any(map(bool, timers)) or bool(self.requests)

    def overdue(self, name: LockName, now_ms: int) -> bool:
        """Return whether the lock has a deadline that has passed by `now_ms` but has not been processed."""
        lock = self.locks.get(name)
        return lock is not None and 0 < lock.next_deadline_ms <= now_ms

    # --- operations ------------------------------------------------------------------------------

    def _carry_out(self, operation: ops.Operation, index: int) -> ops.Answer:
        """Execute one operation. For speed, the most frequent types bypass the `handlers` lookup."""
        self.applying = index
        if type(operation) is Acquire:
            return self.acquire(operation, index)
        if type(operation) is Release:
            return self.release(operation, index)
        if type(operation) is Look:
            return transactions.look_alone(self, operation, index)
        outcome = self.handlers[type(operation)](operation, index)
        if self.item_waits.ready:
            blocking_pops.serve(self, index)
        return outcome

    def acquire(self, operation: Acquire, index: int) -> ops.Answer:
        """Apply LOCK.ACQUIRE or LOCK.ENQUEUE, with fast paths for free and plain locks."""
        if operation.request:
            return self.acquire_once(operation, index)
        name = operation.name
        slot = self.locks.writable(name)
        lock = slot.get(name)
        if operation.options is not None:
            return acquire.acquire_or_queue(self, operation, index)
        if lock is None:
            return self.grant(slot, operation, index)
        if lock.extra is not None:
            return acquire.acquire_or_queue(self, operation, index)
        if 0 < lock.next_deadline_ms <= self.clock_ms:
            releases.expire_plain(self, slot, name, lock)
            return self.grant(slot, operation, index)
        if lock.holds[0].owner != operation.owner:
            return self.refuse(name, lock)
        return extend(self, name, lock, lock.holds[0], operation, counts=True)

    def acquire_all(self, operation: ops.AcquireAll, index: int) -> ops.Answer:
        """Apply LOCK.MACQUIRE: acquire all of the locks or none of them."""
        if operation.request:
            return self.acquire_once(operation, index)
        return acquire.acquire_or_queue(self, operation, index)

    def acquire_once(self, operation: Acquire | ops.AcquireAll, index: int) -> ops.Answer:
        """Acquire idempotently: a repeated REQUEST ID gets the same reply and takes effect only once.

        Overdue waits end first, because one of them may belong to this ID and determine its reply. An ID that
        was used for other locks is rejected, so that their grant cannot be mistaken for a grant of these
        locks.
        """
        owner, request, names = operation.owner, operation.request, names_of(operation)
        acquire.settled_place(self, names, owner, index)
        earlier = self.requests.get(owner, request)
        if earlier is not None and earlier.names != names:
            return ops.Refused(
                "this REQUEST was for another lock: each attempt needs an id of its own"
            )
        if earlier is not None:
            return self.same_answer(earlier, operation, index)
        if operation.options is None and isinstance(operation, Acquire):
            outcome = self.acquire(replace(operation, request=b""), index)  # cannot queue
        else:
            outcome = acquire.acquire_or_queue(self, operation, index)
        if isinstance(outcome, NOT_FINAL):
            return outcome
        # Removing a waiter may have granted the owner another lock under the same REQUEST ID.
        if self.requests.get(owner, request) is None:
            self.requests.remember(
                owner, request, names, outcome, index=index, stamp_ms=self.clock_ms
            )
        return outcome

    def same_answer(
        self, earlier: Remembered, operation: Acquire | ops.AcquireAll, index: int
    ) -> ops.Answer:
        """Return the cached reply to a repeated REQUEST ID.

        If the reply was a grant, claim the hold, or return `Lost` if the hold has ended.
        """
        outcome = earlier.outcome
        if not isinstance(outcome, Granted):
            return outcome
        held: list[tuple[LockName, Hold]] = []
        for name in earlier.names:
            hold = self._held(name, operation.owner, outcome.version, index)
            if hold is None:
                return ops.Lost(outcome.version)
            held.append((name, hold))
        for name, hold in held:
            claim(self, name, hold, operation.options or NO_OPTIONS)
        return outcome

    def grant(self, slot: Slot, operation: Acquire, index: int) -> Granted:
        """Grant a free lock as a plain lock, with a new fencing token."""
        shared = self.shared
        name = operation.name
        owner, ttl_ms = shared.one(operation.owner), shared.one(operation.ttl_ms)
        version = self.next_version(index)
        deadline_ms = shared.one(self.end_after(ttl_ms))
        now: Any = self.now  # Any keeps the compiled build from reallocating the integers
        hold = Hold(
            owner,
            version,
            deadline_ms,
            ttl_ms,
            now.clock_ms,
            now.unix_ms,
            now.unix_ms,
            operation.metadata,
            None,
            self.by,
        )
        self.add_plain(slot, name, Lock((hold,), deadline_ms))
        self.totals.acquisitions += 1
        if self.keeps_events or self.watched:
            self.add_event("acquired", name, owner, version)
        return Granted(version, ttl_ms)

    def refuse(self, name: LockName, lock: Lock) -> Held:
        """Reject an acquire of a plain lock that another owner holds."""
        self.totals.refusals += 1
        hold = lock.holds[0]
        advice = self.means.advice(name, lock, 0, self.clock_ms)
        return Held(
            hold.shown_owner, hold.version, self.remaining_ms(hold, self.clock_ms), 0, advice
        )

    def release(self, operation: Release, index: int) -> ops.Answer:
        """Apply LOCK.RELEASE, with a fast path for a plain lock."""
        name = operation.name
        slot = self.locks.writable(name)
        lock = slot.get(name)
        if lock is None:
            return ops.NotHeld(name)
        if lock.extra is not None:
            return self._release_special(operation, index)
        if 0 < lock.next_deadline_ms <= self.clock_ms:
            releases.expire_plain(self, slot, name, lock)
            return ops.NotHeld(name)
        hold = lock.holds[0]
        if hold.owner != operation.owner:
            return ops.NotOwner(name, hold.quoted_owner, hold.version)
        if operation.version and operation.version != hold.version:
            return ops.Stale(name, operation.version, hold.version)
        self.means.observe(name, self.clock_ms - hold.acquired_ms)
        self.drop_plain(slot, name, lock)
        self.totals.releases += 1
        if self.keeps_events or self.watched:
            self.add_event("released", name, hold.owner, hold.version)
        return _RELEASED

    def _release_special(self, operation: Release, index: int) -> ops.Answer:
        """Release a hold of a lock that is not plain."""
        found = self._hold_for(operation, index)
        if not isinstance(found, tuple):
            return releases.release_spent(self, operation, found, index)
        lock, hold = found
        return releases.release(self, operation.name, lock, hold, index)

    def renew(self, operation: ops.Renew, index: int) -> ops.Answer:
        """Apply LOCK.RENEW, with a fast path for a plain lock."""
        name = operation.name
        slot = self.locks.writable(name)
        lock = slot.get(name)
        if lock is not None and lock.extra is not None:
            return self._renew_special(operation, index)
        if lock is not None and 0 < lock.next_deadline_ms <= self.clock_ms:
            releases.expire_plain(self, slot, name, lock)
            lock = None
        if lock is None:
            return ops.NotHeld(name)
        hold = lock.holds[0]
        if hold.owner != operation.owner:
            return ops.NotOwner(name, hold.quoted_owner, hold.version)
        if operation.version and operation.version != hold.version:
            return ops.Stale(name, operation.version, hold.version)
        ttl_ms = self.renew_plain(slot, name, lock, operation.ttl_ms)
        return ops.Renewed(hold.version, ttl_ms)

    def _renew_special(self, operation: ops.Renew, index: int) -> ops.Answer:
        """Renew a hold of a lock that is not plain."""
        found = self._hold_for(operation, index)
        if not isinstance(found, tuple):
            return found
        lock, hold = found
        ttl_ms = self.set_ttl(operation.name, lock, hold, operation.ttl_ms)
        return ops.Renewed(hold.version, ttl_ms)

    def keep_alive(self, operation: KeepAlive, index: int) -> ops.Kept | ops.Refused:
        """Apply LOCK.KEEPALIVE without yielding."""
        pieces = self._keep_alive_in_pieces(operation, index)
        while True:
            try:
                next(pieces)
            except StopIteration as done:
                outcome: ops.Kept | ops.Refused = done.value
                return outcome

    def _keep_alive_in_pieces(
        self, operation: KeepAlive, index: int
    ) -> Generator[None, None, ops.Kept | ops.Refused]:
        if refused := self._has_too_many(operation, self.feature_level):
            return refused
        sorting = Sorting(list(self.owners.any_of(operation.owner)))
        while not sorting.sort_more():
            yield
        renewed = 0
        user = operation.user
        permissions = self.users.permissions(user) if user else None
        for number, name in enumerate(sorting.all(), 1):
            if permissions is None or permissions.may_write(key_of(name)):
                renewed += self._keep(name, operation, index)
            if number % limits.KEEPALIVE_PIECE == 0:
                yield
        return self._kept(operation, renewed, index)

    def _has_too_many(self, operation: KeepAlive, level: int) -> ops.Refused | None:
        """Reject a LOCK.KEEPALIVE if the owner has more holds than this feature level can renew."""
        holds = self.owners.count(operation.owner)
        if level >= levels.RELEASE_0_3 or holds <= limits.KEEPALIVE_HOLDS_MAX:
            return None
        return ops.Refused(
            f"the owner holds {holds} locks, and KEEPALIVE renews {limits.KEEPALIVE_HOLDS_MAX} at most"
        )

    def _kept(self, operation: KeepAlive, renewed: int, index: int) -> ops.Kept:
        """Build the LOCK.KEEPALIVE reply: the renewal count, and the listed holds that were lost."""
        if not operation.versions:
            return ops.Kept(renewed)
        lost = tuple(
            name
            for name, version in operation.versions
            if self._held(name, operation.owner, version, index) is None
        )
        return ops.Kept(renewed, lost)

    def _keep(self, name: LockName, operation: KeepAlive, index: int) -> bool:
        """Renew one of an owner's holds. Return False if it has already expired."""
        slot = self.locks.writable(name)
        lock = slot[name]
        if lock.extra is None and not 0 < lock.next_deadline_ms <= self.clock_ms:
            self.renew_plain(slot, name, lock, operation.ttl_ms)
            return True
        releases.settle(self, name, index)
        left = slot.get(name)
        hold = left.hold_of(operation.owner) if left else None
        if left is None or hold is None:
            return False
        self.set_ttl(name, left, hold, operation.ttl_ms)
        return True

    def break_lock(self, operation: ops.Break, index: int) -> ops.Answer:
        return releases.break_lock(self, operation, index)

    def settle_all(self, operation: ops.Settle, index: int) -> ops.Done:
        """Process overdue expiries on the locks that a read has found expired."""
        for name in operation.names:
            releases.settle(self, name, index)
        return _DONE

    def set_unix_offset(self, operation: ops.SetUnixOffset, index: int) -> ops.Done:
        self.adjust_unix_time(operation.offset_ms)
        return _DONE

    def add_refusals(self, operation: ops.AddRefusals, index: int) -> ops.Done:
        self.totals.refusals += operation.count
        return _DONE

    def cancel(self, operation: ops.Cancel, index: int) -> ops.Answer:
        return acquire.cancel(self, operation, index)

    def unblock(self, operation: ops.Unblock, index: int) -> ops.Answer:
        """Apply CLIENT UNBLOCK to a lock wait, or else to a blocking pop."""
        unblocked = acquire.unblock(self, operation, index)
        return unblocked if unblocked.count else blocking_pops.unblock(self, operation)

    def disconnect(self, operation: ops.Disconnect, index: int) -> ops.Done:
        disconnects.disconnect(self, operation.clients, index)
        blocking_pops.disconnect(self, operation.clients, index)
        return _DONE

    def node_gone(self, operation: ops.NodeGone, index: int) -> ops.Done:
        disconnects.node_gone(self, operation, index)
        gone = disconnects.gone_of(self.item_waits.by_client.keyed, operation)
        blocking_pops.forget_claimed(self, gone)
        blocking_pops.disconnect(self, gone, index)
        return _DONE

    def undelivered(self, operation: ops.Undelivered, index: int) -> ops.Done:
        disconnects.undelivered(self, operation, index)
        return _DONE

    def _publish(self, operation: ops.Publish, index: int) -> ops.Number:
        """Apply PUBLISH or SPUBLISH."""
        messages.publish(self, operation)
        return strings.NO

    # --- transactions ----------------------------------------------------------------------------

    def execute(self, operation: ops.Execute, index: int) -> ops.Executed | ops.Busy | ops.Refused:
        """Apply EXEC."""
        return transactions.execute(self, operation, index, self.carry_out_step)

    def carry_out_step(self, step: ops.Operation, index: int) -> ops.Answer:
        """Execute one command of a transaction."""
        if isinstance(step, Look):
            return transactions.look(self, step.query, index)
        if isinstance(step, KeepAlive):  # a transaction cannot yield, so the old limit applies
            if refused := self._has_too_many(step, levels.FIRST):
                return refused
        if type(step) in LONG:  # transactions do their own accounting of reply bytes
            return LONG[type(step)](self, step, index)
        return self.handlers[type(step)](step, index)

    # --- string keys -----------------------------------------------------------------------------

    def set_string(self, operation: ops.SetString, index: int) -> ops.Answer:
        """Apply SET, SETNX, SETEX, PSETEX or GETSET.

        The fast path serves lock libraries: the key is absent, or it exists and NX is given.
        """
        slot = self.locks.writable(operation.name)
        lock = slot.get(operation.name)
        if operation.gives_old:
            return self.answer_long(strings.set_string, operation, index)
        if operation.at_ms or operation.condition == "XX":
            return strings.set_string(self, operation, index)
        if lock is None:
            ttl_ms = 0 if operation.ttl_ms == KEEP_TTL else operation.ttl_ms
            self.grant(slot, Acquire(operation.name, operation.value, ttl_ms), index)
            return strings.YES if operation.counts else strings.DONE
        is_over = 0 < lock.next_deadline_ms <= self.clock_ms
        if lock.extra is not None or is_over or operation.is_repeatable or not operation.condition:
            return strings.set_string(self, operation, index)
        self.totals.refusals += 1
        return strings.NO if operation.counts else strings.NOTHING

    def delete(self, operation: ops.Delete, index: int) -> ops.Number:
        """Apply DEL or UNLINK of one key, with a fast path for a plain lock."""
        name = operation.name
        slot = self.locks.writable(name)
        lock = slot.get(name)
        if lock is None:
            return strings.NO
        if lock.extra is not None or 0 < lock.next_deadline_ms <= self.clock_ms:
            return strings.delete(self, operation, index)
        strings.delete_plain(self, slot, name, lock)
        return strings.YES

    def answer_long(
        self, handler: Callable[[Ledger, Any, int], ops.Answer], operation: Any, index: int
    ) -> ops.Answer:
        """Execute an operation that may return a large value, and charge it to the entry's reply budget."""
        if self.answer_bytes_left <= 0:
            return _TOO_MUCH
        outcome = handler(self, operation, index)
        if isinstance(outcome, ops.Bulk):
            self.answer_bytes_left -= len(outcome.value or b"")
        elif isinstance(outcome, ops.Taken):
            self.answer_bytes_left -= outcome.size
        elif isinstance(outcome, ops.Scripted):
            self.answer_bytes_left -= len(outcome.resp2) + len(outcome.resp3)
        return outcome

    # --- helpers ----------------------------------------------------------------------------------

    def _hold_for(
        self, operation: Release | ops.Renew, index: int
    ) -> tuple[Lock, Hold] | ops.NotHeld | ops.NotOwner | ops.Stale | ops.WrongType:
        """Return the lock and hold that a release or renewal targets, or the error reply if there is none."""
        name = operation.name
        releases.settle(self, name, index)
        lock = self.locks.get(name)
        if lock is None or not lock.holds:
            return ops.NotHeld(name)
        if lock.mode >= Mode.HASH:
            return strings.WRONG_TYPE
        hold = lock.hold_of(operation.owner)
        if hold is None:
            holder = lock.holds[0]
            return ops.NotOwner(name, holder.quoted_owner, holder.version)
        if operation.version and operation.version != hold.version:
            return ops.Stale(name, operation.version, hold.version)
        return lock, hold

    def set_ttl(self, name: LockName, lock: Lock, hold: Hold, ttl_ms: int) -> int:
        """Set a hold to expire `ttl_ms` from now, and return the TTL. KEEP_TTL reuses the hold's TTL."""
        if ttl_ms == KEEP_TTL:
            ttl_ms = hold.ttl_ms
        deadline_ms = self.end_after(ttl_ms)
        terms = hold.terms and confirmed(hold.terms)
        after = renewed(hold, self.now, deadline_ms, ttl_ms, hold.metadata, terms, self.by)
        self.put_hold(name, lock, hold, after)
        self.totals.renewals += 1
        self.add_event("renewed", name, hold.owner, hold.version)
        return ttl_ms

    def renew_plain(self, slot: Slot, name: LockName, lock: Lock, ttl_ms: int) -> int:
        """Renew the hold of a plain lock. This is the fast path of `set_ttl`."""
        hold = lock.holds[0]
        if ttl_ms == KEEP_TTL:
            ttl_ms = hold.ttl_ms
        deadline_ms = self.end_after(ttl_ms)
        slot[name] = plain(
            renewed(hold, self.now, deadline_ms, ttl_ms, hold.metadata, hold.terms, self.by)
        )
        before_ms = lock.next_deadline_ms
        if before_ms != deadline_ms:
            if before_ms:
                self.timers.remove(name, before_ms)
            else:
                self.endless_by_db[name[0]] -= 1
            if deadline_ms:
                self.timers.add(name, deadline_ms)
            else:
                self.endless_by_db[name[0]] += 1
        self.totals.renewals += 1
        self.add_event("renewed", name, hold.owner, hold.version)
        return ttl_ms

    def _held(self, name: LockName, owner: bytes, version: int, index: int) -> Hold | None:
        """Return the owner's hold with this fencing token, or None if it has ended."""
        releases.settle(self, name, index)
        lock = self.locks.get(name)
        hold = lock.hold_of(owner) if lock else None
        return hold if hold is not None and hold.version == version else None

    # --- for tests -------------------------------------------------------------------------------

    def check(self) -> None:
        """Assert the invariants by recomputing all derived state. Slow; for tests only."""
        super().check()
        for place in self.queues.places.values():
            assert not can_be_granted(self, place), "grantable waiter is still queued"
        self.item_waits.check()
        for wait in self.item_waits.waits.values():
            for name in wait.wanted.sources:
                lock = self.locks.get(name)
                assert lock is None or lock.mode is not MODES[wait.wanted.kind], (
                    "client is blocked on a nonempty key"
                )


LONG: dict[type, Callable[[Ledger, Any, int], ops.Answer]] = {
    ops.GetDelete: strings.HANDLERS[ops.GetDelete],
    ops.GetExpire: strings.HANDLERS[ops.GetExpire],
    ops.SetIf: strings.HANDLERS[ops.SetIf],
    ops.Evaluate: scripts.HANDLERS[ops.Evaluate],
    ops.CallFunction: scripts.HANDLERS[ops.CallFunction],
    ops.TakeItem: blocking_pops.take,
}
"""Operations whose reply may contain a large value. `set_string` handles SET with GET the same way."""
_TOO_MUCH = ops.Busy(
    f"more than {limits.ANSWER_BYTES_PER_ENTRY} bytes of values are asked for at once"
)
_RELEASED = ops.Released()
_DONE = ops.Done()
NOT_FINAL = (ops.Blocked, ops.Queued, ops.Busy, ops.QueueFull)
"""The answers to an acquire that are not cached for its REQUEST ID."""
_LARGE = frozenset(
    {
        KeepAlive,
        ops.Execute,
        Look,
        *LONG,
        *data_types.HANDLERS,
        *strings.ON_MANY,
        *keyspace.HANDLERS,
    }
)
"""Operations that can take milliseconds each, because they touch many keys or elements."""
