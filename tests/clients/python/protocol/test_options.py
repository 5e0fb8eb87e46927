"""Lock options: their validation, and the command arguments that they produce."""

from datetime import timedelta
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.options import parse_options
from tests.clients.python.fakes import FakeLock, FakeRuntime, granted, renewed


def sent(**options: Any) -> str:
    runtime = FakeRuntime(granted())
    FakeLock(runtime, **options).acquire(blocking=False)
    return runtime.sent[0]


def test_options_become_command_arguments() -> None:
    assert sent(priority=-3, delay=1.5, at_least=60, metadata={"host": "web-1"}) == (
        "LOCK.ACQUIRE lock me TTL 30000 REQUEST r1 PRIORITY -3 DELAY 1500 ATLEAST 60000 "
        "META 1 host web-1"
    )


def test_default_values_are_not_sent() -> None:
    assert sent(priority=0, delay=0, metadata={}) == sent()


def test_timeout_is_alias_of_ttl() -> None:
    assert sent(timeout=2.5) == sent(ttl=2.5)
    assert sent(timeout=None) == sent(ttl=None) == "LOCK.ACQUIRE lock me TTL 0 REQUEST r1"


def test_tiny_ttl_rounds_up_to_one_millisecond() -> None:
    assert "TTL 1 " in sent(ttl=0.0001)


@pytest.mark.parametrize("ttl", [0, -1, float("inf"), float("nan")])
def test_non_positive_or_non_finite_ttl_is_rejected(ttl: float) -> None:
    with pytest.raises(ValueError, match="ttl must be a positive number of seconds, or None"):
        parse_options(ttl, {})


def test_unknown_option_raises_type_error() -> None:
    with pytest.raises(TypeError, match="unknown lock option 'blocking_time'"):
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
def test_option_of_wrong_type_raises_type_error(options: Any, argument: str) -> None:
    with pytest.raises(TypeError, match=f"{argument} must be .*, got "):
        FakeLock(FakeRuntime(), **options)


@pytest.mark.parametrize(
    ("client", "text"),
    [("localhost", "a redis.Redis, a redis.RedisCluster, or a list"), (None, "got NoneType")],
)
@pytest.mark.parametrize("lock", [resplock.Lock, resplock.AsyncLock])
def test_non_client_argument_raises_type_error(lock: Any, client: Any, text: str) -> None:
    with pytest.raises(TypeError, match=text):
        lock(client, "a")


def test_empty_client_list_is_rejected() -> None:
    with pytest.raises(ValueError, match="the list of clients is empty"):
        resplock.Lock([], "a")


def test_multi_lock_rejects_metadata() -> None:
    with pytest.raises(ValueError, match="MultiLock does not support metadata"):
        resplock.MultiLock(redis.Redis(), ["a", "b"], metadata={"host": "web-1"})


def test_timedelta_is_accepted_for_every_duration() -> None:
    names = ["ttl", "blocking_timeout", "delay", "at_least", "retry_timeout", "timeout", "sleep"]
    for option in names:
        ttl = {"ttl": 30.0}
        as_seconds, as_timedelta = ({**ttl, option: each} for each in (2.5, timedelta(seconds=2.5)))
        expected = parse_options(as_seconds.pop("ttl"), as_seconds)
        assert parse_options(as_timedelta.pop("ttl"), as_timedelta) == expected, option


def test_methods_accept_a_timedelta() -> None:
    runtime = FakeRuntime(granted(), otherwise=renewed())
    lock = FakeLock(runtime)
    lock.acquire(blocking_timeout=timedelta(seconds=3))
    lock.extend(timedelta(minutes=2), replace_ttl=True)
    assert "WAIT 3000 " in runtime.sent[0]
    assert "TTL 120000 " in runtime.sent[1]


@pytest.mark.parametrize("option", ["ttl", "delay", "at_least"])
def test_milliseconds_by_mistake_are_reported_in_seconds(option: str) -> None:
    with pytest.raises(ValueError, match=f"{option} is in seconds .* 86400 .*, got 600000$"):
        FakeLock(FakeRuntime(), **{option: 600_000})
    assert " 86400000" in sent(**{option: timedelta(hours=24)})


def test_extension_beyond_the_limit_is_reported_in_seconds() -> None:
    lock = FakeLock(FakeRuntime(granted()))
    lock.acquire()
    with pytest.raises(resplock.LockError, match="to 86429 seconds; the maximum is 86400"):
        lock.extend(86_400)
    assert not lock.lost


def test_blocking_argument_overrides_the_option() -> None:
    runtime = FakeRuntime(granted())
    FakeLock(runtime, blocking=False).acquire(blocking=True)
    assert " WAIT " in runtime.sent[0]
