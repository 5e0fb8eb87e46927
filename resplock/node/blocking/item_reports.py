"""Tracks the items that blocking pops took for local clients, until their outcome is logged.

Pure. `resplock.state.redis.blocking_pops` describes an item's life cycle. `Disconnects` retries the reports,
which are idempotent, until they are known to be applied.

An *item* is a popped list element or sorted set member. A *report* is a `ReportDeliveries` command, which
lists items in three states: *claimed* (this node will send it to a client), *returned* (the client is gone,
so the item goes back to its key) and *delivered* (the reply was sent). At most one report is in flight.

The state machine forgets an item that is reported as delivered, so the item can no longer be returned. That
report therefore waits until it is certain that the connection has accepted the reply:

    _unsent      the reply is queued in the node
    _sent        the runtime has taken the reply, but may yet find the connection closed, and return the item
    _reportable  a tick has passed without a return, so the next report may list the item
    _submitted   that report is in flight

All these dicts serve as insertion-ordered sets of tickets.

Invariants:

- an item that was sent to a client is never reported as returned;
- an item is not reported as delivered before its connection has had the chance to return it.
"""

from itertools import islice
from typing import final

from resplock import limits
from resplock.operations import ReportDeliveries


@final
class ItemReports:
    """The item reports that are not yet known to be applied.

    An item is identified by its ticket, the log index of the command that asked for it.
    """

    __slots__ = (
        "_claimed",
        "_next_ms",
        "_open",
        "_reportable",
        "_returned",
        "_returning",
        "_sent",
        "_submitted",
        "_unsent",
    )

    def __init__(self) -> None:
        self._claimed: dict[int, None] = {}
        """Items whose claim has not been submitted yet."""
        self._open: dict[int, None] = {}
        """Items that are claimed, but not yet delivered or returned."""
        self._returned: dict[int, None] = {}
        """Items whose return has not been submitted yet."""
        self._returning = 0
        """The number of returned items whose report is in flight."""
        self._unsent: dict[int, None] = {}
        """Delivered items whose replies the runtime has not taken yet, as during a slow sync."""
        self._sent: dict[int, None] = {}
        """Delivered items whose replies were taken in the current reporting interval."""
        self._reportable: dict[int, None] = {}
        """Delivered items that can no longer be returned. Their report only frees memory, so it can wait."""
        self._submitted: dict[int, None] = {}
        """Delivered items whose report is in flight."""
        self._next_ms = 0
        """The local time at which the next reporting interval starts."""

    def __bool__(self) -> bool:
        """Return whether there is something to report now."""
        return bool(self._claimed or self._returned or self._reportable)

    def __len__(self) -> int:
        """Return the number of items whose client or key still depends on this node.

        Delivered items do not count, because nothing is lost if their report is never logged.
        """
        return len(self._open) + len(self._returned) + self._returning

    def is_resolved(self, ticket: int) -> bool:
        """Return whether an item was delivered or returned, but its report may not be applied yet."""
        return any(
            ticket in settled
            for settled in (
                self._unsent,
                self._sent,
                self._reportable,
                self._submitted,
                self._returned,
            )
        )

    def claim(self, ticket: int) -> None:
        """Claim an item that was offered to a connected client."""
        self._claimed[ticket] = self._open[ticket] = None

    def end(self, ticket: int) -> None:
        """Record that the wait for a claimed item has ended: the item is being delivered or returned."""
        self._open.pop(ticket, None)

    def clear_claims(self) -> None:
        """Drop all claims after a snapshot has replaced the state. The new state lists the open offers."""
        self._claimed.clear()
        self._open.clear()

    def deliver(self, ticket: int) -> None:
        """Record that an item is being sent to its client."""
        self._unsent[ticket] = None

    def mark_sent(self) -> None:
        """Record that the runtime has taken all replies. It can still return items until the next tick."""
        if self._unsent:
            self._sent.update(self._unsent)
            self._unsent.clear()

    def return_item(self, ticket: int) -> None:
        """Queue the return of an item that its client cannot receive."""
        self._unsent.pop(ticket, None)
        self._sent.pop(ticket, None)
        self._returned[ticket] = None

    def tick(self, now_ms: int) -> None:
        """Make the sent items reportable, once per interval so that many items share one log entry.

        Ticks run between turns, so the runtime has returned any item whose connection was closed.
        """
        if now_ms >= self._next_ms and self._sent:
            self._next_ms = now_ms + limits.ITEM_REPORT_INTERVAL_MS
            self._reportable.update(self._sent)
            self._sent.clear()

    def take(self) -> ReportDeliveries:
        """Remove and return the next report. The caller must submit it, and pass its result to `resolve`."""
        self._submitted, returned = _take_first(self._reportable), _take_first(self._returned)
        self._returning = len(returned)
        return ReportDeliveries(
            tuple(_take_first(self._claimed)), tuple(returned), tuple(self._submitted)
        )

    def resolve(self, report: ReportDeliveries, *, is_applied: bool) -> None:
        """Handle the result of a report. Requeue the report if it may not have been applied."""
        self._submitted, self._returning = {}, 0
        if not is_applied:
            self._claimed.update(dict.fromkeys(report.claimed))
            self._returned.update(dict.fromkeys(report.returned))
            self._reportable.update(dict.fromkeys(report.delivered))


def _take_first(tickets: dict[int, None]) -> dict[int, None]:
    """Remove and return the first tickets, up to `ITEMS_PER_REPORT`."""
    first = dict.fromkeys(islice(tickets, limits.ITEMS_PER_REPORT))
    for ticket in first:
        del tickets[ticket]
    return first
