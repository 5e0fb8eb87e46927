"""Applies ACL and feature level changes to open connections.

I/O layer. `apply_acl_changes` runs before the node replies to any command that was applied after the change.
From then on, no command that only the old rules allowed leaves this node, and the leader rejects forwarded
commands that were checked against the old rules (see `resplock.node.messages.AclOutdated`).
"""

from __future__ import annotations

from collections.abc import Sequence

from resplock.acl.permissions import ChannelAccess, KeyAccess
from resplock.errors import CommandError
from resplock.limits import PIPELINE_DEPTH_MAX
from resplock.node import Client, Node
from resplock.operations import Acquire, Operation, User
from resplock.resp.access import COMMAND_CATALOG
from resplock.resp.commands import find
from resplock.resp.parser import Parser
from resplock.server.clients.access_control.access import DEFAULT_USER, Access
from resplock.server.clients.connection import Connection
from resplock.server.clients.registry import Clients
from resplock.types import LockName, key_of


def apply_acl_changes(clients: Clients, node: Node) -> None:
    """Apply each user's current rules to the user's connections."""
    auth = clients.auth
    auth.level = node.table.feature_level
    removed = auth.take_removed()
    # Clients logged in with `requirepass` while this node was catching up. If the log has redefined
    # `default`, close them as if it had been deleted and recreated.
    if clients.startup_gate.is_unverified:
        removed.add(DEFAULT_USER)
    # A login that preceded the current users may have relied on a revoked password or a disabled user.
    is_provisional = auth.has_provisional_logins
    auth.has_provisional_logins = bool(clients.startup_gate)
    auth.refresh()
    clients.lock_events.filters_by_key = not all(
        auth.access(user).has_full_access for user in auth.all()
    )
    unchanged: set[Access] = set()  # look up each user once, not once per connection
    for connection in clients:
        if connection.access in unchanged:
            continue
        previous, acl_index = connection.access, connection.acl_index
        name = previous.user.name
        user = auth.get(name)
        if (
            user is None
            or (name in removed and user.changed_at != previous.user.changed_at)
            or (is_provisional and connection.was_authenticated and user != previous.user)
        ):
            # A new `User` has no permissions, so commands that have not started are denied.
            connection.set_access(Access(User(name, changed_at=node.table.users.changed_at)))
            clients.warn("client closed: ACL user was deleted or replaced", connection)
            connection.close_when_drained()
            continue
        access = auth.access(user)
        if access is previous:
            unchanged.add(access)
            continue
        connection.set_access(access)
        # `set_access` has advanced `acl_index`, the index of the last permission change, which rejects the
        # in-flight commands. Undo that if they are all still allowed.
        if access.acl_index == previous.acl_index or _allows_outstanding(connection, previous):
            connection.acl_index = acl_index
        if access.acl_index == previous.acl_index:
            continue  # the permissions are the same; for example, only a password has changed
        if (transaction := connection.transaction) is not None:
            transaction.access = access
            if not _allows_all(access, previous, transaction.commands):
                transaction.fail()
        if (connection.blocked and not _may_wait(connection)) or not _allows_async_waits(
            connection
        ):
            clients.close(connection, "ACL user lost permission for the blocked command")
        if connection.subscriptions and not _may_stay_subscribed(clients, connection):
            clients.close(connection, "ACL user lost permission for a subscribed channel")
    node.on_acl_change(_acl_index_of, _with_current_user)


def _acl_index_of(client: Client) -> int:
    connection = _connection_of(client)
    return 0 if connection is None else connection.acl_index


def _with_current_user(client: Client, operation: Operation) -> Operation:
    connection = _connection_of(client)
    return operation if connection is None else connection.access.with_user(operation)


def _connection_of(client: Client) -> Connection | None:
    """Return the connection behind an engine client, or None if there is none, as for a peer node."""
    # A client that acts for a connection, such as a `FlushJob`, has it in this attribute.
    connection = getattr(client, "connection", client)
    return connection if isinstance(connection, Connection) else None


def _allows_outstanding(connection: Connection, previous: Access) -> bool:
    """Return whether the user's new permissions allow all of a connection's outstanding commands."""
    if not _allows_async_waits(connection):
        return False
    commands = connection.outstanding_commands
    if isinstance(commands, bytes):
        parser = Parser(authenticated=True)
        parser.feed(commands)
        commands = parser.commands(PIPELINE_DEPTH_MAX)
    # None: the commands were not kept, so they cannot be checked and count as denied.
    return commands is not None and _allows_all(connection.access, previous, commands)


def _allows_all(access: Access, previous: Access, commands: Sequence[list[bytes]]) -> bool:
    for argv in commands:
        try:
            command = find(argv)
        except CommandError:
            continue  # already rejected as unknown
        if not access.still_allows(previous, command, argv):
            return False
    return True


def _may_wait(connection: Connection) -> bool:
    """Return whether the user still has permission for a blocked command and its keys."""
    last = connection.last
    assert last is not None, "blocked without a command"
    command = find([last]) if isinstance(last, bytes) else last
    return _may_write(connection, command.full_name, connection.attachment.blocked_keys)


def _allows_async_waits(connection: Connection) -> bool:
    """Return whether the user still has permission for each of the connection's ASYNCWAIT waits."""
    return all(
        _may_write(connection, "lock.acquire", (operation.name,))
        if isinstance(operation, Acquire)
        else _may_write(connection, "lock.macquire", operation.names)
        for operation in connection.async_waits or ()
    )


def _may_write(connection: Connection, full_name: str, names: Sequence[LockName]) -> bool:
    # Write access, without read access.
    keys = [KeyAccess(key_of(name), False, True) for name in names]
    return connection.access.permissions.denial(COMMAND_CATALOG[full_name], (), keys, ()) is None


def _may_stay_subscribed(clients: Clients, connection: Connection) -> bool:
    own = clients.pubsub.of(connection)
    channels = [ChannelAccess(name) for name in (*own.channels, *own.shard_channels)]
    patterns = [ChannelAccess(pattern, is_pattern=True) for pattern in own.patterns]
    return all(map(connection.access.permissions.may_subscribe, (*channels, *patterns)))
