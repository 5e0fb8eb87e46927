"""LOCK.GET shows keys that are not locks as plain data, and LOCK.LIST omits them."""

import pytest

from resplock.operations import (
    Acquire,
    AcquireOptions,
    GetLock,
    HSet,
    ListLocks,
    ListPush,
    LockInfo,
    LockPage,
    Operation,
    SAdd,
    SetString,
    ZAdd,
)
from resplock.state import queries
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name
from tests.unit.state.harness import new_table

NOW = 1_800_000_000_000.0
HOLDER = b"285475da-9152-4c83-822a-67ee2f116a79:52"


def name_of(key: bytes) -> LockName:
    return lock_name(0, key)


LIMITER = HSet(name_of(b"rate"), (b"rate", b"5", b"interval", b"1000", b"type", b"0"))


def table_after(*operations: Operation) -> LockTable:
    table = new_table()
    table.apply(1, 1, operations)
    return table


def info_of(table: LockTable, name: LockName) -> LockInfo:
    found = queries.evaluate(table, GetLock(name), 1)
    assert isinstance(found, LockInfo)
    return found


def listed(table: LockTable) -> list[LockName]:
    page = queries.evaluate(table, ListLocks(0), 1)
    assert isinstance(page, LockPage)
    return [each.name for each in page.locks]


@pytest.mark.parametrize(
    "made",
    [
        ZAdd(name_of(b"redisson_lock_timeout:{x}"), ((NOW, HOLDER),)),
        ListPush(name_of(b"redisson_lock_queue:{x}"), (HOLDER,)),
        SetString(name_of(b"redisson_unlock_latch:{x}:5d2b"), b"1"),
        SetString(name_of(b"redisson_lock_token:{x}"), b"7"),
        SetString(name_of(b"{x}:" + HOLDER + b":rwlock_timeout:1"), b"1"),
        ZAdd(name_of(b"{rate}:permits"), ((NOW, b"\x08random"),)),
        ZAdd(name_of(b"{rate}:permits:5d2b"), ((NOW, b"\x08random"),)),
        SetString(name_of(b"{rate}:value"), b"4"),
        HSet(name_of(b"throttle"), (b"start", b"1", b"end", b"2", b"count", b"1")),
        HSet(name_of(b"group"), (b"resource", HOLDER, b"resource:lock_count", b"1")),
        HSet(name_of(b"user"), (b"age", b"41", b"name", b"Ada")),
        HSet(name_of(b"settings"), (b"mode", b"dark")),
        ZAdd(name_of(b"scores"), ((10.0, b"ada"),)),
        ListPush(name_of(b"jobs"), (b"job",)),
    ],
)
def test_plain_data_has_no_owner_and_is_not_listed(made: Operation) -> None:
    table = table_after(LIMITER, made)
    assert isinstance(made, ZAdd | ListPush | SetString | HSet)
    for name in (LIMITER.name, made.name):
        info = info_of(table, name)
        assert (info.owner, info.mode, info.holders, info.holds) == (None, "data", (), 0)
        assert info.version > 0
    assert listed(table) == []


@pytest.mark.parametrize(
    "made",
    [
        HSet(name_of(b"rlock"), (HOLDER, b"2")),
        HSet(name_of(b"rwlock"), (b"mode", b"write", HOLDER, b"2")),
        HSet(name_of(b"ruby"), (b"0", b"1800000000.25")),
        ZAdd(name_of(b"symfony"), ((NOW, b"token"),)),
        SAdd(name_of(b"readers"), (b"one",)),
        SetString(name_of(b"{x}:value"), b"token"),
        Acquire(name_of(b"plain"), b"me"),
    ],
)
def test_lock_keys_have_owner_and_are_listed(made: Operation) -> None:
    table = table_after(made)
    assert isinstance(made, ZAdd | SAdd | SetString | HSet | Acquire)
    info = info_of(table, made.name)
    assert info.mode == "exclusive"
    assert info.owner is not None
    assert info.holds == (2 if b"rlock" in made.name or b"rwlock" in made.name else 1)
    assert listed(table) == [made.name]


def test_reentrant_lock_reports_hold_count() -> None:
    name = name_of(b"again")
    table = table_after(*[Acquire(name, b"me", options=AcquireOptions(reentrant=True))] * 3)
    assert info_of(table, name).holds == 3
