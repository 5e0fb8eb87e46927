"""Probes of the sizes at which data structures and caches split, trim or evict."""

from binascii import crc32
from typing import Any
from unittest.mock import patch

from resplock import levels, limits
from resplock import operations as ops
from resplock.state.components import sorted_slots
from resplock.state.components.collections import ELEMENT_BYTES
from resplock.state.components.reply_cache import ReplyCache, _connection_keys, connection_key
from resplock.state.containers.interning import Interner
from resplock.state.containers.run_sort import IncrementalSort
from resplock.state.containers.sorted_list import SortedList
from resplock.state.legacy_rules import LegacyRules
from resplock.state.table import LockTable
from resplock.types import lock_name
from tests.unit.limits.probes.harness import (
    each,
    last_reply,
    probe,
    words,
)
from tests.unit.limits.probes.state import table_after


def slot_index(keys: int, deleted: int = 0) -> Any:
    """Return the index of a hash slot, or None if it has none."""
    table = table_after(*each("SET {t}@ v", keys), *each("DEL {t}@", deleted))
    table.sorted_slots.check()
    return next(iter(table.sorted_slots._indexes.values()), None)


LARGE = sorted_slots.LARGE_SLOT_THRESHOLD + 1
probe("state.components.sorted_slots.LARGE_SLOT_THRESHOLD")(lambda n: slot_index(n) is None)
probe("state.components.sorted_slots.SMALL_SLOT_MAX")(
    lambda n: slot_index(LARGE, LARGE - n) is None
)
# The first key after the creation of an index flushes it.
probe("state.components.sorted_slots._RECENT_MAX", is_threshold=True)(
    lambda n: len(slot_index(LARGE + 1 + n).recent) == n
)


@probe("state.components.sorted_slots.BLOCK_MAX")
def fits_one_block(n: int) -> bool:
    names = [key.encode() for key in each("\0k@", n)]
    index = sorted_slots._SlotIndex(names)
    index.flush()
    assert list(index.by_name.after(b"")) == sorted(names)
    assert [name for _, name in index.by_position.starting_at(0)] == sorted(
        names, key=sorted_slots.position_of
    )
    return not (index.by_name._starts or index.by_position._starts)


@probe("state.components.queues._TRIM_THRESHOLD", 20, is_threshold=True)
def queue_is_untrimmed(n: int) -> bool:
    table = table_after(
        "LOCK.ACQUIRE k o", *each("LOCK.ENQUEUE k w@", n + 1), *each("LOCK.CANCEL k w@", n)
    )
    assert table.queues.front(b"\0k").owner == b"w%d" % n
    return table.queues._by_lock[b"\0k"]._stale_count == n


@probe("state.components.collections._PART_BYTES", is_threshold=True)
def list_has_one_part(n: int) -> bool:
    item = "x" * (n - ELEMENT_BYTES)
    parts = list(table_after(f"RPUSH k {item} last").collections.get(b"\0k").parts())
    assert [word for part in parts for word in part] == [item.encode(), b"last"]
    return len(parts) == 1


@probe("BULK_REMOVAL_MEMBERS_PER_KEY", is_threshold=True)
def bulk_removal_is_free(n: int) -> bool:
    with patch.object(limits, "ELEMENTS_MAX", 1):
        table = table_after(f"ZADD k {words(n, '1 w@')}", "ZREMRANGEBYRANK k 0 -1")
    assert table.collections.get(b"\0k") is None
    return table.keys_left == limits.KEYS_PER_ENTRY


@probe("state.containers.sorted_list._BLOCK_MAX")
def sorted_list_has_one_block(n: int) -> bool:
    numbers: SortedList[int] = SortedList([])
    for number in reversed(range(n)):
        numbers.add(number)
    assert list(numbers) == list(range(n))
    return len(numbers._blocks) == 1


def _cache_of_one_owner(replies: int) -> ReplyCache:
    cache = LockTable().reply_cache
    cache.set_rules(LegacyRules(levels.NEWEST))
    cache.start_entry(LegacyRules(levels.NEWEST))
    for index in range(replies):
        cache.add(
            b"me", b"%d" % index, [lock_name(0, b"k")], ops.Done(), index=index, timestamp_ms=1
        )
    return cache


@probe("state.components.reply_cache._READ_LENGTH")
def replies_in_one_step(n: int) -> bool:
    steps = list(iter(_cache_of_one_owner(n).freeze().next_batch, []))
    assert [reply.index for step in steps for reply in step] == list(range(n))
    return len(steps) == 1


@probe("state.components.reply_rows._UNQUEUED_REPLIES_MAX")
def owner_has_no_queue(n: int) -> bool:
    cache = _cache_of_one_owner(n)
    assert [
        cache.get(b"me", b"%d" % index, (lock_name(0, b"k"),)).index for index in range(n)
    ] == list(range(n))
    assert [reply.index for reply in cache.of_owner(b"me")] == list(range(n))
    return not cache._by_owner.queues


@probe("state.components.reply_cache._CONNECTION_KEYS_MAX")
def connection_keys_are_cached(n: int) -> bool:
    _connection_keys.clear()
    for port in range(n):
        assert connection_key(b"user\0name\0host:%d" % port) == crc32(b"host:%d" % port)
    return len(_connection_keys) == n


@probe("REQUESTS_EVICTED_TOGETHER")
def heavy_user_is_trimmed_in_one_step(n: int) -> bool:
    light_count = limits.REQUESTS_PER_LIGHT_USER
    with patch.object(limits, "REQUESTS_MAX", light_count + n - 1):
        return len(_cache_of_one_owner(light_count + n)) == light_count


probe("state.containers.run_sort.RUN_LENGTH")(
    lambda n: IncrementalSort(each("k@", n)).sort_next_run()
)


def interns(owners: list[str]) -> bool:
    interner = Interner()
    assert [interner.intern_owner(owner.encode()).decode() for owner in owners] == owners
    return len(interner) == len(owners)


probe("state.containers.interning.DEFAULT_CAPACITY")(lambda n: interns(each("o@", n)))
probe("state.containers.interning._OWNER_BYTES_MAX")(lambda n: interns(["o" * n]))
probe("state.redis.element_scans._SINGLE_PAGE_MAX")(
    lambda n: last_reply(f"SADD k {words(n)}", "SSCAN k 0")[0] == b"0"
)
