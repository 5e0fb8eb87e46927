"""Write a sequence of commands once, and turn it into a log for each release."""

import shlex
from functools import cache
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import fields, replace

from resplock import levels
from resplock import operations as ops
from resplock.operations.connection_bound import is_connection_bound
from resplock.resp.commands import find
from tests.framework.releases import LEVELS
from tests.release.formats import log_format
from tests.release.formats.driver import Entry, Log
from tests.simulation.explore.locks.world import client_id, sender

Command = str | ops.Operation
"""An operation, or a command with a shell's quoting."""
_FIRST_LEVELS = {
    item.name: LEVELS[version]
    for version, item in sorted(log_format.load().values(), key=lambda row: -LEVELS[row[0]])
}
"""The level that introduced each type and field. Of several paths to one field, the earliest counts."""
_UNGATED = {"Eval.db", "FCall.db", "GetLock.hides_addresses", "ListLocks.hides_addresses"}
"""Leaders have logged these fields at every level, although earlier releases ignore them."""
_fields = cache(fields)


def bind(command: Command, connection: int = 1) -> ops.Operation:
    """Return the operation that a node would log for a client's command."""
    if not isinstance(command, str):
        return command
    argv = [word.encode() for word in shlex.split(command)]
    bound = find(argv).bind(argv, 0)
    if isinstance(bound, ops.Query):
        return ops.LoggedQuery(bound)
    if is_connection_bound(bound):
        return replace(bound, options=replace(bound.options, client=client_id(connection)))
    return bound


def can_be_logged(value: object, level: int) -> bool:
    """Return whether a leader at this level admits an operation, or a value in it."""
    if isinstance(value, tuple):
        return all(can_be_logged(each, level) for each in value)
    if not isinstance(value, Struct):
        return True
    kind = type(value).__name__
    return _FIRST_LEVELS.get(kind, levels.FIRST) <= level and all(
        _FIRST_LEVELS.get(f"{kind}.{field.name}", levels.NEWEST) <= level
        and can_be_logged(getattr(value, field.name), level)
        for field in _fields(type(value))
        if getattr(value, field.name) != field.default and f"{kind}.{field.name}" not in _UNGATED
    )


class _Batch(NamedTuple):
    first: int
    stamp_ms: int
    operations: list[ops.Operation]
    connection: int


class LogBuilder:
    """A sequence of entries that does not depend on a release."""

    def __init__(self) -> None:
        self.limits: dict[str, int] = {}
        """See `Log.limits`."""
        self.now_ms = self.index = 1
        self._batches: list[_Batch] = []
        self._upgrade_index = 0

    def send(self, *commands: Command, connection: int = 1) -> None:
        """Append one entry. Connection 0 stands for a node's own operations."""
        bound = [bind(each, connection) for each in commands]
        self._batches.append(_Batch(self.index, self.now_ms, bound, connection))
        self.index += len(commands) or 1

    def transaction(self, *commands: Command, connection: int = 1) -> None:
        self.send(
            ops.Exec(tuple(bind(each, connection) for each in commands)), connection=connection
        )

    def disconnect(self, connection: int) -> None:
        self.send(ops.Disconnect((client_id(connection),)), connection=0)

    def limit_memory(self, limit_bytes: int) -> None:
        self.send(ops.SetMemoryLimits((ops.NodeMemoryLimit("n0", limit_bytes),)), connection=0)

    def wait(self, duration_ms: int) -> None:
        self.now_ms += duration_ms
        self.send()

    def upgrade(self) -> None:
        """Raise the feature level here. A release applies the earlier entries at its predecessor's level."""
        self._upgrade_index = self.index

    def build(self, newest_level: int) -> Log:
        """Return the log for a release, without the commands that its leader would reject."""
        former_level = levels.highest_known_up_to(newest_level - 1) or newest_level
        entries = []
        for first, stamp_ms, operations, connection in self._batches:
            level = former_level if first < self._upgrade_index else newest_level
            admitted = [each for each in operations if can_be_logged(each, level)]
            has_senders = admitted and level >= levels.RELEASE_0_4
            packed = sender(connection, level) if connection else b""
            senders = ops.Senders((packed,) * len(admitted)) if has_senders else None
            entries.append(Entry(level, first, stamp_ms, ops.encode_batch(admitted, senders)))
        return Log(entries, self.limits)
