"""Mutants of the rules that make a late or repeated request harmless."""

from msgspec.structs import replace

from resplock.state.components.reply_cache import ReplyCache
from resplock.state.locks import acquire, grants, releases, renewals, requests, ties
from resplock.state.store import Store
from resplock.state.table import LockTable
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    force_legacy_rule,
    mutant_with,
)
from tests.simulation.sim.scenarios import QUEUES
from tests.simulation.sim.workloads.acquire_options import options_of

LATE_COPIES = QUEUES | {"late_copies": 0.5, "requests": 0.8, "on_close": 0.8}
MIXED_OPTIONS = LATE_COPIES | {"on_close": 0.5, "keys": 1, "clients": 3, "kinds": ("shared",)}
TRANSACTIONS = QUEUES | {"lock_transactions": 0.5, "keys": 8, "clients": 4, "kinds": ("exclusive",)}
REUSED_IDS = QUEUES | {"reused_ids": 0.8, "requests": 0.9, "cancels": 0.5}
FULL_CACHE = QUEUES | {"requests": 0.9, "requests_max": 40, "requests_per_light_user": 3}


@detected_by(
    "unit/state/components/test_table_components.py",
    "test_repeated_request_for_ended_grant_returns_lost",
)
def replayed_grant_hides_ended_hold(patch: Patch) -> None:
    """etcd issue 11456: a repeated REQUEST reports a grant whose hold has ended."""
    edit_source(patch, requests.replay_cached_reply, "ops.Lost(outcome.version)", "outcome")


@mutant_with(**LATE_COPIES)
def repeated_request_takes_onclose_tie(patch: Patch) -> None:
    """I23: the disconnect of a late copy's connection releases a live holder's lock."""
    patch.setattr(ties, "with_copy", lambda terms, client: replace(terms, client=client))


@mutant_with(**LATE_COPIES)
def new_acquire_forgets_former_connections(patch: Patch) -> None:
    """I23: the disconnect of an abandoned request's connection releases a live holder's lock."""
    patch.setattr(
        ties,
        "moved",
        lambda terms, client: replace(terms, client=client, copy_clients=(), former_clients=()),
    )


@mutant_with(**LATE_COPIES | {"waits": 0.1, "enqueues": 0.9})
def repeated_enqueue_takes_onclose_tie(patch: Patch) -> None:
    """I23: the disconnect of a late copy's connection detaches a live client's waiter."""
    patch.setattr(ties, "inherited_clients", lambda waiter, options: ())


@detected_by(
    "unit/state/locks/test_late_requests.py",
    "test_former_connection_must_close_before_hold_is_released",
)
def former_connection_stays_open(patch: Patch) -> None:
    """H9: an idle connection keeps a lock whose tie has moved to a connection that has closed."""
    patch.setattr(Store, "must_disconnect", lambda self, client: False)


@mutant_with(**MIXED_OPTIONS)
def abandoned_request_ties_untied_hold(patch: Patch) -> None:
    """I65: the disconnect of a late request's connection ends a hold that never asked for ONCLOSE."""
    patch.setattr(ties, "_is_relied_on_elsewhere", lambda hold, sender: False)


@detected_by(
    "unit/state/locks/test_late_requests.py",
    "test_renewal_does_not_let_request_tie_another_connections_hold",
)
def renewal_hides_other_connection(patch: Patch) -> None:
    """I65: a connection that has renewed a hold can tie it, although another one relies on it."""
    force_legacy_rule(patch, "forgets_other_connections", is_set=True)


@detected_by(
    "unit/state/locks/test_renewal_sequence.py", "test_late_keepalive_does_not_undo_extension"
)
def keepalive_ignores_sequence(patch: Patch) -> None:
    """I68: a late LOCK.KEEPALIVE undoes an extension."""
    call = "set_ttl(store, name, left, hold, operation.ttl_ms"
    latest = "hold.terms and hold.terms.renewal_sequence and hold.terms.renewal_sequence + 1"
    edit_source(patch, renewals._keep_alive_one, call, f"{call}, ({latest}) or 0")


@mutant_with(**TRANSACTIONS)
def superseded_renewal_lowers_stored_ttl(patch: Patch) -> None:
    """I68: after a late renewal, the renewals without TTL are too short."""
    edit_source(patch, renewals.set_ttl, "longer_time(ttl_ms, hold.ttl_ms)", "left_ms")


@mutant_with(**TRANSACTIONS)
def outdated_sequence_removes_expiry(patch: Patch) -> None:
    """I68: after a late renewal with TTL 0, the hold never expires."""
    force_legacy_rule(patch, "outdated_sequence_removes_expiry", is_set=True)


@detected_by("unit/state/locks/test_renewal_sequence.py", "test_request_does_not_lower_stored_ttl")
def abandoned_request_lowers_stored_ttl(patch: Patch) -> None:
    """I68: after a late acquire, the renewals without TTL are too short."""
    force_legacy_rule(patch, "request_shortens_stored_ttl", is_set=True)


@detected_by(
    "unit/state/locks/test_cancellation.py",
    "test_acquires_of_transaction_are_canceled_like_single_ones",
)
def cancellation_ignores_order_in_transaction(patch: Patch) -> None:
    """I51: an earlier step of the same transaction inherits a canceled reentrant acquisition."""
    force_legacy_rule(patch, "reacquisitions_are_unordered", is_set=True)


@mutant_with(**REUSED_IDS)
def command_takes_id_of_waiter(patch: Patch) -> None:
    """I69: another command's reply is cached under the ID of a waiter, whose grant is then not."""
    force_legacy_rule(patch, "queued_request_can_be_reused", is_set=True)


@mutant_with(**REUSED_IDS | {"cancels": 0.0, "keys": 8, "clients": 4})
def grant_is_replayed_in_another_mode(patch: Patch) -> None:
    """I69: an exclusive acquire is told of the shared grant that has the same ID."""
    force_legacy_rule(patch, "repeated_request_ignores_mode", is_set=True)


@mutant_with(**REUSED_IDS)
def cancellation_replaces_reply_to_release(patch: Patch) -> None:
    """I69: after a cancellation with its ID, the copies of a release get an error."""
    force_legacy_rule(patch, "cancellation_overwrites_release", is_set=True)


@mutant_with(**MIXED_OPTIONS)
def untied_grant_inherits_abandoned_tie(patch: Patch) -> None:
    """I65: an acquire without ONCLOSE gets a hold that ends with an abandoned request's connection."""
    patch.setattr(ties, "_after_untied_grant", lambda terms, sender: terms)


@detected_by("unit/state/locks/test_late_requests.py", "test_request_never_shortens_lock_delay")
def abandoned_request_shortens_delay(patch: Patch) -> None:
    """I65: a late request replaces a hold's DELAY with a shorter one."""
    patch.setattr(
        grants, "_longest_delay_ms", lambda hold, operation, ttl_ms: options_of(operation).delay_ms
    )


@mutant_with(**QUEUES | {"kinds": ("reentrant",), "release_copies": 0.8})
def repeated_release_counts_twice(patch: Patch) -> None:
    """I66: each copy of a release lowers the count of a reentrant lock."""
    edit_source(patch, LockTable.release, "if operation.request:", "if False:")


@mutant_with(**QUEUES | {"kinds": ("reentrant",), "delays": 0.9, "keys": 1})
def inner_release_ends_lock_delay(patch: Patch) -> None:
    """I19: the delay ends although an outer acquisition of the lost lock may still be working."""
    real = releases.cooldowns_after_loss

    def cooldowns_after_loss(store, lock, lost):
        once = [
            replace(each, terms=each.terms and replace(each.terms, reentry_count=1))
            for each in lost
        ]
        return real(store, lock, once)

    patch.setattr(releases, "cooldowns_after_loss", cooldowns_after_loss)


@mutant_with(**QUEUES | {"kinds": ("numbered",), "keys": 1})
def holder_gets_slot_beyond_its_limit(patch: Patch) -> None:
    """I67: a holder that acquires again with a lower LIMIT is granted a slot outside that range."""
    patch.setattr(acquire, "slot_beyond_limit_error", lambda hold, options: None)


@detected_by(
    "unit/state/locks/test_request_eviction.py", "test_flood_does_not_evict_other_clients_requests"
)
def full_cache_evicts_oldest_request(patch: Patch) -> None:
    """I52: one client's flood makes the other clients' retries count twice."""
    edit_source(patch, ReplyCache._make_room, "not self._evicts_heaviest", "True")


@mutant_with(**FULL_CACHE)
def heavy_user_loses_its_latest_requests(patch: Patch) -> None:
    """I52: a full cache also evicts the IDs that it guarantees to each owner and connection."""
    edit_source(patch, ReplyCache._make_room, " - queue.light_count_max", "")


@mutant_with(**FULL_CACHE | {"requests_per_owner": 2})
def owner_loses_requests_while_cache_has_room(patch: Patch) -> None:
    """I52: a pipeline that is sent again counts twice."""
    edit_source(patch, ReplyCache.add, "self._limits_owners and ", "")
