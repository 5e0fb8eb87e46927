"""A holder and a contender, for the test of each procedure that promises no outage.

Both use the Python client with the addresses of all nodes. The holder keeps one lock throughout. The
contender keeps trying that lock, and acquires a free one in between. The test fails if the holder loses its
lock, if the contender gets it too, if a fencing token does not increase, or if either client sees an error.

Retries hide an outage that is as short as a test's restart, but a real node can take minutes to start. So
call `wait_for_grant` while a node is stopped, which detects a missing quorum regardless of timing.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from threading import Event

import redis

import resplock
from tests.framework.process import ServerProcess
from tests.framework.waiting import eventually

TTL_S = 15.0
"""Long enough for a failover on a busy machine."""
_ATTEMPT_INTERVAL_S = 0.1


class Contender:
    """A client that competes for the holder's lock, and checks that free locks are granted."""

    def __init__(self, held: resplock.Lock, free: resplock.Lock, thread: Executor) -> None:
        self._held, self._free = held, free
        self._grants = 0
        self._stopped = Event()
        self._running = thread.submit(self._run)

    def wait_for_grant(self) -> None:
        """Wait until the cluster grants a lock that was requested after this call."""
        enough = self._grants + 2  # the next grant may already be on its way
        eventually(lambda: self._grants >= enough or self._running.done(), "the outage ends")
        if self._running.done():
            self._running.result()

    def stop(self) -> None:
        """Stop competing, and raise the violation that the contender has seen, if any."""
        self._stopped.set()
        self._running.result()

    def _run(self) -> None:
        token = 0
        try:
            while not self._stopped.wait(_ATTEMPT_INTERVAL_S):
                if self._held.acquire(blocking=False):
                    self._held.release()
                    raise AssertionError("the contender got the holder's lock")
                assert self._free.acquire(blocking_timeout=TTL_S), "outage: no lock was granted"
                previous, token = token, self._free.version
                self._free.release()
                assert token > previous, f"fencing token {token} after {previous}"
                self._grants += 1
        except redis.RedisError as error:
            raise AssertionError(f"outage: the contender got {error!r}") from error


@contextmanager
def watch_for_outage(
    connect: Callable[[], Sequence[redis.Redis]], prefix: str = ""
) -> Iterator[Contender]:
    """Run both clients during the block. `connect` returns a new client for each node."""
    with ExitStack() as stack:
        holder, contender = ([stack.enter_context(each) for each in connect()] for _ in range(2))
        lock = resplock.Lock(holder, f"{prefix}watch/held", ttl=TTL_S)
        held = resplock.Lock(contender, f"{prefix}watch/held", ttl=TTL_S)
        free = resplock.Lock(contender, f"{prefix}watch/free", ttl=TTL_S)
        assert lock.acquire(blocking_timeout=TTL_S), "the holder's lock was not granted"
        stack.callback(_release_after_failure, lock)
        token = lock.version
        with ThreadPoolExecutor(1) as thread:
            running = Contender(held, free, thread)
            try:
                running.wait_for_grant()
                yield running
                running.wait_for_grant()
            finally:
                running.stop()
        assert not lock.lost, "the holder lost its lock"
        assert lock.owned(), "the holder lost its lock without noticing"
        lock.release()
        assert held.acquire(blocking_timeout=TTL_S), "the released lock was not granted"
        next_token = held.version
        held.release()
        assert next_token > token, f"fencing token {next_token} after {token}"


def _release_after_failure(lock: resplock.Lock) -> None:
    """Stop renewing a lock that may still be held, without hiding the test's own failure."""
    with suppress(redis.RedisError):
        lock.release()


def no_outage(
    nodes: Iterable[ServerProcess], password: str | None = None, username: str | None = None
) -> AbstractContextManager[Contender]:
    """Return `watch_for_outage` for local nodes."""
    addresses = [(node.host, node.port) for node in nodes]
    return watch_for_outage(
        lambda: [redis.Redis(*each, username=username, password=password) for each in addresses]
    )
