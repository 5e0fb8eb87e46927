"""Best-effort progress messages for the user.

Invariant: a failure to write a message has no other effect. See `resplock.streams`.
"""

from __future__ import annotations

from functools import cache

from resplock.streams import StandardStream, occupy_closed_streams

_OUTPUT, _ERRORS = 1, 2


def prepare() -> None:
    """Set up standard output and standard error. Call this before anything depends on them."""
    occupy_closed_streams()
    for descriptor in (_OUTPUT, _ERRORS):
        _stream(descriptor)


def tell(line: str, *, is_error: bool = False) -> None:
    """Write a line to standard output or standard error, without blocking."""
    _stream(_ERRORS if is_error else _OUTPUT).write(f"{line}\n")


def finish() -> None:
    """Wait briefly for pending messages to be written."""
    for descriptor in (_OUTPUT, _ERRORS):
        _stream(descriptor).drain()


@cache
def _stream(descriptor: int) -> StandardStream:
    return StandardStream(
        descriptor,
        lambda lost: f"resplock: {lost} lines are missing here: they could not be written",
    )
