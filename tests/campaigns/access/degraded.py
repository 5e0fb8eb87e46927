"""A patch that makes a server stuck or diverged. It imports no test tools, which would slow the start."""

from resplock.node.recovery.state_health import StateHealth
from resplock.operations import Append
from resplock.state.redis.keys import key_commands


def fails_and_stays_degraded() -> None:
    """Make APPEND fail on the key `poison` and diverge on any other, and accept no snapshot to recover."""
    real = key_commands.HANDLERS[Append]

    def append(*arguments: object) -> object:
        real(*arguments)
        if b"poison" in arguments[1].name:
            raise KeyError("planted")
        return real(*arguments)

    key_commands.HANDLERS[Append] = append
    StateHealth.can_resync_from = lambda self, meta: False
