"""`ClientRequests`: the requests that a node has accepted and not yet answered.

Pure. The leader's role, the follower's role, the applier and recovery all work on these same queues.
"""

from typing import final

from resplock.node.batches import Replies
from resplock.node.blocking.connection_lease import ConnectionLease
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.blocking.waiters import Waiters
from resplock.node.requests.backlog import Backlog
from resplock.node.requests.pipeline import Pipeline
from resplock.node.requests.reads import Reads
from resplock.node.settings import NodeSettings
from resplock.operations import (
    InDoubt,
    Loading,
    NoLeader,
)
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable


@final
class ClientRequests:
    """The queues that hold a node's requests, from submission to reply."""

    __slots__ = (
        "backlog",
        "connection_lease",
        "disconnects",
        "incarnation",
        "pipeline",
        "reads",
        "replies",
        "waiters",
    )

    def __init__(
        self, core: RaftCore, table: LockTable, settings: NodeSettings, incarnation: int
    ) -> None:
        self.incarnation = incarnation
        """Identifies the process whose clients submit the requests."""
        self.replies: Replies = []
        """The results that the runtime has not taken yet. The list is shared, and never replaced."""
        self.disconnects = Disconnects()
        # Only a leader can log that a wait has timed out. A waiter gets `InDoubt` this long after its
        # timeout, which allows for an election: election timeouts are drawn from up to twice the setting.
        timeout_ms = 2 * settings.election_timeout_ms
        self.waiters = Waiters(core, incarnation, table, timeout_ms, self.disconnects, self.replies)
        self.pipeline = Pipeline(self.replies, self.waiters)
        self.backlog = Backlog(core, self.pipeline, settings.retry_safe_prefix, self.disconnects)
        self.reads = Reads()
        self.connection_lease = ConnectionLease(core, incarnation, settings.outage_ms)

    @property
    def has_outstanding(self) -> bool:
        """Whether any request is queued, in flight or blocked."""
        return bool(
            self.pipeline
            or self.backlog.batch.clients
            or len(self.waiters)
            or len(self.disconnects)
            or self.reads.has_pending
            or self.backlog.requests
        )

    def reject_queued(self, reason: NoLeader | Loading) -> None:
        """Reject the commands and queries that are neither proposed nor forwarded yet."""
        self.backlog.reject_all(reason)
        self.replies.extend((client, [reason]) for client, _ in self.reads.queued)
        self.reads.queued = []

    def reject_admin_requests(self, reason: NoLeader | Loading) -> None:
        """Reject the queued operator requests. One that has reached a leader is in doubt."""
        for pending in self.backlog.requests:
            result = InDoubt() if pending.was_sent else reason
            self.replies.append((pending.client, [result]))
        self.backlog.requests = []
