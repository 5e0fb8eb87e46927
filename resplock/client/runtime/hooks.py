"""Detect the application's changes to the methods of redis-py's objects, and wrap those methods."""

import inspect
import weakref
from collections.abc import Callable
from typing import Any


def overrides(target: Any, *methods: str) -> bool:
    """Return whether the application has replaced or wrapped any of these methods of a redis-py object."""
    return not all(_is_from_redis_py(getattr(target, name, None)) for name in methods)


def _is_from_redis_py(method: Any) -> bool:
    # `functools.wraps` copies the module's name, but not its globals. A proxy, as from wrapt, forwards both.
    modules = getattr(method, "__module__", ""), getattr(method, "__globals__", {}).get("__name__")
    is_proxy = type(method) is not method.__class__
    return not is_proxy and all(str(each).startswith("redis.") for each in modules)


def has_custom_io(connection: Any) -> bool:
    """Return whether commands must pass through the connection's own methods, instead of its socket."""
    return overrides(connection, "send_packed_command", "read_response")


def weak_method(target: Any, name: str) -> Callable[..., Any]:
    """Return an object's method in a form that can be stored on it without a reference cycle.

    Each call looks the method up in the class, which a tracer or a mock may patch and restore at any time.
    """
    method: Callable[..., Any] = getattr(target, name)
    if name in vars(target):
        return method
    if not hasattr(type(target), name):  # the target delegates to another object
        if inspect.ismethod(method) and hasattr(type(method.__self__), name):
            return weak_method(method.__self__, name)
        return method
    reference = weakref.ref(target)

    def call(*args: Any, **options: Any) -> Any:
        # None during garbage collection, when redis-py's connections close themselves.
        owner = reference()
        return None if owner is None else _bind(owner, name)(*args, **options)

    return call


def _bind(owner: Any, name: str) -> Any:
    """Return what `getattr` would, if the object had no attribute of that name itself."""
    for base in type(owner).__mro__:
        if (found := vars(base).get(name)) is not None:
            return found.__get__(owner, type(owner)) if hasattr(found, "__get__") else found
    raise AttributeError(name)
