"""Find the client for a `locked` call: applications often create theirs after their functions are defined."""

import inspect
from typing import Any

import redis
import redis.asyncio

from resplock.client.decorator.references import is_a

_SYNC_CLIENTS = (redis.Redis, redis.RedisCluster)
_CLIENTS = (*_SYNC_CLIENTS, redis.asyncio.Redis, redis.asyncio.RedisCluster)


def is_late_bound(source: Any) -> bool:
    """Return whether `source` is or contains a function or a proxy. Does not evaluate it."""
    if is_a(source, (list, tuple)):
        return any(map(is_late_bound, source))
    if is_a(source, (*_CLIENTS, type)):
        return False
    # A class with `__getattr__` is taken to be a proxy.
    return callable(source) or hasattr(type(source), "__getattr__")


def is_sync_client(source: Any) -> bool:
    """Return whether `source` is a sync client, or a list that has one. Does not evaluate it."""
    return (
        any(map(is_sync_client, source))
        if is_a(source, (list, tuple))
        else is_a(source, _SYNC_CLIENTS)
    )


def resolve(source: Any) -> Any:
    """Return the client, or the list of clients, that `source` stands for now."""
    source = _unproxied(source)
    if _is_function(source):
        source = source()
    if inspect.iscoroutine(source):
        source.close()  # avoids the warning that it was never awaited
        raise TypeError("only an async function can get its client from an async function")
    source = _unproxied(source)
    return [resolve(each) for each in source] if isinstance(source, (list, tuple)) else source


async def resolve_async(source: Any) -> Any:
    """Like `resolve`, but the function that returns the client may be async."""
    source = _unproxied(source)
    if _is_function(source):
        source = source()
        if inspect.iscoroutine(source):
            source = await source
    return resolve(source)


def _is_function(source: Any) -> bool:
    # Calling `redis.Redis`, passed by mistake, would take the locks on whatever listens on the default port.
    return callable(source) and not is_a(source, type) and not hasattr(source, "connection_pool")


def _unproxied(source: Any) -> Any:
    """Return the object behind a proxy. Renewals run outside the request, where a proxy may be unbound."""
    if is_a(source, _CLIENTS):
        return source
    if hasattr(type(source), "_get_current_object"):  # a proxy of Werkzeug or Celery
        return _unproxied(source._get_current_object())
    # Any proxy that forwards attributes hands out methods that are bound to the client.
    client = getattr(getattr(source, "get_encoder", None), "__self__", None)
    return client if is_a(client, _CLIENTS) else source
