"""Nodes that run consistency checks, and a way to make one of them diverge."""

from resplock.operations import ListPush, SetString
from tests.unit.node.servers import Server, Trio, acquire, name

EVERY_MS = 20_000
"""The default interval between consistency checks."""


def trio_with_checks(every_ms: int = EVERY_MS) -> Trio:
    """Return three nodes, led by n1, that hold a lock, a string and a list, and compare their states."""
    trio = Trio(compare_every_ms=every_ms, takes_snapshots=True)
    trio.elect("n1")
    trio["n1"].do(acquire("lock"), SetString(name("a"), b"1"), ListPush(name("list"), (b"x",)))
    trio.pass_time(100)
    return trio


def diverge(server: Server, key: str, value: bytes) -> None:
    """Change a key on one node only, as a bug would."""
    table = server.node.table
    lock = table.locks.get(name(key))
    table.apply(server.node.core.applied_index + 1, table.clock_ms, [SetString(name(key), value)])
    table.last_version -= 1
    assert table.locks.get(name(key)) != lock, f"{key} is unchanged"
