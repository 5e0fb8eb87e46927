"""Logs leader changes, changes to this node's membership, and the detection of a stale disk.

I/O layer; it only logs.
"""

from collections import deque
from typing import assert_never

import structlog

from resplock.node.cluster.leader_priority import Handover
from resplock.raft.core import RaftCore
from resplock.raft.events import (
    CaughtUp,
    LeaderFound,
    MemberKind,
    MembershipChanged,
    RaftEvent,
    StaleLogDetected,
)
from resplock.types import NodeId

logger = structlog.get_logger()


class ClusterLog:
    """Logs the events of the Raft core."""

    def __init__(self, core: RaftCore) -> None:
        self._core = core
        self._last_leader: LeaderFound | None = None
        self._without_promise: list[NodeId] = []
        """The voters that do not honor this leader's lease, as last logged."""
        self.elections = 0
        """The number of leader changes that this process has seen."""

    def poll(self) -> None:
        """Log the events since the last call."""
        events = self._core.events
        while events:
            self._log_event(events.popleft())
        # Mismatched settings last until a node restarts, so polling cannot miss them.
        without_promise = self._core.voters_without_promise()
        if without_promise != self._without_promise:
            self._without_promise = without_promise
            if without_promise:
                logger.warning(
                    "some nodes do not honor the leader lease: use the same --leader-lease, "
                    "--election-timeout-ms and release on all nodes",
                    others=without_promise,
                )

    def log_handovers(self, handovers: deque[Handover]) -> None:
        """Log and remove the leadership transfers that priorities or a slow disk have caused."""
        while handovers:
            target, target_priority, own_priority, sync_ms = handovers.popleft()
            if sync_ms:
                logger.warning(
                    "slow disk: transferring leadership to a node with a faster disk",
                    target=target,
                    sync_ms=sync_ms,
                )
            else:
                logger.info(
                    "transferring leadership to a node with a higher priority",
                    target=target,
                    target_priority=target_priority,
                    own_priority=own_priority,
                )

    def _log_event(self, event: RaftEvent) -> None:
        match event:
            case MembershipChanged():
                _log_membership(event)
            case LeaderFound():
                self._log_leader(event)
            case StaleLogDetected():
                logger.error(
                    "the data directory was restored from a stale copy: this node is missing log entries "
                    "that it had acknowledged, and will not vote until it has caught up",
                    last_index=event.last_index,
                )
            case CaughtUp():
                logger.info("this server has caught up and resumed voting")
            case _:
                assert_never(event)

    def _log_leader(self, event: LeaderFound) -> None:
        # The event repeats when contact with the same leader is lost and regained.
        if event != self._last_leader:
            # The first leader may have been elected long before this process started.
            self.elections += self._last_leader is not None
            self._last_leader = event
            is_me = event.leader_id == self._core.id
            logger.info(
                "this server is the leader" if is_me else "a leader was elected",
                leader=event.leader_id,
                term=event.term,
            )


def _log_membership(event: MembershipChanged) -> None:
    if event.after is MemberKind.LEARNER:
        logger.info("this server is a learner, and will become a voter once it has caught up")
    elif event.before is None:
        return  # the state at startup, not a change
    elif event.after is MemberKind.NON_MEMBER:
        logger.warning("this server is no longer a member of the cluster")
    elif event.last_index:  # the initial members of a new cluster are not promoted
        logger.info("this server was promoted to voter")
