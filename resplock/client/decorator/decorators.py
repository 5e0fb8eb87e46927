"""The `locked` decorator, which holds a lock during each call of a sync or async function."""

import copy
import inspect
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial, wraps
from types import FunctionType, MethodType
from typing import Any, cast

from redis.exceptions import LockError

from resplock.client.decorator import client_sources
from resplock.client.decorator.deferred import ResultCheck, layers, release_when_done
from resplock.client.decorator.keys import compile_key
from resplock.client.decorator.references import is_a
from resplock.client.lock_base import LockBase
from resplock.client.locks import AsyncLock, AsyncLockBase, Lock, SyncLock
from resplock.client.protocol.options import Duration, LockOptions, parse_options

_current: ContextVar[_Call] = ContextVar("resplock.current_lock")
_RELEASE_WAIT_S = 1.0
"""How long a release may delay the outcome of a returned future. It then continues in the background."""


def locked[Function: Callable[..., Any]](
    redis: Any,
    key: str | Callable[..., Any],
    ttl: Duration | None = 30.0,
    *,
    lock_class: Callable[..., SyncLock | AsyncLockBase] | None = None,
    **options: Any,
) -> Callable[[Function], Function]:
    """Return a decorator that runs each call of a function in a `with` block of a new lock.

        @resplock.locked(client, "orders/{order_id}", ttl=10)
        def ship(order_id):
            write(order_id, version=resplock.current_lock().fencing_token)

    A call raises LockTimeoutError if the lock is not granted in time, and LockNotOwnedError if it is lost.
    It raises TypeError if the key would differ between processes, or if the result would run after the
    release: a generator, a coroutine, a generator-based context manager, or a running thread or process.
    If a sync function returns an unfinished `concurrent.futures.Future`, the lock is held until that is done.
    Locks are not reentrant: a nested call with the same key waits for the outer call.

    Below another decorator, a template uses the arguments that that decorator passes on. Above one, it uses
    the caller's, and raises TypeError if it needs one that is supplied later. It cannot detect a decorator
    that changes a value, supplies an argument that has a default, renames parameters, or moves `*args`
    indirectly, as through a helper. Apply `locked` below such a decorator, or use a key function.

    Args:
        redis: A client as for Lock, or a redis.asyncio client for an `async def` function. It can also be a
            function without parameters that returns the client, or a proxy; both are evaluated on each call.
        key: A `str.format` template whose fields are the function's arguments, or a function that receives
            the same arguments and returns the key.
        ttl: How long the lock lasts without a renewal.
        lock_class: Another class than Lock or AsyncLock, such as Semaphore or MultiLock.
        **options: The other arguments of the class. See LockOptions.

    Raises:
        TypeError: The function is a generator, or does not match the client or `lock_class`.
        ValueError: The template names a parameter that the function does not have.
    """

    def decorate(function: Function) -> Function:
        if not callable(function):
            raise TypeError(f"cannot decorate a {type(function).__name__}; apply locked below it")
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("cannot decorate a generator; use a with block inside it")
        if _is_django_probe(function):
            return function
        is_async = _is_async(function, redis)
        key_for = compile_key(key, function)
        create: Callable[..., Any] = lock_class or (AsyncLock if is_async else Lock)
        if isinstance(create, type) and issubclass(create, AsyncLockBase) != is_async:
            kind = "an async" if is_async else "a sync"
            raise TypeError(f"cannot use {create.__name__} for {kind} function")
        if lock_class is None:  # report invalid arguments at import time
            if client_sources.is_late_bound(redis):
                parse_options(ttl, cast("LockOptions", options))
            else:
                create(redis, "", ttl=ttl, **options)

        new_lock = partial(create, ttl=ttl, **options)
        # A class creates a new lock for each call. A factory function may return the same one every time.
        running = partial(_running, may_be_shared=not isinstance(create, type))
        results = ResultCheck(function, is_async=is_async)

        def sync_wrapper(*args: Any, **kwargs: Any) -> Any:
            name = key_for(*args, **kwargs)
            manager = new_lock(client_sources.resolve(redis), name)
            with ExitStack() as scope, running(scope.enter_context(manager)) as call:
                result = function(*args, **kwargs)
                if results.is_running(result) and call.detach(scope):
                    release_when_done(name, result, partial(call.release, manager))
                return result

        async def async_wrapper(*args: Any, **kwargs: Any) -> Any:
            name = key_for(*args, **kwargs)
            manager = new_lock(await client_sources.resolve_async(redis), name)
            async with manager as lock:
                with running(lock):
                    result = await function(*args, **kwargs)
                    if results.is_running(result):
                        await results.reject(result)
                    return result

        return cast("Function", wraps(function)(async_wrapper if is_async else sync_wrapper))

    return decorate


def current_lock() -> SyncLock | AsyncLockBase:
    """Return the lock of the innermost `locked` call in this context, for its `fencing_token` or `lost`.

    Works in every task and thread that has a copy of the call's context, as with `asyncio.to_thread`.
    For a thread pool, submit `contextvars.copy_context().run`, or pass the lock as an argument.
    Raises LockError outside such a call, and after its lock was released.
    """
    call = _current.get(None)
    if call is None:
        raise LockError("current_lock() was called outside a function decorated with locked")
    if not call.is_running:
        # An enclosing call's lock is no substitute: it does not protect the same resource.
        raise LockError(
            "current_lock() was called after the function decorated with locked had returned; "
            "wait for its tasks and threads inside the function"
        )
    return call.lock()


class _Call:
    """One call of a decorated function. Copies of the context share it, and may outlive the call."""

    def __init__(self, lock: Any, *, may_be_shared: bool) -> None:
        """Make the caller's hold visible to other threads and tasks, which a lock normally tells apart.

        may_be_shared: whether other calls may use the same lock object, which must then stay unchanged.
        """
        self.is_running = True
        self.is_detached = False
        self._lock = self._pinned = lock
        """`_pinned` attributes every access to this call's thread or task, whichever one makes it. It is the
        lock itself, or a shallow copy if other calls may use the lock too.
        """
        if isinstance(lock, LockBase):  # `lock_class` may return any context manager
            self._caller = caller = lock._caller
            registry = copy.copy(lock._registry)  # shares the records with the original
            registry.caller = lambda: caller
            if may_be_shared:
                self._pinned = copy.copy(lock)
            self._pinned._registry = registry

    def lock(self) -> SyncLock | AsyncLockBase:
        """Return a lock object through which the current thread or task sees this call's hold."""
        # The call's own thread or task gets the original object, and only others need the copy.
        is_original = self._pinned is self._lock or self._lock._caller is self._caller
        return cast("SyncLock | AsyncLockBase", self._lock if is_original else self._pinned)

    def detach(self, scope: ExitStack) -> bool:
        """Keep `scope` from releasing the lock and return True, unless its exit has a loss to raise."""
        self.is_detached = not (isinstance(self._lock, LockBase) and self._lock.lost)
        if self.is_detached:
            scope.pop_all()
        return self.is_detached

    def release(self, manager: Any) -> None:
        """End a detached call, and release its hold, on any thread."""
        self.is_running = False
        holder: Any = self.lock() if manager is self._lock else manager
        hold = holder._hold(holder._caller) if isinstance(holder, LockBase) else None
        if hold is not None and not hold.has_named_owner:  # which gets no background retries
            hold.release_wait_s = _RELEASE_WAIT_S
        holder.__exit__(None, None, None)


@contextmanager
def _running(lock: Any, *, may_be_shared: bool) -> Iterator[_Call]:
    call = _Call(lock, may_be_shared=may_be_shared)
    token = _current.set(call)
    try:
        yield call
    finally:
        if not call.is_detached:
            call.is_running = False
        _current.reset(token)


def _is_async(function: Callable[..., Any], redis: Any) -> bool:
    """Return whether calls of `function` must be awaited."""
    if inspect.iscoroutinefunction(function):
        return True
    if client_sources.is_sync_client(redis):
        return False
    # `inspect` misses objects with an async `__call__`, such as asgiref's `sync_to_async`.
    for layer in layers(function):
        if is_a(layer, FunctionType):
            return inspect.iscoroutinefunction(layer)
        if not is_a(layer, (partial, MethodType)):
            return inspect.iscoroutinefunction(type(layer).__call__)
    return False


def _is_django_probe(function: Callable[..., Any]) -> bool:
    """Return whether this is the empty function that Django's `method_decorator` decorates at import, to copy
    the attributes that a decorator adds. It is never called, and is sync even if the method is async.
    """
    origin = getattr(function, "__module__", None), getattr(function, "__name__", None)
    return origin == ("django.utils.decorators", "dummy")
