"""Threads: each has its own hold, timers run in order, and a forked child starts with no state."""

import logging
import os
import signal
import sys
import threading
from types import FrameType
from typing import Any

import pytest
import redis

import resplock
from resplock.client.lock_base import new_id
from resplock.client.protocol import logs, renewal
from resplock.client.protocol.effects import Sleep, Steps
from resplock.client.protocol.effects import clock as now
from resplock.client.runtime import clients
from resplock.client.runtime.sync_runtime import SyncRuntime
from resplock.client.runtime.threads import TimerThread, current_threads, start_daemon
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import DEADLINE_S, eventually


@pytest.fixture
def client(server: ServerProcess) -> Any:
    with redis.Redis(port=server.port) as made:
        yield made


def in_a_thread(work: Any) -> Any:
    results: list[Any] = []
    thread = threading.Thread(target=lambda: results.append(work()))
    thread.start()
    thread.join(DEADLINE_S)
    return results[0]


def interrupted_at(moment: int, lock: resplock.Lock) -> bool:
    """Acquire the lock, and raise KeyboardInterrupt at the nth point where Python checks for signals.

    Return whether that point was reached. If the lock was acquired anyway, release it.
    """
    left = moment

    def look(frame: FrameType, event: str, function: Any) -> None:
        nonlocal left
        if event == "c_return" and function.__name__ == "__enter__":
            return  # Python reports this call, but no code can guard the start of a `with` block
        if frame.f_globals["__name__"].startswith("resplock"):
            left -= event == "c_return" or (event == "call" and _looks_for_signals(frame))
            if not left:
                raise KeyboardInterrupt

    sys.setprofile(look)
    try:
        lock.acquire()
    except KeyboardInterrupt:
        pass
    finally:
        sys.setprofile(None)
    if lock.version is not None:
        lock.release()
    return not left


def _looks_for_signals(frame: FrameType) -> bool:
    """Return whether Python looks for signals here: at the beginning of a function and when a generator
    resumes, but not within `yield from`. See RESUME in the documentation of `dis`."""
    return frame.f_code.co_code[frame.f_lasti + 1] & 3 < 2


class TestTimers:
    def test_timers_fire_in_deadline_order(self) -> None:
        done: list[int] = []
        timers, is_ready = TimerThread(), threading.Event()
        timers.add(now(), is_ready.wait)
        started_at = now()
        for number in (3, 1, 2):
            timers.add(started_at + number / 100, lambda number=number: done.append(number))
        is_ready.set()
        eventually(lambda: len(done) == 3)
        assert done == [1, 2, 3]

    def test_earlier_timer_does_not_wait_for_later_one(self) -> None:
        done = threading.Event()
        timers = TimerThread()
        timers.add(now() + 3600, done.clear)
        timers.add(now(), done.set)
        assert done.wait(DEADLINE_S)

    def test_canceled_timer_does_not_fire(self) -> None:
        done: list[str] = []
        timers, is_ready = TimerThread(), threading.Event()
        timers.add(now(), is_ready.wait)
        timers.add(now(), lambda: done.append("cancelled")).cancel()
        timers.add(now(), lambda: done.append("kept"))
        is_ready.set()
        eventually(lambda: done)
        assert done == ["kept"]

    def test_canceled_timers_are_purged(self) -> None:
        timers = TimerThread()
        for _ in range(10_000):
            timers.add(now() + 3600, lambda: None).cancel()
        eventually(lambda: len(timers) < 1000)

    def test_failing_timer_does_not_stop_others(self, caplog: pytest.LogCaptureFixture) -> None:
        done = threading.Event()
        timers = TimerThread()
        timers.add(now(), lambda: 1 // 0)
        timers.add(now() + 0.01, done.set)
        assert done.wait(DEADLINE_S)
        eventually(lambda: "ZeroDivisionError" in caplog.text)

    @pytest.mark.parametrize("handle", [lambda _: 1 // 0, lambda it: it.wait(DEADLINE_S)])
    def test_log_handler_does_not_stop_timers(
        self, monkeypatch: pytest.MonkeyPatch, handle: Any
    ) -> None:
        """The handler raises or blocks while it reports a failing timer."""
        done, handler = threading.Event(), logging.Handler()
        monkeypatch.setattr(handler, "handle", lambda _: handle(done))
        monkeypatch.setattr(logs.logger, "handlers", [handler])
        timers = TimerThread()
        timers.add(now(), lambda: 1 // 0)
        timers.add(now() + 0.01, done.set)
        assert done.wait(DEADLINE_S / 2)

    def test_interrupted_timer_does_not_stop_others(self) -> None:
        """With gevent, Ctrl-C is raised in whichever greenlet is running."""
        done = threading.Event()
        timers = TimerThread()
        timers.add(now(), lambda: signal.default_int_handler(signal.SIGINT, None))
        timers.add(now() + 0.01, done.set)
        assert done.wait(DEADLINE_S)

    def test_interrupt_between_timers_does_not_stop_them(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        timers, done = TimerThread(), threading.Event()
        next_action = timers._next_action

        def interrupt_once() -> None:
            monkeypatch.setattr(timers, "_next_action", next_action)
            raise KeyboardInterrupt

        monkeypatch.setattr(timers, "_next_action", interrupt_once)
        timers.add(now(), done.set)
        assert done.wait(DEADLINE_S)

    def test_interrupted_start_leaves_one_timer_thread(self) -> None:
        """Two would resume one renewal concurrently."""
        threads: list[threading.Thread] = []

        def start(name: str, work: Any) -> None:
            threads.append(start_daemon(name, work))
            if len(threads) == 1:
                raise KeyboardInterrupt

        timers, done = TimerThread(start), threading.Event()
        with pytest.raises(KeyboardInterrupt):
            timers.add(now(), lambda: None)
        timers.add(now(), done.set)
        assert done.wait(DEADLINE_S)
        eventually(lambda: sum(each.is_alive() for each in threads) == 1)

    def test_no_timer_is_missed_while_thread_stops(self) -> None:
        """A uWSGI master stops the thread after each call."""
        timers, done = TimerThread(), threading.Semaphore(0)
        for _ in range(200):
            timers.add(now(), done.release)
            timers.stop_if_idle()
            assert done.acquire(timeout=DEADLINE_S)
            timers.stop_if_idle()
        eventually(lambda: not timers._is_running)

    def test_all_threads_share_one_timer_thread(self) -> None:
        assert current_threads().timers is in_a_thread(current_threads).timers


def test_rule_gets_each_interrupt_that_arrives_between_two_steps(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A rule that stayed suspended in its cleanup left a lock behind."""
    interrupts = []

    def rule() -> Steps[int]:
        for _ in range(3):
            try:
                yield Sleep(0)
            except KeyboardInterrupt as interrupt:
                interrupts.append(interrupt)
        return len(interrupts)

    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(clients, "stop_if_forked", interrupt)  # it runs after each effect
    assert SyncRuntime(redis.Redis()).run(rule()) == 3


@pytest.mark.e2e
class TestLocks:
    def test_hold_is_thread_local_by_default(self, client: Any) -> None:
        lock = resplock.Lock(client, "threads/own", queue=False)
        with lock:
            assert in_a_thread(lambda: (lock.version, lock.token)) == (None, None)
            assert not in_a_thread(lambda: lock.acquire(blocking=False))

    def test_thread_local_false_shares_hold(self, client: Any) -> None:
        lock = resplock.Lock(client, "threads/shared", queue=False, thread_local=False)
        lock.acquire()
        assert in_a_thread(lambda: lock.version) == lock.version
        in_a_thread(lock.release)
        assert lock.version is None

    def test_loss_wakes_waiting_thread_and_runs_callback(self, client: Any) -> None:
        lock = resplock.Lock(client, "threads/lost", ttl=300.0, queue=False)
        told: list[tuple[str, str]] = []
        lock.on_lost(lambda lost: told.append((lost.name, threading.current_thread().name)))
        lock.acquire()
        version = lock.version
        client.execute_command("LOCK.BREAK", "threads/lost")
        lost = lock.lost
        assert in_a_thread(lambda: lost.wait(DEADLINE_S))
        assert lost.version == version
        assert lost.reason == "'threads/lost' was ended by the server"
        eventually(lambda: told)
        assert told == [("threads/lost", "resplock-callback")]
        with pytest.raises(resplock.LockNotOwnedError):
            lock.release()

    def test_lost_wait_returns_false_on_timeout(self, client: Any) -> None:
        with resplock.Lock(client, "threads/wait", queue=False) as lock:
            assert not lock.lost.wait(0.01)
            assert not lock.lost.is_set()

    def test_short_hold_starts_no_background_thread(self, client: Any) -> None:
        before = set(threading.enumerate())
        with resplock.Lock(client, "threads/short", queue=False):
            pass
        started = {each.name for each in set(threading.enumerate()) - before}
        assert "resplock-background" not in started

    def test_lock_is_renewed_beyond_ttl(self, client: Any) -> None:
        with resplock.Lock(client, "threads/renewed", ttl=3.0, queue=False) as lock:
            assert not lock.lost.wait(3.2)
            assert lock.owned()

    @pytest.mark.parametrize("command", [b"LOCK.RENEW", b"LOCK.GET"])
    def test_stalled_renewals_and_polls_need_no_threads(
        self, server: ServerProcess, name: str, command: bytes
    ) -> None:
        """With a thread each, hundreds of renewals starved their machine during a failover."""
        count, sent = 50, bytearray()

        def drop(data: bytes) -> bytes | None:
            sent.extend(data)
            return b"" if command in data else None

        with Proxy([server.port]) as proxy, redis.Redis(port=proxy.port) as client:
            locks = [resplock.Lock(client, f"{name}/{n}", ttl=9.0) for n in range(count)]
            before = set(threading.enumerate())
            for each in locks if command == b"LOCK.GET" else ():
                each.on_contended(lambda _: None)
            assert all(each.acquire() for each in locks)
            proxy.intercept = drop
            eventually(lambda: sent.count(command) >= count, "all commands are pending")
            started = [each.name for each in set(threading.enumerate()) - before]
            proxy.intercept = None
            proxy.disconnect()
            for each in locks:
                each.release()
        assert started.count("resplock-background") <= 1  # it listens for lost locks

    def test_hung_server_and_blocked_log_handler_delay_no_other_lock(
        self, server: ServerProcess, client: Any, name: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """A handler that writes to the network can hang in the same outage that it reports."""
        is_blocked, may_continue, lost = threading.Event(), threading.Event(), []

        def block(_: logging.LogRecord) -> None:
            is_blocked.set()
            may_continue.wait()

        handler = logging.Handler()
        monkeypatch.setattr(handler, "handle", block)
        monkeypatch.setattr(logs.logger, "handlers", [handler])
        logs.failed_renewal.reset()
        with Proxy([server.port]) as proxy, redis.Redis(port=proxy.port) as hung:
            doomed = resplock.Lock(hung, f"{name}/doomed", ttl=3.0)
            doomed.on_lost(lost.append)
            assert doomed.acquire()
            proxy.intercept = lambda data: b"" if b"LOCK.RENEW" in data else None
            try:
                with resplock.Lock(client, f"{name}/healthy", ttl=3.0) as healthy:
                    assert is_blocked.wait(DEADLINE_S)
                    assert not healthy.lost.wait(3.2)
                    assert lost
            finally:
                may_continue.set()

    def test_renewal_that_waits_for_extend_does_not_delay_others(
        self, server: ServerProcess, client: Any, name: str
    ) -> None:
        with (
            Proxy([server.port]) as proxy,
            redis.Redis(port=proxy.port) as slow,
            resplock.Lock(slow, f"{name}/extended", ttl=3.0, thread_local=False) as extended,
            resplock.Lock(client, f"{name}/other", ttl=3.0) as other,
        ):
            mutex = extended._hold(extended._caller).mutex
            with mutex:  # as during an `extend`
                left_ms = client.pttl(other.name)
                eventually(lambda: client.pttl(other.name) < left_ms - 500)
                eventually(lambda: client.pttl(other.name) > 2_800, "the other lock is renewed")
                assert not proxy.commands("LOCK.RENEW")
            eventually(lambda: proxy.commands("LOCK.RENEW"), "the renewal continues")

    def test_paused_caller_does_not_block_timers(
        self, client: Any, name: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """A signal handler or a finalizer can run for any time, between any two steps of a call."""
        timers, blocked, seen = current_threads().timers, [], set()

        def pause(frame: FrameType, event: str, _function: Any) -> None:
            is_new = event == "return" and frame.f_code not in seen
            if is_new and frame.f_globals["__name__"].startswith("resplock") and not blocked:
                seen.add(frame.f_code)
                done = threading.Event()
                timers.add(now(), done.set)
                if not done.wait(DEADLINE_S / 2):
                    blocked.append(frame.f_code.co_qualname)

        lock = resplock.Lock(client, name, ttl=600)
        lock.on_contended(lambda _: None)
        with lock:
            pass
        # The hold's own timers are then due during the pauses.
        monkeypatch.setattr(renewal, "_WATCH_DELAY_S", 0)
        monkeypatch.setattr("resplock.client.protocol.hold._CHECK_INTERVAL_MAX_S", 0.001)
        sys.setprofile(pause)
        try:
            with lock:
                lock.extend(300, replace_ttl=True)
        finally:
            sys.setprofile(None)
        assert not blocked

    def test_interrupted_renewal_is_repeated(
        self, client: Any, name: str, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """With gevent, Ctrl-C is raised in whichever greenlet is running."""
        renew = renewal.renew

        def interrupt_once(*_: object) -> None:
            monkeypatch.setattr(renewal, "renew", renew)
            raise KeyboardInterrupt

        monkeypatch.setattr(renewal, "renew", interrupt_once)
        with resplock.Lock(client, name, ttl=3.0) as lock:
            assert not lock.lost.wait(3.2)

    def test_released_lock_does_not_renew_next_hold_of_same_owner(self, client: Any) -> None:
        lock = resplock.Lock(client, "threads/released", ttl=3.0, queue=False)
        with lock:
            token = lock.token
        client.execute_command("LOCK.ACQUIRE", "threads/released", token, "TTL", 1_500)
        gone = lambda: client.execute_command("LOCK.GET", "threads/released") is None  # noqa: E731
        eventually(gone)

    def test_interrupt_at_any_point_of_acquire_leaves_no_lock(self, client: Any) -> None:
        moment = 1
        while interrupted_at(moment, resplock.Lock(client, "threads/interrupted")):
            assert client.execute_command("LOCK.GET", "threads/interrupted") is None, moment
            moment += 1
        assert moment > 50

    def test_forked_child_generates_different_ids(self) -> None:
        """Both processes inherit the same counter."""
        reader, writer = os.pipe()
        new_id()
        child = os.fork()
        if not child:
            os.write(writer, new_id().encode())
            os._exit(0)
        os.waitpid(child, 0)
        assert os.read(reader, 100).decode() != new_id()

    def test_forked_child_renews_its_own_locks(self, server: ServerProcess, client: Any) -> None:
        """The timer thread does not survive the fork, so the child must start one."""
        with resplock.Lock(client, "threads/parent", queue=False):
            child = os.fork()
            if not child:
                own = redis.Redis(port=server.port)
                with resplock.Lock(own, "threads/child", ttl=3.0, queue=False) as lock:
                    status = 1 if lock.lost.wait(3.2) else 0
                os._exit(status)
            _, status = os.waitpid(child, 0)
        assert status == 0
