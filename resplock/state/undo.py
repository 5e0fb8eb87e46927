"""What scripts and transactions have changed, so that one that reaches a limit leaves nothing behind.

Pure and deterministic: every replica undoes the same, and has the same table afterwards.

An `Undo` is opened for a script that needs the interpreter, and for a transaction. Until it is closed, the
table notes what each record was before it is changed. All other commands run on the table itself, and pay
nothing for this. Mean hold times and answers to REQUEST ids are hard to take back, and rarely needed
meanwhile: they are only collected, and passed on at the end.

Invariant: after `roll_back` the table is as it was at the savepoint, down to the order of its elements. Only
scripts that became known meanwhile stay so.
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
    """The locks of a table. Before one may be written, its record is noted."""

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
    """The mean hold times of a table, and the holds that are to be counted later."""

    def __init__(self, means: HoldMeans) -> None:
        self.all = means
        self._totals = means._totals
        self.means = means.means
        self.observed: list[tuple[LockName, int]] = []

    def observe(self, name: LockName, held_ms: int) -> None:
        self.observed.append((name, held_ms))


class LaterRequests(Requests):
    """The answers to REQUEST ids, and those that are to be remembered later."""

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
        """Remember the collected answers, in their order."""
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
    """The table at one moment: its few plain values, and how much had been noted by then."""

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
    """What was changed since it was opened. There is one at a time: a script in a transaction shares it."""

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
        """Places in queues, each before and after a change."""
        self.numbers: list[tuple[LockName, int]] = []
        """Watched keys, each with its number before a change."""
        self.flushed: list[bytes] | None = None
        """The scripts that were known before a SCRIPT FLUSH."""


def begin(ledger: Ledger) -> Savepoint:
    """Note all changes from now on, and return a savepoint for `roll_back` and `end`."""
    undo, is_outermost = ledger.undo, ledger.undo is None
    if undo is None:
        undo = ledger.undo = Undo(ledger)
        ledger.locks, ledger.means, ledger.requests = undo.locks, undo.means, undo.requests
        ledger.collections.changes = undo.collections
    return Savepoint(ledger, undo, is_outermost=is_outermost)


def end(ledger: Ledger, savepoint: Savepoint) -> None:
    """Keep the changes since a savepoint. They can still be undone with those of a savepoint around it."""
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
    """Undo all changes since a savepoint, which must be ended nevertheless."""
    undo = ledger.undo
    assert undo is not None, "no changes were noted"
    noted = undo.locks.before
    # The first note about a lock is the one that counts, and the last one that is set here.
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
