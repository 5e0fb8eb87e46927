"""Logs the results of replica consistency checks, and failures of this node's state machine.

I/O layer; it only logs.
"""

import structlog

from resplock.node.recovery import CheckResult, Recovery
from resplock.resp.quoting import readable
from resplock.types import key_of

logger = structlog.get_logger()


class ConsistencyLog:
    """Logs when replicas diverge or become consistent again, and when the local state becomes unusable."""

    def __init__(self, recovery: Recovery) -> None:
        self._checker = recovery.checker
        self._state_health = recovery.health
        self._last_result: CheckResult | None = None

    def poll(self) -> None:
        """Log the events since the last call."""
        while self._checker.unlogged:
            previous, self._last_result = self._last_result, self._checker.unlogged.popleft()
            self._log_result(self._last_result, previous)
        while self._state_health.unlogged:
            reason, error = self._state_health.unlogged.popleft()
            if error is not None:
                logger.error(
                    "failed to apply command: internal error (this is a bug, please report it)",
                    reason=reason,
                    exc_info=error,
                )
            else:
                logger.error("this server's state machine is unusable", reason=reason)

    def _log_result(self, result: CheckResult, previous: CheckResult | None) -> None:
        if not result.is_consistent:
            logger.error(
                "nodes have diverged",
                reason=str(result),
                index=result.index,
                keys=[readable(key_of(name)) for name in result.keys],
                others=list(result.other_parts),
            )
        elif previous is not None and not previous.is_consistent:
            logger.info("all nodes are consistent again", index=result.index)
