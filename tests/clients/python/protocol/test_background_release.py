"""A release that fails because the cluster is unavailable is retried in the background."""

import asyncio
import threading
from contextlib import suppress
from typing import Any

import pytest
import redis

from resplock.client.protocol import background, named_owners
from resplock.client.protocol.commands import Target
from resplock.client.protocol.retries import Unsent
from tests.clients.python.fakes import (
    DISCONNECTED,
    NO_LEADER,
    NO_REPLY,
    NOT_HELD,
    RELEASED,
    VERSION,
    FakeLock,
    FakeRuntime,
    granted,
)
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import eventually


def holding(error: Any, token: bytes | None = None, **options: Any) -> FakeLock:
    """Return a held lock whose later commands get `error`."""
    lock = FakeLock(FakeRuntime(granted(), otherwise=error), **{"ttl": 3600, **options})
    assert lock.acquire(token=token)
    return lock


def fail_to_release(lock: FakeLock, error: type[BaseException] = redis.RedisError) -> FakeRuntime:
    with pytest.raises(error):
        lock.release()
    lock.runtime.calls.clear()
    return lock.runtime


@pytest.mark.parametrize("error", [DISCONNECTED, NO_LEADER, NO_REPLY])
@pytest.mark.parametrize("reply", [RELEASED, NOT_HELD])
def test_release_is_retried_with_token_until_server_replies(error: Any, reply: Any) -> None:
    lock = holding(error)
    owner = (lock.token or b"").decode()
    runtime = fail_to_release(lock)
    runtime.answers += [error, error, reply]
    runtime.advance(100)
    assert runtime.sent == [f"LOCK.RELEASE lock {owner} VERSION {VERSION}"] * 3
    runtime.answers.append(NOT_HELD)
    lock.release()  # the explicit second call still works


def test_retries_back_off_and_end_at_local_deadline() -> None:
    runtime = fail_to_release(holding(DISCONNECTED, ttl=60))
    runtime.advance(1000)
    assert 57 < runtime.sent_at[-1] < 60
    assert len(runtime.sent) < 60


def test_release_of_named_owner_is_not_retried() -> None:
    """The owner's next acquisition could have the same fencing token."""
    assert fail_to_release(holding(DISCONNECTED, token=b"me")).timers == 0


def test_rejected_release_is_not_retried() -> None:
    assert fail_to_release(holding(redis.exceptions.NoPermissionError("no"))).timers == 0


def test_only_remaining_keys_of_multi_lock_are_retried() -> None:
    lock = holding(NO_LEADER, target=Target(("a", "b", "c"), is_multi=True))
    lock.runtime.answers.append(RELEASED)
    runtime = fail_to_release(lock)
    runtime.otherwise = RELEASED
    runtime.advance(100)
    assert [each.split()[1] for each in runtime.sent] == ["b", "c"]


@pytest.mark.parametrize("cause", ["interrupted", "max_hold"])
def test_best_effort_release_is_retried(cause: str) -> None:
    if cause == "interrupted":
        lock = holding(DISCONNECTED)
        lock.runtime.answers.append(KeyboardInterrupt())
        runtime = fail_to_release(lock, KeyboardInterrupt)
    else:
        lock = holding(DISCONNECTED, max_hold=1)
        lock.runtime.freeze(2)
        runtime = fail_to_release(lock, redis.exceptions.LockNotOwnedError)
    runtime.otherwise = RELEASED
    runtime.advance(100)
    assert [each.split()[0] for each in runtime.sent] == ["LOCK.RELEASE"]


def test_queue_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(background, "PENDING_MAX", 2)
    runtime = fail_to_release(holding(DISCONNECTED, target=Target(("a", "b", "c"), is_multi=True)))
    runtime.otherwise = RELEASED
    runtime.advance(100)
    assert len(runtime.sent) == 2


@pytest.mark.e2e
async def test_lock_is_freed_after_outage_unless_client_was_closed(
    program: Program, server: ServerProcess, name: str
) -> None:
    rejected: list[bytes] = []

    def reject_release(request: bytes) -> bytes | None:
        if b"LOCK.RELEASE" not in request:
            return None
        rejected.append(request)
        return b"-CLUSTERDOWN no leader\r\n"

    with Proxy([server.port]) as proxy:
        clients = {f"{name}/{each}": program.client(proxy.port) for each in ("closed", "open")}
        locks = [program.lock(it, key, 3600, retry_timeout=0) for key, it in clients.items()]
        for lock in locks:
            assert await lock.acquire()
        proxy.intercept = reject_release
        for lock in locks:
            with pytest.raises(redis.RedisError, match="no leader"):
                await lock.release()
        assert all(each.daemon for each in threading.enumerate() if "resplock" in each.name)
        closed = clients[f"{name}/closed"]
        await maybe_await(closed.aclose() if program.is_async else closed.close())
        rejected.clear()
        await asyncio.to_thread(eventually, lambda: sum(b"/open" in it for it in rejected) >= 4)
        assert sum(b"/closed" in it for it in rejected) <= 1, "only one may have been in flight"
        proxy.intercept = None
        await asyncio.to_thread(eventually, lambda: not server.call("LOCK.GET", f"{name}/open"))
        assert server.call("LOCK.BREAK", f"{name}/closed") == 1


@pytest.mark.e2e
@pytest.mark.parametrize("through", ["same object", "same client", "another client"])
async def test_background_release_leaves_next_hold_of_generated_owner(
    program: Program, server: ServerProcess, name: str, through: str
) -> None:
    releases: list[list[str]] = []
    has_failed = threading.Event()

    def delay_releases_until_next_acquire(request: bytes) -> bytes | None:
        if b"LOCK.ACQUIRE" in request and has_failed.is_set():
            proxy.intercept = None
        if b"LOCK.RELEASE" not in request or proxy.intercept is None:
            return None
        releases.append(request.decode().split("\r\n")[2::2])
        return b"-CLUSTERDOWN no leader\r\n"

    with Proxy([server.port]) as proxy:
        proxy.intercept = delay_releases_until_next_acquire
        client = program.client(proxy.port)
        first = second = program.lock(client, name, 3600, retry_timeout=0)
        if through != "same object":
            other = client if through == "same client" else program.client(server.port)
            second = program.lock(other, name, 3600)
        assert await first.acquire()
        owner, version = first.token, first.version
        with pytest.raises(redis.RedisError, match="no leader"):
            await first.release()
        await asyncio.to_thread(eventually, lambda: len(releases) >= 2)
        has_failed.set()
        assert await second.acquire(token=owner)
        with suppress(redis.ResponseError):
            server.call(*releases[-1])  # a retry that was already in transit
        assert await second.owned()
        assert second.version > version


def test_release_is_not_retried_if_owner_has_acquired_lock_again_before() -> None:
    lock = holding(DISCONNECTED)
    again = holding(DISCONNECTED, token=lock.token)
    runtime = fail_to_release(lock)
    runtime.advance(100)
    assert again.version == VERSION
    assert not runtime.sent


def test_retries_end_when_token_is_no_longer_tracked(monkeypatch: pytest.MonkeyPatch) -> None:
    """The owner's next acquisition could use that token."""
    monkeypatch.setattr(named_owners, "TOKENS_MAX", 1)
    runtime = fail_to_release(holding(DISCONNECTED))
    fail_to_release(holding(DISCONNECTED))
    runtime.advance(100)
    assert not runtime.sent


def test_release_of_lost_lock_reports_loss_despite_failing_credential_provider() -> None:
    lock = holding(Unsent(ValueError("the vault is down")), ttl=30)
    lock.runtime.advance(31.0)
    assert lock.lost
    fail_to_release(lock, redis.exceptions.LockNotOwnedError)


def test_release_of_held_lock_raises_error_of_credential_provider() -> None:
    fail_to_release(holding(Unsent(ValueError("the vault is down"))), ValueError)
