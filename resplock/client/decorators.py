"""The `locked` decorator, which holds a lock during each call of a sync or async function."""

from __future__ import annotations

import inspect
import re
import string
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import wraps
from typing import Any, TypeVar, cast

from redis.exceptions import LockError

from resplock.client.locks import AsyncLock, AsyncLockBase, Lock, SyncLock
from resplock.client.options import Duration

Function = TypeVar("Function", bound=Callable[..., Any])

_current: ContextVar[SyncLock | AsyncLockBase] = ContextVar("resplock.current_lock")


def locked(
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
            write(order_id, version=resplock.current_lock().version)

    A call raises LockTimeoutError if the lock is not granted in time, and LockNotOwnedError if it is lost.
    Locks are not reentrant: a nested call with the same key waits for the outer call.

    Args:
        redis: A client as for Lock, or a redis.asyncio client for an `async def` function.
        key: A `str.format` template whose fields are the function's parameters, or a function that receives
            the same arguments and returns the key.
        ttl: How long the lock lasts without a renewal.
        lock_class: Another class than Lock or AsyncLock, such as Semaphore or MultiLock.
        **options: The other arguments of the class. See LockOptions.

    Raises:
        TypeError: The function is a generator, or does not match the client or `lock_class`.
        ValueError: The template names a parameter that the function does not have.
    """

    def decorate(function: Function) -> Function:
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError("cannot decorate a generator; use a with block inside it")
        is_async = inspect.iscoroutinefunction(function)
        key_for = key if callable(key) else _compile_template(key, function)
        create = lock_class or (AsyncLock if is_async else Lock)
        if isinstance(create, type) and issubclass(create, AsyncLockBase) != is_async:
            kind = "an async" if is_async else "a sync"
            raise TypeError(f"cannot use {create.__name__} for {kind} function")
        if lock_class is None:
            create(redis, "", ttl=ttl, **options)  # reports invalid arguments at import time

        def new_lock(*args: Any, **kwargs: Any) -> Any:
            name = key_for(*args, **kwargs)
            if name is None:
                raise TypeError("the key function returned None")
            return create(redis, name, ttl=ttl, **options)

        wrapper = _wrap_async(function, new_lock) if is_async else _wrap_sync(function, new_lock)
        return cast("Function", wraps(function)(wrapper))

    return decorate


def current_lock() -> SyncLock | AsyncLockBase:
    """Return the lock of the innermost running `locked` function, to read its `version` or `lost`.

    Raises LockError outside such a function.
    """
    try:
        return _current.get()
    except LookupError:
        raise LockError(
            "current_lock() was called outside a function decorated with locked"
        ) from None


def _wrap_sync(function: Callable[..., Any], new_lock: Callable[..., Any]) -> Callable[..., Any]:
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        with new_lock(*args, **kwargs) as lock, _as_current(lock):
            result = function(*args, **kwargs)
        if inspect.iscoroutine(result):
            result.close()
            raise TypeError(
                "the decorated function returned a coroutine, which would run without the lock; "
                "apply locked directly to the async def"
            )
        return result

    return wrapper


def _wrap_async(function: Callable[..., Any], new_lock: Callable[..., Any]) -> Callable[..., Any]:
    async def wrapper(*args: Any, **kwargs: Any) -> Any:
        async with new_lock(*args, **kwargs) as lock:
            with _as_current(lock):
                return await function(*args, **kwargs)

    return wrapper


@contextmanager
def _as_current(lock: SyncLock | AsyncLockBase) -> Iterator[None]:
    token = _current.set(lock)
    try:
        yield
    finally:
        _current.reset(token)


class _KeyFormatter(string.Formatter):
    """Rejects values that would be formatted as a memory address, which differs between processes."""

    def get_field(self, field_name: str, args: Any, kwargs: Any) -> Any:
        value, used = super().get_field(field_name, args, kwargs)
        methods = ("__repr__", "__str__", "__format__")
        if all(getattr(type(value), each) is getattr(object, each) for each in methods):
            raise TypeError(
                f"{{{field_name}}} in the lock's key is a {type(value).__name__}, which has no stable text; "
                "use one of its attributes"
            )
        return value, used


def _compile_template(template: str, function: Callable[..., Any]) -> Callable[..., str]:
    """Return a function that formats `template` with the arguments of a call, including defaults."""
    signature, formatter = inspect.signature(function), _KeyFormatter()
    for _, field, _, _ in formatter.parse(template):
        if field is not None and re.split(r"[.\[]", field)[0] not in signature.parameters:
            raise ValueError(
                f"{{{field}}} in the key {template!r} is not a parameter of the function; "
                f"it has: {', '.join(signature.parameters) or 'none'}"
            )

    def key_for(*args: Any, **kwargs: Any) -> str:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        return formatter.vformat(template, (), bound.arguments)

    return key_for
