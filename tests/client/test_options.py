"""The arguments of a lock, and the words of the command that they become."""

from __future__ import annotations

from typing import Any

import pytest
import redis

import resplock
from resplock.client.options import parse_options
from tests.client.fakes import FakeLock, FakeRuntime, granted


def sent(**options: Any) -> str:
    runtime = FakeRuntime(granted())
    FakeLock(runtime, **options).acquire(blocking=False)
    return runtime.sent[0]


def test_they_become_words() -> None:
    assert sent(priority=-3, delay=1.5, at_least=60, metadata={"host": "web-1"}) == (
        "LOCK.ACQUIRE lock me TTL 30000 REQUEST r1 PRIORITY -3 DELAY 1500 ATLEAST 60000 "
        "META 1 host web-1"
    )


def test_what_is_the_default_is_not_sent() -> None:
    assert sent(priority=0, delay=0, metadata={}) == sent()


def test_the_words_of_redis_py_mean_the_same() -> None:
    assert sent(timeout=2.5) == sent(ttl=2.5)
    assert sent(timeout=None) == sent(ttl=None) == "LOCK.ACQUIRE lock me TTL 0 REQUEST r1"


def test_a_ttl_is_never_rounded_to_none() -> None:
    assert "TTL 1 " in sent(ttl=0.0001)


@pytest.mark.parametrize("ttl", [0, -1, float("inf"), float("nan")])
def test_a_ttl_that_is_none(ttl: float) -> None:
    with pytest.raises(ValueError, match="ttl must be a positive number of seconds, or None"):
        parse_options(ttl, {})


def test_an_argument_that_there_is_not() -> None:
    with pytest.raises(TypeError, match="a lock has no argument 'blocking_time'"):
        parse_options(30.0, {"blocking_time": 3})


@pytest.mark.parametrize(
    ("options", "argument"),
    [
        ({"ttl": "30"}, "ttl"),
        ({"blocking_timeout": "3"}, "blocking_timeout"),
        ({"metadata": ["host"]}, "metadata"),
        ({"priority": 1.5}, "priority"),
    ],
)
def test_a_type_that_is_wrong(options: Any, argument: str) -> None:
    with pytest.raises(TypeError, match=f"Expected .* - at `{argument}`"):
        FakeLock(FakeRuntime(), **options)


@pytest.mark.parametrize(
    ("client", "text"),
    [("localhost", "a redis.Redis, a redis.RedisCluster, or a list"), (None, "this is None")],
)
@pytest.mark.parametrize("lock", [resplock.Lock, resplock.AsyncLock])
def test_what_is_no_client(lock: Any, client: Any, text: str) -> None:
    with pytest.raises(TypeError, match=text):
        lock(client, "a")


def test_no_client() -> None:
    with pytest.raises(ValueError, match="the list of clients is empty"):
        resplock.Lock([], "a")


def test_what_is_not_for_several_locks() -> None:
    with pytest.raises(ValueError, match="metadata is for one lock"):
        resplock.MultiLock(redis.Redis(), ["a", "b"], metadata={"host": "web-1"})
