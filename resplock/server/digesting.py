"""Hash the state machine incrementally for the leader's consistency check.

I/O layer, but it uses only the event loop.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable

import structlog

from resplock import limits
from resplock.node.digester import Digester

logger = structlog.get_logger()


class Digesting:
    """Runs a `Digester` on the event loop, in slices of `limits.DIGEST_SLICE_MS`."""

    def __init__(self, digester: Digester, then: Callable[[], None]) -> None:
        """then: called when hashing has finished, so that the digest is sent."""
        self._digester = digester
        self._then = then
        self._loop = asyncio.get_running_loop()
        self._is_planned = False

    def look(self) -> None:
        """Schedule the next slice if the digester has work."""
        if self._digester.is_working and not self._is_planned:
            self._is_planned = True
            self._loop.call_later(limits.DIGEST_PAUSE_MS / 1000, self._work)

    def _work(self) -> None:
        self._is_planned = False
        until_ns = time.monotonic_ns() + limits.DIGEST_SLICE_MS * 1_000_000
        try:
            self._digester.work(lambda: time.monotonic_ns() >= until_ns)
        except Exception:
            logger.exception("failed to hash the state for the consistency check")
            self._digester.give_up()
        if self._digester.is_working:
            self.look()
        else:
            self._then()
