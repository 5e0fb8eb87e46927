"""Replicates client disconnects through the log.

Pure. When a client disconnects, a log command ends its waits and its ONCLOSE holds. The node submits that
command after all of the client's earlier commands, and retries it, across leader changes and outages, until
it is known to be applied. Retries are idempotent, because each command identifies a unique client or grant.
Reports about the items of blocking pops are submitted in the same way.

A node that has exited or hangs cannot submit anything: `failure_detector` covers that case.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, final

from resplock import limits
from resplock import operations as ops
from resplock.node.blocking.item_reports import ItemReports


@final
class Disconnects:
    """Tracks one node's disconnected clients, and acts as the `Client` that submits their cleanup."""

    __slots__ = (
        "_disconnected",
        "_logged",
        "_now_ms",
        "_undelivered",
        "_unlogged",
        "is_due",
        "items",
        "submitted",
    )

    sender: Final = b""

    def __init__(self) -> None:
        self._disconnected: dict[ops.ClientId, None] = {}
        """The disconnected clients whose earlier commands may still be applied."""
        self._logged: deque[tuple[int, ops.ClientId]] = deque()
        """(expiry time, client) for each logged disconnect. Until that time, this node may still apply the
        client's earlier commands.
        """
        self._unlogged: deque[ops.ClientId] = deque()
        """The disconnects that are still to be submitted."""
        self._undelivered: deque[ops.RevokeUndelivered] = deque()
        """The releases, still to be submitted, of grants whose clients never got the reply."""
        self.items = ItemReports()
        self.submitted: list[ops.Operation] = []
        """The operations in flight. Nothing else is submitted until they have their results."""
        self._now_ms = 0
        self.is_due = False
        """Whether `take` has something to submit."""

    def __len__(self) -> int:
        """Return the number of disconnects and item reports that are not yet known to be logged."""
        return (
            len(self._unlogged)
            + len(self.items)
            + sum(len(each.clients) for each in self.submitted if isinstance(each, ops.Disconnect))
        )

    def __contains__(self, id: ops.ClientId | None) -> bool:
        """Return whether a client has disconnected. It is remembered while its commands may be applied."""
        return id in self._disconnected

    def add(self, id: ops.ClientId) -> None:
        """Record that a client has disconnected."""
        self._disconnected[id] = None
        self._unlogged.append(id)
        self.is_due = not self.submitted

    def add_undelivered(self, operation: ops.RevokeUndelivered) -> None:
        """Queue the release of a grant whose client disconnected before it got the reply."""
        self._undelivered.append(operation)
        self.is_due = not self.submitted

    def claim_item(self, ticket: int) -> None:
        """Claim an item that was offered to a blocked client; see `ReportDeliveries`."""
        self.items.claim(ticket)
        self.is_due = not self.submitted

    def return_item(self, ticket: int) -> None:
        """Put an item back into its key, because its client is gone."""
        self.items.return_item(ticket)
        self.is_due = not self.submitted

    def take(self) -> list[ops.Operation]:
        """Return the operations to submit now. Nothing more is due until `deliver` has their results."""
        assert not self.submitted, "the previous operations have no results yet"
        self.is_due = False
        count = min(len(self._unlogged), limits.DISCONNECTS_PER_COMMAND)
        if count:
            clients = tuple(self._unlogged.popleft() for _ in range(count))
            self.submitted.append(ops.Disconnect(clients))
        if self.items:
            self.submitted.append(self.items.take())
        # These operations must fit into one entry, and names and owners can be long.
        bytes_left = limits.UNDELIVERED_BYTES_PER_ENTRY
        while (
            self._undelivered
            and len(self.submitted) < limits.UNDELIVERED_PER_ENTRY
            and bytes_left > 0
        ):
            operation = self._undelivered.popleft()
            bytes_left -= len(operation.owner) + sum(map(len, operation.names))
            self.submitted.append(operation)
        return self.submitted

    def tick(self, now_ms: int) -> None:
        """Make failed operations due for a retry, and forget old disconnects."""
        self._now_ms = now_ms
        self.items.tick(now_ms)
        self.is_due = not self.submitted and self._has_more
        while self._logged and self._logged[0][0] <= now_ms:
            del self._disconnected[self._logged.popleft()[1]]

    # --- as a Client -----------------------------------------------------------------------------

    def deliver(self, results: Sequence[ops.Result]) -> None:
        """Accept the results of the submitted operations. Operations that may not have been applied are
        retried after the next `tick`.
        """
        submitted, self.submitted = self.submitted, []
        have_failed = False
        for operation, result in zip(submitted, results, strict=True):
            is_applied = not isinstance(
                result, ops.InDoubt | ops.NoLeader | ops.Busy | ops.Moved | ops.Loading
            )
            have_failed = have_failed or not is_applied
            if isinstance(operation, ops.RevokeUndelivered):
                if not is_applied:
                    self._undelivered.append(operation)
            elif isinstance(operation, ops.Disconnect):
                if is_applied:
                    # A command that the client sent earlier is resolved, or times out, within this time.
                    until_ms = self._now_ms + limits.FORWARD_TIMEOUT_MS
                    self._logged.extend([(until_ms, id) for id in operation.clients])
                else:
                    self._unlogged.extendleft(reversed(operation.clients))
            elif isinstance(operation, ops.ReportDeliveries):
                self.items.resolve(operation, is_applied=is_applied)
        # After a failure, wait for the next tick, so that an outage does not cause a busy loop.
        self.is_due = not have_failed and self._has_more

    @property
    def _has_more(self) -> bool:
        return bool(self._unlogged or self._undelivered or self.items)

    def abort(self) -> None:
        """Do nothing: `deliver` does not fail."""
