"""Checks which client each hold is attributed to (I22 of spec/rules.md).

Each simulated client uses its client name as its owner, so a hold normally names its owner. The exception is
a hold that RENAME, COPY or MOVE created: that hold names the caller until the owner renews it.
"""

from collections.abc import Callable

from resplock.operations import Exec, KeepAlive, Operation, pack_sender, unpack_sender
from resplock.operations.inspection import keys_read_by
from resplock.state.components.records import Hold
from resplock.state.table import LockTable
from resplock.types import LockName
from tests.simulation.sim.checkers.entry import AppliedEntry
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.workloads import strings
from tests.simulation.sim.workloads.acquire_options import names_of

_OWNERS = b"c"
"""The prefix of every client name. Values that clients generate for string keys have another one."""


def sender_of(owner: bytes, connection: object) -> bytes:
    """Return the sender of the commands on an owner's connection.

    These clients bypass the permission checks, so their user is one that no workload restricts.
    """
    return pack_sender(b"clients", owner, str(connection)) if owner else b""


class AttributionChecker:
    """Checks the client that is recorded in each hold."""

    def __init__(self, caller_of: Callable[[Operation], bytes]) -> None:
        """caller_of: returns the name of the client that sent a transaction."""
        self._caller_of = caller_of
        self._copied_by: dict[tuple[LockName, int], bytes] = {}
        """The client that created a hold from another key, by lock and fencing token."""

    def check(self, entry: AppliedEntry, table: LockTable) -> None:
        """Raise Violation if a lock that this entry touched names the wrong client."""
        for operation, outcome in zip(entry.operations, entry.outcomes, strict=True):
            for name, value in strings.moved_values(operation, outcome):
                lock = table.locks.get(name)
                if lock is not None and (hold := lock.hold_of(value)) is not None:
                    caller = self._copied_by[name, hold.version] = self._caller_of(operation)
                    if sum(_may_touch(each, name) for each in entry.operations) == 1:
                        self._expect(name, hold, caller)
        asked = {name for operation in entry.operations for name in names_of(operation)}
        for name in asked | {name for ended in entry.ended for name in ended.names}:
            lock = table.locks.get(name)
            for hold in () if lock is None else lock.holds:
                if _client_of(hold) == hold.owner:
                    self._copied_by.pop((name, hold.version), None)
                elif hold.owner.startswith(_OWNERS):
                    self._expect(name, hold, self._copied_by.get((name, hold.version), hold.owner))

    def _expect(self, name: LockName, hold: Hold, client: bytes) -> None:
        named = _client_of(hold)
        if named != client:
            raise Violation(f"I22: {hold} of {name!r} names {named!r} instead of {client!r}")


def _client_of(hold: Hold) -> bytes | None:
    sender = unpack_sender(hold.sender)
    return None if sender is None else sender.name


def _may_touch(operation: Operation, name: LockName) -> bool:
    if isinstance(operation, Exec):
        return any(_may_touch(step, name) for step in operation.steps)
    return isinstance(operation, KeepAlive) or name in keys_read_by(operation)
