"""Find the work that a `locked` function leaves in its result.

Only the end of a sync function's `concurrent.futures.Future` is certain, so only that keeps the lock. The
call does not wait for it, because it may depend on the caller. All other work is rejected. Generators,
coroutines and executor jobs are stopped first, but threads and processes belong to the application.

The check is on the result, not on the function: a decorator can hide a generator function behind a plain one,
and a decorator that consumes the generator is safe. An `async def` may also return a task that it started, or
an awaitable that has public methods, such as an ORM model.
"""

import asyncio
import concurrent.futures
import contextlib
import inspect
import threading
from collections.abc import AsyncGenerator, Callable, Coroutine, Generator, Iterator
from functools import partial
from types import (
    AsyncGeneratorType,
    CodeType,
    CoroutineType,
    FunctionType,
    GeneratorType,
    MethodType,
    SimpleNamespace,
)
from typing import Any, NoReturn

from resplock.client.decorator.references import is_a, reachable
from resplock.client.protocol.logs import logger

_RESUMABLE_FLAGS = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
_PREFIXES = {GeneratorType: "gi", CoroutineType: "cr", AsyncGeneratorType: "ag"}
"""The prefix of each type's attributes, as in `gi_frame` and `cr_code`."""
_ADAPTERS = (map, filter, zip, enumerate, contextlib._GeneratorContextManagerBase)
"""Objects that do nothing but run the iterator or generator that they wrap."""
# Limits on the search, which runs on each call: objects, references per object, and nested decorators.
_OBJECTS_MAX = 200
_WIDTH_MAX = 50
_LAYERS_MAX = 100

_GENERATOR_ADVICE = "use a with block inside the generator, or return a list"
_COROUTINE_ADVICE = "apply locked directly to the async def, and await the result inside it"
_FUTURE_ADVICE = "await asyncio.wrap_future(future) inside the function"
_RUNNING_ADVICE = (
    "wait for it inside the function, or use a with block around the call and the wait"
)


class ResultCheck:
    """Checks the results of one decorated function."""

    def __init__(self, function: Callable[..., Any], *, is_async: bool) -> None:
        self._is_async = is_async
        self._name = getattr(function, "__qualname__", "the decorated function")
        self._bodies = _resumable_bodies(function)
        if is_async:  # its own coroutine is awaited under the lock
            self._bodies.discard(getattr(function, "__code__", None))

    def is_running(self, result: Any) -> bool:
        """Return whether `result` is an unfinished future. Raises TypeError for any other unfinished work."""
        if is_a(result, concurrent.futures.Future):
            return not result.done()
        if _is_alive(result):
            raise self._error(f"a running {type(result).__name__}", _RUNNING_ADVICE)
        deferred = self._find(result)
        if deferred is None:
            return False
        if is_a(deferred, (Generator, AsyncGenerator)):
            kind, advice = "a generator", _GENERATOR_ADVICE
        else:
            kind, advice = "a coroutine or another awaitable", _COROUTINE_ADVICE
        if deferred is not result:
            kind = f"a {type(result).__name__} that wraps {kind}"
        if is_a(result, asyncio.Future):
            jobs = _executor_jobs(result)  # first, because canceling clears the callbacks
            result.cancel()
            _stop_jobs(jobs)
        elif is_a(deferred, (Generator, Coroutine)):
            _stop_pool_jobs(deferred)
            deferred.close()
        raise self._error(kind, advice)

    async def reject(self, future: concurrent.futures.Future[Any]) -> NoReturn:
        """Stop the future of an `async def`, whose event loop may close before it could release the lock."""
        if not future.cancel():
            # The job may need the loop, and needs the lock even if this task is canceled.
            ended = asyncio.gather(asyncio.wrap_future(future), return_exceptions=True)
            cancellation = None
            while not ended.done():
                try:
                    await asyncio.wait([ended])
                except asyncio.CancelledError as error:
                    cancellation = error
            if cancellation:
                raise cancellation
        raise self._error("an unfinished future", _FUTURE_ADVICE)

    def _error(self, kind: str, advice: str) -> TypeError:
        return TypeError(
            f"{self._name} returned {kind}, which would run without the lock; {advice}"
        )

    def _find(self, result: Any) -> Any:
        """Return the unfinished generator or awaitable that `result` is or wraps, or None."""
        if type(result) in _PREFIXES:
            return result if _unfinished_code(result) else None
        if is_a(result, (Generator, AsyncGenerator, Coroutine)) or self._is_pending(result):
            return result
        if type(result).__module__ == "contextlib" and hasattr(result, "thing"):
            return self._find(result.thing)  # `closing` or `aclosing`
        # An adapter runs whatever it wraps. Any other object may be data that happens to have a generator,
        # such as a database cursor, so it counts only if the generator is the decorated function's body.
        is_adapter = is_a(result, _ADAPTERS) or type(result).__module__ == "itertools"
        if is_adapter or self._bodies:
            for each in reachable([result], limit=_OBJECTS_MAX, width=_WIDTH_MAX):
                code = _unfinished_code(each)
                if code is not None and (is_adapter or code in self._bodies):
                    return each
        return None

    def _is_pending(self, result: Any) -> bool:
        """Return whether `result` is an awaitable that stands for the function's work."""
        if not hasattr(type(result), "__await__"):
            return False
        if is_a(result, asyncio.Future):
            # An `async def` may hand out a background task that it started, as it may start any other.
            return not (result.done() or self._is_async)
        if not self._is_async:
            return True
        # ORM models and connections can be awaitable too. Unlike a deferred call, they have an API.
        return all(name.startswith("_") for name in dir(type(result)))


def release_when_done(key: object, future: Any, release: Callable[[], object]) -> None:
    """Call `release` once, in the thread that completes `future`, before the application sees its outcome.

    A done callback alone is too late: by then, the application may have tried the lock again, or exited. So
    this adds a waiter, as `concurrent.futures.wait` does. Waiters run under the future's mutex, which every
    way to see the outcome needs.
    """
    unclaimed = [release]  # emptied, so that a finished future does not keep the lock object alive

    def release_once(_: object = None) -> None:
        try:
            callback = unclaimed.pop()
        except IndexError:
            return
        try:
            callback()
        except Exception:  # noqa: BLE001 - the call that took the lock has returned
            logger.exception("failed to release lock %r after its work had ended", key)

    events = dict.fromkeys(("add_result", "add_exception", "add_cancelled"), release_once)
    with future._condition:
        if not future.done():
            future._waiters.insert(0, SimpleNamespace(**events))
            # `cancel` runs no waiter. This goes first, because another callback may wait for the same lock.
            future._done_callbacks.insert(0, release_once)
            return
    release_once()


def _is_alive(value: Any) -> bool:
    """Return whether `value` is another thread, or a child process, that is still running."""
    # By name, because an application's tests often replace these classes with mocks.
    bases = {f"{each.__module__}.{each.__name__}" for each in type(value).__mro__}
    if "threading.Thread" in bases:
        return bool(value.is_alive()) and value is not threading.current_thread()
    if bases & {"subprocess.Popen", "gevent.subprocess.Popen"}:
        return value.poll() is None
    if "asyncio.subprocess.Process" in bases:
        return value.returncode is None
    if "multiprocessing.process.BaseProcess" in bases:
        from multiprocessing.connection import wait

        # Not `is_alive`, which could take the exit status from a concurrent `join`.
        with contextlib.suppress(ValueError, OSError):  # it is not a child, or has been closed
            return not wait([value.sentinel], 0)
    return False


def _stop_pool_jobs(generator: Any) -> None:
    """Cancel or wait for the jobs behind a generator such as `Executor.map`'s, which submits them eagerly."""
    frame = getattr(generator, "gi_frame", None)
    if frame and frame.f_globals.get("__name__", "").startswith("concurrent.futures."):
        found = reachable(frame.f_locals.values(), limit=_OBJECTS_MAX, width=_WIDTH_MAX)
        _stop_jobs([job for each in found if type(each) is list for job in each])


def _executor_jobs(future: Any) -> list[Any]:
    """Return candidates for the job behind a future of `run_in_executor`. Only its callback refers to it."""
    callbacks = [each for each, _ in future._callbacks or () if is_a(each, FunctionType)]
    own = [each for each in callbacks if each.__module__ == "asyncio.futures"]
    return [cell.cell_contents for each in own for cell in each.__closure__ or ()]


def _stop_jobs(candidates: list[Any]) -> None:
    """Cancel the executor's futures among `candidates`, and wait for those that are running."""
    concurrent.futures.wait(
        [job for job in candidates if is_a(job, concurrent.futures.Future) and not job.cancel()]
    )


def _resumable_bodies(function: Callable[..., Any]) -> set[CodeType | None]:
    """Return the code of the generator and coroutine functions that `function` is or wraps."""
    candidates = []
    for layer in layers(function):
        candidates.append(layer)
        if is_a(layer, FunctionType):
            may_forward = bool(layer.__code__.co_flags & inspect.CO_VARARGS)
        else:
            may_forward = not is_a(layer, (partial, MethodType))
        # Without `functools.wraps`, only a closure or an attribute leads to the function.
        if may_forward:
            candidates.extend(reachable([layer], limit=_WIDTH_MAX, width=_WIDTH_MAX))
    codes = (each.__code__ for each in candidates if is_a(each, FunctionType))
    return {each for each in codes if each.co_flags & _RESUMABLE_FLAGS}


def layers(function: Any) -> Iterator[Any]:
    """Yield `function` and the callables that it wraps, outermost first."""
    for _ in range(_LAYERS_MAX):
        yield function
        if is_a(function, partial):
            function = function.func
        elif is_a(function, MethodType):
            function = function.__func__
        elif hasattr(function, "__wrapped__"):
            function = function.__wrapped__
        elif is_a(type(function).__call__, FunctionType):
            function = type(function).__call__
        else:
            return


def _unfinished_code(value: Any) -> CodeType | None:
    """Return the code of a generator or coroutine that can still be resumed. Otherwise, return None."""
    prefix = _PREFIXES.get(type(value))
    if prefix is None or getattr(value, f"{prefix}_frame") is None:
        return None
    code: CodeType = getattr(value, f"{prefix}_code")
    return code
