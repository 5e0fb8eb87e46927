"""Rate-limited warnings about errors that the client handles by itself. They never include credentials."""

import logging
import math
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar, copy_context
from functools import partial

from redis.exceptions import RedisError

logger = logging.getLogger("resplock.client")

INTERVAL_S = 10.0

start_thread: ContextVar[Callable[[str, Callable[[], object]], object]] = ContextVar("resplock.log")
"""Set where a slow log handler must not block the caller."""


def log(level: int, template: str, *args: object, exc_info: BaseException | None = None) -> None:
    """Log a message, in a new thread if `start_thread` is set."""

    def emit() -> None:
        with suppress(Exception):  # a broken log handler must not end a renewal
            logger.log(level, template, *args, exc_info=exc_info)

    try:
        context = copy_context()
        start_thread.get()("resplock-log", lambda: context.run(emit))
    except LookupError, RuntimeError:  # it is not set, or no thread can be started
        emit()


warn = partial(log, logging.WARNING)


class RateLimitedWarning:
    """One kind of warning, which the process logs at most once per INTERVAL_S."""

    def __init__(self, template: str) -> None:
        self._template = template
        self.reset()

    def reset(self) -> None:
        self._logged_at = -math.inf
        self._suppressed = 0

    def warn(self, now: float, subject: str, error: Exception) -> None:
        if 0 <= now - self._logged_at < INTERVAL_S:
            self._suppressed += 1
            return
        more = f" ({self._suppressed} similar messages suppressed)" if self._suppressed else ""
        self._logged_at, self._suppressed = now, 0
        warn(self._template, subject, describe(error) + more)


def describe(error: Exception) -> str:
    """Return an error's text, unless it is the application's own, as from a credential provider."""
    if not isinstance(error, RedisError):
        return type(error).__name__
    return str(error).partition(", with args")[0]  # an unknown command is echoed, even a login


failover = RateLimitedWarning("failing over from %s: %s")
failed_renewal = RateLimitedWarning("failed to renew lock %r: %s")
