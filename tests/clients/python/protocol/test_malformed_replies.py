"""Only a well-formed success reply grants or renews a lock."""

import asyncio
import errno
from typing import Any

import pytest
import redis.asyncio

from tests.clients.python.fakes import VERSION, After, FakeLock, FakeRuntime, granted, renewed
from tests.clients.python.programs import Program
from tests.clients.python.waiters import until_waiting
from tests.framework.process import ServerProcess

NOT_MAPS = [None, b"OK", 1, [], [b"version"], [[], []], {}]


@pytest.mark.parametrize("reply", [*NOT_MAPS, renewed(version=VERSION + 1), {"version": VERSION}])
def test_malformed_reply_does_not_renew(reply: Any) -> None:
    runtime = FakeRuntime(granted(), otherwise=reply)
    lock = FakeLock(runtime)
    assert lock.acquire()
    runtime.advance(30.0)
    assert "unexpected reply" in lock.lost.reason
    assert len(runtime.sent) < 30, "the retries back off"


def test_malformed_reply_does_not_confirm_old_grant() -> None:
    runtime = FakeRuntime(After(20.0, granted()), otherwise=None)
    with pytest.raises(redis.ConnectionError, match="unexpected reply"):
        FakeLock(runtime).acquire()


@pytest.mark.parametrize(
    "reply", [*NOT_MAPS, granted(0), granted(None), granted(waiters=None), granted(status=b"OK")]
)
def test_acquire_is_repeated_after_malformed_reply(reply: Any) -> None:
    runtime = FakeRuntime(reply, granted())
    lock = FakeLock(runtime)
    assert lock.acquire(blocking=False)
    assert lock.version == VERSION
    assert runtime.sent == ["LOCK.ACQUIRE lock me TTL 30000 REQUEST r1"] * 2


@pytest.mark.e2e
async def test_waiter_reconnects_after_tcp_timeout(
    server: ServerProcess, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Before version 8.2, redis-py takes ETIMEDOUT for a read timeout, and returns None for each read."""
    monkeypatch.setattr(
        "redis.asyncio.connection.is_os_level_timeout", lambda _: False, raising=False
    )
    program, transports = Program("asyncio"), []

    async def on_connect(connection: Any) -> None:
        transports.append(connection._writer.transport)
        await connection.on_connect()

    server.call("LOCK.ACQUIRE", name, "other", "TTL", 0)
    lock = program.lock(program.client(server.port, redis_connect_func=on_connect), name)
    waiting = asyncio.create_task(lock.acquire())
    await until_waiting(server, name)
    for transport in transports:
        transport._fatal_error(OSError(errno.ETIMEDOUT, "Connection timed out"))
    server.call("LOCK.RELEASE", name, "other")
    assert await waiting
    await lock.release()
    await program.close()
