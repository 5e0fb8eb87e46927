"""Find out how the next connection of a pool differs from the locks' own connection."""

from __future__ import annotations

import re
from types import SimpleNamespace
from typing import Any

from redis.exceptions import AuthenticationError, NoPermissionError, RedisError

from resplock.client.protocol.commands import text
from resplock.client.protocol.effects import Args, SharedWait
from resplock.client.protocol.retries import (
    Unsent,
    is_connection_limit,
    is_node_error,
    unwrap,
)
from resplock.client.runtime import naming
from resplock.client.runtime.borrowing.copies import known_pool
from resplock.client.runtime.borrowing.lender import Difference, Lender
from resplock.client.runtime.borrowing.sending import Sender

_INFO: Args = ("CLIENT", "INFO")
_DENIED_USER = re.compile(r"User (\S+) has no permissions")


async def compare(lender: Lender, on_pooled: Sender, on_own: Sender) -> None:
    """Record the differences that CLIENT INFO shows."""
    if isinstance(reply := await _ask(on_pooled, _INFO), AuthenticationError):
        return  # the application has not logged in yet
    pool = known_pool(lender)
    theirs, found, settings = _fields(reply), lender.differences, pool.connection_kwargs
    if "db" in theirs:
        lender.client_name = theirs.get("name", "")
    else:
        lender.client_name = await naming.ask_name(SimpleNamespace(**settings), on_pooled)
    # A RedisCluster has only one database.
    if ("user" if lender.is_cluster else "db") not in theirs:
        # A denied probe could not rule out SELECT, because a rule such as +select|3 allows one database.
        found.update((Difference.UNREPORTED, Difference.POSSIBLE_DATABASE))
    try:
        own = _fields(reply := await _ask(on_own, _INFO))
        found.discard(Difference.NO_OWN_CONNECTION)
    except Unsent as unsent:
        if not is_connection_limit(unsent):
            raise
        found.add(Difference.NO_OWN_CONNECTION)
        own = {"user": settings.get("username") or "default"} if theirs else {}
    if isinstance(reply, AuthenticationError):
        found.add(Difference.LOGIN)
    elif own.get("user") != theirs.get("user"):
        found.add(
            Difference.PROVIDED_USER if settings.get("credential_provider") else Difference.LOGIN
        )
    if "db" in theirs and theirs["db"] != own.get("db", str(settings.get("db", 0))):
        found.add(Difference.DATABASE)


async def is_same_database(wait: SharedWait, on_pooled: Sender, on_own: Sender) -> bool | None:
    """Return whether both connections see the same holder of the lock, or None if it has no holder.

    Without CLIENT INFO, the lock itself identifies the database. A renewal by an unknown owner changes
    nothing, and its error has the holder's fencing token, which is unique across databases.
    """
    for name in wait.names:
        args = ("LOCK.RENEW", name, wait.request)
        if (error := str(await _ask(on_pooled, args))).startswith("NOTOWNER"):
            if error == str(await _ask(on_own, args)):
                return True
            # A mismatch proves nothing if the lock has changed hands in between.
            return False if error == str(await _ask(on_pooled, args)) else None
    return None


async def _ask(sender: Sender, args: Args) -> Any:
    """Return the reply, or the error if the server has rejected the command or the login."""
    try:
        return await sender(args)
    except (Unsent, RedisError) as error:
        if is_node_error(error) or not isinstance(unwrap(error), RedisError):
            raise
        return unwrap(error)


def _fields(reply: Any) -> dict[str, str]:
    """Return the fields of a reply to CLIENT INFO. If the command was denied, only the user is known."""
    if isinstance(reply, NoPermissionError) and (match := _DENIED_USER.search(str(reply))):
        return {"user": match[1]}
    words = text(reply).split() if isinstance(reply, (str, bytes)) else []
    return {key: value for key, _, value in (word.partition("=") for word in words)}
