"""Run the lock test cases with a library in another language.

usage: python adapters.py USERS COMMAND...

COMMAND starts an adapter, a program that calls the library on request. The adapter first prints one line of
JSON that describes the library. "key" is the pattern of a lock's key, such as "app:*"; "waits" is true if the
library can block; other members set attributes of `Library`. The adapter then reads lines `USER VERB NAME MS`
from stdin, and replies to each with `USER yes`, `USER no` or `USER error TEXT`. VERB is a method of
`Library`, and MS is a TTL.

Each user has its own clients and one request in flight. USERS is `threads` for one adapter with a thread per
user, or `processes` for one adapter per user.

The adapters that tests/clients/compat/production uses also read COMPAT_USER, COMPAT_PASSWORD and COMPAT_DB.
"""

import itertools
import sys
from collections.abc import Callable

from adapter_process import Adapter, LibraryError
from locking import PATIENCE_S, TTL_S, Library, run

_TRAITS = (
    "extends",
    "knows_owner",
    "reads",
    "permits",
    "limits",
    "expires",
    "key_expires",
    "heals",
    "times_out",
)


class Remote(Library):
    """One user of an adapter."""

    _numbers = itertools.count(1)

    def __init__(self, adapter: Adapter) -> None:
        super().__init__()
        self._adapter = adapter
        self._user = str(next(self._numbers))
        self._key = adapter.about.get("key", "*")
        self._waits = adapter.about.get("waits", False)
        for trait in _TRAITS:
            setattr(self, trait, adapter.about.get(trait, getattr(self, trait)))

    def _ask(self, verb: str, name: str, ttl_s: float = TTL_S) -> bool:
        return self._adapter.ask(self._user, verb, name, ttl_s, 3 * PATIENCE_S)

    def key(self, name: str) -> str:
        return self._key.replace("*", name)

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        return self._ask("take", name, ttl_s)

    def wait(self, name: str) -> bool:
        return self._ask("wait", name) if self._waits else super().wait(name)

    def release(self, name: str) -> None:
        if not self._ask("release", name):
            raise LibraryError("it was not ours")

    def extend(self, name: str, ttl_s: float) -> None:
        assert self._ask("extend", name, ttl_s)

    def has_timed_out(self, name: str) -> bool:
        return self.times_out and self._ask("timed_out", name)

    def read(self, name: str) -> bool:
        return self._ask("read", name)

    def permit(self, name: str) -> bool:
        return self._ask("permit", name)

    def limit(self, name: str) -> bool:
        return self._ask("limit", name)


def users(kind: str, command: list[str]) -> Callable[[], Library]:
    """Return a factory for users of an adapter, which run as threads or as separate processes."""
    if kind == "processes":
        return lambda: Remote(Adapter(command))
    adapter = Adapter(command)
    return lambda: Remote(adapter)


if __name__ == "__main__":
    run(users(sys.argv[1], sys.argv[2:]))
