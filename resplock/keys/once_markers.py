"""The key in which `resplock run --once` records a success, and how to tell it from a lock.

Pure. A marker is an expiring string, so LOCK.GET and LOCK.LIST report it as a held lock. They must keep doing
so, because their replies in a transaction or script are a result of `apply`. The views that look for hung
jobs recognize markers with this module instead.
"""

import re
from collections.abc import Mapping
from typing import Any, Final

from resplock.limits import MICROSECOND_TOKEN_MIN

_INFIX: Final = ":once:"
MARKER_INFIX: Final = _INFIX.encode()
"""What the key of every marker contains."""
_FENCING_TOKEN: Final = re.compile(rb"0|[1-9][0-9]{0,18}")
_CLOCK_TOKEN_MIN: Final = 10**10
"""Tokens that started at the clock are at least this high, unlike a process ID or a time in seconds."""
_DAY_MS: Final = 86_400_000


def marker_key(lock: str, job_id: str) -> str:
    """Return the key of a job's marker."""
    return f"{lock}{_INFIX}{job_id}"


def is_marker(
    key: bytes, value: bytes, version: int, acquired_at_ms: int, *, is_renewed: bool
) -> bool:
    """Return whether an expiring string without metadata or waiters is a marker.

    A lock can have such a name too. But a marker is never renewed, and its value is the fencing token of the
    job's lock, which is lower than the marker's own `version`.
    """
    if is_renewed or MARKER_INFIX not in key:
        return False
    if _FENCING_TOKEN.fullmatch(value) is None:
        return False
    token = int(value)  # 0 if the job's token was not known
    if token >= _CLOCK_TOKEN_MIN and abs(token - acquired_at_ms) < min(version - token, _DAY_MS):
        return False  # a time in milliseconds, which is as large as a compact token
    starts = (_CLOCK_TOKEN_MIN, MICROSECOND_TOKEN_MIN)
    return token < version and not any(0 < token < start <= version for start in starts)


def describes_marker(info: Mapping[str, Any]) -> bool:
    """Return whether the fields of a LOCK.GET reply, keyed by their names as text, describe a marker."""
    if MARKER_INFIX not in info["key"] or info["owner"] is None or "type" in info:
        return False
    if not info["expires_at"] or info["metadata"] or info["waiter_count"]:
        return False
    is_renewed = info["last_modified"] != info["acquired_at"]
    return is_marker(
        info["key"], info["owner"], info["version"], info["acquired_at"], is_renewed=is_renewed
    )
