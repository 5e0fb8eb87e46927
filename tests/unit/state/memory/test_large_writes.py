"""Large writes of data get -OOM first, and lock operations no earlier than without that rule."""

from typing import Any

import pytest

from resplock import levels, limits
from resplock import operations as ops
from resplock.state import large_writes
from resplock.state.components.memory import HOLD_OVERHEAD, KEY_OVERHEAD
from resplock.state.redis import native_hashes
from resplock.types import lock_name
from tests.unit.state.memory.exhaustion import CommandReplica, limit_to

LIMIT = 2_000_000
SHARE = LIMIT * 85 // 100
MEDIUM, LARGE = b"m" * 5_000, b"l" * 100_000
LONGEST_OLD = b"o" * limits.ARGUMENT_BYTES_MAX
METADATA = [word for n in range(32) for word in (f"field{n}", "v" * 256)]
STORE = "return redis.call('set', KEYS[1], ARGV[1])"
STORE_IF_FREE = "if redis.call('exists', KEYS[1]) == 0 then " + STORE + " end"
COPY_IN_SCRIPT = "return redis.call('set', KEYS[1], redis.call('get', 'large'))"


def server_with(used_bytes: int, level: int = levels.NEWEST) -> CommandReplica:
    """Return a server with a few keys, and exactly this much data."""
    server = CommandReplica(level)
    server.succeed(("SET", "held", "me"))
    server.succeed(("SET", "large", LARGE))
    server.succeed(("RPUSH", "list", "item"))
    server.succeed(("SET", "filler", ""))
    filler = bytes(used_bytes - server.table.memory.used_bytes)
    server.apply(ops.SetString(lock_name(0, b"filler"), filler))
    limit_to(server, LIMIT)
    return server


DATA: dict[str, Any] = {
    "SET": ("SET", "k", MEDIUM, "EX", 60),
    "MSET of short values": ("MSET", *range(20)),
    "SETRANGE": ("SETRANGE", "k", 5_000, "x"),
    "APPEND": ("APPEND", "k", MEDIUM),
    "HSET": ("HSET", "k", "f", MEDIUM),
    "SADD": ("SADD", "k", *range(30)),
    "ZADD": ("ZADD", "k", 1, MEDIUM),
    "RPUSH": ("RPUSH", "list", MEDIUM),
    "LSET": ("LSET", "list", 0, MEDIUM),
    "COPY": ("COPY", "large", "k"),
    "SORT STORE": ("SORT", "list", "BY", "no", "GET", "large*", *["GET", "#"] * 99, "STORE", "k"),
    "script": ("EVAL", STORE, 1, "k", MEDIUM),
    "transaction": [("SET", "k", MEDIUM), ("EXPIRE", "k", 60)],
    "SET NX, large": ("SET", "k", LARGE, "NX"),
    "SET IFEQ, large": ("SET", "held", LARGE, "IFEQ", "me"),
    "HSETNX, large": ("HSETNX", "k", "f", LARGE),
    "script with a condition, large": ("EVAL", STORE_IF_FREE, 1, "k", LARGE),
    "script that copies a large value": ("EVAL", COPY_IN_SCRIPT, 1, "k"),
    "transaction with that script": [("EVAL", COPY_IN_SCRIPT, 1, "k")],
    "transaction with a removal, large": [("DEL", "held"), ("SET", "k", LARGE)],
}
LOCKS: dict[str, Any] = {
    "metadata": ("LOCK.ACQUIRE", "k", "o" * 4096, "TTL", 9000, "META", 32, *METADATA),
    "many keys": ("LOCK.MACQUIRE", 128, *range(128), "me", "TTL", 9000),
    "SET NX": ("SET", "k", LONGEST_OLD, "NX", "PX", 9000),
    "MSETNX": ("MSETNX", *range(200)),
    "HSETNX": ("HSETNX", "k", "f", LONGEST_OLD),
    "renewal with XX": ("SET", "held", LONGEST_OLD, "XX", "PX", 9000),
    "renewal with IFEQ": ("SET", "held", LONGEST_OLD, "IFEQ", "me"),
    "GETSET": ("GETSET", "held", LONGEST_OLD),
    "script": ("EVAL", STORE_IF_FREE, 1, "k", LONGEST_OLD),
    "native script": ("EVAL", native_hashes.ACQUIRE_SCRIPT, 1, "k", 9000, LONGEST_OLD),
    "transaction": [("LOCK.ACQUIRE", n, "me", "TTL", 9000) for n in range(20)],
    "release that stores a result": [("DEL", "held"), ("SET", "k", LONGEST_OLD)],
}


@pytest.mark.parametrize("name", DATA)
def test_large_write_is_rejected_above_its_share_and_has_no_effect(name: str) -> None:
    server_with(SHARE // 2).succeed(DATA[name])
    server = server_with(SHARE)
    before = dict(server.table.locks), server.table.last_version
    assert server.call(DATA[name]) == large_writes.REJECTED
    assert (dict(server.table.locks), server.table.last_version) == before
    assert server.table.memory.used_bytes == SHARE


@pytest.mark.parametrize("name", LOCKS)
def test_large_lock_operation_succeeds_up_to_limit(name: str) -> None:
    server = server_with(LIMIT - 1)
    server.succeed(LOCKS[name])
    assert server.table.memory.used_bytes > LIMIT + limits.SMALL_WRITE_BYTES_MAX


def test_watched_transaction_may_be_an_acquire() -> None:
    server, name = server_with(LIMIT - 1), lock_name(0, b"k")
    [watched] = server.apply(ops.Watch((name,)))
    acquire = ops.Exec((ops.SetString(name, LONGEST_OLD),), ((name, watched.change_numbers[0]),))
    assert server.apply(acquire) == [ops.ExecResult((ops.Done(),))]


def test_boundaries_of_size_and_share() -> None:
    small = 4096 - KEY_OVERHEAD - HOLD_OVERHEAD - len(lock_name(0, b"k"))
    assert server_with(LIMIT - 1).call(("SET", "k", bytes(small))) == ops.Done()
    assert server_with(SHARE - 4097).call(("SET", "k", bytes(small + 1))) == ops.Done()
    assert server_with(SHARE - 4096).call(("SET", "k", bytes(small + 1))) == large_writes.REJECTED


def test_large_value_can_be_replaced_moved_and_popped_above_share() -> None:
    server = server_with(SHARE // 2)
    server.succeed(("RPUSH", "jobs", LARGE))
    limit_to(server, server.table.memory.used_bytes + 10_000)
    server.succeed(("SET", "large", LARGE.upper()))
    server.succeed(("RENAME", "large", "renamed"))
    server.succeed(("LMOVE", "jobs", "started", "LEFT", "LEFT"))
    assert server.call(("LPOP", "started")) == ops.Bulk(LARGE)


@pytest.mark.parametrize(
    "command",
    [
        ("SET", "k", bytes(1_000_000), "NX"),
        ("EVAL", native_hashes.ACQUIRE_SCRIPT, 1, "k", 9000, bytes(1_000_000)),
    ],
    ids=["SET", "native script"],
)
def test_largest_value_cannot_use_release_reserve(command: Any) -> None:
    server = server_with(LIMIT - 1)
    server.call(command)
    assert server.table.memory.used_bytes == LIMIT - 1


def test_older_level_has_no_such_rule() -> None:
    assert server_with(LIMIT - 1, levels.RELEASE_0_9).call(DATA["SET"]) == ops.Done()
