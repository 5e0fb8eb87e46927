"""SCAN and LOCK.LIST on large hash slots: concurrent clients, several nodes, and the index behind them."""

import random
from collections.abc import Iterable, Iterator
from typing import Any

import pytest

from resplock import levels
from resplock import operations as ops
from resplock.state import queries, snapshots, undo
from resplock.state.components import sorted_slots
from resplock.state.containers.slotmap import SlotMap
from resplock.state.table import LockTable
from resplock.types import LockName, hash_slot, lock_name
from tests.unit.state.harness import new_table
from tests.unit.state.large_slots import index_small_slots

both_commands = pytest.mark.parametrize("command", ["SCAN", "LOCK.LIST"])


def jobs(numbers: Iterable[int], tag: bytes = b"jobs") -> list[LockName]:
    return [lock_name(0, b"{%b}:%07d" % (tag, number)) for number in numbers]


def acquire(table: LockTable, names: list[LockName]) -> None:
    table.apply(table.last_version + 1, 1, [ops.Acquire(name, b"me") for name in names])


def release(table: LockTable, names: list[LockName]) -> None:
    table.apply(table.last_version + 1, 1, [ops.Release(name, b"me") for name in names])


def table_with(names: list[LockName], level: int = levels.NEWEST) -> LockTable:
    table = new_table(level)
    acquire(table, names)
    return table


def restored(table: LockTable) -> LockTable:
    chunks: Iterator[bytes] = iter(snapshots.TableSnapshot(table).next_chunk, None)
    return snapshots.restore(chunks)


class Iteration:
    """One client's SCAN or LOCK.LIST."""

    def __init__(self, command: str, count: int = 500) -> None:
        self.is_scan, self.count = command == "SCAN", count
        self.cursor: Any = 0 if self.is_scan else b"0"
        self.found: list[LockName] = []
        self.pages = 0

    @property
    def is_done(self) -> bool:
        return self.pages > 0 and self.cursor in (0, b"0")

    def read_page(self, table: LockTable) -> None:
        page: Any
        if self.is_scan:
            page = queries.evaluate(table, ops.Scan(0, self.cursor, count=self.count), 1)
            self.found += page.names
        else:
            page = queries.evaluate(table, ops.ListLocks(0, self.cursor, count=self.count), 1)
            self.found += [info.name for info in page.locks]
        self.cursor = page.cursor
        self.pages += 1

    def finish(self, *tables: LockTable) -> list[LockName]:
        """Read the remaining pages from these nodes in turn, and return all names, sorted."""
        while not self.is_done:
            assert self.pages < 1_000, "the iteration does not end"
            self.read_page(tables[self.pages % len(tables)])
        return sorted(self.found)


@pytest.mark.standard
@both_commands
@pytest.mark.parametrize(("clients", "tags", "keys"), [(5, 1, 9_000), (20, 6, 1_100)])
def test_concurrent_iterations_all_end_without_extra_pages(
    command: str, clients: int, tags: int, keys: int
) -> None:
    names = [name for tag in range(tags) for name in jobs(range(keys), b"t%d" % tag)]
    table = table_with(names)
    iterations = [Iteration(command) for _ in range(clients)]
    for turn in range(len(names) // 500 + 1 + clients):
        for iteration in iterations[: turn + 1]:  # staggered, so that they are in different slots
            if not iteration.is_done:
                iteration.read_page(table)
    for iteration in iterations:
        assert iteration.is_done
        assert sorted(iteration.found) == sorted(names)


@both_commands
def test_iteration_on_second_node_ignores_abandoned_one(command: str) -> None:
    leader, follower = table_with(jobs(range(5_000))), table_with(jobs(range(5_000)))
    Iteration(command, 10).read_page(follower)
    for table in (leader, follower):
        acquire(table, jobs(range(5_000, 8_000)))
    iteration = Iteration(command)
    iteration.read_page(leader)
    assert iteration.finish(follower) == jobs(range(8_000))


@both_commands
def test_nodes_with_different_histories_return_equal_pages(command: str) -> None:
    """The slot has an index on the node where it was once large, and none on the restored node."""
    leader = table_with(jobs(range(1_100)))
    release(leader, jobs(range(300)))
    follower = restored(leader)
    first, second = Iteration(command, 100), Iteration(command, 100)
    while not first.is_done:
        first.read_page(leader)
        second.read_page(follower)
        assert (first.cursor, first.found) == (second.cursor, second.found)
    assert sorted(first.found) == jobs(range(300, 1_100))


@both_commands
def test_cursors_are_exchangeable_with_release_0_5(command: str) -> None:
    """0.5.0 returns cursors with a node-local sort ID, and sorts again for a cursor that has none."""
    table = table_with(jobs(range(2_000)), levels.RELEASE_0_5)
    iteration = Iteration(command)
    iteration.read_page(table)
    if iteration.is_scan:
        position = sorted(map(sorted_slots.position_of, jobs(range(2_000))))[500]
        assert iteration.cursor == (hash_slot(jobs([0])[0]) << 39) + (position << 4)
        iteration.cursor += 3
    else:
        (last,) = jobs([499])
        assert iteration.cursor == b"%d-%b" % (hash_slot(last), last.hex().encode())
        iteration.cursor += b"-3"
    assert iteration.finish(table) == jobs(range(2_000))


@pytest.mark.standard
@both_commands
@pytest.mark.parametrize(
    ("keys", "level"), [(5_000, levels.RELEASE_0_5), (300, levels.RELEASE_0_6)]
)
def test_iteration_ends_while_names_are_added_ahead_of_cursor(
    command: str, keys: int, level: int
) -> None:
    """A queue of numbered jobs moves faster than the client reads."""
    staying = jobs(range(0, 9_000_000, 45_000))
    table, step = table_with(staying + jobs(range(1, keys)), level), keys // 5
    iteration, oldest = Iteration(command, step // 2), 1
    while not iteration.is_done:
        assert iteration.pages < 50, "the iteration does not end"
        iteration.read_page(table)
        acquire(table, jobs(range(oldest + keys - 1, oldest + keys - 1 + step)))
        release(table, sorted(set(jobs(range(oldest, oldest + step))) - set(staying)))
        oldest += step
    assert len(set(iteration.found)) == len(iteration.found)
    assert set(staying) <= set(iteration.found)


@both_commands
def test_page_does_not_read_whole_large_slot_when_patched(
    command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    table = restored(table_with(jobs(range(3_000))))
    acquire(table, jobs(range(3_000, 3_010)))
    hashed: list[LockName] = []
    position_of = sorted_slots.position_of

    def counting(name: LockName) -> int:
        hashed.append(name)
        return position_of(name)

    monkeypatch.setattr(sorted_slots, "position_of", counting)
    for method in ("names", "records", "sorted_slot"):
        monkeypatch.delattr(SlotMap, method)
    assert Iteration(command, 100).finish(table) == jobs(range(3_010))
    assert len(hashed) < 100


@pytest.mark.parametrize("positions", [1, 5, 1 << 35])
def test_index_follows_writes_expiry_and_rollback_when_patched(
    positions: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    index_small_slots(monkeypatch)
    position_of = sorted_slots.position_of
    monkeypatch.setattr(sorted_slots, "position_of", lambda name: position_of(name) % positions)
    rng, table, names = random.Random(1), table_with([]), jobs(range(80))
    slot, sizes = hash_slot(names[0]), set[int]()
    for step in range(1, 1_200):
        name = rng.choice(names)
        growing: list[Any] = [
            ops.Acquire(name, b"me", rng.choice((0, 100))),
            ops.Acquire(name, b"me", options=ops.AcquireOptions(shared=True)),
            ops.SetString(name, b"v"),
            ops.SAdd(name, (b"member",)),
        ]
        deletes = ops.DelMany(tuple(rng.sample(names, 4)))
        operation = deletes if step % 400 > 250 else rng.choice([*growing, ops.Del(name)])
        if rng.random() < 0.2:
            savepoint = undo.create_savepoint(table)
            table.apply_transaction_step(operation, step)
            undo.roll_back(table, savepoint)
            undo.release_savepoint(table, savepoint)
        else:
            table.apply(step, step, [operation])
        table.sorted_slots.check()
        sizes.add(table.locks.count(slot))
        if rng.random() < 0.2:
            after = list(table.sorted_slots.names_after(slot, name))
            assert after == sorted(each for each in table.locks.names(slot) if each > name)
    assert max(sizes) > 50
    assert table.locks.count(slot) <= 5, "the index was never dropped"
