"""Queues the commands and operator requests that are submitted but not yet proposed or forwarded.

Pure. Invariants:

- Each client's commands leave the backlog in submission order. Returned commands, which were certainly not
  proposed, are requeued ahead of newer ones. No command leaves while the outcome of commands sent to a
  previous leader is unknown.
- Once a client's disconnect is logged, the client gains no waiter and no ONCLOSE hold. This matters when its
  earlier commands were lost on a broken link and are returned after the disconnect.
- All queued commands are permitted by the ACL rules as of `acl_index`. Permissions are checked before
  submission, and again whenever the rules change or commands are returned; commands that are no longer
  permitted are rejected. Some commands, such as scripts, are instead tagged with their user and checked when
  they are applied.
- A leader proposes nothing while another node may have applied a user change that the leader has not
  (`acl_barrier`). Any node that has applied a user change may acknowledge it, and a follower can be ahead
  of the leader in applying.
"""

from collections.abc import Callable, Sequence
from typing import Final, final

from resplock import limits
from resplock.node.batches import Batch, Client
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.cluster.membership import PendingRequest
from resplock.node.cluster.peers import RemoteBatch, RemoteClient
from resplock.node.replay import NO_OP
from resplock.node.requests.idempotent_set import mark_repeatable
from resplock.node.requests.pipeline import Pipeline
from resplock.operations import Busy, ClientId, Exec, Operation, Result
from resplock.raft.core import RaftCore

RULES_CHANGED: Final = Busy("the user's ACL rules changed while the command was queued")


def _never(_: Client) -> int:
    """The initial `rules_changed_at`: until the first user change, no client's rules have changed."""
    return 0


def unchanged(_: Client, operation: Operation) -> Operation:
    """The default `apply_current_rules`, for operations that need no adjustment to new ACL rules."""
    return operation


@final
class Backlog:
    """One node's queue of submitted commands and operator requests."""

    __slots__ = (
        "_apply_current_rules",
        "_disconnects",
        "_retry_safe_prefix",
        "_rules_changed_at",
        "acl_barrier",
        "acl_index",
        "batch",
        "core",
        "pipeline",
        "requests",
    )

    def __init__(
        self,
        core: RaftCore,
        pipeline: Pipeline,
        retry_safe_prefix: bytes,
        disconnects: Disconnects,
    ) -> None:
        """retry_safe_prefix: the key prefix under which a repeated `SET NX` with the same value counts as a
        retry, and gets the same reply; empty to disable that.
        """
        self.core = core
        self.pipeline = pipeline
        self._retry_safe_prefix = retry_safe_prefix
        self._disconnects = disconnects
        self.batch = Batch()
        """The commands submitted since the last `take_batch`."""
        self.requests: list[PendingRequest] = []
        """The queued operator requests."""
        self.acl_index = 0
        """The log index of the last user change for which `on_acl_change` was called."""
        self._rules_changed_at: Callable[[Client], int] = _never
        """Returns the log index of the last change to a client's permissions. From the last `on_acl_change`,
        and kept for commands that the pipeline returns later.
        """
        self._apply_current_rules: Callable[[Client, Operation], Operation] = unchanged
        """Returns a client's operation, adjusted to the current rules. Kept in the same way."""
        self.acl_barrier = 0
        """The log index that a leader must apply before it proposes commands or starts reads, because the log
        up to there may contain a user change that another node has acknowledged."""

    @property
    def awaits_acl_barrier(self) -> bool:
        """Whether this leader has yet to apply a user change that may have been acknowledged."""
        return self.acl_barrier > self.core.applied_index

    def can_dispatch(self) -> bool:
        """Return whether commands may be proposed or forwarded now.

        Commands are held back while the outcome of commands sent to a previous leader is unknown, and while
        earlier commands are being returned. On a leader, they are also held back while the core accepts no
        proposals, and until `acl_barrier` is applied.
        """
        core, pipeline = self.core, self.pipeline
        if pipeline.returned:  # returned since the last `requeue_returned`
            return False
        if pipeline and (pipeline.is_returning or pipeline.view != (core.leader_id, core.term)):
            return False
        if not core.is_leader:
            return True
        return not (core.is_busy or core.is_transferring or self.awaits_acl_barrier)

    def take_batch(self) -> Batch:
        """Remove and return the commands to propose or forward now."""
        assert self.can_dispatch(), "these commands could overtake earlier ones, or a user change"
        batch = self._take_all()
        if self._retry_safe_prefix:
            mark_repeatable(batch, self._retry_safe_prefix)
        return batch

    def _take_all(self) -> Batch:
        """Remove and return the queued commands, with the `acl_index` at which they were checked.

        A rejected batch needs the index too, because the pipeline may return it behind an earlier batch.
        """
        batch, self.batch = self.batch, Batch()
        batch.acl_index = self.acl_index
        return batch

    def requeue_returned(self) -> None:
        """Requeue the commands that were certainly not proposed, ahead of all newer ones."""
        if not self.pipeline.returned:
            return
        returned, self.pipeline.returned = self.pipeline.returned, []
        # A client's batches have nondecreasing `acl_index`, so only its oldest commands are rejected, and
        # replying to them first preserves the order.
        requeued = keep_local_commands([self.reject_unauthorized(batch) for batch in returned])
        # A client that has disconnected meanwhile must gain no waiter and no ONCLOSE hold. A no-op keeps the
        # positions of the other commands.
        requeued.operations = [
            NO_OP if _client_of(operation) in self._disconnects else operation
            for operation in requeued.operations
        ]
        for client, operations in self.batch.by_client():
            requeued.add(client, operations)
        requeued.may_block = requeued.may_block or self.batch.may_block
        self.batch = requeued

    def enforce_limit(self) -> None:
        """Reject all queued commands if there are more than `PROPOSALS_QUEUED_MAX`."""
        if len(self.batch.operations) > limits.PROPOSALS_QUEUED_MAX:
            self.reject_all(Busy("too many commands are waiting to be proposed"))

    def reject_all(self, result: Result) -> None:
        """Reject all queued commands with `result`, including those returned by the pipeline."""
        self.requeue_returned()
        if self.core.is_leader and self.pipeline and self.pipeline.view[1] < self.core.term:
            self._reject_forwarded(result)
        if self.batch.clients:
            self.pipeline.reject(self._take_all(), result)

    def _reject_forwarded(self, result: Result) -> None:
        """Reject the commands of peers immediately, instead of behind the batches of an earlier term.

        They could be returned along with those batches. Their peers would then get `NotProposed`, and also
        resubmit their later commands, which this leader still proposes.
        """
        own = self.batch.empty_copy()
        for client, operations in self.batch.by_client():
            if isinstance(client, RemoteBatch):
                client.deliver([result] * len(operations))
            else:
                own.add(client, operations)
        self.batch = own

    def on_acl_change(
        self,
        rules_changed_at: Callable[[Client], int],
        apply_current_rules: Callable[[Client, Operation], Operation],
        acl_index: int,
    ) -> None:
        """Reject the commands that were checked against outdated ACL rules; see `Node.on_acl_change`.

        Forwarded batches that were checked against outdated rules are sent back to their nodes.
        """
        self._rules_changed_at, self._apply_current_rules = rules_changed_at, apply_current_rules
        self.requeue_returned()
        # The queued commands were checked as of the previous index, which `reject_unauthorized` compares.
        self.batch.acl_index, self.acl_index = self.acl_index, acl_index
        self.batch = self.reject_unauthorized(self.batch)
        self.reject_outdated_forwards()
        # A rebuild can undo a user change, but `requeue_returned` needs nondecreasing indexes.
        for batch in self.pipeline.returned + self.pipeline.batches:
            batch.acl_index = min(batch.acl_index, acl_index)

    def reject_unauthorized(self, batch: Batch) -> Batch:
        """Reject the commands of clients whose ACL rules have changed since the batch was checked. Return the
        remaining commands.
        """
        kept, rejected = batch.empty_copy(), batch.empty_copy()
        for client, operations in batch.by_client():
            if client is not None:
                if self._rules_changed_at(client) > batch.acl_index:
                    rejected.add(client, operations)
                    continue
                operations = [self._apply_current_rules(client, each) for each in operations]
            kept.add(client, operations)
        if rejected.clients:
            self.pipeline.reply_in_order(rejected, rejected.fill_results(RULES_CHANGED))
        return kept

    def reject_outdated_forwards(self) -> None:
        """Send back the forwarded batches that were checked against ACL rules older than `acl_index`."""
        kept = Batch()
        kept.may_block = self.batch.may_block
        for client, operations in self.batch.by_client():
            if not (isinstance(client, RemoteBatch) and client.reject_if_outdated(self.acl_index)):
                kept.add(client, operations)
        self.batch = kept


def _client_of(operation: Operation) -> ClientId | None:
    """Return the client whose disconnect ends the operation's wait or hold, or None."""
    if isinstance(operation, Exec):
        return next((each for each in map(_client_of, operation.steps) if each is not None), None)
    # An acquire carries the client in its options, and a blocking pop carries it directly.
    source = getattr(operation, "options", None) or operation
    client: ClientId | None = getattr(source, "client", None)
    return client


def keep_local_commands(batches: Sequence[Batch]) -> Batch:
    """Return the commands of local clients, and tell peers to resend their batches to the next leader.

    The node's internal commands are dropped, because they belong to a term that has ended.
    """
    own = Batch()
    own.may_block = any(batch.may_block for batch in batches)
    for batch in batches:
        for client, operations in batch.by_client():
            if isinstance(client, RemoteClient):
                client.reject()
            elif client is not None:
                own.add(client, operations)
    return own
