"""The controls: bugs of released versions, and others like them, with the faults that expose each.

A control patches a bug into the client or the server. Its faults are one run of the sweep. If a change
outdates them, list others with `--mutant NAME --sweep SCRIPT`.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

import pytest

from resplock.client.lock_base import LockBase
from resplock.client.protocol import all_keys
from resplock.client.protocol.acquisition import Acquisition
from resplock.client.protocol.named_owners import NamedOwners
from resplock.client.protocol.renewal import HoldRules
from resplock.client.runtime import session
from resplock.client.runtime.async_driver import AsyncSignal
from resplock.client.runtime.connections import Connections
from resplock.client.runtime.session import Session
from resplock.client.runtime.sync_driver import SyncTransport
from resplock.client.runtime.threads import TimerThread
from resplock.state.locks import renewals
from tests.framework.mutation import Registry
from tests.simulation.sim.mutants.cancellation import cancel_ignores_request_that_has_not_arrived
from tests.simulation.sim.mutants.mutation import Mutation, Patch, edit_source, force_legacy_rule

MUTANTS = Registry()
_HOLD_EXISTS = "hold exists"


def mutant(script: str, *faults: str, finds: str = _HOLD_EXISTS) -> Callable[[Mutation], Mutation]:
    """Register a mutant, whose violation contains `finds`."""
    return partial(MUTANTS.add, script=script, faults=faults, finds=finds)


@contextmanager
def mutant_applied(name: str | None) -> Iterator[None]:
    """Apply a mutant, if any, for the duration of the context."""
    with pytest.MonkeyPatch.context() as patch:
        if name is not None:
            MUTANTS[name].patch(patch)
        yield


def _ignore_renewal_order(patch: Patch) -> None:
    """Disable the server's own protection from late renewals, which would mask a bug in the client's."""
    patch.setattr(renewals, "is_superseded", lambda hold, sequence: False)


# --- bugs of old servers --------------------------------------------------------------------------


@mutant("onclose", "late:LOCK.ACQUIRE:1")
def late_request_ties_hold_to_closed_connection(patch: Patch) -> None:
    """A late request ties an ONCLOSE hold to its closed connection, whose disconnect releases it."""
    force_legacy_rule(patch, "ties_one_connection", is_set=True)
    force_legacy_rule(patch, "latest_acquire_replaces_terms", is_set=True)


@mutant("transaction")
def transaction_overwrites_its_handoff(patch: Patch) -> None:
    """A transaction with a LOCK command overwrites the grant that it has made to a waiter."""
    force_legacy_rule(patch, "lock_steps_hand_off_immediately", is_set=True)


@mutant("lock", "copy-late:LOCK.RENEW:2")
def copy_of_renewal_undoes_extension(patch: Patch) -> None:
    """A duplicate of a renewal that was answered shortens an extended hold."""
    _ignore_renewal_order(patch)


@mutant("no-ttl", "cut-late:LOCK.ACQUIRE:3", "cancel:before Sleep:1", finds="no orphan")
def canceled_acquire_is_granted(patch: Patch) -> None:
    """An abandoned acquire arrives after its cleanup, and no client releases its grant."""
    cancel_ignores_request_that_has_not_arrived(patch)


# --- late commands --------------------------------------------------------------------------------


@mutant("multi", "slow:reply to LOCK.MACQUIRE:4", "cut-late:LOCK.RELEASE:2")
def lost_grant_is_released_without_token(patch: Patch) -> None:
    """The late release of a MultiLock's lost grant frees the next hold."""
    patch.setattr(all_keys, "release", lambda name, owner, _: ("LOCK.RELEASE", name, owner))


@mutant("named", "cut-late:LOCK.RELEASE:1")
def token_with_unanswered_release_is_used(patch: Patch) -> None:
    """A late release frees its owner's next hold, which has the same token."""
    edit_source(patch, NamedOwners.prevent_reuse, "each.is_retired = True", "pass")


@mutant("lock", "cut-late:LOCK.RENEW:2")
def unanswered_renewal_is_forgotten(patch: Patch) -> None:
    """A late renewal shortens an extended hold."""
    _ignore_renewal_order(patch)
    edit_source(patch, HoldRules._try_to_set_ttl, "if not may_take_effect:", "if True:")


@mutant("lock", "cut-late:LOCK.RENEW:1")
def unanswered_confirmation_is_forgotten(patch: Patch) -> None:
    """A late renewal that was to confirm a grant shortens the extended hold."""
    _ignore_renewal_order(patch)
    edit_source(patch, LockBase._register_hold, "if grant.is_renewal_in_doubt:", "if False:")


@mutant("lock", "copy-late:LOCK.RENEW:2")
def renewal_without_sequence_shortens_extended_hold(patch: Patch) -> None:
    """The server orders only the renewals that have a SEQUENCE."""
    edit_source(patch, renewals.set_ttl, "renew_deadline and", "renew_deadline and sequence and")


@mutant("two-objects", "pause:after LOCK.RENEW:4")
def renewal_ignores_other_object(patch: Patch) -> None:
    """A renewal through one lock object shortens the hold of another, which has the same owner."""
    edit_source(patch, HoldRules._try_to_set_ttl, "if hold.has_named_owner:", "if False:")


# --- deadlines ------------------------------------------------------------------------------------


@mutant("lock", "slow:reply to LOCK.ACQUIRE:4", finds="tokens rise")
def ttl_counts_from_grant_reply(patch: Patch) -> None:
    """The deadline is measured from the arrival of the grant."""
    edit_source(patch, Acquisition._run, "self._first_sent_at", "self._clock()")


@mutant("lock", "pause:after LOCK.RENEW:2", finds="tokens rise")
def ttl_counts_from_renewal_reply(patch: Patch) -> None:
    """The deadline is measured from the arrival of a renewal's reply."""
    edit_source(patch, HoldRules._try_to_set_ttl, "own.sent_at or sent_at", "self._clock()")


# --- cancellation ---------------------------------------------------------------------------------


@mutant("no-ttl", "cancel:after LOCK.ACQUIRE:2", finds="no orphan")
def abandoned_acquire_is_not_canceled(patch: Patch) -> None:
    """A task is canceled between its grant and the return of `acquire`, and the lock stays held."""
    edit_source(patch, Acquisition.steps, "if self._in_doubt:", "if False:")


@mutant("no-ttl", "cancel:after LOCK.ACQUIRE:2", "reset:LOCK.CANCEL:1", finds="no orphan")
def cancellation_is_not_retried(patch: Patch) -> None:
    """A lost LOCK.CANCEL leaves the lock held."""
    patch.setattr(LockBase, "_retry_in_background", lambda self, cancellation: None)


@mutant("lock", "cancel:before LOCK.ACQUIRE:2", finds="ignored its task's cancellation")
def cancellation_during_write_is_lost(patch: Patch) -> None:
    """A canceled task keeps waiting and gets the lock, as when `asyncio.wait_for` hides the cancellation."""
    old, new = "await self._future", "with suppress(asyncio.CancelledError): await self._future"
    edit_source(patch, AsyncSignal.wait, old, new)


# --- connections ----------------------------------------------------------------------------------


@mutant("lock", finds="left a connection open")
def connection_outlives_its_client(patch: Patch) -> None:
    """Closing a client leaves the locks' connections open."""
    patch.setattr(Connections, "close_when_unused", lambda self: None)


@mutant("closed", finds="left a connection open")
def background_work_reopens_closed_client(patch: Patch) -> None:
    """A connection that background work opens after the close stays open for five minutes."""
    edit_source(patch, Connections.close_when_unused, "self.is_closed = True", "pass")


@mutant("lock", "lost:LOCK.RENEW:2", finds="could have been retried")
def silent_connection_is_reused(patch: Patch) -> None:
    """A renewal is retried on the connection that has gone silent."""
    patch.setattr(Connections, "failed", lambda *_: None)


@mutant("no-ttl", "cut-late:LOCK.ACQUIRE:3", "cancel:before Sleep:1", finds="no orphan")
def written_command_is_reported_as_unsent(patch: Patch) -> None:
    """An acquire is not canceled after its connection failed, although it may still arrive."""
    edit_source(patch, Session.exchange, "Unsent(error) if is_unsent else error", "Unsent(error)")
    patch.setattr(session, "CONNECTIONS_PER_SEND", 1)


# --- threads --------------------------------------------------------------------------------------


@mutant("lock-threads", finds="left a connection open")
def socket_is_not_closed_by_its_owner(patch: Patch) -> None:
    """The thread that owns the socket gives it up without closing it, although its connection has ended."""
    edit_source(patch, SyncTransport._release, "pipeline.connection.disconnect()", "pass")


@mutant("two-objects-threads", finds="could have been retried")
def earlier_timer_does_not_wake_thread(patch: Patch) -> None:
    """The timer thread sleeps through a renewal, because it waits for a later timer."""
    edit_source(patch, TimerThread.add, "when < self._wakes_at", "self._wakes_at == math.inf")
