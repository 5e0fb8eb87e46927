"""Handlers of CLIENT INFO, and of CLIENT LIST, CLIENT KILL and CLIENT UNBLOCK, which cover all nodes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

from resplock.errors import CommandError
from resplock.operations import Cancelled, ClientId, Result, Unblock
from resplock.resp.binder import Call
from resplock.resp.quoting import verbatim
from resplock.resp.values import Verbatim
from resplock.server.answers.context import OK, Handler, ServerContext
from resplock.server.answers.surveys import Survey
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY, REPLIES_LATER
from resplock.server.clients.listing import client_line
from resplock.types import NodeId


def info(context: ServerContext, connection: Connection, _: Call) -> Any:
    return Verbatim(client_line(context.clients, connection))


def lines(context: ServerContext, call: Call) -> str:
    """Return the CLIENT LIST lines of this node's matching connections."""
    ids = frozenset(call.values["ids"] or ())
    return "".join(
        client_line(context.clients, connection)
        for connection in context.clients
        if (not ids or connection.id in ids) and not connection.is_closed
        if _is_type(connection, call.values["type"])
    )


def list_all(context: ServerContext, _: Connection, call: Call, others: Sequence[str] = ()) -> Any:
    """Handle CLIENT LIST: join this node's lines with the lines from the other nodes."""
    return Verbatim("".join([lines(context, call), *others]))


# --- CLIENT KILL ---------------------------------------------------------------------------------


def kill_for_another(context: ServerContext, call: Call) -> int:
    """Run CLIENT KILL for another node: close this node's matching connections, and return their number."""
    victims = list(_matching(context, None, call.values))
    for victim in victims:
        victim.abort()
    return len(victims)


def kill(context: ServerContext, asker: Connection, call: Call, others: Sequence[int] = ()) -> Any:
    """Handle CLIENT KILL. If the caller's own connection matches, it gets the reply before it is closed."""
    user = call.values["user"]
    if user is not None and context.clients.logins.get(user) is None:
        raise CommandError(f"No such user '{verbatim(user)}'")
    victims = list(_matching(context, asker, call.values))
    count = len(victims) + sum(others)
    reply: object = count
    if call.values["address"] is not None:  # the legacy form, without filters
        if not count:
            raise CommandError("No such client")
        reply = OK
    for victim in victims:
        if victim is not asker:
            victim.abort()
    if asker not in victims:
        return reply
    asker.output.reply(reply)
    asker.close()
    return NO_REPLY


def _matching(
    context: ServerContext, asker: Connection | None, wanted: dict[str, Any]
) -> Iterator[Connection]:
    """Yield the connections that match all filters. `asker` is None for a request from another node."""
    address = wanted["address"] or wanted["addr"]
    for other in context.clients:
        if other is asker and wanted["address"] is None and wanted["skipme"] != "NO":
            continue
        if wanted["id"] is not None and other.id != wanted["id"]:
            continue
        if address is not None and other.address.encode() != address:
            continue
        if wanted["laddr"] is not None and other.local_address.encode() != wanted["laddr"]:
            continue
        if wanted["user"] not in (None, other.access.user.name):
            continue
        if _is_type(other, wanted["type"]):
            yield other


def _is_type(connection: Connection, wanted: str | None) -> bool:
    return wanted in (None, "PUBSUB" if connection.subscriptions else "NORMAL")


# --- CLIENT UNBLOCK ------------------------------------------------------------------------------


def find_blocked(context: ServerContext, call: Call) -> tuple[str, int, int] | None:
    """Return the `ClientId` fields of CLIENT UNBLOCK's target, if it is blocked on this node."""
    connection = context.clients.get(call.values["client_id"])
    if connection is None or not connection.blocked or connection.attachment.client_id is None:
        return None
    id = connection.attachment.client_id
    return id.node, id.incarnation, id.serial


def unblock(
    context: ServerContext,
    asker: Connection,
    call: Call,
    others: Sequence[tuple[str, int, int]] = (),
) -> Any:
    """Handle CLIENT UNBLOCK: reply 1 if the connection was unblocked, otherwise 0."""
    found = find_blocked(context, call) or (others[0] if others else None)
    if found is None:
        return 0
    node, incarnation, serial = found
    is_error = call.values["unblock_type"] == "ERROR"
    unblocks = Unblock(ClientId(NodeId(node), incarnation, serial), is_error)
    asker.await_delivery()
    context.engine.submit(_Unblocker(asker), [unblocks])
    return REPLIES_LATER


class _Unblocker:
    """The engine client for an `Unblock`. Converts the result to a count, and passes errors through."""

    sender: Final = b""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        self.connection.deliver([result.count if isinstance(result, Cancelled) else result])

    def abort(self) -> None:
        self.connection.abort()


HANDLERS: dict[str, Handler] = {"CLIENT INFO": info}
SURVEYS: dict[str, Survey] = {
    "CLIENT LIST": Survey(lines, list_all),
    "CLIENT KILL": Survey(kill_for_another, kill),
    "CLIENT UNBLOCK": Survey(find_blocked, unblock),
}
