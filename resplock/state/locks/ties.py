"""The connections that an ONCLOSE RELEASE hold is tied to, from feature level RELEASE_0_7 on.

Pure. A command may reach the log long after its connection has closed, through a stalled node. The state
machine cannot tell it from a live command, so no command may simply take the tie from another connection:

- A repeated REQUEST adds its connection (`HoldTerms.copy_clients`). Any of the copies may be the live one.
- A new acquire moves the tie, and the previous connections become `HoldTerms.former_clients`. If the new
  connection closes first, their nodes close them too (`Store.must_disconnect`).
- An acquire with REQUEST may have been abandoned, so its tie must not end a grant that another connection got
  without ONCLOSE RELEASE. Closing that connection would tell its client nothing. Whichever of the two comes
  first, the hold is left untied (`HoldTerms.is_kept`), and lasts for its TTL. The commands of one connection
  arrive in order, so they can still mix both kinds.
- A hold stores only its latest sender. From RELEASE_0_8 on, it therefore also records whether any other
  connection has acquired or renewed it (`Hold.has_other_connections`).

The last two rules identify a connection by a checksum of its address and its tag; see `operations.senders`.

A waiter from LOCK.ENQUEUE collects connections in the same way (`QueueEntry.copy_clients`), and passes them
on to its hold. A blocked waiter needs none, because a command that loses its waiter gets an error.

Invariants:

- A disconnect releases a hold only after every connection that was granted it with ONCLOSE RELEASE has
  closed.
- From RELEASE_0_8 on, an acquire with REQUEST ties an untied hold only if no other connection has acquired or
  renewed it. Every command that replaces a hold's sender calls `used_by_sender` first.
"""

from typing import Final

from msgspec.structs import replace

from resplock import limits
from resplock.operations import AcquireOptions, Busy, ClientId
from resplock.operations.senders import untagged_address_of
from resplock.state.components.hold_updates import with_other_connections
from resplock.state.components.records import DEFAULT_TERMS, Hold, HoldTerms, Mode, QueueEntry
from resplock.state.components.reply_cache import connection_key
from resplock.state.store import Store

TOO_MANY_TIES: Final = Busy(
    f"ONCLOSE RELEASE can tie a holder to {limits.ONCLOSE_CLIENTS_PER_HOLD} open connections, or to "
    f"{limits.ONCLOSE_CLIENTS_PER_SHARED_HOLD} with SHARED or LIMIT"
)


_UNKNOWN_CONNECTION: Final = 1
"""Stands in for the key of an unknown sender, which is 0, because 0 means no tie in `request_connection`."""


def connection(sender: bytes) -> int:
    """Return a positive number for a sender's connection. Commands without a tie have no `ClientId`."""
    return connection_key(sender) or _UNKNOWN_CONNECTION


def _is_same(known: int, sender: bytes) -> bool:
    """Return whether `sender` is certain to be on the connection `known`."""
    if known == _UNKNOWN_CONNECTION:
        return False
    # In 0.12.0, an open connection gets its tag when the feature level rises, so `known` may predate it.
    return known == connection(sender) or known == connection(untagged_address_of(sender))


def _is_relied_on_elsewhere(hold: Hold, sender: bytes) -> bool:
    """Return whether a hold is untied, and another connection than `sender`'s may rely on it."""
    terms = hold.terms
    # No client has been told of an unclaimed grant, so none relies on it.
    if terms is not None and (terms.clients or terms.claim_deadline_ms):
        return False
    return hold.has_other_connections or not _is_same(connection(hold.sender), sender)


def used_by_sender(store: Store, hold: Hold) -> Hold:
    """Return a hold that the current command acquires again or renews, before its sender is replaced."""
    if hold.sender == store.sender or store.legacy.forgets_other_connections:
        return hold
    if hold.has_other_connections or not _is_relied_on_elsewhere(hold, store.sender):
        return hold
    return with_other_connections(hold)


def after_acquire(hold: Hold, options: AcquireOptions, request: bytes, sender: bytes) -> HoldTerms:
    """Return a hold's terms with the ties that it has after its owner's new acquire."""
    terms = hold.terms or DEFAULT_TERMS
    if not options.on_close or options.client is None:
        return _after_untied_grant(terms, sender)
    if terms.is_kept:
        return terms
    # Such a command cannot be retried or canceled safely, so it is taken at its word.
    if not request:
        return replace(moved(terms, options.client), request_connection=0)
    if _is_relied_on_elsewhere(hold, sender):
        return replace(terms, is_kept=True)
    return replace(moved(terms, options.client), request_connection=connection(sender))


def after_repeat(terms: HoldTerms, options: AcquireOptions, sender: bytes) -> HoldTerms:
    """Return the terms after the owner has repeated a request that was granted the hold."""
    if not options.on_close or options.client is None:
        return _after_untied_grant(terms, sender)
    if terms.is_kept:
        return terms
    terms = with_copy(terms, options.client)
    return replace(terms, request_connection=connection(sender)) if terms.clients else terms


def _after_untied_grant(terms: HoldTerms, sender: bytes) -> HoldTerms:
    if not terms.request_connection or _is_same(terms.request_connection, sender):
        return terms
    return replace(untied(terms), is_kept=True)


def untied(terms: HoldTerms) -> HoldTerms:
    """Return the terms without any tie."""
    return replace(
        terms, client=None, copy_clients=(), former_clients=(), request_connection=0, is_kept=False
    )


def exceeds_limit(clients: tuple[ClientId, ...], mode: Mode, options: AcquireOptions) -> bool:
    """Return whether an acquire would add one connection too many. Dropping one instead would be unsafe."""
    is_shared = mode is not Mode.EXCLUSIVE
    limit = limits.ONCLOSE_CLIENTS_PER_SHARED_HOLD if is_shared else limits.ONCLOSE_CLIENTS_PER_HOLD
    return len(clients) >= limit and options.on_close and options.client not in clients


def moved(terms: HoldTerms, client: ClientId) -> HoldTerms:
    """Return the terms after a new acquire with ONCLOSE RELEASE from `client`."""
    former = _without(terms.clients, client)
    return replace(terms, client=client, copy_clients=(), former_clients=former)


def with_copy(terms: HoldTerms, client: ClientId) -> HoldTerms:
    """Return the terms after `client` has repeated a request with ONCLOSE RELEASE."""
    if client == terms.client or client in terms.copy_clients:
        return terms
    if not terms.clients and not terms.claim_deadline_ms:
        # The owner has claimed the grant without a tie, so its connection is unknown.
        return terms
    former = _without(terms.former_clients, client)
    if terms.client is None:
        return replace(terms, client=client, former_clients=former)
    return replace(terms, copy_clients=(*terms.copy_clients, client), former_clients=former)


def without_client(terms: HoldTerms, client: ClientId) -> HoldTerms:
    """Return the terms after `client` has disconnected."""
    copies, former = _without(terms.copy_clients, client), _without(terms.former_clients, client)
    if client != terms.client:
        return replace(terms, copy_clients=copies, former_clients=former)
    # A copy takes over as the current connection. `client` is not among the former ones.
    return replace(terms, client=copies[0] if copies else None, copy_clients=copies[1:])


def inherited_clients(waiter: QueueEntry, options: AcquireOptions) -> tuple[ClientId, ...]:
    """Return the connections that stay tied to a waiter when an acquire takes it over."""
    # Ties accumulate only from one LOCK.ENQUEUE to the next. A ticket means that the waiter is blocked.
    if waiter.ticket or options.blocking or not options.on_close:
        return ()
    return _without(waiter.clients, options.client)


def _without(clients: tuple[ClientId, ...], client: ClientId | None) -> tuple[ClientId, ...]:
    return tuple([each for each in clients if each != client])
