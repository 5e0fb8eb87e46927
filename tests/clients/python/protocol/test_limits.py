"""A blocking acquire tries first and then waits on the shared connection, and every call ends in time."""

from typing import Any

import pytest
from redis import exceptions

from resplock.client.protocol.acquisition import OVERRUN_S
from resplock.client.protocol.retries import Unsent
from tests.clients.python.fakes import (
    DISCONNECTED,
    NO_REPLY,
    NOT_HELD,
    VERSION,
    After,
    FakeLock,
    FakeRuntime,
    error_reply,
    granted,
    held,
    renewed,
)

ACQUIRE = "LOCK.ACQUIRE lock me TTL 30000"


def test_free_lock_takes_one_command_without_wait() -> None:
    runtime = FakeRuntime(granted(), tries_first=True)
    assert FakeLock(runtime).acquire()
    assert runtime.sent == [f"{ACQUIRE} REQUEST r1"]


def test_held_lock_is_awaited_with_new_request_that_survives_failover() -> None:
    runtime = FakeRuntime(held(), DISCONNECTED, granted(), tries_first=True)
    assert FakeLock(runtime).acquire()
    assert runtime.sent[1:] == [f"{ACQUIRE} WAIT 600000 REQUEST r2"] * 2


def test_try_in_doubt_is_never_skipped() -> None:
    runtime = FakeRuntime(DISCONNECTED, granted(), tries_first=True)
    assert FakeLock(runtime).acquire()
    assert [call.try_for for _, call in runtime.calls] == [("lock",), ()]


def test_no_wait_starts_after_deadline() -> None:
    runtime = FakeRuntime(After(1.5, held()), tries_first=True)
    assert not FakeLock(runtime).acquire(blocking_timeout=1.0)
    assert len(runtime.sent) == 1


@pytest.mark.parametrize("trouble", [NO_REPLY, After(0.3, Unsent(DISCONNECTED))])
def test_short_limit_leaves_time_for_every_node(trouble: Any) -> None:
    runtime = FakeRuntime(trouble, trouble, granted(), tries_first=True)
    runtime.nodes = 3
    assert FakeLock(runtime).acquire(blocking_timeout=0.01)


@pytest.mark.parametrize("tries_first", [True, False])
@pytest.mark.parametrize("answers", [(), (held(),), (After(0.9, granted()),)])
def test_silent_cluster_ends_call_in_time(answers: Any, tries_first: bool) -> None:
    runtime = FakeRuntime(*answers, otherwise=NO_REPLY, tries_first=tries_first)
    with pytest.raises(exceptions.TimeoutError):
        FakeLock(runtime, ttl=3).acquire(blocking_timeout=1.0)
    assert runtime.now - 1000 == pytest.approx(1.0 + OVERRUN_S + 1.0, abs=0.1)


def test_try_lock_without_replies_ends_after_retry_timeout() -> None:
    runtime = FakeRuntime(*[After(0.01, NO_REPLY)] * 20, otherwise=granted())
    with pytest.raises(exceptions.TimeoutError):
        FakeLock(runtime).acquire(blocking=False)


@pytest.mark.parametrize("confirmation", [NOT_HELD, renewed()], ids=["expired", "expires_again"])
@pytest.mark.parametrize("options", [{"blocking": False}, {"blocking_timeout": 1.0}])
def test_grants_that_expire_in_transit_end_call(options: Any, confirmation: Any) -> None:
    def reply(args: Any) -> Any:
        assert len(runtime.calls) < 20, "the call does not end"
        return {"LOCK.ACQUIRE": granted(), "LOCK.RENEW": confirmation}.get(args[0], NOT_HELD)

    runtime = FakeRuntime(otherwise=After(0.3, reply), tries_first=True)
    with pytest.raises(exceptions.TimeoutError, match="expired before its reply arrived"):
        FakeLock(runtime, ttl=0.2, **options).acquire(token=None)
    assert runtime.sent[2].startswith("LOCK.RELEASE"), "the lock-delay would block the next request"
    assert runtime.sent[2].endswith(f"VERSION {VERSION}")


@pytest.mark.parametrize("before", [(), (NO_REPLY,)], ids=["foreground", "background"])
def test_rejected_cancellation_closes_shared_connection(
    before: Any, caplog: pytest.LogCaptureFixture
) -> None:
    denied = error_reply("NOPERM no permissions to run the 'lock.cancel' command")
    runtime = FakeRuntime(held(), KeyboardInterrupt(), *before, otherwise=denied, tries_first=True)
    with pytest.raises(KeyboardInterrupt):
        FakeLock(runtime).acquire()
    runtime.advance(10.0)
    assert runtime.wait_resets == 1
    assert "failed to cancel an acquire of 'lock': NOPERM" in caplog.text


@pytest.mark.parametrize("is_extended", [False, True])
def test_late_renewal_reply_counts_unless_ttl_was_set_since(is_extended: bool) -> None:
    runtime = FakeRuntime(granted(), DISCONNECTED, otherwise=renewed())
    lock = FakeLock(runtime)
    lock.acquire()
    runtime.advance(10.0)
    if is_extended:
        lock.extend(25.0, replace_ttl=True)
    runtime.advance(1.0)
    first, *_, retry = (call for _, call in runtime.calls if call.args[0] == "LOCK.RENEW")
    assert first.args == retry.args
    assert (first.attempts is retry.attempts) != is_extended
