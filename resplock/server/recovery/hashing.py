"""Hash the state machine incrementally for the leader's consistency check.

I/O layer, but it uses only the event loop.
"""

import asyncio
import time
from collections.abc import Callable

import structlog

from resplock import limits
from resplock.node.recovery import Recovery

logger = structlog.get_logger()


class HashingJob:
    """Runs a `StateHasher` on the event loop, in slices of `limits.DIGEST_SLICE_MS`."""

    def __init__(self, recovery: Recovery, on_done: Callable[[], None]) -> None:
        """on_done: called when hashing has finished, so that the digest is sent."""
        self._state_hasher = recovery.hasher
        self._on_done = on_done
        self._loop = asyncio.get_running_loop()
        self._is_scheduled = False

    def poll(self) -> None:
        """Schedule the next slice if the hasher has work."""
        if self._state_hasher.is_working and not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_later(limits.DIGEST_PAUSE_MS / 1000, self._work)

    def _work(self) -> None:
        self._is_scheduled = False
        until_ns = time.monotonic_ns() + limits.DIGEST_SLICE_MS * 1_000_000
        try:
            self._state_hasher.work(lambda: time.monotonic_ns() >= until_ns)
        except Exception as error:
            logger.exception("failed to hash the state for the consistency check")
            self._state_hasher.fail(error)
        if self._state_hasher.is_working:
            self.poll()
        else:
            self._on_done()
