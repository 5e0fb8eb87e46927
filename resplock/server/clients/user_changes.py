"""Applies ACL and feature level changes to open connections.

I/O layer. `follow` runs before the node replies to any command that was applied after the change. From then
on, no command that only the old rules allowed leaves this node, and the leader rejects forwarded commands
that were checked against the old rules (see `resplock.node.messages.Outdated`).
"""

from __future__ import annotations

from collections.abc import Sequence

from resplock.acl.permissions import ChannelUse, KeyUse
from resplock.errors import CommandError
from resplock.limits import PIPELINE_DEPTH_MAX
from resplock.node import Client, Node
from resplock.operations import Operation, User
from resplock.resp.access import CATALOGUE
from resplock.resp.commands import find
from resplock.resp.parser import Parser
from resplock.server.clients.access import DEFAULT, Access
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.types import key_of


def follow(clients: Clients, node: Node) -> None:
    """Apply each user's current rules to the user's connections."""
    logins = clients.logins
    logins.level = node.table.feature_level
    removed = logins.take_removed()
    if clients.starting.is_unsure:
        removed.add(DEFAULT)
    logins.refresh()
    clients.lock_events.hides_keys = not all(
        logins.access(user).has_full_access for user in logins.all()
    )
    unchanged: set[Access] = set()  # look up each user once, not once per connection
    for connection in clients:
        if connection.access in unchanged:
            continue
        former, rules_at = connection.access, connection.rules_at
        name = former.user.name
        user = logins.get(name)
        if user is None or (name in removed and user.changed_at != former.user.changed_at):
            connection.use(Access(User(name, changed_at=node.table.users.changed_at)))
            clients.warn("client closed: ACL user was deleted or replaced", connection)
            connection.close_when_answered()
            continue
        access = logins.access(user)
        if access is former:
            unchanged.add(access)
            continue
        connection.use(access)
        if access.rules_at == former.rules_at or _may_ask_again(connection, former):
            connection.rules_at = rules_at
        if access.rules_at == former.rules_at:
            continue
        if (transaction := connection.transaction) is not None:
            transaction.access = access
            if not _allows_all(access, former, transaction.asked):
                transaction.fail()
        if connection.blocked and not _may_wait(connection):
            clients.close(connection, "ACL user lost permission for the blocked command")
        if connection.subscriptions and not _may_stay_subscribed(clients, connection):
            clients.close(connection, "ACL user lost permission for a subscribed channel")
    node.follow_rules(_rules_changed_at, _by_present_rules)


def _rules_changed_at(client: Client) -> int:
    connection = _connection_of(client)
    return 0 if connection is None else connection.rules_at


def _by_present_rules(client: Client, operation: Operation) -> Operation:
    connection = _connection_of(client)
    return operation if connection is None else connection.access.name_user(operation)


def _connection_of(client: Client) -> Connection | None:
    """Return the connection behind an engine client, or None if there is none, as for a peer node."""
    connection = getattr(client, "connection", client)
    return connection if isinstance(connection, Connection) else None


def _may_ask_again(connection: Connection, former: Access) -> bool:
    """Return whether the user's new permissions allow all of a connection's outstanding commands."""
    asked = connection.asked
    if isinstance(asked, bytes):
        parser = Parser(authenticated=True)
        parser.feed(asked)
        asked = parser.commands(PIPELINE_DEPTH_MAX)
    return asked is not None and _allows_all(connection.access, former, asked)


def _allows_all(access: Access, former: Access, asked: Sequence[list[bytes]]) -> bool:
    for argv in asked:
        try:
            command = find(argv)
        except CommandError:
            continue  # already rejected as unknown
        if not access.allows_still(former, command, argv):
            return False
    return True


def _may_wait(connection: Connection) -> bool:
    """Return whether the user still has permission for a blocked command and its keys."""
    last = connection.last
    assert last is not None, "blocked without a command"
    command = find([last]) if isinstance(last, bytes) else last
    keys = [KeyUse(key_of(name), False, True) for name in connection.attachment.waits_for]
    subject = CATALOGUE[command.full_name]
    return connection.access.permissions.denial(subject, (), keys, ()) is None


def _may_stay_subscribed(clients: Clients, connection: Connection) -> bool:
    own = clients.pubsub.of(connection)
    channels = [ChannelUse(name) for name in (*own.channels, *own.shard_channels)]
    patterns = [ChannelUse(pattern, is_pattern=True) for pattern in own.patterns]
    return all(map(connection.access.permissions.may_subscribe, (*channels, *patterns)))
