"""Threads that contend for a few locks while the leader is killed."""

import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any, Protocol

from telling import ask, described

WORKERS = 8
KEYS = ("work:0", "work:1")
ROUNDS, AFTER_S = 10, 3.0
"""The number of grants of each lock between two faults, and how long work continues after a fault."""
STILL_S_MAX = 10.0
PATIENCE_S = 30.0


class Hands(Protocol):
    """The interface through which a worker uses its library."""

    def take(self, key: str) -> bool:
        """Try to acquire the lock, without waiting. May raise if the outcome is unknown."""

    def version(self, key: str) -> int:
        """Return the hold's fencing token."""

    def release(self, key: str) -> None:
        """Release the lock if this worker holds it. Must be idempotent, and safe without the lock."""


class Workers:
    """A group of worker threads."""

    def __init__(
        self,
        make: Callable[[], Hands],
        after_s: float = AFTER_S,
        has_timed_out: Callable[[Any, str], bool] = lambda hands, key: False,
    ) -> None:
        """has_timed_out: whether the library has released a worker's lock, which excuses an overlap."""
        self._has_timed_out = has_timed_out
        self._make = make
        self._after_s = after_s
        self._inside: dict[str, dict[Hands, str]] = {key: {} for key in KEYS}
        """The workers that hold each lock, each with an error message if another has joined it."""
        self._mutex = threading.Lock()
        self._last: dict[str, tuple[int, Hands | None]] = {}
        """The latest fencing token of each lock, and its holder."""
        self._errors = Counter[str]()
        self._wrong: list[BaseException] = []
        self._rounds = Counter[str]()
        """The number of grants of each lock."""
        self._taken_at: dict[str, float] = {}
        self.longest_s = 0.0
        """The longest time in which a lock had no grant. Fairness between workers is not checked."""
        self._over = threading.Event()

    def run(self) -> str:
        """Run the workers while the leader is killed, and return a summary."""
        threads = [
            threading.Thread(target=self._work, args=[KEYS[number % len(KEYS)]], daemon=True)
            for number in range(WORKERS)
        ]
        for thread in threads:
            thread.start()
        self._go_on("before")
        ask("kill leader")
        time.sleep(self._after_s)
        self._go_on("after")
        self._over.set()
        for thread in threads:
            thread.join(PATIENCE_S)
        ask("restore")
        if self._wrong:
            raise self._wrong[0]
        assert self.longest_s < STILL_S_MAX, f"nobody got a lock for {self.longest_s:.1f} s"
        return (
            f"{self._rounds.total()} locks taken; the longest pause was {self.longest_s * 1000:.0f} ms; "
            f"{described(self._errors)}"
        )

    def _go_on(self, when: str) -> None:
        """Wait until each lock has been granted several more times."""
        enough = {key: self._rounds[key] + ROUNDS for key in KEYS}
        until = time.monotonic() + PATIENCE_S
        while any(self._rounds[key] < enough[key] for key in KEYS) and not self._wrong:
            assert time.monotonic() < until, f"nobody got a lock {when}"
            time.sleep(0.01)

    def _work(self, key: str) -> None:
        try:
            hands = self._make()
            while not self._over.is_set():
                if self._take(hands, key):
                    self._hold(hands, key)
                    self._rounds[key] += 1
                # Release after an error too, because the acquire may have succeeded.
                insist(lambda: hands.release(key), self._errors)
                time.sleep(0.001)
        except BaseException as error:  # noqa: BLE001 - the main thread raises it
            self._wrong.append(error)

    def _take(self, hands: Hands, key: str) -> bool:
        try:
            return hands.take(key)
        except Exception as error:  # noqa: BLE001 - whatever the library raises
            self._errors[type(error).__name__] += 1
            return False

    def _hold(self, hands: Hands, key: str) -> None:
        inside = self._inside[key]
        with self._mutex:
            now = time.monotonic()
            since_s = now - self._taken_at.get(key, now)
            for earlier in inside:
                inside[earlier] = f"two hold the lock, granted {since_s:.1f} s apart"
            inside[hands] = ""
            self.longest_s = max(self.longest_s, since_s)
            self._taken_at[key] = now
        version = insist(lambda: hands.version(key), self._errors)
        has_timed_out = self._has_timed_out(hands, key)
        with self._mutex:
            overlap = inside.pop(hands)
            if has_timed_out:  # the version may be the next holder's
                self._errors["job timeout"] += 1
                return
            assert not overlap, overlap
            last, whose = self._last.get(key, (0, None))
            # A worker whose release failed may still hold the lock.
            assert version > last or (version == last and whose is hands), (
                "the version does not rise"
            )
            self._last[key] = version, hands


def insist[Value](what: Callable[[], Value], errors: Counter[str]) -> Value:
    """Retry an idempotent call until it succeeds, and count the errors."""
    until = time.monotonic() + PATIENCE_S
    while True:
        try:
            return what()
        except Exception as error:
            if time.monotonic() > until:
                raise
            errors[type(error).__name__] += 1
            time.sleep(0.02)
