"""Handlers of CLIENT INFO, and of CLIENT LIST, CLIENT KILL and CLIENT UNBLOCK, which cover all nodes."""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from resplock.acl.permissions import Permissions
from resplock.errors import CommandError
from resplock.node.submissions import Submission
from resplock.operations import Cancelled, ClientId, Result, Unblock, User
from resplock.resp.local_call import LocalCall
from resplock.resp.quoting import verbatim
from resplock.resp.values import VerbatimString
from resplock.server.clients.connection import Connection
from resplock.server.clients.dispatch import NO_REPLY, REPLIES_LATER
from resplock.server.clients.listing import client_line
from resplock.server.handlers.context import OK, Handler, ServerContext
from resplock.server.handlers.fanout import FanoutCommand
from resplock.state.locks.authorization import awaited_keys
from resplock.state.locks.grants import names_of
from resplock.types import NodeId, key_of


def client_info(context: ServerContext, connection: Connection, _: LocalCall) -> Any:
    return VerbatimString(client_line(context.clients, connection))


def local_client_lines(context: ServerContext, call: LocalCall) -> str:
    """Return the CLIENT LIST lines of this node's matching connections."""
    ids = frozenset(call.values["ids"] or ())
    return "".join(
        client_line(context.clients, connection, shows_credential=True)
        for connection in context.clients
        if (not ids or connection.id in ids) and not connection.is_closed
        if _is_type(connection, call.values["type"])
    )


def client_list(
    context: ServerContext, _: Connection, call: LocalCall, others: Sequence[str] = ()
) -> Any:
    """Handle CLIENT LIST: join this node's lines with the lines from the other nodes."""
    return VerbatimString("".join([local_client_lines(context, call), *others]))


# --- CLIENT KILL ---------------------------------------------------------------------------------


def kill_for_peer(context: ServerContext, call: LocalCall, user: bytes | None = None) -> int:
    """Run CLIENT KILL for another node: close this node's matching connections, and return their number.

    user: the caller's user, unless it may write all keys.
    """
    victims = list(_matching(context, None, call.values))
    if user is not None:
        permissions = Permissions(context.clients.auth.get(user) or User(user))
        victims = [each for each in victims if _may_close(context, permissions, each)]
    for victim in victims:
        victim.abort()
    return len(victims)


def client_kill(
    context: ServerContext, caller: Connection, call: LocalCall, others: Sequence[int] = ()
) -> Any:
    """Handle CLIENT KILL. If the caller's own connection matches, it gets the reply before it is closed."""
    user = call.values["user"]
    if user is not None and context.clients.auth.get(user) is None:
        raise CommandError(f"No such user '{verbatim(user)}'")
    permissions = caller.login.access.permissions
    victims = list(_matching(context, caller, call.values))
    if not permissions.may_write_all():
        victims = [each for each in victims if _may_close(context, permissions, each)]
    count = len(victims) + sum(others)
    reply: object = count
    if call.values["address"] is not None:  # the legacy form, without filters
        if not count:
            raise CommandError("No such client")
        reply = OK
    for victim in victims:
        if victim is not caller:
            victim.abort()
    if caller not in victims:
        return reply
    caller.output.reply(reply)
    caller.close()
    return NO_REPLY


def _may_close(context: ServerContext, permissions: Permissions, victim: Connection) -> bool:
    """Return whether a user may write all keys whose holds and waits would end with a connection."""
    client, table = victim.attachment.client_id, context.engine.node.table
    if client is None:
        return True  # it has never waited, or requested an ONCLOSE hold
    names = awaited_keys(table, client)
    # This node may not have applied the connection's latest waits yet.
    if victim.replies.is_blocked:
        names += victim.attachment.blocked_keys
    names += [name for wait in victim.async_waits or () for name in names_of(wait)]
    names += [name for name, _ in table.on_close_holds.unordered_members(client)]
    return all(permissions.may_write(key_of(name)) for name in names)


def _matching(
    context: ServerContext, caller: Connection | None, filters: dict[str, Any]
) -> Iterator[Connection]:
    """Yield the connections that match all filters. `caller` is None for a request from another node."""
    address = filters["address"] or filters["addr"]
    for other in context.clients:
        # As in Redis, SKIPME defaults to YES, except in the legacy form with only an address.
        if other is caller and filters["address"] is None and filters["skipme"] != "NO":
            continue
        if filters["id"] is not None and other.id != filters["id"]:
            continue
        if address is not None and other.address.encode() != address:
            continue
        if filters["laddr"] is not None and other.local_address.encode() != filters["laddr"]:
            continue
        if filters["user"] not in (None, other.login.access.user.name):
            continue
        if _is_type(other, filters["type"]):
            yield other


def _is_type(connection: Connection, client_type: str | None) -> bool:
    """Return whether a connection matches a TYPE filter. No client has the type MASTER or REPLICA."""
    return client_type in (None, "PUBSUB" if connection.session.subscriptions else "NORMAL")


# --- CLIENT UNBLOCK ------------------------------------------------------------------------------


def find_blocked(context: ServerContext, call: LocalCall) -> tuple[str, int, int] | None:
    """Return the `ClientId` fields of CLIENT UNBLOCK's target, if it is blocked on this node."""
    connection = context.clients.get(call.values["client_id"])
    if connection is None or connection.attachment.client_id is None:
        return None
    if not connection.replies.is_blocked and not connection.async_waits:
        return None
    id = connection.attachment.client_id
    return id.node, id.incarnation, id.serial


def client_unblock(
    context: ServerContext,
    caller: Connection,
    call: LocalCall,
    others: Sequence[tuple[str, int, int]] = (),
) -> Any:
    """Handle CLIENT UNBLOCK: reply 1 if the connection was unblocked, otherwise 0."""
    found = find_blocked(context, call) or (others[0] if others else None)
    if found is None:
        return 0
    node, incarnation, serial = found
    is_error = call.values["unblock_type"] == "ERROR"
    operation = Unblock(ClientId(NodeId(node), incarnation, serial), is_error)
    request = _UnblockRequest(caller.start_submission())
    context.engine.submit(request, [caller.login.access.with_user(operation)])
    return REPLIES_LATER


class _UnblockRequest:
    """The engine client for an `Unblock`. Converts the result to a count, and passes errors through."""

    sender: Final = b""

    def __init__(self, submission: Submission) -> None:
        self.submission = submission

    def deliver(self, results: Sequence[Result]) -> None:
        result = results[0]
        self.submission.deliver([result.count if isinstance(result, Cancelled) else result])

    def abort(self) -> None:
        self.submission.abort()


HANDLERS: dict[str, Handler] = {"CLIENT INFO": client_info}
FANOUT_COMMANDS: dict[str, FanoutCommand] = {
    "CLIENT LIST": FanoutCommand(local_client_lines, client_list, needs_all=False),
    "CLIENT KILL": FanoutCommand(kill_for_peer, client_kill, kill_for_peer, needs_all=False),
    "CLIENT UNBLOCK": FanoutCommand(find_blocked, client_unblock, needs_all=False),
}
