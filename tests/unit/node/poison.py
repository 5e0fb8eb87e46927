"""Poison entries: commands that raise when they are applied, and the cluster's recovery from them."""

from typing import Any

import pytest

from resplock import levels
from resplock.node.admin_requests import SkipCommand
from resplock.operations import Done, SetString
from resplock.raft.entries import EntryKind
from resplock.state.table import LockTable
from tests.unit.node.servers import (
    Caller,
    Server,
    Trio,
    acquire,
    image,
    leader_of,
    name,
    pass_until,
)

ALL = {"n1", "n2", "n3"}
POISON = SetString(name("poison"), b"x")
"""Fails on the nodes in `Bug.strikes`."""
WORSE = SetString(name("worse"), b"x")
"""Fails on every node."""
"""A command that fails on every node, even those that can apply POISON."""


class Bug:
    """An injected bug: on some nodes, SET of one key changes the state partially and then raises."""

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.strikes = set(ALL)
        self.servers: dict[str, Server] = {}
        real = LockTable.set_string

        def set_string(table: LockTable, operation: SetString, index: int) -> Any:
            if operation.name == WORSE.name or (
                operation.name == POISON.name and self._strikes(table)
            ):
                real(table, SetString(name("half"), b"changed"), index)
                raise KeyError("a fault")
            return real(table, operation, index)

        patch.setattr(LockTable, "set_string", set_string)

    def _strikes(self, table: LockTable) -> bool:
        for id, server in self.servers.items():
            if server.node.table is table:
                return id in self.strikes
        return False


def trio_with(bug: Bug, **config: Any) -> Trio:
    """Return three nodes that have the bug, with n1 as the leader and one lock held."""
    trio = Trio(level=config.pop("level", levels.NEWEST), takes_snapshots=True, **config)
    bug.servers = trio.servers
    trio.elect("n1")
    trio["n1"].do(acquire("lock"))
    trio.pass_time(100)
    return trio


def are_healthy(trio: Trio) -> bool:
    return not any(server.node.core.is_degraded for server in trio.servers.values())


def assert_recovered(trio: Trio) -> None:
    """Assert that the cluster accepts writes, is consistent, and has no trace of the failed command."""
    caller = Caller()
    trio["n2"].node.submit(caller, [SetString(name("b"), b"new")])
    trio.pass_time(500)
    assert caller.results == [Done()], caller.results
    states = {tuple(image(server.node.table)) for server in trio.servers.values()}
    assert len(states) == 1, "the nodes have diverged"
    assert trio["n1"].node.table.locks.get(name("half")) is None, "a partial change remains"


def skip_count(trio: Trio) -> int:
    """Return the number of skip entries in n1's log."""
    return trio["n1"].kinds().count(EntryKind.SKIP)


def skip(trio: Trio, index: int) -> object:
    """Ask n2 to skip a command, as an operator."""
    operator = Caller()
    trio["n2"].node.submit_admin(operator, SkipCommand(index))
    pass_until(trio, lambda: bool(operator.results))
    return operator.take()[0]


def failed_index(trio: Trio) -> int:
    """Return the log index of the command that the leader failed to apply."""
    failure = leader_of(trio).node.recovery.health.failure
    assert failure is not None, "the leader has not failed"
    assert failure.skipped is not None, failure
    return failure.skipped[0]
