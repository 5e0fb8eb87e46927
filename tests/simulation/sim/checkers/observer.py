"""Report every entry that a replica applies to the safety checks.

The observer replaces no method, so it works with both the compiled and the pure-Python build. It also varies
two things that must not affect the result of `apply`: whether the replica collects events, and whether
scripts take their native fast paths.
"""

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from resplock.operations import Answer, LockEvent, Operation, PublishedMessage
from resplock.raft.ready import Ready
from resplock.state.redis.native import NATIVE_BY_SHAPE
from resplock.state.table import LockTable
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import Violation

if TYPE_CHECKING:
    from tests.simulation.sim.environment.host import Process

_WITHOUT_EVENTS = 0.3
"""The fraction of processes that collect no events for entries that another replica has already applied."""
_WITHOUT_NATIVES = 0.3
"""The fraction of processes that run every script in the interpreter."""


class Observer:
    """Observes the state machines of one process."""

    def __init__(self, process: Process) -> None:
        self._process = process
        self._safety = process.simulation.safety
        rng, number = process.world.rng, process.incarnation
        self._wants_events = rng(f"deaf/{number}").random() >= _WITHOUT_EVENTS
        self._uses_natives = rng(f"interprets/{number}").random() >= _WITHOUT_NATIVES
        # Once an entry's step budget is spent, only native scripts run, so all replicas need them.
        self._uses_natives |= process.simulation.knobs.has_script_floods
        self.published: list[LockEvent | PublishedMessage] = []
        """The events that earlier turns have published for the pieces of an unfinished entry."""

    def attach(self, table: LockTable) -> None:
        """Report every entry that `table` applies from now on."""

        def applied(
            first: int, stamp_ms: int, operations: Sequence[Operation], outcomes: list[Answer]
        ) -> None:
            try:
                self._report(table, AppliedEntry(first, stamp_ms, operations, outcomes, (), ()))
            except Exception as error:  # the node would treat it as a command's error
                raise Violation(f"checking entry {first} failed: {error!r}") from error

        table.on_applied = applied
        table.collects_events = self._wants_events

    def _report(self, table: LockTable, entry: AppliedEntry) -> None:
        process, safety = self._process, self._safety
        entry.now = process.world.now
        entry.ended = table.ended_waits[:]
        if not table.collects_events:
            entry.events = safety.events_of(entry.first)
        elif table is process.node.table:  # the node has taken the events of earlier pieces
            entry.events = self._take_earlier_events() + table.take_events()
        else:
            entry.events = table.take_events()
        safety.applied(process, table, entry)
        self._choose_events(table, entry.first + max(len(entry.operations), 1))

    def _take_earlier_events(self) -> list[LockEvent | PublishedMessage]:
        published, self.published = self.published, []
        return published + self._process.node.take_events()

    def _choose_events(self, table: LockTable, next_index: int) -> None:
        """Decide whether to collect the next entry's events. The checks need them from the first replica."""
        table.collects_events = self._wants_events or next_index > self._safety.applied_first

    def advance(self, ready: Ready, is_late: Callable[[], bool]) -> None:
        """Call `Node.advance` with this process's choice of events and native scripts."""
        node = self._process.node
        if not ready.committed:
            node.advance(ready, is_late)
            return
        if ready.installed is not None or not node.applier.has_long_entry:
            self._take_earlier_events()  # discard the events of an abandoned entry
            self._choose_events(node.table, ready.committed[0].first)
        if self._uses_natives:
            node.advance(ready, is_late)
            return
        natives = NATIVE_BY_SHAPE.copy()
        NATIVE_BY_SHAPE.clear()
        try:
            node.advance(ready, is_late)
        finally:
            NATIVE_BY_SHAPE.update(natives)
