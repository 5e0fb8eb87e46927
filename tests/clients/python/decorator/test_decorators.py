"""The `locked` decorator."""

import asyncio
import contextlib
import contextvars
import functools
import inspect
import itertools
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from datetime import timedelta
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock, patch

import pytest
import redis
import redis.asyncio

import resplock
from tests.clients.python.programs import Program, maybe_await
from tests.framework.process import ServerProcess
from tests.framework.proxy import Proxy
from tests.framework.waiting import eventually
from tests.framework.wire import by_field

EXITS_AFTER_FUTURE = """
import multiprocessing, os, sys, threading
from concurrent.futures import Future
import redis, resplock

def work():
    future = Future()
    thread = threading.Thread(target=future.set_result, args=[None], daemon=True)
    resplock.locked(redis.Redis(port=sys.argv[1]), sys.argv[2])(lambda: future)()
    thread.start()
    future.result()

if sys.argv[3] == "worker":
    multiprocessing.get_context("fork").Process(target=work).start()
else:
    work()
    os._exit(0)
"""


def sync_job(order: Any, region: str = "eu", *, fails: bool = False) -> Any:
    """Return the key and the fencing token of the current lock."""
    if fails:
        raise ZeroDivisionError
    return resplock.current_lock().title, resplock.current_lock().version


async def async_job(order: Any, region: str = "eu", *, fails: bool = False) -> Any:
    await asyncio.sleep(0)
    return sync_job(order, region, fails=fails)


@pytest.fixture
def job(program: Program) -> Any:
    return async_job if program.is_async else sync_job


@pytest.mark.e2e
class TestCalls:
    async def test_key_is_formatted_from_arguments(self, r: Any, job: Any) -> None:
        decorated = resplock.locked(r, "{region}/{order.id}", timedelta(minutes=1))(job)
        order = SimpleNamespace(id=7)
        first = await maybe_await(decorated(order))
        second = await maybe_await(decorated(region="eu", order=order))
        assert first[0] == second[0] == "eu/7"
        assert 0 < first[1] < second[1]
        assert inspect.signature(decorated) == inspect.signature(job)
        assert inspect.iscoroutinefunction(decorated) == inspect.iscoroutinefunction(job)
        with pytest.raises(resplock.LockError, match="outside a function"):
            resplock.current_lock()

    async def test_key_function_names_keys_of_multi_lock(
        self, program: Program, r: Any, job: Any
    ) -> None:
        lock_class = resplock.AsyncMultiLock if program.is_async else resplock.MultiLock
        decorate = resplock.locked(
            r, lambda order: [f"{order}/a", f"{order}/b"], lock_class=lock_class
        )
        assert (await maybe_await(decorate(job)(8)))[0] == "8/a, 8/b"

    async def test_exception_releases_lock(
        self, r: Any, job: Any, server: ServerProcess, name: str
    ) -> None:
        with pytest.raises(ZeroDivisionError):
            await maybe_await(resplock.locked(r, "{order}")(job)(name, fails=True))
        assert server.call("LOCK.GET", name) is None

    async def test_function_does_not_run_without_lock(
        self, r: Any, job: Any, server: ServerProcess, name: str
    ) -> None:
        server.call("LOCK.ACQUIRE", name, "other")
        with pytest.raises(resplock.LockTimeoutError, match="held by 'other'"):
            await maybe_await(resplock.locked(r, "{order}", blocking=False)(job)(name, fails=True))

    async def test_lock_is_held_during_call(self, server: ServerProcess, name: str) -> None:
        async with redis.asyncio.Redis(port=server.port) as client:

            @resplock.locked(client, name)
            async def function() -> bool:
                version = resplock.current_lock().version
                await asyncio.sleep(0.01)
                return by_field(server.call("LOCK.GET", name))["version"] == version

            assert await asyncio.gather(function(), function(), function()) == [True] * 3


def generator() -> Iterator[None]:
    yield


async def async_generator() -> AsyncIterator[None]:
    yield


@pytest.mark.parametrize(
    ("function", "key", "options", "error", "message"),
    [
        (generator, "a", {}, TypeError, "cannot decorate a generator"),
        (async_generator, "a", {}, TypeError, "cannot decorate a generator"),
        (async_job, "a", {}, TypeError, "not from redis.asyncio"),
        (async_job, "a", {"lock_class": resplock.Lock}, TypeError, "Lock for an async function"),
        (sync_job, "a", {"wait": 3}, TypeError, "unknown lock option 'wait'"),
        (sync_job, "{id}", {}, ValueError, "not a parameter .* it has: order, region, fails"),
        (classmethod(sync_job), "a", {}, TypeError, "cannot decorate a classmethod"),
        (sync_job, "{}", {}, ValueError, "not a parameter"),
    ],
)
def test_mistakes_are_reported_at_decoration(
    function: Any, key: str, options: Any, error: Any, message: str
) -> None:
    with pytest.raises(error, match=message):
        resplock.locked(redis.Redis(), key, **options)(function)  # never connects


def test_unstable_key_is_rejected_before_connecting() -> None:
    with pytest.raises(TypeError, match="no stable text"):
        resplock.locked(redis.Redis(), "{order}")(sync_job)(object())


@pytest.fixture
def client(server: ServerProcess) -> Iterator[Any]:
    with redis.Redis(port=server.port) as made:
        yield made


@pytest.fixture
async def async_client(server: ServerProcess) -> AsyncIterator[Any]:
    async with redis.asyncio.Redis(port=server.port) as made:
        yield made


@pytest.fixture
def token(server: ServerProcess) -> Callable[[str], Any]:
    """A function that asks the server for the fencing token of a lock's holder, if any."""

    def ask(key: str) -> Any:
        reply = server.call("LOCK.GET", key)
        return reply and by_field(reply)["version"]

    return ask


# --- results -------------------------------------------------------------------------------------

type Probe = Callable[[], None]


def plain_body(probe: Probe) -> None:
    probe()


def generator_body(probe: Probe) -> Iterator[None]:
    probe()
    yield


async def async_generator_body(probe: Probe) -> AsyncIterator[None]:
    probe()
    yield


async def coroutine_body(probe: Probe) -> None:
    probe()


class Stream:
    """A response that sends its content later."""

    def __init__(self, content: Any) -> None:
        self.content = content


class Deferred:
    """An awaitable that is not a coroutine."""

    def __init__(self, probe: Probe) -> None:
        self.probe = probe

    def __await__(self) -> Any:
        return coroutine_body(self.probe).__await__()


class Model:
    """Data that is also awaitable, like a model of Tortoise ORM."""

    def save(self) -> None: ...

    def __await__(self) -> Any:
        return asyncio.sleep(0, self).__await__()


def then(convert: Any, function: Any, *, wraps: bool = True) -> Any:
    """Return `function` under a sync decorator that converts its result."""

    def wrapper(*args: Any) -> Any:
        return convert(function(*args))

    return functools.wraps(function)(wrapper) if wraps else wrapper


def as_async(function: Any) -> Any:
    """Return `function` under an async decorator that returns its result without awaiting it."""

    @functools.wraps(function)
    async def wrapper(*args: Any) -> Any:
        return function(*args)

    return wrapper


class StreamDecorator:
    def __init__(self, function: Any) -> None:
        self.function = function

    def __call__(self, probe: Probe) -> Stream:
        return Stream(self.function(probe))


class GeneratorCallable:
    def __call__(self, probe: Probe) -> Iterator[None]:
        yield probe()


def exhausted(items: Iterator[None]) -> Iterator[None]:
    list(items)
    return items


DEFERRING = {
    "contextmanager": contextlib.contextmanager(generator_body),
    "asynccontextmanager": contextlib.asynccontextmanager(async_generator_body),
    "generator": then(lambda result: result, generator_body),
    "async-generator": then(lambda result: result, async_generator_body),
    "coroutine": then(lambda result: result, coroutine_body),
    "generator-without-wraps": then(iter, generator_body, wraps=False),
    "coroutine-without-wraps": lambda probe: coroutine_body(probe=probe),
    "contextmanager-without-wraps": lambda probe: contextlib.contextmanager(generator_body)(
        probe=probe
    ),
    "generator-expression": lambda probe: (probe() for _ in "a"),
    "generator-callable": GeneratorCallable(),
    "awaitable": Deferred,
    "map": lambda probe: map(str, generator_body(probe)),
    "chain": lambda probe: itertools.chain([1], generator_body(probe)),
    "closing": lambda probe: contextlib.closing(generator_body(probe)),
    "stream": then(Stream, generator_body),
    "async-stream": then(Stream, async_generator_body),
    "stream-without-wraps": then(Stream, generator_body, wraps=False),
    "stream-decorator-class": StreamDecorator(generator_body),
    "task": then(asyncio.ensure_future, coroutine_body),
}
"""Functions whose result would call the probe later."""

COMPLETING = {
    "plain": plain_body,
    "list": then(list, generator_body),
    "iterator": then(lambda items: iter(list(items)), generator_body),
    "exhausted-generator": then(exhausted, generator_body),
    "first-item": then(next, generator_body),
    "buffered-stream": then(lambda items: Stream(list(items)), generator_body),
    "map-of-list": lambda probe: map(str, [probe()]),
    "null-context": lambda probe: contextlib.nullcontext(probe()),
    "cursor": lambda probe: Stream(each for each in [probe()]),
    "partial": functools.partial(plain_body),
    "cached": functools.lru_cache(plain_body),
    "context-decorator": contextlib.contextmanager(generator)()(plain_body),
    "class": type("Job", (), {"__init__": lambda self, probe: probe()}),
}
"""Functions that call the probe before they return."""


@pytest.mark.e2e
class TestResults:
    @pytest.mark.parametrize("kind", DEFERRING)
    async def test_deferred_body_is_rejected_and_never_runs(
        self, program: Program, r: Any, name: str, token: Any, kind: str
    ) -> None:
        function, calls = as_async(DEFERRING[kind]) if program.is_async else DEFERRING[kind], []
        with pytest.raises(TypeError, match="would run without the lock"):
            await maybe_await(resplock.locked(r, name)(function)(lambda: calls.append(1)))
        await asyncio.sleep(0)
        assert (calls, token(name)) == ([], None)

    @pytest.mark.parametrize("kind", COMPLETING)
    async def test_completed_body_runs_under_lock(
        self, program: Program, r: Any, name: str, token: Any, kind: str
    ) -> None:
        function, seen = as_async(COMPLETING[kind]) if program.is_async else COMPLETING[kind], []
        await maybe_await(resplock.locked(r, name)(function)(lambda: seen.append(token(name))))
        assert len(seen) == 1
        assert seen[0] > 0

    def test_wrapper_that_runs_its_coroutine_is_accepted(
        self, client: Any, name: str, token: Any
    ) -> None:
        seen = []
        decorated = resplock.locked(client, name)(then(asyncio.run, coroutine_body))
        with ThreadPoolExecutor(1) as pool:  # `asyncio.run` unsets its thread's event loop
            pool.submit(decorated, lambda: seen.append(token(name))).result()
        assert seen[0] > 0

    def test_started_generator_is_closed_under_lock(
        self, client: Any, name: str, token: Any
    ) -> None:
        seen = []

        def body() -> Iterator[None]:
            try:
                yield
            finally:
                seen.append(token(name))

        with pytest.raises(TypeError, match="generator"):
            resplock.locked(client, name)(then(lambda items: next(items) or items, body))()
        assert seen[0] > 0

    @pytest.mark.parametrize("kind", ["job", "promise"])
    @pytest.mark.parametrize("is_shared", [False, True])
    def test_lock_is_held_until_returned_work_ends(
        self, client: Any, name: str, token: Any, kind: str, is_shared: bool
    ) -> None:
        gate = Future()

        def work() -> int:
            gate.result(30)
            return resplock.current_lock().fencing_token

        def start() -> Any:
            return pool.submit(contextvars.copy_context().run, work) if kind == "job" else gate

        shared = resplock.Lock(client, name)
        lock_class = (lambda *_, **__: shared) if is_shared else None
        with ThreadPoolExecutor(1) as pool:
            future = resplock.locked(client, name, lock_class=lock_class)(start)()
            held = token(name)
            gate.set_result(held)
            assert future.result(30) == held > 0
            assert token(name) is None

    async def test_timeout_on_returned_future_keeps_lock_until_job_ends(
        self, client: Any, name: str, token: Any
    ) -> None:
        started, gate = threading.Event(), threading.Event()
        with ThreadPoolExecutor(1) as pool:
            submit = resplock.locked(client, name)(
                lambda: pool.submit(lambda: started.set() or gate.wait(30))
            )
            future = submit()
            started.wait(30)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(asyncio.wrap_future(future), 0)
            held = (future.cancel(), token(name) is not None)
            gate.set()
        assert (held, token(name)) == ((False, True), None)

    async def test_running_thread_is_rejected(
        self, program: Program, r: Any, name: str, token: Any
    ) -> None:
        stop = threading.Event()
        poller = threading.Thread(target=stop.wait, args=[30])

        def start() -> Any:
            poller.start()
            return poller

        decorated = resplock.locked(r, name)(as_async(start) if program.is_async else start)
        with pytest.raises(TypeError, match=r"a running Thread.*with block"):
            await maybe_await(decorated())
        stop.set()
        assert token(name) is None

    @pytest.mark.parametrize("kind", ["subprocess", "multiprocessing", "asyncio"])
    async def test_running_process_is_rejected_but_not_killed(
        self, async_client: Any, name: str, token: Any, kind: str
    ) -> None:
        child: Any
        if kind == "asyncio":
            child = await asyncio.create_subprocess_exec("sleep", "60")
        elif kind == "subprocess":
            child = await asyncio.to_thread(subprocess.Popen, ["sleep", "60"])
        else:
            child = multiprocessing.get_context("spawn").Process(target=signal.pause)
            child.start()
        with pytest.raises(TypeError, match="a running"):
            await resplock.locked(async_client, name)(as_async(lambda: child))()
        os.kill(child.pid, signal.SIGALRM)
        await maybe_await(child.join() if kind == "multiprocessing" else child.wait())
        status = child.exitcode if kind == "multiprocessing" else child.returncode
        assert (status, token(name)) == (-signal.SIGALRM, None)

    @pytest.mark.parametrize("is_started", [False, True], ids=["queued", "started"])
    async def test_future_of_async_function_is_stopped_under_lock(
        self, async_client: Any, name: str, token: Any, is_started: bool
    ) -> None:
        loop, started, seen = asyncio.get_running_loop(), threading.Event(), []

        def job() -> None:
            started.set()
            asyncio.run_coroutine_threadsafe(asyncio.sleep(0), loop).result(30)
            seen.append(token(name) is not None)

        @resplock.locked(async_client, name)
        async def view() -> Any:
            future = pool.submit(job) if is_started else queued
            assert not is_started or started.wait(30)
            return future

        queued = Future()
        with ThreadPoolExecutor(1) as pool, pytest.raises(TypeError, match="wrap_future"):
            await view()
        assert (seen == [True]) if is_started else queued.cancelled()
        assert token(name) is None

    async def test_canceled_async_function_keeps_lock_until_returned_job_ends(
        self, async_client: Any, name: str, token: Any
    ) -> None:
        job, has_returned = Future(), asyncio.Event()
        job.set_running_or_notify_cancel()
        view = resplock.locked(async_client, name)(as_async(lambda: has_returned.set() or job))
        call = asyncio.create_task(view())
        await has_returned.wait()
        for _ in range(2):
            call.cancel()
            await asyncio.wait([call], timeout=0.1)
        held = token(name)
        job.set_result(None)
        with pytest.raises(asyncio.CancelledError):
            await call
        assert (held is not None, token(name)) == (True, None)

    def test_returned_future_completes_while_server_is_frozen(
        self, server: ServerProcess, name: str, token: Any
    ) -> None:
        with (
            Proxy([server.port]) as link,
            redis.Redis(port=link.port) as client,
            ThreadPoolExecutor(1) as pool,
        ):
            future = resplock.locked(client, name, ttl=600)(pool.submit)(
                (gate := threading.Event()).wait, 30
            )
            link.freeze()
            gate.set()
            try:
                assert pool.submit(future.result).result(timeout=3)
            finally:
                link.disconnect()
                link.thaw()
            eventually(lambda: token(name) is None)

    def test_future_is_done_only_after_release_if_its_setter_was_bound_earlier(
        self, client: Any, name: str, token: Any
    ) -> None:
        decorated = resplock.locked(client, name, blocking=False)(lambda result: result)
        with ThreadPoolExecutor(1) as pool:
            for _ in range(20):
                set_result = (future := Future()).set_result
                decorated(future)
                pool.submit(set_result, None)
                assert wait([future], 30).done
                assert token(name) is None

    @pytest.mark.parametrize("how", ["worker", "immediate"])
    def test_process_that_exits_after_returned_future_has_released_lock(
        self, server: ServerProcess, name: str, token: Any, how: str
    ) -> None:
        command = [sys.executable, "-c", EXITS_AFTER_FUTURE, str(server.port), name, how]
        done = subprocess.run(command, capture_output=True, text=True)
        assert (done.returncode, done.stderr) == (0, "")
        assert token(name) is None

    def test_try_lock_succeeds_once_returned_work_has_ended(self, client: Any, name: str) -> None:
        with ThreadPoolExecutor(1) as pool:
            submit = resplock.locked(client, name, blocking=False)(pool.submit)
            for _ in range(20):
                future = submit((gate := threading.Event()).wait, 30)
                gate.set()
                assert future.result()

    def test_stacked_decorators_release_all_locks_of_failed_future(
        self, client: Any, name: str, token: Any
    ) -> None:
        inner = resplock.locked(client, f"{name}/inner")(Future)
        resplock.locked(client, name)(inner)().set_exception(ValueError())
        assert (token(name), token(f"{name}/inner")) == (None, None)

    @pytest.mark.parametrize("is_canceled", [False, True], ids=["finished", "canceled"])
    def test_earlier_callback_of_returned_future_can_take_lock(
        self, client: Any, name: str, is_canceled: bool
    ) -> None:
        decorated = resplock.locked(client, name, blocking_timeout=5)(lambda result: result)
        work, seen = Future(), []
        work.add_done_callback(lambda _: seen.append(decorated("next")))
        assert decorated(work) is work
        work.cancel() if is_canceled else work.set_result(None)
        assert seen == ["next"]

    def test_next_call_does_not_raise_loss_of_returned_work(
        self, client: Any, name: str, caplog: pytest.LogCaptureFixture
    ) -> None:
        decorated = resplock.locked(client, name, blocking=False)(lambda result: result)
        work, seen = Future(), []
        work.add_done_callback(lambda _: seen.append(decorated("next")))
        decorated(work)
        client.execute_command("LOCK.BREAK", name)
        work.set_result(None)
        assert seen == ["next"]
        assert "no longer owned" in caplog.text

    @pytest.mark.parametrize("mocked", ["threading.Thread", "subprocess.Popen"])
    def test_mocked_class_is_not_running_work(self, client: Any, name: str, mocked: str) -> None:
        def start() -> Any:
            return stack.enter_context(patch(mocked)).return_value

        with contextlib.ExitStack() as stack:
            assert isinstance(resplock.locked(client, name)(start)(), Mock)

    def test_exited_process_does_not_keep_lock(self, client: Any, name: str, token: Any) -> None:
        with subprocess.Popen(["true"]) as child:
            pass
        assert resplock.locked(client, name)(lambda: child)() is child
        assert token(name) is None

    async def test_sync_function_may_return_only_finished_event_loop_future(
        self, client: Any, name: str, token: Any
    ) -> None:
        """The next call would block the event loop, which the future needs in order to end."""
        decorated = resplock.locked(client, name)(lambda future: future)
        task, finished = asyncio.create_task(asyncio.sleep(0)), asyncio.Future()
        finished.set_result(1)
        assert decorated(finished) is finished
        with pytest.raises(TypeError, match="awaitable"):
            decorated(task)
        assert token(name) is None
        with pytest.raises(asyncio.CancelledError):
            await task

    async def test_job_of_rejected_event_loop_future_ends_under_lock(
        self, client: Any, name: str, token: Any
    ) -> None:
        started, seen = threading.Event(), []

        def job() -> None:
            started.set()
            seen.extend(token(name) for _ in range(20))

        @resplock.locked(client, name)
        def run() -> Any:
            future = asyncio.get_running_loop().run_in_executor(None, job)
            started.wait(30)
            return future

        with pytest.raises(TypeError, match="awaitable"):
            run()
        assert len(seen) == 20
        assert all(seen)

    def test_jobs_of_rejected_map_end_under_lock(self, client: Any, name: str, token: Any) -> None:
        started, seen = threading.Event(), []

        def job(_: int) -> None:
            started.set()
            seen.extend(token(name) for _ in range(20))

        @resplock.locked(client, name)
        def run() -> Any:
            results = pool.map(job, range(100))
            started.wait(30)
            return results

        with ThreadPoolExecutor(1) as pool, pytest.raises(TypeError, match="generator"):
            run()
        assert seen
        assert all(seen)

    def test_returned_jobs_do_not_overlap(self, client: Any, name: str, token: Any) -> None:
        def job(own: int) -> bool:
            return all(token(name) == own for _ in range(20))

        with ThreadPoolExecutor(4) as pool:
            submit = resplock.locked(client, name)(
                lambda: pool.submit(job, resplock.current_lock().fencing_token)
            )
            assert [each.result() for each in [submit() for _ in range(4)]] == [True] * 4

    async def test_async_function_may_return_awaitable_data(
        self, async_client: Any, name: str
    ) -> None:
        decorated = resplock.locked(async_client, name)(as_async(lambda value: value))
        for value in (Model(), async_client, asyncio.Future()):
            assert await decorated(value) is value


# --- callables -----------------------------------------------------------------------------------


@pytest.mark.e2e
class TestCallables:
    def test_method_key_can_use_self_and_cls(self, client: Any) -> None:
        class Shop:
            id = 3

            @resplock.locked(client, "{self.id}/{order}")
            def method(self, order: int) -> Any:
                return sync_job(order)[0]

            @classmethod
            @resplock.locked(client, "{cls.__name__}/{order}")
            def of_class(cls, order: int) -> Any:
                return sync_job(order)[0]

            @staticmethod
            @resplock.locked(client, "static/{order}")
            def static(order: int, /) -> Any:
                return sync_job(order)[0]

        shop = Shop()
        assert (shop.method(1), shop.of_class(1), shop.static(1)) == ("3/1", "Shop/1", "static/1")

    @pytest.mark.parametrize("kind", ["object", "method", "partial", "partial-method"])
    async def test_async_callable_gets_async_lock(self, async_client: Any, kind: str) -> None:
        class Job:
            async def __call__(self, order: int, region: str = "eu") -> Any:
                return await async_job(order)

        function = {
            "object": Job(),
            "method": Job().__call__,
            "partial": functools.partial(async_job, region="eu"),
            "partial-method": functools.partial(Job().__call__, region="eu"),
        }[kind]
        assert (await resplock.locked(async_client, "{region}/{order}")(function)(5))[0] == "eu/5"

    def test_annotations_are_not_evaluated(self, client: Any) -> None:
        source = """
class Order:
    id = 4

    @resplock.locked(client, "merge/{self.id}/{other.id}")
    def merge(self, other: Order, note: missing.Note[int] | None = None) -> Order:
        return resplock.current_lock().name

    def split(self, other: Order) -> list[Order]:
        return resplock.current_lock().name
"""
        names: dict[str, Any] = {"resplock": resplock, "client": client}
        exec(compile(source, "orders.py", "exec", dont_inherit=True), names)
        order = names["Order"]()
        assert order.merge(order) == "merge/4/4"
        for function in (order.split, functools.partial(order.split), then(str, order.split)):
            assert resplock.locked(client, "split/{other.id}")(function)(order) == "split/4"
        decorated = resplock.locked(client, "{other.id}")(functools.partial(order.merge))
        assert decorated(order) == "merge/4/4"


# --- current_lock --------------------------------------------------------------------------------


def view() -> tuple[Any, ...]:
    """Return what the calling thread or task sees of the current lock."""
    lock = resplock.current_lock()
    return lock.name, lock.version, lock.remaining > 0, bool(lock.lost)


async def view_in_task() -> tuple[Any, ...]:
    return view()


def in_thread(function: Any) -> Any:
    """Call `function` in another thread, with a copy of the current context."""
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(contextvars.copy_context().run, function).result()


@pytest.mark.e2e
class TestCurrentLock:
    @pytest.mark.parametrize("kind", ["lock", "thread-local", "semaphore", "reader"])
    def test_sync_hold_is_visible_in_other_threads(self, client: Any, name: str, kind: str) -> None:
        options = {
            "lock": {},
            "thread-local": {"thread_local": True},
            "semaphore": {"lock_class": resplock.Semaphore, "limit": 2},
            "reader": {"lock_class": lambda *args, ttl: resplock.RWLock(*args, ttl).reader()},
        }[kind]

        @resplock.locked(client, name, **options)
        def function() -> None:
            own = view()
            assert own[1] > 0
            assert own == (name, own[1], True, False)
            assert in_thread(view) == own
            assert in_thread(lambda: asyncio.run(view_in_task())) == own
            assert in_thread(lambda: resplock.current_lock().extend(5))
            assert in_thread(lambda: resplock.current_lock().owned())

        function()
        in_thread(function)
        next(function() for _ in "a")  # a hold that a generator acquires is tracked differently

    async def test_async_hold_is_visible_in_tasks_and_threads(
        self, async_client: Any, name: str, token: Any
    ) -> None:
        @resplock.locked(async_client, "{key}")
        async def function(key: str) -> None:
            expected = (key, token(key), True, False)
            assert await asyncio.create_task(view_in_task()) == expected
            assert await asyncio.to_thread(view) == expected
            assert contextvars.copy_context().run(view) == expected

        await asyncio.gather(*(function(f"{name}/{each}") for each in range(3)))

    def test_loss_is_visible_in_other_threads(
        self, client: Any, server: ServerProcess, name: str
    ) -> None:
        seen = []

        @resplock.locked(client, name)
        def function() -> None:
            server.call("LOCK.BREAK", name)
            seen.append(in_thread(lambda: resplock.current_lock().lost.wait(30)))

        with pytest.raises(resplock.LockNotOwnedError):
            function()
        assert seen == [True]

    def test_shared_lock_object_shows_each_call_its_own_hold(self, client: Any, name: str) -> None:
        shared = resplock.Semaphore(client, name, limit=2)

        @resplock.locked(client, name, lock_class=lambda *args, ttl: shared)
        def versions(depth: int) -> list[int]:
            assert resplock.current_lock() is shared
            inner = in_thread(lambda: versions(depth - 1)) if depth else []
            assert in_thread(view)[1] == shared.version
            return [shared.version, *inner]

        outer, inner = versions(1)
        assert outer < inner
        assert not shared.locked()

    async def test_nested_sync_and_async_calls_see_innermost_lock(
        self, client: Any, async_client: Any, name: str, token: Any
    ) -> None:
        def check(key: str) -> None:
            assert view() == in_thread(view) == (key, token(key), True, False)

        async def innermost() -> None:
            async with redis.asyncio.Redis(port=client.get_connection_kwargs()["port"]) as own:
                await resplock.locked(own, "{key}")(as_async(check))(f"{name}/3")
            check(f"{name}/2")

        @resplock.locked(client, f"{name}/2")
        def middle() -> None:
            in_thread(lambda: asyncio.run(innermost()))
            check(f"{name}/2")

        @resplock.locked(async_client, f"{name}/1")
        async def outer() -> None:
            middle()
            await asyncio.to_thread(middle)
            check(f"{name}/1")

        await outer()

    async def test_task_that_outlives_its_call_has_no_lock(
        self, async_client: Any, name: str
    ) -> None:
        released = asyncio.Event()

        async def late() -> Any:
            await released.wait()
            return view()

        @resplock.locked(async_client, f"{name}/inner")
        async def inner() -> Any:
            return asyncio.create_task(late())

        @resplock.locked(async_client, name)
        async def outer() -> None:
            task = await inner()
            released.set()
            with pytest.raises(resplock.LockError, match="had returned"):
                await task

        await outer()

    def test_current_lock_raises_in_empty_contextvars_context(self, client: Any, name: str) -> None:
        with pytest.raises(resplock.LockError, match="outside a function"):
            resplock.locked(client, name)(lambda: contextvars.Context().run(view))()


# --- clients -------------------------------------------------------------------------------------


class Extension:
    """Forwards attributes to a client that is set later, like `FlaskRedis`."""

    client: Any = None

    def __getattr__(self, name: str) -> Any:
        return getattr(self.client, name)


@pytest.mark.e2e
class TestClientSources:
    @pytest.mark.parametrize(
        "kind", ["function", "proxy", "proxy-function", "list", "list-function"]
    )
    async def test_client_is_resolved_on_each_call(
        self,
        program: Program,
        server: ServerProcess,
        own_server: ServerProcess,
        name: str,
        kind: str,
    ) -> None:
        extension = Extension()
        source = {
            "function": lambda: extension.client,
            "proxy": extension,
            "proxy-function": lambda: extension,
            "list": [extension],
            "list-function": lambda: [extension.client],
        }[kind]

        def holders() -> list[bool]:
            return [each.call("LOCK.GET", name) is not None for each in (server, own_server)]

        decorated = resplock.locked(source, name)(
            as_async(holders) if program.is_async else holders
        )
        with pytest.raises(TypeError, match="the client must be"):
            await maybe_await(decorated())
        extension.client = program.client(server.port)
        assert await maybe_await(decorated()) == [True, False]
        extension.client = program.client(own_server.port)
        assert await maybe_await(decorated()) == [False, True]

    async def test_async_client_function_needs_async_function(
        self, async_client: Any, name: str
    ) -> None:
        decorate = resplock.locked(as_async(lambda: async_client), name)
        assert (await decorate(async_job)(1))[0] == name
        with pytest.raises(TypeError, match="only an async function"):
            decorate(sync_job)(1)

    async def test_resolved_client_of_wrong_kind_is_rejected(
        self, client: Any, async_client: Any
    ) -> None:
        for wrong, function in ((client, async_job), (async_client, sync_job)):
            extension = Extension()
            extension.client = wrong
            with pytest.raises(TypeError, match=r"from redis\.asyncio"):
                await maybe_await(resplock.locked(extension, "a")(function)(1))


def test_options_are_validated_without_resolving_client() -> None:
    with pytest.raises(TypeError, match="unknown lock option 'wait'"):
        resplock.locked(pytest.fail, "a", wait=3)(sync_job)


@pytest.mark.parametrize("source", [None, "redis://localhost", redis.Redis])
def test_non_client_is_rejected_at_decoration(source: Any) -> None:
    with pytest.raises(TypeError, match="the client must be"):
        resplock.locked(source, "a")(sync_job)
