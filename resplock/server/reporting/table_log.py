"""Logs the results of replica consistency checks, and failures of this node's state machine.

I/O layer; it only logs.
"""

from __future__ import annotations

import structlog

from resplock.node.comparison import Comparison, Finding
from resplock.node.fitness import Fitness
from resplock.resp.quoting import readable
from resplock.types import key_of

logger = structlog.get_logger()


class TableLog:
    """Logs when replicas diverge or become consistent again, and when the local state becomes unusable."""

    def __init__(self, comparison: Comparison, fitness: Fitness) -> None:
        self._comparison = comparison
        self._fitness = fitness
        self._found: Finding | None = None

    def look(self) -> None:
        """Log the events since the last call."""
        while self._comparison.unlogged:
            before, self._found = self._found, self._comparison.unlogged.popleft()
            self._say(self._found, before)
        while self._fitness.unlogged:
            why, error = self._fitness.unlogged.popleft()
            if error is not None:
                logger.error(
                    "failed to apply command: internal error (this is a bug, please report it)",
                    reason=why,
                    exc_info=error,
                )
            else:
                logger.error("this server's state machine is unusable", reason=why)

    def _say(self, found: Finding, before: Finding | None) -> None:
        if not found.are_equal:
            logger.error(
                "nodes have diverged",
                reason=str(found),
                index=found.index,
                keys=[readable(key_of(name)) for name in found.keys],
                others=list(found.others),
            )
        elif before is not None and not before.are_equal:
            logger.info("all nodes are consistent again", index=found.index)
