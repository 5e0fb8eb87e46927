"""The locks of the applications, as `lock` requests of the conformance drivers. Pure.

A `Plan` returns the requests of one application, given its unique name and whether its client has multi-key
locks. Each key and each holder counts as one lock.
"""

from collections.abc import Callable, Iterator
from itertools import count, cycle
from typing import Any

from resplock import limits
from tests.campaigns.holders.security import KEY_PREFIX

Request = dict[str, Any]
Plan = Callable[[str, bool], list[Request]]

METADATA = {
    str(number).ljust(limits.METADATA_KEY_BYTES_MAX, "."): "v" * limits.METADATA_VALUE_BYTES_MAX
    for number in range(limits.METADATA_PAIRS_MAX)
}


def longest_key(prefix: str) -> str:
    return prefix.ljust(limits.KEY_BYTES_MAX, ".")


READ_LOCK = {"name": longest_key(f"{KEY_PREFIX}readers"), "shared": True}
SEMAPHORE = {
    "name": longest_key(f"{KEY_PREFIX}slots"),
    "limit": limits.HOLDERS_PER_LOCK,
    "slot": True,
}
"""All applications share these two."""


def keys_of(request: Request) -> list[str]:
    return [request["name"], *request.get("also", ())]


def plain(locks: int, name: str, has_multi_lock: bool) -> list[Request]:
    """Return exclusive locks with short keys."""
    return [{"name": f"{name}:{number}"} for number in range(locks)]


def separate_clients(locks: int, name: str, has_multi_lock: bool) -> list[Request]:
    """Return `plain` locks that each have their own client. Only the Go driver supports that."""
    return [{**request, "clients": "closed"} for request in plain(locks, name, has_multi_lock)]


def every_type(locks: int, name: str, has_multi_lock: bool) -> list[Request]:
    """Return single-key locks of all types, and a multi-key lock if possible, each at its largest size."""
    keys = _longest_keys(name)
    types = cycle([{}, READ_LOCK, SEMAPHORE, {"limit": 1}])
    requests = [{"name": next(keys), "metadata": METADATA, **next(types)} for _ in range(locks)]
    if has_multi_lock:
        also = [next(keys) for _ in range(limits.ACQUIRE_ALL_KEYS_MAX - 1)]
        requests.append({"name": next(keys), "also": also})
    return requests


def full_locks(locks: int, holders: int, name: str, has_multi_lock: bool) -> list[Request]:
    """Return this many locks of all types, with `holders` for each of the two that applications share."""
    requests = every_type(4, name, has_multi_lock) + [READ_LOCK, SEMAPHORE] * (holders - 1)
    return requests + plain(locks - sum(len(keys_of(it)) for it in requests), name, has_multi_lock)


def _longest_keys(name: str) -> Iterator[str]:
    return (longest_key(f"{name}:{number}") for number in count())
