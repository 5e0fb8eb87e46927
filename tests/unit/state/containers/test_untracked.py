"""A garbage collection blocks the event loop, so its work must not grow with the number of locks."""

import gc
import sys

import pytest

from resplock.operations import Acquire
from resplock.state.components.collections import Collection
from resplock.state.components.records import Element, Mode
from resplock.state.containers.untracked import untracked
from resplock.state.snapshots import TableSnapshot, restore
from resplock.types import lock_name
from tests.unit.state.harness import new_table


def items_in_tracked_dicts() -> int:
    gc.collect()
    return sum(len(each) for each in gc.get_objects() if type(each) is dict)


@pytest.mark.parametrize("owners", [3, 10_000])
@pytest.mark.parametrize("is_restored", [False, True])
def test_collection_does_not_visit_locks(owners: int, is_restored: bool) -> None:
    def visited_with(locks: int) -> int:
        table = new_table()
        for number in range(locks):
            # One hash tag keeps the number of allocated slots constant.
            name, owner = lock_name(0, b"{a}%d" % number), b"%d" % (number % owners)
            table.apply(number + 1, 1000, [Acquire(name, owner, 600_000)])
        if is_restored:
            table = restore(iter(TableSnapshot(table).next_chunk, None))
        return items_in_tracked_dicts()

    # The bounded caches account for the rest.
    assert visited_with(30_000) - visited_with(10_000) < 5_000


def test_collection_does_not_visit_elements() -> None:
    created = Collection(Mode.HASH)
    for version in range(10):
        created.put(b"%d" % version, Element(b"", version, 0))
    restored = Collection.from_contents(Mode.HASH, {}, [])
    for each in (created, restored, created.copy()):
        assert not gc.is_tracked(each.elements)


def test_untracked_dict_frees_its_items() -> None:
    value: list[int] = []
    references = sys.getrefcount(value)
    items = untracked({1: value})
    items[2] = value
    assert not gc.is_tracked(items)
    del items
    assert sys.getrefcount(value) == references
