"""Poll for a condition with a deadline. End-to-end tests wait in no other way."""

import time
from collections.abc import Callable

DEADLINE_S = 20.0
"""The default timeout, which allows for a busy machine."""
_POLL_INTERVAL_S = 0.005


def eventually[Value](
    condition: Callable[[], Value], what: str = "", *, deadline_s: float = DEADLINE_S
) -> Value:
    """Poll until the function returns a true value, and return it. Fail after `deadline_s`."""
    until = time.monotonic() + deadline_s
    while not (value := condition()):
        if time.monotonic() > until:
            raise AssertionError(f"not within {deadline_s} s: {what or condition.__name__}")
        time.sleep(_POLL_INTERVAL_S)
    return value


def now_ms() -> int:
    """Return the monotonic clock in milliseconds."""
    return time.monotonic_ns() // 1_000_000
