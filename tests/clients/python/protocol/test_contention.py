"""`on_contended` tells a holder that other clients are waiting."""

import asyncio
import threading
from typing import Any

import pytest
from redis.exceptions import NoPermissionError

from resplock.client.protocol.commands import Target
from tests.clients.python.fakes import DISCONNECTED, FakeLock, FakeRuntime, granted, renewed
from tests.clients.python.programs import Program
from tests.framework.process import ServerProcess
from tests.framework.proxy import proxy
from tests.framework.waiting import eventually


class Holder:
    """A lock with a callback, on a fake server whose LOCK.GET replies with the given waiter counts."""

    def __init__(self, *counts: Any, at_grant: int = 0, **options: Any) -> None:
        self.counts = list(counts)
        self.runtime = FakeRuntime(granted(waiters=at_grant), otherwise=self._reply)
        self.lock = FakeLock(self.runtime, **options)
        self.calls: list[int] = []

    def _reply(self, args: Any) -> Any:
        if args[0] == "LOCK.RENEW":
            return renewed()
        count = self.counts.pop(0) if args[0] == "LOCK.GET" else 0
        return count if isinstance(count, Exception) else {"waiter_count": count}

    def start(self) -> Holder:
        self.lock.on_contended(self.calls.append)
        self.lock.acquire()
        return self


def test_waiters_at_the_grant_are_reported_immediately() -> None:
    assert Holder(at_grant=2).start().calls == [2]


def test_callback_may_be_registered_while_the_lock_is_held() -> None:
    holder, late = Holder(at_grant=2).start(), []
    holder.lock.on_contended(late.append)
    assert (holder.calls, late) == ([2], [2])


@pytest.mark.parametrize("ttl", [30.0, 3600.0, None])
def test_each_period_of_contention_is_reported_once(ttl: float | None) -> None:
    holder = Holder(0, 1, 3, DISCONNECTED, 0, 2, ttl=ttl).start()
    holder.runtime.advance(61.0)
    assert (holder.calls, holder.counts) == ([1, 2], [])


def test_waiters_on_any_key_of_multi_lock_are_reported() -> None:
    holder = Holder(0, 4, target=Target(("a", "b"), is_multi=True)).start()
    holder.runtime.advance(11.0)
    assert holder.calls == [4]


def test_no_polling_without_callback_or_after_release() -> None:
    plain, released = Holder(), Holder().start()
    plain.lock.acquire()
    released.lock.release()
    for holder in (plain, released):
        holder.runtime.advance(100.0)
        assert not any("LOCK.GET" in command for command in holder.runtime.sent)


def test_denied_poll_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    holder = Holder(NoPermissionError("no LOCK.GET")).start()
    holder.runtime.advance(100.0)
    assert caplog.text.count("for waiters: no LOCK.GET") == 1
    assert not holder.lock.lost


@pytest.mark.e2e
async def test_callback_reports_waiter_on_real_server(
    program: Program, r: Any, server: ServerProcess, name: str
) -> None:
    calls: list[int] = []

    async def record(waiters: int) -> None:
        calls.append(waiters)

    async with program.lock(r, name, 6.0) as lock:
        lock.on_contended(record if program.is_async else calls.append)
        server.call("LOCK.ENQUEUE", name, "waiter", "WAIT", 60_000)
        await asyncio.to_thread(eventually, lambda: calls)
    assert calls == [1]


@pytest.mark.e2e
async def test_polls_use_connection_of_watches_and_not_that_of_renewals(
    program: Program, server: ServerProcess, name: str
) -> None:
    """A read between two renewals makes the second one wait for the commit of the first."""
    latest: dict[bytes, int] = {}
    calls: list[int] = []

    def record_connection(request: bytes) -> None:
        for command in (b"LOCK.GET", b"LOCK.WATCH", b"LOCK.RENEW"):
            if command in request:
                latest[command] = threading.get_ident()  # the proxy has a thread per connection

    def is_separate() -> bool:
        return (
            len(latest) == 3
            and latest[b"LOCK.WATCH"] == latest[b"LOCK.GET"] != latest[b"LOCK.RENEW"]
        )

    with proxy(server.port, record_connection) as port:
        async with program.lock(program.client(port), name, 6.0) as lock:
            lock.on_contended(calls.append)
            server.call("LOCK.ENQUEUE", name, "waiter", "WAIT", 60_000)
            await asyncio.to_thread(eventually, lambda: calls and is_separate())
