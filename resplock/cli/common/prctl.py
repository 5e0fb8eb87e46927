"""Linux prctl(2) calls. They are no-ops on other systems."""

import ctypes
import signal
import sys

_PR_SET_PDEATHSIG = 1
_PR_SET_NAME = 15
_PR_SET_CHILD_SUBREAPER = 36
_LIBC = ctypes.CDLL(None) if sys.platform == "linux" else None


def set_parent_death_signal() -> None:
    """Request SIGTERM when the parent process dies. Call this in the child, between fork and exec."""
    if _LIBC is not None:
        _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGTERM)


def become_subreaper() -> None:
    """Become a child subreaper, so that orphaned descendants are reparented to this process."""
    if _LIBC is not None:
        _LIBC.prctl(_PR_SET_CHILD_SUBREAPER, 1)


def set_process_name(name: bytes) -> None:
    """Set the name that ps(1) and pkill(1) see, of up to 15 bytes."""
    if _LIBC is not None:
        _LIBC.prctl(_PR_SET_NAME, name)
