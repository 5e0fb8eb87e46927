"""The commands and requests that were submitted and are neither proposed nor forwarded yet.

Pure. Invariant: commands leave in the order in which each client submitted them. So those that come back
because they were certainly not proposed go in front of newer ones, and none leave while the outcome of
earlier ones, which another leader was asked for, is unknown.

The log may know already that a client has disconnected, although earlier commands of it come back: a broken
link has lost them. Invariant: nothing waits, or is held ONCLOSE, for such a client from then on.

Clients' permissions are checked before their commands are submitted. Invariant: all commands here are allowed
by the rules of users as of `users_at`. So whenever these change, and whenever older commands come back, those
that their clients may not send any more are refused. Some, such as scripts, name their user from then on, and
are checked when they are applied.

Any node that has applied a user change may acknowledge it, and a follower can be ahead of the leader in
applying. Invariant: a leader proposes nothing while another node may have applied a user change that the
leader has not (`users_barrier`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final, final

from resplock import limits
from resplock.node.batches import Batch, Client
from resplock.node.disconnects import Disconnects
from resplock.node.membership import PendingRequest
from resplock.node.peers import Remote, RemoteBatch
from resplock.node.pipeline import Pipeline
from resplock.node.replaying import NOTHING
from resplock.node.retries import mark_repeatable
from resplock.operations import Busy, ClientId, Operation, Result
from resplock.raft.core import RaftCore

RULES_CHANGED: Final = Busy("the rules of the user have changed meanwhile")


def _never(_: Client) -> int:
    return 0


def as_it_is(_: Client, operation: Operation) -> Operation:
    """Return the operation."""
    return operation


@final
class Backlog:
    """The submitted commands and operators' requests of one node."""

    __slots__ = (
        "_by_present_rules",
        "_disconnects",
        "_retry_safe_prefix",
        "_rules_changed_at",
        "batch",
        "core",
        "pipeline",
        "requests",
        "users_at",
        "users_barrier",
    )

    def __init__(
        self,
        core: RaftCore,
        pipeline: Pipeline,
        retry_safe_prefix: bytes,
        disconnects: Disconnects,
    ) -> None:
        """retry_safe_prefix: see NodeSettings."""
        self.core = core
        self.pipeline = pipeline
        self._retry_safe_prefix = retry_safe_prefix
        self._disconnects = disconnects
        self.batch = Batch()
        """The commands that were submitted since the last ones left."""
        self.requests: list[PendingRequest] = []
        """The requests of operators."""
        self.users_at = 0
        """The last change of users that `follow_rules` was called for."""
        self._rules_changed_at: Callable[[Client], int] = _never
        self._by_present_rules: Callable[[Client, Operation], Operation] = as_it_is
        self.users_barrier = 0
        """The log index that a leader must apply before it proposes commands or starts reads, because the log
        up to there may contain a user change that another node has acknowledged."""

    @property
    def lacks_users(self) -> bool:
        """Whether this leader has yet to apply a user change that may have been acknowledged."""
        return self.users_barrier > self.core.applied_index

    def may_leave(self) -> bool:
        """Return whether commands may be proposed or forwarded now.

        They may not while the outcome of commands sent to an earlier leader is open, while earlier commands
        are coming back, or while this node leads and its core takes no proposals or it has not reached
        `users_barrier`.
        """
        core, pipeline = self.core, self.pipeline
        if pipeline.returned:  # since `take_back`
            return False
        if pipeline and (pipeline.is_returning or pipeline.view != (core.leader_id, core.term)):
            return False
        if not core.is_leader:
            return True
        return not (core.is_busy or core.is_transferring or self.lacks_users)

    def take_batch(self) -> Batch:
        """Remove and return the commands that are to be proposed or forwarded now."""
        batch, self.batch = self.batch, Batch()
        batch.users_at = self.users_at
        if self._retry_safe_prefix:
            mark_repeatable(batch, self._retry_safe_prefix)
        return batch

    def take_back(self) -> None:
        """Put commands that were certainly not proposed back, in front of all newer ones."""
        if not self.pipeline.returned:
            return
        returned, self.pipeline.returned = self.pipeline.returned, []
        again = commands_of_own_clients([self.still_allowed(batch) for batch in returned])
        again.operations = [
            NOTHING if _client_of(operation) in self._disconnects else operation
            for operation in again.operations
        ]
        for client, operations in self.batch.shares():
            again.add(client, operations)
        again.may_block = again.may_block or self.batch.may_block
        self.batch = again

    def limit(self) -> None:
        """Refuse all commands if more than PROPOSALS_QUEUED_MAX of them cannot leave."""
        if len(self.batch.operations) > limits.PROPOSALS_QUEUED_MAX:
            self.refuse(Busy("too many commands wait to be proposed"))

    def refuse(self, result: Result) -> None:
        """Answer `result` to all commands, those included that come back from the pipeline."""
        self.take_back()
        if self.batch.clients:
            refused, self.batch = self.batch, Batch()
            self.pipeline.refused(refused, result)

    def follow_rules(
        self,
        rules_changed_at: Callable[[Client], int],
        by_present_rules: Callable[[Client, Operation], Operation],
        users_at: int,
    ) -> None:
        """Refuse the commands that were checked by former rules of their users; see `Node.follow_rules`.

        Those that other nodes have checked by former rules are sent back.
        """
        self._rules_changed_at, self._by_present_rules = rules_changed_at, by_present_rules
        self.take_back()
        self.batch.users_at, self.users_at = self.users_at, users_at
        self.batch = self.still_allowed(self.batch)
        self.send_back_outdated()

    def still_allowed(self, batch: Batch) -> Batch:
        """Refuse the commands of clients whose rules have changed since the batch was checked, and return
        the others."""
        kept, refused = Batch(), Batch()
        kept.may_block = batch.may_block
        for client, operations in batch.shares():
            if client is not None:
                if self._rules_changed_at(client) > batch.users_at:
                    refused.add(client, operations)
                    continue
                operations = [self._by_present_rules(client, each) for each in operations]
            kept.add(client, operations)
        if refused.clients:
            self.pipeline.answer_in_turn(refused, refused.all(RULES_CHANGED))
        return kept

    def send_back_outdated(self) -> None:
        """Send back what other nodes have checked by rules from before `users_at`."""
        kept = Batch()
        kept.may_block = self.batch.may_block
        for client, operations in self.batch.shares():
            if not (isinstance(client, RemoteBatch) and client.is_sent_back(self.users_at)):
                kept.add(client, operations)
        self.batch = kept


def _client_of(operation: Operation) -> ClientId | None:
    """Return the connection whose end also ends what the operation asks for; None if there is none."""
    asked = getattr(operation, "options", None) or operation
    client: ClientId | None = getattr(asked, "client", None)
    return client


def commands_of_own_clients(batches: Sequence[Batch]) -> Batch:
    """Return the commands of this node's own clients, and tell other nodes to ask another leader.

    Commands of the node itself are dropped: they were for a leadership that is over.
    """
    own = Batch()
    own.may_block = any(batch.may_block for batch in batches)
    for batch in batches:
        for client, operations in batch.shares():
            if isinstance(client, Remote):
                client.give_back()
            elif client is not None:
                own.add(client, operations)
    return own
