"""Locks share objects for equal values, which saves about 20% of their memory."""

import sys

import pytest

from resplock.operations import Acquire, Del, SetString
from resplock.state.components.records import Hold
from resplock.state.containers.interning import DEFAULT_CAPACITY, Interner
from resplock.state.snapshots import TableSnapshot, restore
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name
from tests.unit.state.harness import new_table

TTL_MS = 12_345_678
NAMES = [lock_name(0, b"lock-%d" % number) for number in range(3)]


def hold_of(table: LockTable, name: LockName) -> Hold:
    lock = table.locks.get(name)
    assert lock is not None
    return lock.holds[0]


@pytest.mark.parametrize("is_restored", [False, True])
def test_locks_of_one_owner_share_owner_and_ttl_objects(is_restored: bool) -> None:
    table = new_table()
    for index, name in enumerate(NAMES, 1):
        owner, ttl_ms = bytes(bytearray(b"somebody")), int(str(TTL_MS))  # new objects
        table.apply(index, 1000, [Acquire(name, owner, ttl_ms)])
    if is_restored:
        table = restore(iter(TableSnapshot(table).next_chunk, None))
    second, third = (hold_of(table, name) for name in NAMES[1:])
    assert second.owner is third.owner
    assert second.ttl_ms is third.ttl_ms


def test_alternating_ttls_keep_their_values_and_share_objects() -> None:
    table, ttls_ms = new_table(), [TTL_MS, 0, TTL_MS, TTL_MS + 1, TTL_MS + 1]
    names = [lock_name(0, b"lock-%d" % number) for number in range(len(ttls_ms))]
    table.apply(
        1, 1000, [SetString(name, b"me", ttl) for name, ttl in zip(names, ttls_ms, strict=True)]
    )
    holds = [hold_of(table, name) for name in names]
    assert [hold.ttl_ms for hold in holds] == ttls_ms
    assert [hold.deadline_ms for hold in holds] == [ttl and 1000 + ttl for ttl in ttls_ms]
    assert holds[0].deadline_ms is holds[2].deadline_ms
    assert holds[3].deadline_ms is holds[4].deadline_ms


def test_deleted_large_value_is_not_retained() -> None:
    table, value = new_table(), bytes(10_000)
    references = sys.getrefcount(value)
    table.apply(1, 1000, [SetString(NAMES[0], value), Del(NAMES[0])])
    assert sys.getrefcount(value) == references


def test_interner_size_is_bounded() -> None:
    shared = Interner()
    for number in range(3 * DEFAULT_CAPACITY):
        assert shared.intern(number) == number
        assert len(shared) <= DEFAULT_CAPACITY
