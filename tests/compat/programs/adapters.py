"""Run the lock test cases with a library in another language.

usage: python adapters.py USERS COMMAND...

COMMAND starts an adapter, a program that calls the library on request. The adapter first prints one line of
JSON that describes the library. "key" is the pattern of a lock's key, such as "app:*"; "waits" is true if the
library can block; other members set attributes of `Library`. The adapter then reads lines `USER VERB NAME MS`
from stdin, and replies to each with `USER yes`, `USER no` or `USER error TEXT`. VERB is a method of
`Library`, and MS is a TTL.

Each user has its own clients and one request in flight. USERS is `threads` for one adapter with a thread per
user, or `processes` for one adapter per user.
"""

from __future__ import annotations

import itertools
import json
import queue
import subprocess
import sys
import threading
from collections.abc import Callable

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


class Adapter:
    """A running adapter, shared by its users."""

    def __init__(self, command: list[str]) -> None:
        self._process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, errors="replace"
        )
        self._writing = threading.Lock()
        self._answers: dict[str, queue.Queue[str]] = {}
        self.about = json.loads(self._line())
        threading.Thread(target=self._read, daemon=True).start()

    def ask(self, user: str, verb: str, name: str, ttl_s: float) -> bool:
        """Send a request for a user. Raises BuiltinError with the library's message."""
        assert self._process.stdin is not None
        answers = self._answers.setdefault(user, queue.Queue())
        with self._writing:
            self._process.stdin.write(f"{user} {verb} {name} {round(ttl_s * 1000)}\n")
            self._process.stdin.flush()
        answer, _, text = answers.get(timeout=3 * PATIENCE_S).partition(" ")
        if answer == "error":
            raise LibraryError(text)
        return answer == "yes"

    def _line(self) -> str:
        assert self._process.stdout is not None
        return self._process.stdout.readline()

    def _read(self) -> None:
        while line := self._line():
            user, _, answer = line.strip().partition(" ")
            self._answers[user].put(answer)
        for answers in self._answers.values():
            answers.put("error the adapter has ended")


class LibraryError(Exception):
    """An error that the library raised or returned."""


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
        return self._adapter.ask(self._user, verb, name, ttl_s)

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
