"""Feed a checker with scripted log entries, without a simulation."""

from resplock import levels
from resplock.operations import Senders
from resplock.state.table import LockTable
from tests.simulation.sim.checkers.attribution import sender_of
from tests.simulation.sim.checkers.entry import AppliedEntry


class ScriptedLog:
    """Applies one command per entry, and passes each entry to a checker."""

    def __init__(self, check):
        self.table = LockTable()
        self.table.raise_level(levels.NEWEST)
        self.table.collects_events = True
        self._check, self._index = check, 0

    def apply(self, client, operation, stamp_ms=1):
        self._index += 1
        table, senders = self.table, Senders((sender_of(client, "connection"),))
        outcomes = table.apply(self._index, stamp_ms, [operation], senders)
        results = outcomes, table.take_ended_waits(), table.take_events()
        self._check(AppliedEntry(self._index, stamp_ms, [operation], *results), table)
        return outcomes[0]
