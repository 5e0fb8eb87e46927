"""The replicated LRU order of the script cache, and its fairness between users."""

import pytest

from resplock import levels, limits
from resplock.operations import Eval, Operation, ScriptLoad, Senders
from resplock.operations.senders import pack_sender
from resplock.script import script_sha1
from resplock.state.components.script_cache import ScriptCache
from resplock.state.snapshots.codec import restore
from resplock.state.table import LockTable
from tests.unit.state.harness import new_table
from tests.unit.state.twin import image

A, B = b"return 1", b"return 2"


def test_repeated_get_moves_script_to_end_after_any_other_change() -> None:
    cache = ScriptCache()
    cache.restore(script_sha1(A), A)
    for change in (
        lambda: cache.restore(script_sha1(B), B),
        lambda: cache.get(script_sha1(B)),
        lambda: cache.demote(script_sha1(A)),
    ):
        assert cache.get(script_sha1(A)) is not None
        assert cache.sources()[-1] == A
        change()
        assert cache.sources() == [A, B]
    cache.get(script_sha1(A))
    assert cache.sources() == [B, A]
    cache.clear()
    assert cache.get(script_sha1(A)) is None


def table_at(level: int) -> LockTable:
    table = new_table(level)
    return table


def send(table: LockTable, user: bytes, *operations: Operation) -> None:
    for number, operation in enumerate(operations):
        sender = pack_sender(user, b"", f"192.0.2.1:{number}")  # each on a new connection
        table.apply(1, 1, [operation], Senders((sender,)))


def flood(padding: int, first: int = 0) -> list[bytes]:
    """Return just more scripts than the cache holds."""
    count = min(limits.SCRIPTS_MAX, limits.SCRIPTS_BYTES_MAX // (padding + 1)) + 1
    return [b"return -%d%b" % (first + number, b" " * padding) for number in range(count)]


@pytest.mark.parametrize("padding", [0, 16_000])
@pytest.mark.parametrize("level", [levels.RELEASE_0_6, levels.NEWEST])
def test_load_flood_evicts_only_scripts_of_its_user_from_level_17(level: int, padding: int) -> None:
    table, sources = table_at(level), flood(padding)
    send(table, b"light", ScriptLoad(A), Eval(B))
    send(table, b"heavy", *map(ScriptLoad, sources))
    kept = table.scripts.sources()
    assert (A in kept, B in kept) == (level >= levels.RELEASE_0_7,) * 2
    assert sources[0] not in kept
    assert sources[-1] in kept
    assert len(kept) <= limits.SCRIPTS_MAX
    assert sum(map(len, kept)) <= limits.SCRIPTS_BYTES_MAX


def test_eval_flood_evicts_only_scripts_of_its_user() -> None:
    """The light user's script is too old for the protection of recently used scripts."""
    table = table_at(levels.NEWEST)
    send(table, b"light", ScriptLoad(A))
    send(table, b"heavy", *[Eval(source) for source in flood(16_000) for _ in range(2)])
    assert A in table.scripts.sources()


@pytest.mark.parametrize("users", [(b"light", b"heavy"), (b"heavy", b"light", b"heavy")])
def test_flooding_user_cannot_take_over_shared_script(users: tuple[bytes, ...]) -> None:
    table = table_at(levels.NEWEST)
    for user in users:
        send(table, user, ScriptLoad(A), Eval(script_sha1(A).upper(), by_sha=True))
    send(table, b"heavy", *map(ScriptLoad, flood(16_000)))
    assert A in table.scripts.sources()


def test_single_use_script_spares_recent_scripts_of_heaviest_user() -> None:
    table, sources = table_at(levels.NEWEST), flood(16_000)
    for number, source in enumerate(sources[:-6]):
        send(table, b"idle%d" % number, ScriptLoad(source))
    send(table, b"busy", *map(ScriptLoad, sources[-6:-1]))
    send(table, b"new", Eval(sources[-1]))
    assert set(sources[-6:]) <= set(table.scripts.sources())


def test_restored_replica_evicts_same_scripts() -> None:
    table = table_at(levels.NEWEST)
    send(table, b"light", ScriptLoad(A))
    send(table, b"heavy", *map(ScriptLoad, flood(16_000)))
    restored = restore(iter(image(table)))
    for each in (table, restored):
        send(each, b"other", *map(ScriptLoad, flood(16_000, first=100)))
    assert image(restored) == image(table)
    assert A in restored.scripts.sources()
