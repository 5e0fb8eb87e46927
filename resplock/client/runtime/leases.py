"""A connection that is borrowed for one command, and what must be sent on it first.

A probe is a PING, or CLUSTER NODES with discovery, that checks a node before a lock command is sent to it.
"""

from __future__ import annotations

import math
from typing import Any

from redis import RedisError, ResponseError
from redis.exceptions import NoPermissionError

from resplock.client.protocol.effects import Args, clock
from resplock.client.protocol.retries import (
    is_connection_limit,
    is_throttled,
    reply_timeout_error,
)
from resplock.client.runtime import naming
from resplock.client.runtime.connectors import AnyConnector, encode_command, node_of
from resplock.client.runtime.platform import NO_REPLY, Borrowed, Platform

ERRORS = (RedisError, OSError)
"""What the I/O on a connection can raise."""
RECENT_REPLY_S = 0.1
"""A node that replied within this time is assumed to be up. Any other node gets a PING first."""
_PING: Args = ("PING",)
_CLUSTER_NODES: Args = ("CLUSTER", "NODES")


class Node:
    """The node that a connector had chosen at one moment."""

    __slots__ = ("connector", "generation")

    def __init__(self, connector: AnyConnector) -> None:
        self.connector = connector
        self.generation = connector.generation

    @property
    def is_current(self) -> bool:
        """Whether the connector has recorded no failure since then."""
        return self.connector.generation == self.generation

    @property
    def probe(self) -> Args | None:
        """The command that must precede the next one, or None if the node is known to be responsive."""
        now, members = clock(), self.connector.members
        if members is not None and (members.is_due(now) or not self.is_current):
            return _CLUSTER_NODES
        return None if now - self.connector.last_reply_at < RECENT_REPLY_S else _PING

    def replied(self) -> None:
        """Record a reply, unless the connector has moved on to another node."""
        if self.connector.generation == self.generation:
            self.connector.last_reply_at = clock()

    def failed(self, error: Exception) -> None:
        """Switch to the next node, unless another command has already done so."""
        if self.is_current:
            self.connector.failed(error)


class Lease:
    """A borrowed connection."""

    __slots__ = ("_platform", "connection", "node", "put_back")

    def __init__(self, platform: Platform, node: Node, borrowed: Borrowed) -> None:
        self._platform = platform
        self.node = node
        self.put_back, self.connection = borrowed

    async def end(self, *, is_reusable: bool) -> None:
        """Return the connection. One on which a reply may still arrive is not reusable."""
        try:
            if not is_reusable:
                await self._platform.disconnect(self.connection)
        finally:
            await self.put_back(self.connection)

    async def call(self, args: Args, timeout_s: float) -> Any:
        """Send a command, and return its reply or error reply."""
        await self._platform.write(self.connection, encode_command(self.connection, args))
        try:
            reply = await self._platform.read(self.connection, timeout_s)
        except ResponseError as error:
            # The server has rejected the connection, not this command.
            if is_connection_limit(error):
                raise
            return error
        if reply is NO_REPLY:
            raise reply_timeout_error(args[0], timeout_s, node_of(self.connection))
        return reply

    async def probe(self, probe: Args, timeout_s: float) -> None:
        """Send a probe. Raises redis-py's exception if the node is unusable."""
        reply = await self.call(probe, timeout_s)
        is_error, members = isinstance(reply, ResponseError), self.node.connector.members
        if probe is _PING or members is None:
            # A denied or throttled PING still shows that the node is responsive.
            if is_error and not (isinstance(reply, NoPermissionError) or is_throttled(reply)):
                raise reply
        # Retry later: `update` would take the error to mean that discovery is unavailable.
        elif is_error and is_throttled(reply):
            raise reply
        else:
            # A late reply says nothing about the node that the connector has moved on to.
            now = clock() if self.node.is_current else -math.inf
            members.update((self.connection.host, self.connection.port), reply, now)

    @property
    def needs_name(self) -> bool:
        """Whether `set_name` must be called. True at most once for each socket."""
        connection = self.connection
        is_new = naming.is_first_use(connection, self._platform.transport(connection))
        return is_new and not connection.client_name

    async def set_name(self, timeout_s: float) -> None:
        """Give the connection the default name, unless the application has named it."""
        name = None
        # `call` returns an error reply instead of raising it, so a rejected name never fails the lock.
        if naming.should_ask_for_name(self.connection):
            name = await self.call(naming.GETNAME, timeout_s)
        if naming.is_unnamed(self.connection, name):
            await self.call(naming.set_name_command(self.connection), timeout_s)
