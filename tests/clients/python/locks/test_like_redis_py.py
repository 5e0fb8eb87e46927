"""The tests that redis-py has for its Lock, applied to ours: a program can change the class and nothing
else. (After tests/test_lock.py of redis-py, but polling instead of sleeping.)"""

import asyncio
from typing import Any
from unittest import mock

import pytest
from redis.exceptions import LockError, LockNotOwnedError

import resplock
from resplock.client.protocol import acquisition
from tests.clients.python.programs import Program, maybe_await
from tests.framework.wire import by_field

pytestmark = pytest.mark.e2e

# With redis-py's defaults: nothing renews a lock, and it polls.
REDIS_PY_DEFAULTS = {"ttl": None, "auto_renew": False, "queue": False, "sleep": 0.01}


async def ttl_ms(r: Any, name: str) -> int:
    return by_field(await maybe_await(r.execute_command("LOCK.GET", name)))["ttl_ms"]


async def wait_for_expiry(r: Any, name: str) -> None:
    for _ in range(1000):
        if await maybe_await(r.execute_command("LOCK.GET", name)) is None:
            return
        await asyncio.sleep(0.005)
    raise AssertionError(f"{name} does not end")


async def test_acquire_creates_and_release_deletes_key(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    assert await lock.acquire(blocking=False)
    info = by_field(await maybe_await(r.execute_command("LOCK.GET", name)))
    assert info["owner"] == lock.token
    assert info["ttl_ms"] == 0
    await lock.release()
    assert await maybe_await(r.execute_command("LOCK.GET", name)) is None


async def test_custom_token_becomes_owner(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    for token in (b"test", "test"):
        assert await lock.acquire(blocking=False, token=token)
        assert by_field(await maybe_await(r.execute_command("LOCK.GET", name)))["owner"] == b"test"
        assert lock.token == b"test"
        await lock.release()
    assert lock.token is None


async def test_locked_reports_whether_lock_is_held(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    assert not await lock.locked()
    await lock.acquire(blocking=False)
    assert await lock.locked()
    await lock.release()
    assert not await lock.locked()


async def test_owned_is_true_only_for_holder(program: Program, r: Any, name: str) -> None:
    lock, lock2 = (program.lock(r, name, **REDIS_PY_DEFAULTS) for _ in range(2))
    assert not await lock.owned()
    await lock.acquire(blocking=False)
    assert await lock.owned()
    assert not await lock2.owned()
    await lock.release()
    assert not await lock.owned()
    await lock2.acquire(blocking=False)
    assert not await lock.owned()
    assert await lock2.owned()
    await lock2.release()


async def test_competing_locks_exclude_each_other(program: Program, r: Any, name: str) -> None:
    lock1, lock2 = (program.lock(r, name, **REDIS_PY_DEFAULTS) for _ in range(2))
    assert await lock1.acquire(blocking=False)
    assert not await lock2.acquire(blocking=False)
    await lock1.release()
    assert await lock2.acquire(blocking=False)
    assert not await lock1.acquire(blocking=False)
    await lock2.release()


@pytest.mark.parametrize("ttl", [10, 9.5])
async def test_timeout_sets_ttl(program: Program, r: Any, name: str, ttl: float) -> None:
    lock = program.lock(r, name, timeout=ttl, queue=False)
    assert await lock.acquire(blocking=False)
    assert 8_000 < await ttl_ms(r, name) <= ttl * 1000
    await lock.release()


async def test_acquire_fails_after_blocking_timeout(program: Program, r: Any, name: str) -> None:
    lock1 = program.lock(r, name, **REDIS_PY_DEFAULTS)
    assert await lock1.acquire(blocking=False)
    lock2 = program.lock(r, name, **REDIS_PY_DEFAULTS, blocking_timeout=0.2)
    assert not await lock2.acquire()
    await lock1.release()


async def test_context_manager_acquires_and_releases(program: Program, r: Any, name: str) -> None:
    async with program.lock(r, name, **REDIS_PY_DEFAULTS) as lock:
        assert (
            by_field(await maybe_await(r.execute_command("LOCK.GET", name)))["owner"] == lock.token
        )
    assert await maybe_await(r.execute_command("LOCK.GET", name)) is None


async def test_context_manager_reraises_the_bodys_error(
    program: Program, r: Any, name: str
) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    with pytest.raises(ZeroDivisionError):
        async with lock:
            raise ZeroDivisionError
    assert not await lock.locked()


async def test_context_manager_raises_after_timeout(program: Program, r: Any, name: str) -> None:
    async with program.lock(r, name, **REDIS_PY_DEFAULTS):
        lock2 = program.lock(r, name, **REDIS_PY_DEFAULTS, blocking_timeout=0.1)
        with pytest.raises(LockError, match="within the time specified"):
            async with lock2:
                pytest.fail("it is held by somebody else")


async def test_context_manager_not_raise_on_release_error(
    program: Program, r: Any, name: str
) -> None:
    quiet = program.lock(r, name, 0.05, auto_renew=False, queue=False, raise_on_release_error=False)
    async with quiet:
        await wait_for_expiry(r, name)
    loud = program.lock(r, name, 0.05, auto_renew=False, queue=False)
    with pytest.raises(LockNotOwnedError):
        async with loud:
            await wait_for_expiry(r, name)


async def test_blocking_timeout_caps_long_sleep(program: Program, r: Any, name: str) -> None:
    lock1 = program.lock(r, name, **REDIS_PY_DEFAULTS)
    assert await lock1.acquire(blocking=False)
    lock2 = program.lock(r, name, ttl=None, queue=False, sleep=600, blocking_timeout=0.3)
    assert not await lock2.acquire()
    await lock1.release()


async def test_releasing_unlocked_lock_raises_error(program: Program, r: Any, name: str) -> None:
    with pytest.raises(LockError):
        await program.lock(r, name, **REDIS_PY_DEFAULTS).release()


async def test_releasing_lock_no_longer_owned_raises_error(
    program: Program, r: Any, name: str
) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    await lock.acquire(blocking=False)
    await maybe_await(r.execute_command("LOCK.BREAK", name))
    await maybe_await(r.execute_command("LOCK.ACQUIRE", name, "somebody else"))
    with pytest.raises(LockNotOwnedError):
        await lock.release()
    assert lock.token is None, "even if the hold was lost, the lock is free of it"


async def test_extend_adds_to_ttl(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, 10, queue=False)
    assert await lock.acquire(blocking=False)
    assert 8_000 < await ttl_ms(r, name) <= 10_000
    assert await lock.extend(10)
    assert 16_000 < await ttl_ms(r, name) <= 20_000
    await lock.release()


async def test_extend_can_replace_ttl(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, 10, queue=False)
    assert await lock.acquire(blocking=False)
    assert await lock.extend(10, replace_ttl=True)
    assert 8_000 < await ttl_ms(r, name) <= 10_000
    await lock.release()


async def test_extend_accepts_float_seconds(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, 10.5, queue=False)
    assert await lock.acquire(blocking=False)
    assert await lock.extend(10.5)
    assert 17_000 < await ttl_ms(r, name) <= 21_000
    await lock.release()


async def test_extending_unlocked_lock_raises_error(program: Program, r: Any, name: str) -> None:
    with pytest.raises(LockError):
        await program.lock(r, name, 10, queue=False).extend(10)


async def test_extending_lock_with_no_timeout_raises_error(
    program: Program, r: Any, name: str
) -> None:
    lock = program.lock(r, name, **REDIS_PY_DEFAULTS)
    assert await lock.acquire(blocking=False)
    with pytest.raises(LockError):
        await lock.extend(10)
    await lock.release()


async def test_extending_lock_no_longer_owned_raises_error(
    program: Program, r: Any, name: str
) -> None:
    lock = program.lock(r, name, 10, queue=False)
    assert await lock.acquire(blocking=False)
    await maybe_await(r.execute_command("LOCK.BREAK", name))
    with pytest.raises(LockNotOwnedError):
        await lock.extend(10)


async def test_reacquire_resets_ttl(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, 10, queue=False)
    assert await lock.acquire(blocking=False)
    await maybe_await(r.execute_command("LOCK.RENEW", name, lock.token, "TTL", 5_000))
    assert await lock.reacquire()
    assert 8_000 < await ttl_ms(r, name) <= 10_000
    await lock.release()


async def test_reacquiring_unheld_lock_raises_error(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, 10, queue=False)
    with pytest.raises(LockError):
        await lock.reacquire()
    assert await lock.acquire(blocking=False)
    await maybe_await(r.execute_command("LOCK.BREAK", name))
    with pytest.raises(LockNotOwnedError):
        await lock.reacquire()


async def test_lock_works_as_lock_class_of_redis_py(program: Program, r: Any, name: str) -> None:
    kind = resplock.AsyncLock if program.is_async else resplock.Lock
    lock = r.lock(name, timeout=10, blocking=False, blocking_timeout=3, lock_class=kind)
    assert await maybe_await(lock.acquire())
    assert lock.version > 0
    assert 8_000 < await ttl_ms(r, name) <= 10_000
    assert not await maybe_await(r.lock(name, blocking=False, lock_class=kind).acquire())
    await maybe_await(lock.release())
    forever = r.lock(name, blocking=False, lock_class=kind)
    assert await maybe_await(forever.acquire())
    assert await ttl_ms(r, name) == 0, "without a timeout it does not expire, as there"
    await maybe_await(forever.release())


async def test_lost_wait_returns_false_on_timeout_and_true_on_loss(
    program: Program, r: Any, name: str
) -> None:
    lock = program.lock(r, name, queue=False)
    assert await lock.acquire()
    assert not await maybe_await(lock.lost.wait(0.01))
    await maybe_await(r.execute_command("LOCK.BREAK", name))
    with pytest.raises(LockNotOwnedError):
        await lock.extend(10)
    assert await maybe_await(lock.lost.wait(10.0))


async def test_sleep_argument_of_acquire_caps_delay(program: Program, r: Any, name: str) -> None:
    lock = program.lock(r, name, queue=False)
    async with program.lock(r, name):
        with mock.patch.object(
            acquisition, "AdvisedBackoff", wraps=acquisition.AdvisedBackoff
        ) as backoff:
            assert not await lock.acquire(sleep=0.01, blocking_timeout=0.1)
    backoff.assert_called_once_with(mock.ANY, 0.01)
