"""Best-effort progress messages for the user.

Invariant: a failure to write a message has no other effect. See `resplock.system.streams`.
"""

from functools import cache

from resplock.system.streams import StandardStream, reserve_standard_fds

_STDOUT, _STDERR = 1, 2


def open_streams() -> None:
    """Set up standard output and standard error. Call this before anything depends on them."""
    reserve_standard_fds()
    for descriptor in (_STDOUT, _STDERR):
        _stream(descriptor)


def print_line(line: str, *, is_error: bool = False) -> None:
    """Write a line to standard output or standard error, without blocking."""
    _stream(_STDERR if is_error else _STDOUT).write(f"{line}\n")


def flush_streams() -> None:
    """Wait briefly for pending messages to be written."""
    for descriptor in (_STDOUT, _STDERR):
        _stream(descriptor).drain()


@cache
def _stream(descriptor: int) -> StandardStream:
    return StandardStream(
        descriptor,
        lambda lost: f"resplock: {lost} lines were dropped because they could not be written",
    )
