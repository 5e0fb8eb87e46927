"""A patch that makes a server stuck or diverged. It imports no test tools, which would slow the start."""

from __future__ import annotations

from resplock.node.recovery.state_health import StateHealth
from resplock.operations import Append
from resplock.state.redis import strings


def fails_and_stays_degraded() -> None:
    """Make APPEND fail on the key `poison` and diverge on any other, and accept no snapshot to recover."""
    real = strings.HANDLERS[Append]

    def append(*arguments: object) -> object:
        real(*arguments)
        if b"poison" in arguments[1].name:
            raise KeyError("planted")
        return real(*arguments)

    strings.HANDLERS[Append] = append
    StateHealth.can_resync_from = lambda self, meta: False
