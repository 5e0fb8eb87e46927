"""Mutants of blocking pops on lists and sorted sets."""

from collections.abc import Sequence
from typing import Any

from resplock.node.blocking.disconnects import Disconnects
from resplock.node.blocking.item_reports import ItemReports
from resplock.node.blocking.waiters import Waiters
from resplock.operations import ReportDeliveries, WaitEnded
from resplock.state import undo
from resplock.state.components.blocked_pops import BlockedPops
from resplock.state.components.collections import Collection
from resplock.state.redis import blocking_pops
from resplock.state.table import LockTable
from tests.simulation.sim.mutants.mutation import Patch, detected_by, mutant_with, mutate_restored
from tests.simulation.sim.scenarios import OVERRUNS, WORKERS


@mutant_with(**WORKERS)
def blocked_pops_are_served_in_lifo_order(patch: Patch) -> None:
    """Later clients overtake earlier ones."""

    def front(self: BlockedPops, kind: Any, name: Any) -> Any:
        queue = self._queues.get((kind, name))
        return self.waits[next(reversed(queue))] if queue is not None else None

    patch.setattr(BlockedPops, "front", front)


@mutant_with(**WORKERS)
def item_for_disconnected_client_is_lost(patch: Patch) -> None:
    """An item for a disconnected client is not returned to its list."""

    def give_back(store: Any, ticket: int, index: int) -> None:
        store.blocked_pops.pop_delivery(ticket)

    patch.setattr(blocking_pops, "_return_to_key", give_back)


@detected_by(
    "unit/state/redis/data_types/test_blocking_pops.py", "test_returned_items_keep_original_order"
)
def only_first_undelivered_item_is_returned(patch: Patch) -> None:
    """Only the first of a disconnected client's items is returned, and the others are lost."""
    real = blocking_pops._return_items

    def return_items(store: Any, found: Any, items: Sequence[bytes], *, to_front: bool) -> None:
        real(store, found, items[:1], to_front=to_front)

    patch.setattr(blocking_pops, "_return_items", return_items)


@mutant_with(**WORKERS)
def members_for_disconnected_client_are_lost(patch: Patch) -> None:
    """Members for a disconnected client are not returned to their sorted set."""
    patch.setattr(blocking_pops, "_return_members", lambda *_: None)


@mutant_with(**WORKERS)
def possibly_delivered_item_is_returned_to_list(patch: Patch) -> None:
    """An item that a dead node had claimed returns to its key, so two clients can get it."""

    def forget_claimed(store: Any, clients: Any) -> None:
        deliveries = store.blocked_pops.deliveries
        for client in clients:
            for ticket in store.blocked_pops.by_client.sorted_members(client):
                if ticket in deliveries and deliveries[ticket].is_claimed:
                    blocking_pops._return_to_key(store, ticket, 0)

    patch.setattr(blocking_pops, "discard_claimed", forget_claimed)


@detected_by(
    "unit/node/blocking/test_item_reports.py",
    "test_item_is_claimed_before_delivery_and_reported_after",
)
def offered_item_is_delivered_before_claim(patch: Patch) -> None:
    """If its node is presumed dead, an offered item is also delivered to another client."""
    real = Waiters.on_waits_ended

    def ended(self: Waiters, ends: Sequence[Any], asked: int) -> bool:
        offered = {each.ticket for each in ends if not isinstance(each, WaitEnded)}
        early = [
            each
            for each in blocking_pops.pending_notifications(self.table)
            if each.ticket in offered and each.client is not None
        ]
        for each in early:
            delivery = self.table.blocked_pops.deliveries[each.ticket]
            ends = [*ends, blocking_pops.delivery_notification(delivery)]
        return real(self, ends, asked)

    patch.setattr(Waiters, "on_waits_ended", ended)


@mutant_with(**WORKERS, snapshot_entries=20)
def snapshot_loses_items_in_transit(patch: Patch) -> None:
    """Pitfall 23: an offered item is lost."""

    def forget(table: LockTable) -> None:
        for ticket in list(table.blocked_pops.deliveries):
            table.blocked_pops.pop_delivery(ticket)

    mutate_restored(patch, forget)


@detected_by("unit/node/blocking/test_item_reports.py", "test_report_is_retried_until_applied")
def lost_item_claim_is_not_retried(patch: Patch) -> None:
    """An item stays in transit forever."""

    def resolve(self: ItemReports, report: ReportDeliveries, *, is_applied: bool) -> None:
        self._submitted = {}

    patch.setattr(ItemReports, "resolve", resolve)


@mutant_with(**OVERRUNS)
def script_over_limit_is_not_rolled_back(patch: Patch) -> None:
    """I14: the item that the script popped is lost."""
    patch.setattr(undo, "roll_back", lambda store, savepoint: None)


@mutant_with(**OVERRUNS)
def rollback_does_not_restore_popped_items(patch: Patch) -> None:
    """I14: a rollback does not undo the script's changes to the items of a list."""
    patch.setattr(Collection, "undo_items", lambda *_: None)


@mutant_with(**WORKERS)
def late_item_is_not_returned(patch: Patch) -> None:
    """An item that arrives too late is not returned by its node, the only one that could return it."""
    patch.setattr(Disconnects, "return_item", lambda self, ticket: self.items.deliver(ticket))


@detected_by(
    "unit/node/blocking/test_item_reports.py", "test_item_can_be_returned_before_reply_is_sent"
)
def item_is_reported_delivered_before_reply(patch: Patch) -> None:
    """I14: the item is lost if its client's connection has closed when the reply is written."""

    def deliver(self: ItemReports, ticket: int) -> None:
        self._reportable[ticket] = None

    patch.setattr(ItemReports, "deliver", deliver)
