"""The test cases that every lock library must pass. Each library is adapted by a subclass of `Library`."""

import contextlib
import threading
import time
from collections import Counter
from collections.abc import Callable
from typing import Any

import redis
from telling import (
    HAS_VERSIONS,
    IS_KILLED,
    KILLED,
    RUN,
    ask,
    described,
    end,
    judge,
    redis_py_tls,
)
from workers import Workers, insist

HOST, PORT = RUN["host"], RUN["port"]
URL = f"redis://{HOST}:{PORT}/0"
TTL_S = 30
PATIENCE_S = 20.0
_LOOK = redis.Redis(HOST, PORT, protocol=3, **redis_py_tls())
WORKERS_TTL_S, WORKERS_AFTER_S = 5, 8.0
"""After an error, a lock may be held without its owner's knowledge. Work continues once its TTL expires."""


class Library:
    """One user of a library, which holds at most one lock of each name."""

    extends = True
    knows_owner = True
    """Whether only the owner can release a lock."""
    reads = False
    """Whether the library has read-write locks."""
    permits = False
    """Whether the library has semaphores."""
    limits = False
    """Whether the library has rate limiters."""
    expires = True
    """Whether the library's locks have a TTL."""
    key_expires = True
    """Whether the key has that TTL. Otherwise, the library's scripts remove expired holders."""
    heals = True
    """Whether a lock expires if its holder never learns that it was granted."""
    times_out = False
    """Whether a timer in the client releases the lock after its TTL; see `has_timed_out`."""
    has_key = True

    def __init__(self) -> None:
        self.locks: dict[str, Any] = {}

    def key(self, name: str) -> str:
        """Return the key that the library uses for this lock."""
        return name

    def version(self, name: str) -> int:
        """Return the hold's fencing token. Libraries whose locks have no key override this."""
        return int(_LOOK.execute_command("LOCK.GET", self.key(name))[b"version"])

    def take(self, name: str, ttl_s: float = TTL_S) -> bool:
        """Try to acquire the lock, without waiting."""
        raise NotImplementedError

    def wait(self, name: str) -> bool:
        """Wait for the lock. Many libraries cannot block, so the default is to poll."""
        return _comes_true(lambda: self.take(name))

    def keep(self, name: str, lock: Any, is_taken: object) -> bool:
        """Store the library's lock object if it was acquired, and return whether it was."""
        if is_taken:
            self.locks[name] = lock
        return bool(is_taken)

    def release(self, name: str) -> None:
        """Release the lock. May raise any error if this user does not hold it."""
        self.locks[name].release()

    def extend(self, name: str, ttl_s: float) -> None:
        """Extend the lock's TTL."""
        raise NotImplementedError

    def has_timed_out(self, name: str) -> bool:
        """Return whether the library's own timer has released this user's latest lock."""
        return False

    def read(self, name: str) -> bool:
        """Try to acquire a read lock, without waiting."""
        raise NotImplementedError

    def end_read(self, name: str) -> None:
        """Release a read lock."""
        self.release(name)

    def write(self, name: str) -> bool:
        """Try to acquire a write lock, without waiting."""
        return self.take(name)

    def end_write(self, name: str) -> None:
        """Release a write lock."""
        self.release(name)

    def permit(self, name: str) -> bool:
        """Try to acquire one of two permits, without waiting."""
        raise NotImplementedError

    def end_permit(self, name: str) -> None:
        """Release the permit."""
        self.release(name)

    def limit(self, name: str) -> bool:
        """Try to pass a rate limiter that allows two calls in two seconds."""
        raise NotImplementedError


def _comes_true(condition: Callable[[], bool]) -> bool:
    until = time.monotonic() + PATIENCE_S
    while time.monotonic() < until:
        if condition():
            return True
        time.sleep(0.02)
    return False


class Hands:
    """Adapts a `Library` for workers.py."""

    def __init__(self, library: Library) -> None:
        self._library = library
        self._has = False

    def take(self, key: str) -> bool:
        library = self._library
        self._has = library.take(key, WORKERS_TTL_S) if library.expires else library.wait(key)
        return self._has

    def version(self, key: str) -> int:
        return self._library.version(key)

    def has_timed_out(self, key: str) -> bool:
        return self._library.has_timed_out(key)

    def release(self, key: str) -> None:
        # Release only once, because a release that raised an error may still have taken effect.
        if self._has:
            self._has = False
            self._library.release(key)


class Cases:
    """The test cases for one library. `make` creates a new user."""

    def __init__(self, make: Callable[[], Library]) -> None:
        self._make = make

    def take(self) -> None:
        me, you = self._make(), self._make()
        assert me.take("try")
        assert not you.take("try"), "it is held"
        if me.expires and me.key_expires:
            assert 0 < _LOOK.pttl(me.key("try")) <= TTL_S * 1000 + 1000
        me.release("try")
        assert not _LOOK.exists(me.key("try"))
        assert you.take("try")
        you.release("try")

    def wait(self) -> None:
        me, you = self._make(), self._make()
        assert me.take("wait")
        got: list[bool] = []
        waiter = threading.Thread(target=lambda: got.append(you.wait("wait")), daemon=True)
        waiter.start()
        waiter.join(0.5)
        assert waiter.is_alive(), f"it does not wait: {got}"
        me.release("wait")
        waiter.join(PATIENCE_S)
        assert got == [True], "it does not get the lock"
        assert not me.take("wait"), "it is held again"

    def version(self) -> None:
        me = self._make()
        assert me.take("versions")
        first = me.version("versions")
        me.release("versions")
        assert me.take("versions")
        record = _LOOK.execute_command("LOCK.GET", me.key("versions"))
        assert record[b"version"] > first > 0
        assert record[b"mode"] == b"exclusive"
        assert record[b"owner"]
        if me.expires and me.key_expires:
            assert 0 < record[b"ttl_ms"] <= TTL_S * 1000 + 1000

    def ends(self) -> None:
        self._outlive(self._make(), self._make(), "brief")

    def lose(self) -> None:
        me, you, third = self._make(), self._make(), self._make()
        self._outlive(me, you, "lost")
        # Libraries report a lost lock in different ways, or not at all.
        with contextlib.suppress(Exception):
            me.release("lost")
        assert not third.take("lost"), "somebody else's lock was released"

    def _outlive(self, me: Library, you: Library, name: str) -> None:
        assert me.take(name, 1)
        assert _comes_true(lambda: you.take(name)), "it does not end"

    def extend(self) -> None:
        me = self._make()
        assert me.take("extend", 2)
        me.extend("extend", 60)
        assert _LOOK.pttl(me.key("extend")) > 10_000
        me.release("extend")

    def read(self) -> None:
        me, you, writer = self._make(), self._make(), self._make()
        assert me.read("shared")
        assert you.read("shared")
        assert not writer.write("shared"), "no writer beside readers"
        me.end_read("shared")
        assert not writer.write("shared"), "nor beside the last one"
        you.end_read("shared")
        assert writer.write("shared")
        assert not me.read("shared"), "no reader beside a writer"
        writer.end_write("shared")
        assert me.read("shared")

    def permit(self) -> None:
        me, you, third = self._make(), self._make(), self._make()
        assert me.permit("places")
        assert you.permit("places")
        assert not third.permit("places"), "there are two"
        me.end_permit("places")
        assert third.permit("places")
        assert not me.permit("places"), "there are two still"

    def limit(self) -> None:
        me, you = self._make(), self._make()
        # The rate limiter's window may end between two of the calls.
        assert _comes_true(lambda: me.limit("rate") and you.limit("rate") and not me.limit("rate"))
        assert _comes_true(lambda: you.limit("rate")), "nobody passes any more"

    def survive(self) -> str:
        me, you = self._make(), self._make()
        assert me.take("kept", 600)
        before = me.version("kept")
        ask("kill leader")
        errors = Counter[str]()
        assert not insist(lambda: you.take("kept"), errors), "it is still held"
        assert me.version("kept") == before
        insist(lambda: self._release(me, "kept"), errors)
        assert insist(lambda: you.take("kept"), errors)
        ask("restore")
        return described(errors)

    def outlast_pause(self, elsewhere: Callable[[], Library]) -> str:
        me, others = self._make(), [elsewhere(), elsewhere()]
        assert me.take("paused")
        errors = Counter[str]()
        ask("pause entry")
        try:
            for you in others:
                try:
                    assert not you.take("paused"), "two holders"
                except redis.RedisError as error:
                    errors[type(error).__name__] += 1
        finally:
            ask("resume entry")
        assert not insist(lambda: others[0].take("paused"), errors), "it is still held"
        me.release("paused")
        assert insist(lambda: others[0].wait("paused"), errors)
        return described(errors)

    def _release(self, library: Library, name: str) -> None:
        """Release the lock, unless an earlier call that raised an error has already done so."""
        if _LOOK.exists(library.key(name)) or not library.has_key:
            library.release(name)

    def work(self) -> str:
        return Workers(
            lambda: Hands(self._make()), WORKERS_AFTER_S, has_timed_out=Hands.has_timed_out
        ).run()


def run(make: Callable[[], Library], elsewhere: Callable[[], Library] | None = None) -> None:
    """Run every case that this library and this server support.

    elsewhere: creates users on other nodes, for a library whose state is local to a node.
    """
    cases, library = Cases(make), make()
    judge("takes a free lock, is refused a held one, releases it", cases.take)
    if elsewhere is not None:
        judge("the same at several nodes", Cases(elsewhere).take)
        if RUN["nodes"] > 1:
            name = "the holder's node pauses: no other node grants the lock"
            judge(name, lambda: cases.outlast_pause(elsewhere))
    judge("who waits for a lock gets it", cases.wait)
    if library.expires:
        judge("a lock ends with its TTL", cases.ends)
    if library.expires and library.knows_owner:
        judge("who has lost a lock does not release the next one's", cases.lose)
    if library.expires and library.extends:
        judge("extends a lock", cases.extend)
    if library.reads:
        judge("several readers or one writer", cases.read)
    if library.permits:
        judge("a semaphore has two permits", cases.permit)
    if library.limits:
        judge("a rate limiter lets two pass, and more in the next seconds", cases.limit)
    if library.has_key and HAS_VERSIONS:
        judge("LOCK.GET tells each hold, with a version above the last one's", cases.version)
    # A lock without a key is a connection or a popped permit, which can be lost when its node dies.
    is_spared = RUN["nodes"] > 1 and RUN["way"] == "standalone"
    if IS_KILLED and (library.has_key or is_spared):
        judge(f"{KILLED}: a held lock survives with its fencing token", cases.survive)
        # After a single node restarts, a retried release may delete the next holder's lock.
        if library.heals and (library.knows_owner or RUN["nodes"] > 1):
            judge(f"{KILLED}: eight workers make progress, with mutual exclusion", cases.work)
    end()
