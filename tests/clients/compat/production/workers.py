"""The workload of one library. Each worker has its own client, which is never replaced.

Each worker holds one lock, its *anchor*, from before the fault until after it, and keeps trying to acquire
another worker's. That reveals a lost lock, and a connection in the wrong database. The workers also compete
for a shared lock, and show that they are alive by acquiring free ones.
"""

import queue
import threading
from contextlib import suppress
from time import monotonic

from tests.clients.compat.production.documented import APPLICATION
from tests.clients.compat.production.journal import Hold, Round
from tests.clients.compat.programs.adapter_process import Adapter, LibraryError

_ANCHOR_TTL_S = 3600.0
_TTL_S = 10.0
_PAUSE_S = 0.5
_WARM_UP_ATTEMPTS = 10
_CALL_TIMEOUT_S = 120.0


class Worker:
    """One client of a library."""

    def __init__(self, library: str, adapter: Adapter, number: int) -> None:
        self.name = str(number)
        self._adapter = adapter
        self._prefix = f"{APPLICATION}:{library}"
        self.anchor = f"{self._prefix}:anchor-{number}"
        self.holds: list[Hold] = []
        self.rounds: list[Round] = []
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None

    def _call(self, verb: str, lock: str, ttl_s: float = _TTL_S) -> bool:
        try:
            return self._adapter.ask(self.name, verb, lock, ttl_s, _CALL_TIMEOUT_S)
        except queue.Empty, OSError:
            self._stopping.set()  # a late reply would be mistaken for that of the next call
            raise LibraryError(f"no reply to `{verb} {lock}`") from None

    def _try_acquire(self, lock: str, ttl_s: float = _TTL_S, verb: str = "take") -> bool:
        expiry_s = monotonic() + ttl_s
        if is_acquired := self._call(verb, lock, ttl_s):
            self.holds.append(Hold(lock, self.name, monotonic(), expiry_s))
        return is_acquired

    def acquire(self, lock: str, ttl_s: float = _ANCHOR_TTL_S, verb: str = "take") -> None:
        """Acquire a lock that must be available. Raises LibraryError."""
        if not self._try_acquire(lock, ttl_s, verb):
            raise LibraryError(f"failed to acquire the free lock {lock}")

    def release(self, lock: str) -> None:
        """Release a lock. Raises LibraryError."""
        hold = next(each for each in reversed(self.holds) if each.lock == lock)
        hold.end_s = min(hold.end_s, monotonic())
        self._call("release", lock)

    def warm_up(self) -> None:
        """Connect. The first calls of a JVM may time out while it loads classes."""
        for _ in range(_WARM_UP_ATTEMPTS):
            with suppress(LibraryError):
                self._try_acquire(f"{self._prefix}:warm-up")
                return
            if self._stopping.wait(_PAUSE_S):
                raise LibraryError("no reply while connecting")

    def use_features(self, other: Worker) -> None:
        """Use the library's other calls and lock types, which may need more permissions."""
        about = self._adapter.about
        if about.get("extends", True) and not self._call("extend", self.anchor, _ANCHOR_TTL_S):
            raise LibraryError(f"failed to extend {self.anchor}")
        if about.get("waits"):
            other.acquire(f"{self._prefix}:awaited", ttl_s=2.0)
            self.acquire(f"{self._prefix}:awaited", verb="wait")
        if about.get("permits"):
            self.acquire(f"{self._prefix}:permit", verb="permit")
            self.release(f"{self._prefix}:permit")
        for lock_type in about.get("types", ()):
            self.acquire(f"{self._prefix}:{lock_type}")
            self.release(f"{self._prefix}:{lock_type}")

    def start(self, other: Worker) -> None:
        """Run rounds in the background, as a rival for the other worker's anchor."""
        self._thread = threading.Thread(target=self._run, args=[other.anchor], daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Stop after the current round, and wait for that."""
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()

    def _run(self, foreign_anchor: str) -> None:
        while not self._stopping.is_set():
            start_s = monotonic()
            try:
                self._try_acquire(foreign_anchor)
                # A new name, because a lock whose reply was lost stays held until it expires.
                free = f"{self._prefix}:free-{self.name}-{len(self.rounds)}"
                self.acquire(free, _TTL_S)
                self.release(free)
                self.rounds.append(Round(start_s, monotonic()))
                self._compete(f"{self._prefix}:shared")
            except LibraryError as error:
                self.rounds.append(Round(start_s, monotonic(), str(error) or "an error"))
            self._stopping.wait(_PAUSE_S)

    def _compete(self, lock: str) -> None:
        if self._try_acquire(lock):
            self._stopping.wait(_PAUSE_S)
            self.release(lock)
