"""Creating and updating a `Hold` record and its terms.

Pure. These functions are separate from `records`, because a module that defines a struct is not compiled.
"""

from typing import Any

from msgspec.structs import astuple, replace

from resplock.operations import Metadata
from resplock.state.components.deadlines import EntryTime
from resplock.state.components.records import DEFAULT_TERMS, Hold, HoldTerms, MultiConnectionHold


def new_hold(
    now: EntryTime,
    owner: bytes,
    version: int,
    deadline_ms: int,
    ttl_ms: int,
    metadata: Metadata = (),
    terms: HoldTerms | None = None,
    sender: bytes = b"",
) -> Hold:
    """Return a hold that is granted at `now`. sender: the acquiring client (see `operations.senders`)."""
    clock_ms, unix_ms = now.clock_ms, now.unix_ms
    return Hold(
        owner, version, deadline_ms, ttl_ms, clock_ms, unix_ms, unix_ms, metadata, terms, sender
    )


def renewed(
    hold: Hold,
    now: EntryTime,
    deadline_ms: int,
    ttl_ms: int,
    metadata: Metadata,
    terms: HoldTerms | None,
    sender: bytes = b"",
) -> Hold:
    """Return a copy of the hold with a new deadline, TTL, metadata and terms, modified at `now`.

    sender: the renewing client, if its command names the owner.
    """
    return replace(
        hold,
        deadline_ms=deadline_ms,
        ttl_ms=ttl_ms,
        modified_at=now.unix_ms,
        metadata=metadata,
        terms=terms,
        sender=sender or hold.sender,
    )


def with_other_connections(hold: Hold) -> Hold:
    """Return a `Hold` as a `MultiConnectionHold`."""
    fields: tuple[Any, ...] = (*astuple(hold), True)
    return MultiConnectionHold(*fields)


def with_oldest_element(hold: Hold, owner: bytes, version: int) -> Hold:
    """Return a collection key's hold with the name and fencing token of a new oldest element."""
    return replace(hold, owner=owner, version=version)


def confirmed(terms: HoldTerms) -> HoldTerms | None:
    """Return the terms of a hold after its owner has confirmed the grant by sending a command."""
    return terms_or_none(replace(terms, is_unconfirmed=False, claim_deadline_ms=0, ticket=0))


def terms_or_none(terms: HoldTerms) -> HoldTerms | None:
    """Return the terms, or None if they are all defaults."""
    return None if terms == DEFAULT_TERMS else terms
