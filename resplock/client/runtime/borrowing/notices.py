"""Log why locks borrow from a pool, and how to avoid it."""

from __future__ import annotations

from contextlib import suppress

from resplock.client.protocol.logs import logger
from resplock.client.runtime.borrowing.lender import Difference, Lender
from resplock.client.runtime.borrowing.pools import address_of

_OVERRIDE = "it overrides get_connection; give locks a plain pool, with db= and username= if needed"
_AT_LIMIT = (
    "the server accepts no further connection; raise maxclients or the user's max-connections"
)
_REASONS = {
    Difference.DATABASE: "a pooled connection has another database; use db=, not select()",
    Difference.LOGIN: "a pooled connection has another user; use username= and password=, not auth()",
    Difference.UNREPORTED: "its user may not run CLIENT INFO; grant +client|info",
    Difference.PROVIDED_USER: "its connections have different users; give locks a client of their own",
    Difference.NO_OWN_CONNECTION: _AT_LIMIT,
}

logged: set[tuple[str, str]] = set()
"""Each address and reason so far. Not stored on the pool, because some applications have one per request."""


def log_once(lender: Lender, *, is_at_limit: bool) -> None:
    """Log the main reason to borrow from this pool, if it has one of its own."""
    found = (reason for each, reason in _REASONS.items() if each in lender.differences)
    reason = (
        _OVERRIDE
        if lender.overrides_get_connection
        else next(found, _AT_LIMIT if is_at_limit else "")
    )
    if reason and (notice := (_describe(lender), reason)) not in logged:
        logged.add(notice)
        with suppress(Exception):  # a broken log handler must not end a renewal
            logger.warning(
                "locks borrow connections from %s, which is slower and limits failover: %s", *notice
            )


def _describe(lender: Lender) -> str:
    address = address_of(pool := lender.pool())
    return f"the pool for {address}" if address else f"a {type(pool).__name__}"
