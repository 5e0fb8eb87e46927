"""The maximum hold time: the holder is told of a loss, renewal stops, and only the holder releases."""

import asyncio
from datetime import timedelta
from typing import Any

import pytest
import redis

import resplock
from resplock.client.protocol.options import parse_options
from tests.clients.python.fakes import (
    RELEASED,
    VERSION,
    After,
    FakeLock,
    FakeRuntime,
    granted,
    renewed,
)
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess


def holding(**options: Any) -> FakeLock:
    lock = FakeLock(FakeRuntime(granted(), otherwise=renewed()), **options)
    assert lock.acquire()
    lock.runtime.calls.clear()
    return lock


@pytest.mark.parametrize("max_hold", [25, timedelta(seconds=25)])
def test_lock_is_lost_at_limit_and_neither_renewed_nor_released(max_hold: Any) -> None:
    lock = holding(max_hold=max_hold)
    lock.runtime.advance(24.9)
    assert lock.remaining == pytest.approx(0.1)
    assert not lock.runtime.told
    lock.runtime.advance(0.2)
    assert lock.runtime.told == [lock.lost]
    assert lock.lost.reason == "its maximum hold time of 25 s has passed"
    lock.runtime.advance(1000)
    assert lock.runtime.sent == [f"LOCK.RENEW lock me VERSION {VERSION} TTL 30000"] * 2


@pytest.mark.parametrize("auto_renew", [True, False])
def test_limit_before_any_other_timer_is_reported_on_time(auto_renew: bool) -> None:
    lock = holding(max_hold=0.1, auto_renew=auto_renew)
    lock.runtime.advance(0.11)
    assert len(lock.runtime.told) == 1


@pytest.mark.parametrize(("max_hold", "reason"), [(5, "maximum hold time"), (60, "not renewed")])
def test_paused_holder_is_given_the_earlier_cause(max_hold: float, reason: str) -> None:
    lock = holding(max_hold=max_hold)
    lock.runtime.freeze(100)
    assert reason in str(lock.lost.reason)


def test_limit_counts_from_grant() -> None:
    runtime = FakeRuntime(After(7, granted()), otherwise=renewed())
    lock = FakeLock(runtime, max_hold=5)
    assert lock.acquire()
    assert lock.remaining == 5


def test_extension_does_not_reset_limit() -> None:
    lock = holding(max_hold=5)
    lock.runtime.advance(4)
    assert lock.extend(100)
    lock.runtime.advance(1.1)
    with pytest.raises(resplock.LockNotOwnedError, match="maximum hold time"):
        lock.extend(100)
    assert len(lock.runtime.sent) == 1


@pytest.mark.parametrize(("version", "remaining"), [(VERSION, 1), (VERSION + 1, 5)])
def test_only_a_new_fencing_token_resets_limit(version: int, remaining: float) -> None:
    lock = holding(max_hold=5)
    lock.runtime.advance(4)
    lock.runtime.answers.append(granted(version))
    assert lock.acquire(blocking=False)
    lock.runtime.advance(remaining - 0.1)
    assert not lock.runtime.told
    lock.runtime.advance(0.2)
    assert len(lock.runtime.told) == 1


def test_release_after_limit_frees_lock_and_reports_loss() -> None:
    lock = holding(max_hold=5)
    lock.runtime.advance(6)
    lock.runtime.answers.append(RELEASED)
    with pytest.raises(resplock.LockNotOwnedError, match="maximum hold time"):
        lock.release()
    assert lock.runtime.sent == [f"LOCK.RELEASE lock me VERSION {VERSION}"]


@pytest.mark.parametrize("max_hold", [0, -1, float("nan"), timedelta(0)])
def test_non_positive_limit_is_rejected(max_hold: Any) -> None:
    with pytest.raises(ValueError, match="max_hold must be a positive"):
        parse_options(30.0, {"max_hold": max_hold})


@pytest.mark.parametrize("no_ttl", [{"ttl": None}, {"timeout": None}])
def test_limit_needs_ttl(no_ttl: Any) -> None:
    with pytest.raises(ValueError, match="max_hold needs a ttl"):
        resplock.locked(redis.Redis(), "k", max_hold=5, **no_ttl)(lambda: None)


@pytest.mark.e2e
async def test_server_keeps_lock_after_limit_until_block_ends(
    program: Program, r: Any, name: str, server: ServerProcess
) -> None:
    lock, loop, told = (
        program.lock(r, name, max_hold=1e-6),
        asyncio.get_running_loop(),
        asyncio.Event(),
    )
    lock.on_lost(lambda _: loop.call_soon_threadsafe(told.set))
    await lock.__aenter__()
    await asyncio.wait_for(told.wait(), 30)
    assert await maybe_await(lock.lost.wait())
    assert await lock.locked()
    with pytest.raises(resplock.LockNotOwnedError, match="maximum hold time"):
        await lock.__aexit__(None, None, None)
    assert server.call("LOCK.GET", name) is None
