"""Tracks local clients that are blocked in a lock's queue or in a blocking pop.

Pure. An operation that must wait gets the result `Blocked`, which is delivered only to a pipelined wait (see
`wait_group_of`). Its ticket is the operation's log index. The wait ends exactly once, when applying an entry
produces a `WaitEnded` with the same ticket. Every replica applies that entry, and each node replies to its
own clients, whichever node is the leader by then.

- A follower may apply the `WaitEnded` before the leader's `Blocked` reply arrives. It keeps this "early end"
  until the reply arrives, or is known to be lost.
- A node does not see a `WaitEnded` that a snapshot install passes over. The client gets `InDoubt`, because
  it may have been granted the lock.
- A client also gets `InDoubt` if its wait has not ended long after its timeout, because this node or all
  nodes may be partitioned.
- All waiters get `InDoubt` if the local state becomes unusable; see `recovery.state_health`.
- A disconnected client gets no reply. `Disconnects` releases its undelivered grant (`RevokeUndelivered`), or
  puts its item back (`ReportDeliveries`).
- An item is first offered, and is delivered once this node's claim for it has been applied.

Invariant: each `Blocked` operation gets exactly one reply, unless its client has disconnected.
"""

from collections.abc import Iterator, Sequence
from typing import TypeAlias, final

from resplock.node.batches import Batch, Client, Replies, wait_group_of
from resplock.node.blocking.disconnects import Disconnects
from resplock.node.cluster.peers import RemoteClient
from resplock.operations import (
    Acquire,
    AcquireAll,
    Blocked,
    BlockingPop,
    BlockingPopResult,
    ClientId,
    Granted,
    InDoubt,
    ItemOffered,
    Result,
    RevokeUndelivered,
    WaitEnded,
)
from resplock.raft.core import RaftCore
from resplock.state.locks.grants import names_of
from resplock.state.redis import blocking_pops
from resplock.state.table import LockTable

_CHECK_EVERY_MS = 500
"""How often `tick` scans all waiters. Their deadlines are only a fallback, so they need not be precise."""

WaitingOperation: TypeAlias = Acquire | AcquireAll | BlockingPop  # noqa: UP040 (for `isinstance`)


def client_of(operation: WaitingOperation) -> ClientId | None:
    """Return the client ID that the operation carries, or None."""
    if isinstance(operation, BlockingPop):
        return operation.client
    return None if operation.options is None else operation.options.client


class Waiter:
    """A blocked local client and its operation."""

    __slots__ = ("client", "deadline_ms", "operation")

    def __init__(
        self, client: Client | None, operation: WaitingOperation, deadline_ms: int
    ) -> None:
        """deadline_ms: the local time at which to give up if the wait has not ended; 0 for never."""
        self.client = client
        """The blocked client; None once it has disconnected."""
        self.operation = operation
        self.deadline_ms = deadline_ms

    @property
    def id(self) -> ClientId | None:
        """The client's cluster-wide ID."""
        return client_of(self.operation)


@final
class Waiters:
    """The blocked clients of one node, indexed by ticket."""

    __slots__ = (
        "_by_client",
        "_by_ticket",
        "_core",
        "_disconnects",
        "_early_ends",
        "_grace_ms",
        "_incarnation",
        "_next_check_ms",
        "now_ms",
        "replies",
        "table",
    )

    def __init__(
        self,
        core: RaftCore,
        incarnation: int,
        table: LockTable,
        grace_ms: int,
        disconnects: Disconnects,
        replies: Replies,
    ) -> None:
        """grace_ms: how long after its wait's timeout a client gets `InDoubt`."""
        self._core = core
        self._incarnation = incarnation
        self._grace_ms = grace_ms
        self._disconnects = disconnects
        self.replies = replies
        self._by_ticket: dict[int, Waiter] = {}
        self._by_client: dict[ClientId, set[Waiter]] = {}
        """A connection has several waiters after HELLO 3 ASYNCWAIT."""
        self._early_ends: dict[int, tuple[WaitEnded, int]] = {}
        """The ends that were applied before their `Blocked` reply arrived, by ticket. Each has the serial
        number of the last message forwarded by then.
        """
        self._next_check_ms = 0
        self.now_ms = 0
        self.table = table
        """The node's current state machine."""

    def __len__(self) -> int:
        return len(self._by_ticket)

    # --- starting waits --------------------------------------------------------------------------

    def route_results(
        self, batch: Batch, results: Sequence[Result], *, is_applied: bool
    ) -> Iterator[tuple[Client | None, Sequence[Result]]]:
        """Yield the results of a batch that may block, and register a waiter for each `Blocked` result.

        is_applied: whether this node is applying the batch right now, so that the ends that it produces are
        still to be collected. Otherwise the results come from the leader, which may be ahead of this node or
        behind it.
        """
        for (client, share), (_, operations) in zip(
            batch.replies(results), batch.by_client(), strict=True
        ):
            # An operation that may block is always submitted alone, so it is the first of its share.
            result, operation = share[0], operations[0]
            # A peer gets `Blocked` itself, and tracks its own clients' waits.
            if isinstance(client, RemoteClient) or not isinstance(operation, WaitingOperation):
                yield client, share
            elif isinstance(result, Blocked):
                outcome = self._start_wait(client, operation, result.ticket, is_applied)
                if outcome is not None:
                    yield client, [outcome]
                elif wait_group_of(client) is not None:
                    yield client, share
            else:
                if isinstance(result, BlockingPopResult):
                    self._on_immediate_pop(operation, result.ticket)
                yield client, share

    def _on_immediate_pop(self, operation: WaitingOperation, ticket: int) -> None:
        """Record the delivery of an item popped without waiting, or put it back if the client is gone."""
        # A follower may have applied the pop first. Its early end would put the item back when it expires.
        self._early_ends.pop(ticket, None)
        if client_of(operation) in self._disconnects:
            self._disconnects.return_item(ticket)
        else:
            self._disconnects.items.deliver(ticket)

    def _start_wait(
        self, client: Client | None, operation: WaitingOperation, ticket: int, is_applied: bool
    ) -> Result | None:
        """Register a waiter. Return its result instead if the wait has already ended."""
        waiter = Waiter(client, operation, self._deadline_ms(operation))
        if waiter.id in self._disconnects:
            waiter.client = None
        early = self._early_ends.pop(ticket, None)
        if early is not None:
            return self.end(waiter, early[0])
        # If this node has already applied the command and the state has no such waiter, the wait has ended
        # unseen, as in a snapshot. A degraded node cannot see any wait end.
        is_in_table = not is_applied and ticket <= self._core.applied_index
        if self._core.is_degraded or (is_in_table and not self.table.is_waiting(operation, ticket)):
            return self._end_unseen(waiter, ticket)
        self._by_ticket[ticket] = waiter
        if waiter.id is not None:
            self._by_client.setdefault(waiter.id, set()).add(waiter)
        return None

    def _deadline_ms(self, operation: WaitingOperation) -> int:
        """Return the local time at which to give up a wait that starts now; 0 for never."""
        if isinstance(operation, BlockingPop):
            wait_ms = operation.wait_ms
            # As in Redis, a blocking pop with timeout 0 waits forever.
            if not wait_ms:
                return 0
        else:
            wait_ms = operation.options.wait_ms if operation.options else 0
        return self.now_ms + wait_ms + self._grace_ms

    # --- ending waits ----------------------------------------------------------------------------

    def on_waits_ended(self, ends: Sequence[WaitEnded | ItemOffered], last_serial: int) -> bool:
        """Reply to the clients whose waits an entry has ended, and claim the items that it offers.

        Return whether any of the clients belongs to another node.

        last_serial: the serial number of the last message to the leader; 0 if no batch awaits a reply.
        """
        has_others = False
        for ended in ends:
            if isinstance(ended, ItemOffered):
                has_others = not self._claim(ended) or has_others
                continue
            self._disconnects.items.end(ended.ticket)
            # The item was already delivered or returned, from the leader's reply or before a snapshot was
            # loaded.
            if self._disconnects.items.is_resolved(ended.ticket):
                continue
            id, waiter = ended.client, self._by_ticket.pop(ended.ticket, None)
            if waiter is not None:
                self._remove_from_index(waiter)
                client, outcome = waiter.client, self.end(waiter, ended)
                if outcome is not None:
                    self.replies.append((client, [outcome]))
            elif id is None:
                continue
            elif id.node != self._core.id:
                has_others = True
            elif id in self._disconnects:
                self.return_grant(ended)
            # The client is connected, but not registered as a waiter. If a reply from the leader is
            # outstanding, it may be the `Blocked`; otherwise, the client has already got `InDoubt`.
            elif id.incarnation == self._incarnation:
                if last_serial:
                    self._early_ends[ended.ticket] = ended, last_serial
                else:
                    self._return_item(ended)
        return has_others

    def _claim(self, offered: ItemOffered) -> bool:
        """Claim an offered item for a local client. Return False if the client belongs to another node."""
        id = offered.client
        if id.node != self._core.id:
            return False
        if id in self._disconnects:
            self._disconnects.return_item(offered.ticket)
        # An offer to an earlier process of this node is left alone: `NodeGone` puts that item back.
        elif id.incarnation == self._incarnation:
            self._disconnects.claim_item(offered.ticket)
        return True

    def end(self, waiter: Waiter, ended: WaitEnded) -> Result | None:
        """Return the result of a wait that has ended, or None if its client has disconnected."""
        if waiter.client is None:
            self.return_grant(ended)
            return None
        if isinstance(ended.outcome, BlockingPopResult):
            self._disconnects.items.deliver(ended.ticket)
        return ended.outcome

    def return_grant(self, ended: WaitEnded) -> None:
        """Release the lock, or put back the item, that a disconnected client was granted."""
        self._return_item(ended)
        if isinstance(ended.outcome, Granted):
            version = ended.outcome.version
            self._disconnects.add_undelivered(
                RevokeUndelivered(ended.names, ended.owner, version, ended.request)
            )

    def _return_item(self, ended: WaitEnded) -> None:
        """Put back the item that ended a wait, if there is one."""
        if isinstance(ended.outcome, BlockingPopResult):
            self._disconnects.return_item(ended.ticket)

    def _remove_from_index(self, waiter: Waiter) -> None:
        id = waiter.id
        if id is not None and (waiters := self._by_client.get(id)) is not None:
            waiters.discard(waiter)
            if not waiters:
                del self._by_client[id]

    def set_table(self, table: LockTable, last_serial: int) -> None:
        """Switch to a new state machine, and give up the waits that have already ended in it.

        The ends of those waits were never seen. Items that are being delivered survive, because the state
        tracks them.

        last_serial: as for `on_waits_ended`.
        """
        self.table = table
        self._disconnects.items.clear_claims()
        self.on_waits_ended(blocking_pops.pending_notifications(table), last_serial)
        self._abandon(
            [
                ticket
                for ticket, waiter in self._by_ticket.items()
                if not table.is_waiting(waiter.operation, ticket)
            ]
        )

    def on_state_diverged(self) -> None:
        """Give up all waits, because this node can no longer see them end."""
        for ended, _ in self._early_ends.values():
            self._return_item(ended)
        self._early_ends.clear()
        self._abandon(list(self._by_ticket))

    def tick(self, now_ms: int, oldest: int) -> None:
        """Give up the waits that are past their deadline, and drop early ends that no reply can match.

        oldest: the serial number of the oldest outstanding message to the leader; 0 if there is none.
        """
        if now_ms < self._next_check_ms:
            return
        self._next_check_ms = now_ms + _CHECK_EVERY_MS
        self._abandon(
            [
                ticket
                for ticket, waiter in self._by_ticket.items()
                if waiter.client and 0 < waiter.deadline_ms <= now_ms
            ]
        )
        for ticket, (ended, last_serial) in list(self._early_ends.items()):
            # Every message that could have carried the blocking command is resolved, so no `Blocked` follows.
            if not oldest or last_serial < oldest:
                del self._early_ends[ticket]
                self._return_item(ended)

    def _abandon(self, tickets: Sequence[int]) -> None:
        """Remove waiters whose `WaitEnded` was not seen, and reply `InDoubt` to the connected ones."""
        for ticket in tickets:
            waiter = self._by_ticket.pop(ticket)
            self._remove_from_index(waiter)
            if (outcome := self._end_unseen(waiter, ticket)) is not None:
                self.replies.append((waiter.client, [outcome]))

    def _end_unseen(self, waiter: Waiter, ticket: int) -> Result | None:
        """Return `InDoubt` for a wait whose `WaitEnded` was not seen. If the client has disconnected, return
        None, and release the lock in case it was granted.
        """
        if waiter.client is not None:
            return InDoubt()
        operation = waiter.operation
        # An item needs no cleanup here: the state machine tracks it until it is reported or its node is gone.
        if isinstance(operation, BlockingPop):
            return None
        version = self.table.unconfirmed_version(operation, ticket)
        if version:
            self._disconnects.add_undelivered(
                RevokeUndelivered(names_of(operation), operation.owner, version, operation.request)
            )
        return None

    # --- disconnected clients --------------------------------------------------------------------

    def on_disconnect(self, id: ClientId) -> None:
        """Stop delivering to a disconnected client, and release any grant in its early ends."""
        for waiter in self._by_client.pop(id, set()):  # the order has no effect
            waiter.client = None
        for ticket, (ended, _) in list(self._early_ends.items()):
            if ended.client == id:
                del self._early_ends[ticket]
                self.return_grant(ended)
