"""What `resplock compare` finds in the snapshots of nodes."""

from collections.abc import Iterable, Iterator, Sequence

import pytest

from resplock import levels
from resplock.cli import snapshot_diff
from resplock.cli.snapshot_diff import SnapshotDiff
from resplock.operations import (
    Acquire,
    AcquireOptions,
    Expire,
    HSet,
    ListPush,
    Operation,
    SAdd,
    SetString,
    ZAdd,
)
from resplock.state.snapshots import TableSnapshot
from resplock.state.table import LockTable
from resplock.types import LockName, lock_name

pytestmark = pytest.mark.standard


def name(key: bytes, db: int = 0) -> LockName:
    return lock_name(db, key)


def push(key: bytes, *items: bytes, db: int = 0) -> ListPush:
    return ListPush(name(key, db), items)


def chunks(*operations: Operation) -> Iterator[bytes]:
    """The snapshot of a node that has applied this."""
    table = LockTable()
    table.raise_level(levels.NEWEST)
    for index, operation in enumerate(operations, 1):
        table.apply(index, index, [operation])
    return iter(TableSnapshot(table).next_chunk, None)


def compare(*nodes: Iterable[Operation]) -> SnapshotDiff:
    names = [f"n{number}" for number in range(1, len(nodes) + 1)]
    return SnapshotDiff(names, [chunks(*each) for each in nodes])


def shown(*nodes: Iterable[Operation]) -> list[str]:
    """The differences, as lines."""
    return [
        f"{each.title} | " + " | ".join(f"{','.join(ids)}: {text}" for ids, text in each.variants)
        for each in compare(*nodes).differences.values()
    ]


MANY = [push(b"job:%d" % number, b"x" * 1000, b"%d" % number) for number in range(200)]


def test_equal_nodes_have_no_differences() -> None:
    found = compare(MANY, MANY, MANY)
    assert (found.keys, found.differences) == (200, {})


def test_nodes_are_grouped_with_majority_first() -> None:
    right, wrong = [push(b"jobs", b"a", b"b")], [push(b"jobs", b"a", b"b", b"b")]
    assert shown(wrong, right, right) == ["jobs (list) | n2,n3: 2 items | n1: 3 items"]


@pytest.mark.parametrize("place", [0, 77, 199])
def test_one_wrong_key_among_many_is_found(place: int) -> None:
    """Later chunks start at different keys, but their contents still compare equal."""
    wrong = [*MANY]
    wrong[place] = push(b"job:%d" % place, b"x" * 1000, b"%d" % place, b"again")
    found = compare(MANY, wrong)
    assert found.keys == 200
    assert found.differences.keys() == {name(b"job:%d" % place)}


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (push(b"k", b"a", b"b"), push(b"k", b"a", b"c"), 'index 1 is "c", not "b"'),
        (
            HSet(name(b"k"), (b"f", b"1")),
            HSet(name(b"k"), (b"f", b"2")),
            '"f" is "2", not "1"',
        ),
        (
            HSet(name(b"k"), (b"f", b"1")),
            HSet(name(b"k"), (b"g", b"1")),
            '"g" is present',
        ),
        (SAdd(name(b"k"), (b"m",)), SAdd(name(b"k"), (b"o",)), '"o" is present'),
        (
            ZAdd(name(b"k"), ((1.0, b"m"),)),
            ZAdd(name(b"k"), ((0.5, b"m"),)),
            '"m" is 0.5, not 1',
        ),
        (SetString(name(b"k"), b"v"), SetString(name(b"k"), b"w"), '"w" with version 1'),
        (
            Acquire(name(b"k"), b"me", 1000),
            Acquire(name(b"k"), b"me", 2000),
            "timestamps or versions differ",
        ),
    ],
)
def test_diff_describes_differing_element(one: Operation, other: Operation, expected: str) -> None:
    (line,) = shown([one], [other])
    assert line.endswith(expected)


def test_missing_key_is_a_difference_even_if_it_is_the_last() -> None:
    assert shown([push(b"a", b"1")], []) == ["a (list) | n1: 1 item | n2: missing"]
    assert shown([], [SetString(name(b"a"), b"1")]) == [
        'a (lock or string) | n1: missing | n2: "1" with version 1'
    ]


def test_keys_and_values_are_escaped_and_truncated() -> None:
    key, item = b"\x1b[2Jjobs\r\n\xff\x00", b"\x07\xe2\x80\xae" + b"x" * 100
    (line,) = shown([push(key, b"a", db=3)], [push(key, item, db=3)])
    assert line.startswith("\\x1b[2Jjobs\\r\\n\\xff\\x00 (list, database 3) | ")
    assert '"\\x07\\u202exxx' in line
    assert line.isprintable()
    assert len(line) < 250


def test_different_type_or_ttl_is_reported() -> None:
    assert shown([push(b"k", b"a")], [SAdd(name(b"k"), (b"a",))]) == [
        "k (list or set) | n1: 1 item | n2: 1 member"
    ]
    lives = Expire(name(b"k"), 5000)
    assert len(shown([push(b"k", b"a"), lives], [push(b"k", b"a")])) == 1


def test_different_waiters_are_reported() -> None:
    waits = Acquire(name(b"k"), b"you", 1000, options=AcquireOptions(wait_ms=1000))
    titles = [
        each.title
        for each in compare(
            [Acquire(name(b"k"), b"me", 1000), waits], [Acquire(name(b"k"), b"me", 1000)]
        ).differences.values()
    ]
    assert "clients that wait for locks" in titles


def test_differences_are_truncated_at_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(snapshot_diff, "DIFFERENCES_MAX", 5)
    others: Sequence[Operation] = [push(b"job:%d" % number, b"other") for number in range(200)]
    found = compare(MANY, others)
    assert (len(found.differences), found.has_more) == (5, True)
