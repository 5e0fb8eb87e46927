"""The undo log, which rolls back a script or transaction that exceeds a limit.

Pure and deterministic: all replicas roll back the same changes and end in the same state.

An `Undo` is opened for each transaction and for each script that needs the interpreter. While it is open, the
previous value of every modified record is saved. Other commands bypass it and have no overhead. Updates to
mean hold times and cached REQUEST replies are hard to reverse and rarely read in the meantime, so they are
buffered and applied at the end.

Invariant: after `roll_back`, the state is identical to the state at the savepoint, including the order of
elements. The only exception is that newly cached scripts stay cached.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from resplock.operations import Answer
from resplock.state.backoff import HoldMeans
from resplock.state.collections import Changes
from resplock.state.records import Lock, Place, Remembered, Totals
from resplock.state.requests import Requests, key_of_request
from resplock.state.script_clock import ScriptClock
from resplock.state.slotmap import SlotMap
from resplock.types import LockName

if TYPE_CHECKING:
    from resplock.state.ledger import Ledger
    from resplock.state.libraries import Libraries


class NotedLocks(SlotMap[Lock]):
    """A wrapper around the locks that saves a lock's record in `before` ahead of each write."""

    def __init__(self, locks: SlotMap[Lock]) -> None:
        self.all = locks
        self._slots, self._allocated = locks._slots, locks._allocated
        self._views = []
        self.before: list[tuple[LockName, Lock | None]] = []

    def writable(self, name: LockName) -> dict[LockName, Lock]:
        slot = self.all.writable(name)
        self.before.append((name, slot.get(name)))
        return slot


class LaterMeans(HoldMeans):
    """A wrapper around the mean hold times that buffers new samples in `observed`."""

    def __init__(self, means: HoldMeans) -> None:
        self.all = means
        self._totals = means._totals
        self.means = means.means
        self.observed: list[tuple[LockName, int]] = []

    def observe(self, name: LockName, held_ms: int) -> None:
        self.observed.append((name, held_ms))


class LaterRequests(Requests):
    """A wrapper around the REQUEST reply cache that buffers new replies in `given`."""

    def __init__(self, requests: Requests) -> None:
        self.all = requests
        self.given: dict[LockName, Remembered] = {}

    def get(self, owner: bytes, request: bytes) -> Remembered | None:
        return self.given.get(key_of_request(owner, request)) or self.all.get(owner, request)

    def remember(
        self,
        owner: bytes,
        request: bytes,
        names: Sequence[LockName],
        outcome: Answer,
        *,
        index: int,
        stamp_ms: int,
    ) -> None:
        self.given[key_of_request(owner, request)] = Remembered(
            owner, request, index, stamp_ms, names[0], outcome, tuple(names[1:])
        )

    def pass_on(self) -> None:
        """Write the buffered replies to the underlying cache, in order."""
        for each in self.given.values():
            self.all.remember(
                each.owner,
                each.request,
                each.names,
                each.outcome,
                index=each.index,
                stamp_ms=each.deadline_ms,
            )


class Savepoint:
    """A rollback target: the state's scalar values, and the length of each undo list at that time."""

    __slots__ = (
        "changes",
        "elements",
        "ended",
        "events",
        "given",
        "has_flushed",
        "is_outermost",
        "items",
        "keys",
        "last_version",
        "libraries",
        "locks",
        "numbers",
        "observed",
        "places",
        "ready",
        "script_clock",
        "totals",
    )

    def __init__(self, ledger: Ledger, undo: Undo, *, is_outermost: bool) -> None:
        self.is_outermost = is_outermost
        self.totals: Totals = replace(ledger.totals)
        self.last_version = ledger.last_version
        self.changes = ledger.changes
        self.script_clock: ScriptClock | None = ledger.script_clock
        self.libraries: Libraries = ledger.libraries
        self.events = len(ledger.events)
        self.ended = len(ledger.ended)
        self.ready = len(ledger.item_waits.ready)
        self.locks = len(undo.locks.before)
        self.observed = len(undo.means.observed)
        self.given = len(undo.requests.given)
        self.numbers = len(undo.numbers)
        self.places = len(undo.places)
        self.keys = len(undo.collections.keys)
        self.elements = len(undo.collections.elements)
        self.items = len(undo.collections.items)
        self.has_flushed = undo.flushed is not None


class Undo:
    """The undo log. At most one is open at a time; a script inside a transaction shares the open log."""

    __slots__ = (
        "collections",
        "flushed",
        "locks",
        "means",
        "numbers",
        "places",
        "requests",
    )

    def __init__(self, ledger: Ledger) -> None:
        self.locks = NotedLocks(ledger.locks)
        self.means = LaterMeans(ledger.means)
        self.requests = LaterRequests(ledger.requests)
        self.collections = Changes()
        self.places: list[tuple[Place | None, Place | None]] = []
        """Changes to waiters, as (before, after) pairs."""
        self.numbers: list[tuple[LockName, int]] = []
        """Changed watched keys, each with its previous change number."""
        self.flushed: list[bytes] | None = None
        """The scripts that were cached before the first SCRIPT FLUSH; None if there was no flush."""


def begin(ledger: Ledger) -> Savepoint:
    """Start recording changes, and return a savepoint for `roll_back` and `end`. Savepoints can nest."""
    undo, is_outermost = ledger.undo, ledger.undo is None
    if undo is None:
        undo = ledger.undo = Undo(ledger)
        ledger.locks, ledger.means, ledger.requests = undo.locks, undo.means, undo.requests
        ledger.collections.changes = undo.collections
    return Savepoint(ledger, undo, is_outermost=is_outermost)


def end(ledger: Ledger, savepoint: Savepoint) -> None:
    """Release a savepoint and keep its changes. An enclosing savepoint can still roll them back."""
    undo = ledger.undo
    if undo is None or not savepoint.is_outermost:
        return
    ledger.undo = None
    ledger.locks, ledger.means, ledger.requests = undo.locks.all, undo.means.all, undo.requests.all
    ledger.collections.changes = None
    undo.collections.clear()
    for name, held_ms in undo.means.observed:
        ledger.means.observe(name, held_ms)
    undo.requests.pass_on()


def roll_back(ledger: Ledger, savepoint: Savepoint) -> None:
    """Undo all changes since a savepoint. The caller must still call `end`."""
    undo = ledger.undo
    assert undo is not None, "changes are not being recorded"
    noted = undo.locks.before
    # Iterate in reverse, so that each lock's oldest saved record wins.
    before = dict(reversed(noted[savepoint.locks :]))
    for name, lock in before.items():
        ledger.put_back(name, lock)
    del noted[savepoint.locks :]
    ledger.collections.undo(savepoint.keys, savepoint.elements, savepoint.items)
    ledger.queues.undo(undo.places[savepoint.places :])
    del undo.places[savepoint.places :]
    for name, number in reversed(undo.numbers[savepoint.numbers :]):
        ledger.watched[name] = number
    del undo.numbers[savepoint.numbers :]
    del undo.means.observed[savepoint.observed :]
    for key in list(undo.requests.given)[savepoint.given :]:
        del undo.requests.given[key]
    if undo.flushed is not None and not savepoint.has_flushed:
        ledger.scripts.know_again(undo.flushed)
        undo.flushed = None
    ledger.libraries = savepoint.libraries
    ledger.totals.revert(savepoint.totals)
    ledger.last_version, ledger.changes = savepoint.last_version, savepoint.changes
    ledger.script_clock = savepoint.script_clock
    del ledger.events[savepoint.events :]
    del ledger.ended[savepoint.ended :]
    del ledger.item_waits.ready[savepoint.ready :]
