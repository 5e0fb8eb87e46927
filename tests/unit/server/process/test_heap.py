"""Replacing the state: no step grows with its size, and the old state is freed completely."""

import gc
import sys
import weakref
from collections.abc import Callable, Iterator
from itertools import pairwise
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock import levels
from resplock import operations as ops
from resplock.errors import CorruptSnapshot
from resplock.server.process import heap
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.types import NodeId, lock_name
from tests.framework.waiting import eventually
from tests.unit.state.twin import image

pytestmark = pytest.mark.standard


WAITS = ops.AcquireOptions(wait_ms=60_000, blocking=False)
FREE_LISTS_MAX = 10_000
"""More blocks than the interpreter keeps for reuse."""


@pytest.fixture(autouse=True)
def _without_collector() -> Iterator[None]:
    """Start without unused states, and let only reference counts free anything."""
    gc.collect()
    heap.free_unused_states()
    gc.disable()
    yield
    gc.enable()


def populated(count: int, tag: bytes = b"") -> LockTable:
    """Return a state with `count` records of each kind that can be numerous."""
    table = LockTable()
    table.raise_level(levels.NEWEST)
    for number in range(count):
        lock, members, empty = (
            lock_name(0, b"%b%b%d" % (tag, kind, number)) for kind in (b"l", b"s", b"e")
        )
        operations: list[ops.Operation] = [
            ops.Acquire(lock, b"holder%d" % number, 60_000, request=b"r"),
            ops.Acquire(lock, b"waiter%d" % number, 60_000, options=WAITS),
            ops.SAdd(members, (b"a", b"b")),
            ops.BlockingPop((empty,), client=ops.ClientId(NodeId("n1"), 1, number + 1)),
            ops.ListPush(lock_name(0, b"list"), (b"item%d" % number,), to_front=False),
            ops.Watch((lock,)),
        ]
        table.apply(1 + 10 * number, 1, operations)
    return table


def watch(table: LockTable) -> Callable[[], bool]:
    """Return a function that reports whether `table` was freed. Compiled tables have no weak references."""

    def marker(*_: object) -> None:
        pass

    table.on_applied, reference = marker, weakref.ref(marker)
    return lambda: reference() is None


def garbage_of_state() -> set[type]:
    """Collect, and return the state machine's types among the garbage. Other threads leave garbage too."""
    gc.set_debug(gc.DEBUG_SAVEALL)
    try:
        gc.collect()
        return {
            type(each) for each in gc.garbage if type(each).__module__.startswith("resplock.state")
        }
    finally:
        gc.set_debug(0)
        gc.garbage.clear()


def test_state_with_unbroken_cycles_is_left_as_garbage() -> None:
    """This is the control for `garbage_of_state`."""
    populated(1)
    assert LockTable in garbage_of_state()


@pytest.mark.parametrize("tag", [b"", b"{one slot}"])
@pytest.mark.parametrize("count", [1_000, 4_000])
def test_state_is_freed_completely_in_bounded_slices(count: int, tag: bytes) -> None:
    before = sys.getallocatedblocks()
    stack: list[Any] = [populated(count, tag)]
    stack[0].break_cycles()
    blocks = [sys.getallocatedblocks()]
    blocks.extend(sys.getallocatedblocks() for _ in heap.free_in_slices(stack))
    assert blocks[0] - before > 30 * count
    assert max(a - b for a, b in pairwise(blocks)) < 10 * heap.SLICE_OBJECTS
    assert blocks[-1] - before < FREE_LISTS_MAX
    assert not garbage_of_state(), "the state has a cycle that `break_cycles` does not break"


@pytest.mark.parametrize(
    "add",
    [
        ops.SAdd,
        lambda name, words: ops.ZAdd(name, tuple((1.0, word) for word in words)),
        ops.ListPush,
    ],
    ids=["set", "sorted set", "list"],
)
def test_long_collection_is_freed_in_bounded_slices(add: Callable[..., ops.Operation]) -> None:
    table, name = LockTable(), lock_name(0, b"long")
    table.raise_level(levels.NEWEST)
    for index in range(1, 31):
        table.apply(index, 1, [add(name, tuple(b"%d:%d" % (index, each) for each in range(1_000)))])
    table.break_cycles()
    stack: list[Any] = [table]
    del table
    blocks = [sys.getallocatedblocks()]
    blocks.extend(sys.getallocatedblocks() for _ in heap.free_in_slices(stack))
    assert blocks[0] - blocks[-1] > 30_000
    assert max(a - b for a, b in pairwise(blocks)) < 10 * heap.SLICE_OBJECTS


def test_freeing_leaves_shared_objects_intact() -> None:
    shared = {number: [number] for number in range(1_000)}
    list(heap.free_in_slices([[{"shared": shared}, shared] * 500]))
    assert shared == {number: [number] for number in range(1_000)}


def test_replacing_state_runs_only_young_collections() -> None:
    chunks, generations = image(populated(2_000)), set[int]()

    def record(_: str, info: dict[str, int]) -> None:
        generations.add(info["generation"])

    thresholds = gc.get_threshold()
    gc.set_threshold(1_000, 2, 2)
    gc.collect()
    gc.enable()
    gc.callbacks.append(record)
    try:
        table = heap.load_state(iter(chunks))
        assert gc.get_threshold() == (1_000, 2, 2)
        gc.disable()
        assert len(gc.get_objects(0)) + len(gc.get_objects(1)) < 100
        is_freed = watch(table)
        heap.poll_states(table)
        table = LockTable()
        eventually(lambda: heap.poll_states(table) or is_freed(), "the old state is freed")
    finally:
        gc.callbacks.remove(record)
        gc.set_threshold(*thresholds)
    assert generations == {0}


def test_unused_state_is_freed_before_next_one_loads() -> None:
    is_freed = watch(heap.load_state(None))

    def chunks() -> Iterator[bytes]:
        assert is_freed()
        yield from image(LockTable())

    assert not is_freed()
    heap.load_state(chunks())


def test_state_that_is_replaced_while_another_is_freed_is_freed_too(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    tables = [LockTable()]
    is_freed = watch(tables[0])

    def poll_instead(_: list[Any]) -> Iterator[None]:
        heap.poll_states(tables.pop())
        yield

    heap.load_state(None)
    with monkeypatch.context() as patch:
        patch.setattr(heap, "free_in_slices", poll_instead)
        heap.free_unused_states()
    heap.free_unused_states()
    assert is_freed()


def test_state_is_kept_while_referenced_or_read_by_snapshot() -> None:
    chunks = image(populated(300))
    table = heap.load_state(iter(chunks))
    is_freed = watch(table)
    heap.free_unused_states()
    assert image(table) == chunks
    assert table.handlers
    snapshot = TableSnapshot(table)
    del table
    heap.free_unused_states()
    assert not is_freed()
    assert list(iter(snapshot.next_chunk, None)) == chunks
    heap.free_unused_states()
    assert is_freed()


def test_partly_loaded_state_is_freed_while_error_is_alive() -> None:
    chunks = image(populated(2_000))
    gc.collect()
    before = sys.getallocatedblocks()
    with pytest.raises(CorruptSnapshot) as raised:
        heap.load_state(iter([*chunks, b"corrupt"]))
    assert sys.getallocatedblocks() - before > 50_000
    heap.free_unused_states()
    assert sys.getallocatedblocks() - before < FREE_LISTS_MAX, raised


def test_state_held_by_garbage_is_collected_after_timeout(monkeypatch: pytest.MonkeyPatch) -> None:
    cycle: list[Any] = [LockTable()]
    cycle.append(cycle)
    is_freed, current = watch(cycle[0]), LockTable()
    heap.poll_states(cycle[0])
    del cycle
    heap.poll_states(current)
    assert not is_freed()
    monkeypatch.setattr(heap, "LEAK_TIMEOUT_S", 0.0)
    with capture_logs() as logs:
        heap.poll_states(current)
    gc.unfreeze()
    assert is_freed()
    assert [each["log_level"] for each in logs] == ["warning"]
