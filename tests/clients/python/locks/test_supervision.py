"""The background work for a held lock outlasts a shortage of threads."""

import threading
from typing import Any

import pytest
import redis

import resplock
from tests.clients.python.fakes import (
    DISCONNECTED,
    RELEASED,
    FakeLock,
    FakeRuntime,
    granted,
)
from tests.clients.python.programs import suspend
from tests.framework.process import ServerProcess
from tests.framework.waiting import DEADLINE_S, eventually

NO_THREAD = RuntimeError("can't start new thread")


class ShortOfThreads(FakeRuntime):
    """Cannot start background work during its first 25 seconds."""

    def start(self, steps: Any) -> Any:
        if self.now < 1025:
            raise NO_THREAD
        return super().start(steps)


class TestThreadShortage:
    def test_loss_listener_starts_late(self) -> None:
        runtime = ShortOfThreads(granted())
        lock = FakeLock(runtime, ttl=None)
        assert lock.acquire()
        runtime.advance(30)
        assert runtime.pushes.calls == ["LOCK.WATCH me"]

    def test_contention_is_reported_late(self) -> None:
        runtime, seen = ShortOfThreads(granted(), NO_THREAD, otherwise={"waiter_count": 2}), []
        lock = FakeLock(runtime, ttl=None)
        lock.on_contended(seen.append)
        assert lock.acquire()
        runtime.advance(40)
        assert seen == [2]

    def test_release_raises_its_own_error_and_is_retried_late(self) -> None:
        runtime = ShortOfThreads(granted(), DISCONNECTED, NO_THREAD, otherwise=RELEASED)
        lock = FakeLock(runtime, ttl=None, retry_timeout=0)
        assert lock.acquire(token=None)
        with pytest.raises(redis.ConnectionError):
            lock.release()
        runtime.advance(30)
        assert runtime.sent[2:] == [runtime.sent[1]] * 2

    @pytest.mark.e2e
    def test_loss_callbacks_run_late(
        self, server: ServerProcess, name: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        failures, told = [], []

        def fail(thread: threading.Thread) -> None:
            failures.append(thread.name)
            raise NO_THREAD

        with redis.Redis(port=server.port) as client:
            lock = resplock.Lock(client, name)
            lock.on_lost(told.append)
            lock.on_lost(told.append)
            assert lock.acquire()
            with monkeypatch.context() as patch:
                patch.setattr(threading.Thread, "start", fail)
                suspend(monkeypatch, 100)
                assert lock.lost
                eventually(lambda: failures.count("resplock-callback") > 2)
            eventually(lambda: told == [lock.lost] * 2)


@pytest.mark.e2e
def test_loss_callbacks_can_wait_for_each_other_and_for_locks(
    server: ServerProcess, name: str
) -> None:
    count, done = 40, []
    barrier = threading.Barrier(count, timeout=DEADLINE_S)

    def nested(lost: resplock.Lost) -> None:
        with resplock.Lock(client, f"{lost.name}/nested"):
            barrier.wait()
        done.append(lost)

    with redis.Redis(port=server.port) as client:
        for index in range(count):
            lock = resplock.Lock(client, f"{name}/{index}", max_hold=0.01)
            lock.on_lost(nested)
            assert lock.acquire()
        eventually(lambda: len(done) == count)
