"""Scripts that behave like those of popular lock libraries."""

import pytest

from resplock.script import ErrorReply, Reply, StatusReply
from tests.unit.script.lock_scripts import (
    AIOREDLOCK_SET,
    COMPARE_AND_DELETE,
    COMPARE_AND_PEXPIRE,
    LOCK_STATE,
    NODE_REDLOCK_ACQUIRE,
    NODE_REDLOCK_RELEASE,
    REDIS_PY_EXTEND,
    REDISLOCK_MIN_TTL,
    REDSYNC_RELEASE,
    SHERLOCK_ACQUIRE,
    SPRING_OBTAIN,
)
from tests.unit.script.store import Store


def store_with_held_lock(ttl_ms: int = 1000) -> Store:
    store = Store(k=b"mine")
    store.ttls_ms[b"k"] = ttl_ms
    return store


@pytest.mark.parametrize(
    ("source", "argv", "reply", "left"),
    [
        (COMPARE_AND_DELETE, ("mine",), 1, None),
        (COMPARE_AND_DELETE, ("other",), 0, 1000),
        (COMPARE_AND_PEXPIRE, ("mine", "7000"), 1, 7000),
        (COMPARE_AND_PEXPIRE, ("other", "7000"), 0, 1000),
        (REDIS_PY_EXTEND, ("mine", "500", "0"), 1, 1500),
        (REDIS_PY_EXTEND, ("mine", "500", "1"), 1, 500),
        (REDIS_PY_EXTEND, ("other", "500", "0"), 0, 1000),
        (REDSYNC_RELEASE, ("mine",), 1, None),
        (REDSYNC_RELEASE, ("other",), 0, 1000),
        (NODE_REDLOCK_ACQUIRE, ("mine", "100"), 0, 1000),
        (NODE_REDLOCK_RELEASE, ("mine",), 1, None),
        (NODE_REDLOCK_RELEASE, ("other",), 0, 1000),
        (AIOREDLOCK_SET, ("mine", "100"), StatusReply(b"OK"), 100),
        (AIOREDLOCK_SET, ("other", "100"), ErrorReply(b"ERR ERROR"), 1000),
        (SHERLOCK_ACQUIRE, ("other", "5"), 0, 1000),
        (SPRING_OBTAIN, ("mine", "400"), 1, 400),
        (SPRING_OBTAIN, ("other", "400"), None, 1000),
        (LOCK_STATE, (), [b"mine", 1000], 1000),
        (REDISLOCK_MIN_TTL, ("mine",), 1000, 1000),
        (REDISLOCK_MIN_TTL, ("other",), None, 1000),
    ],
)
def test_library_script_on_held_lock_gives_expected_reply_and_ttl(
    source: str, argv: tuple[str, ...], reply: Reply, left: int | None
) -> None:
    store = store_with_held_lock()
    assert store.run(source, "k", argv=argv) == reply
    assert store.ttls_ms.get(b"k") == left
    assert store.values.get(b"k") == (None if left is None else b"mine")


@pytest.mark.parametrize(
    ("source", "argv", "reply", "value", "left"),
    [
        (COMPARE_AND_DELETE, ("mine",), 0, None, None),
        (REDIS_PY_EXTEND, ("mine", "500", "0"), 0, None, None),
        (REDSYNC_RELEASE, ("mine",), -1, None, None),
        (NODE_REDLOCK_ACQUIRE, ("mine", "100"), 1, b"mine", 100),
        (NODE_REDLOCK_RELEASE, ("mine",), 0, None, None),
        (AIOREDLOCK_SET, ("mine", "100"), StatusReply(b"OK"), b"mine", 100),
        (SHERLOCK_ACQUIRE, ("mine", "5"), 1, b"mine", 5000),
        (SHERLOCK_ACQUIRE, ("mine", "None"), 1, b"mine", None),
        (SPRING_OBTAIN, ("mine", "400"), 1, b"mine", 400),
        (LOCK_STATE, (), [None, -2], None, None),
    ],
)
def test_library_script_on_free_lock_gives_expected_reply_and_state(
    source: str, argv: tuple[str, ...], reply: Reply, value: bytes | None, left: int | None
) -> None:
    store = Store()
    assert store.run(source, "k", argv=argv) == reply
    assert (store.values.get(b"k"), store.ttls_ms.get(b"k")) == (value, left)
