"""Sends one user's commands to the cluster, and fails over between nodes.

Any node can serve the whole cluster, so a command is retried on another node if one fails. Each user has a
separate client with its own connections; see the package's invariant.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Collection
from contextlib import aclosing
from typing import Any, NamedTuple, Protocol, TypeAlias

import redis.asyncio
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff
from redis.exceptions import (
    AuthenticationError,
    AuthorizationError,
    MovedError,
    NoPermissionError,
    RedisError,
)

from resplock.client.retries import ErrorKind, classify
from resplock.console.history import CHANNELS
from resplock.console.nodes import Node, Nodes

Word: TypeAlias = str | bytes | int
LockMessage: TypeAlias = tuple[bytes, bytes]
"""The channel and the payload of a lock event."""

CONNECTIONS_MAX = 8
"""The maximum number of connections per user and node. Further commands wait for a free one."""
_REPLY_TIMEOUT_S = 2.0
_PATIENCE_S = 4.0
"""How long a command is retried across nodes. A new leader is elected within a second."""
_PAUSE_S = 0.1
_QUIET_S = 2.0
"""How long a subscription may be silent before the node is checked with PING."""


class Login(NamedTuple):
    """A user's credentials."""

    user: str
    password: str


class Unreachable(Exception):
    """No node responds, or none can serve the command for now. The message is the last node's error."""


class NotLoggedIn(Exception):
    """The cluster requires a password, or has rejected the credentials."""


class Refused(Exception):
    """The cluster rejected the command with an error that a retry would not fix."""

    def __init__(self, text: str, *, is_denied: bool = False, is_repeated: bool = False) -> None:
        """text: the error reply.
        is_denied: whether the user lacks permission.
        is_repeated: whether an earlier attempt got no reply, and may have taken effect.
        """
        super().__init__(text)
        self.code = text.partition(" ")[0]
        self.is_denied = is_denied
        self.is_repeated = is_repeated


class Client(Protocol):
    """The console's interface to a cluster. Tests implement it without a server."""

    async def verify(self) -> None:
        """Check the credentials by authenticating again. Raises NotLoggedIn or Unreachable."""

    async def ask(self, *words: Word) -> Any:
        """Execute a command that is safe to retry. Raises Unreachable, NotLoggedIn or Refused."""

    async def ask_node(self, node: Node, *words: Word) -> Any:
        """Execute a command on one specific node. Raises the same errors as `ask`."""

    def events(self, keys: Collection[bytes] | None) -> AsyncGenerator[LockMessage | None]:
        """Subscribe to the events of the locks in `keys`, or of all locks if it is None.

        Yield each event, and None while there are none. The generator ends when the connection is lost.
        Raises the same errors as `ask`.
        """

    async def close(self) -> None:
        """Close all connections."""


class ClusterClient:
    """The redis-py implementation of `Client`."""

    def __init__(self, nodes: Nodes, login: Login | None) -> None:
        """login: None for a cluster without a password."""
        self._nodes = nodes
        self._login = login
        self._clients: dict[Node, Any] = {}
        self._subscriptions = 0

    async def verify(self) -> None:
        """Authenticate on a new connection. Raises NotLoggedIn or Unreachable."""
        fresh = ClusterClient(self._nodes, self._login)
        try:
            await fresh.ask("PING")
        except Refused:
            pass  # authenticated, but not permitted to run PING
        finally:
            await fresh.close()

    async def ask(self, *words: Word) -> Any:
        """Try the nodes in turn, and return the first reply. Raises Unreachable, NotLoggedIn or Refused."""
        clock = asyncio.get_running_loop().time
        until = clock() + _PATIENCE_S
        is_repeated = False
        while True:
            async with aclosing(self._nodes_to_ask()) as nodes:
                async for node in nodes:
                    try:
                        reply = await self._connected(node).execute_command(*words)
                    except (RedisError, OSError) as error:
                        is_repeated |= self._is_in_doubt(error, is_repeated)
                        reason = f"{node.host}:{node.port}: {_reason(error)}"
                    else:
                        self._nodes.prefer(node)
                        return reply
            if clock() > until:
                raise Unreachable(reason)
            await asyncio.sleep(_PAUSE_S)

    async def _nodes_to_ask(self) -> AsyncGenerator[Node]:
        """Yield the preferred node, then the others in the order in which they reply to PING.

        The PINGs are concurrent, so any number of unreachable nodes costs only one timeout.
        """
        preferred, *others = self._nodes.in_order()
        yield preferred
        pings = [asyncio.create_task(self._answering(node)) for node in others]
        try:
            for ping in asyncio.as_completed(pings):
                node = await ping
                if node is not None:
                    yield node
        finally:
            for task in pings:
                task.cancel()

    async def _answering(self, node: Node) -> Node | None:
        """Return the node if it replies to PING, even with an authentication or permission error."""
        try:
            await self.ask_node(node, "PING")
        except Unreachable:
            return None
        except (NotLoggedIn, Refused):
            pass
        return node

    def _is_in_doubt(self, error: Exception, is_repeated: bool) -> bool:
        """Return whether the command may have taken effect. Raise if a retry elsewhere would not help."""
        kind = _check(error, is_repeated)
        if isinstance(error, MovedError):
            self._nodes.prefer(Node(error.host, error.port))
        return kind is ErrorKind.IN_DOUBT

    async def ask_node(self, node: Node, *words: Word) -> Any:
        """Return the reply of one node. Raises Unreachable, NotLoggedIn or Refused."""
        try:
            return await self._connected(node).execute_command(*words)
        except (RedisError, OSError) as error:
            _check(error)
            raise Unreachable(_reason(error)) from error

    async def events(self, keys: Collection[bytes] | None) -> AsyncGenerator[LockMessage | None]:
        """Yield events from one node; see `Client`. Successive calls rotate through the nodes, starting with
        the least preferred, so that the leader is used last.
        """
        nodes = self._nodes.in_order()
        self._subscriptions += 1
        node = nodes[-self._subscriptions % len(nodes)]
        async with self._connected(node).pubsub() as subscription:
            try:
                if keys is None:
                    await subscription.psubscribe(CHANNELS + b"*")
                else:
                    await subscription.subscribe(*(CHANNELS + key for key in keys))
                while True:
                    message = await subscription.get_message(timeout=_QUIET_S)
                    if message is None:
                        await self._check_life(node)
                    is_event = message is not None and message["type"] in ("message", "pmessage")
                    yield (message["channel"], message["data"]) if is_event else None
            except (RedisError, OSError) as error:
                _check(error)

    async def _check_life(self, node: Node) -> None:
        """Raise Unreachable or NotLoggedIn unless the node replies to PING."""
        try:
            await self.ask_node(node, "PING")
        except Refused:
            pass  # an error reply also shows that the node is alive

    async def close(self) -> None:
        """Close all connections."""
        clients, self._clients = self._clients, {}
        for client in clients.values():
            await client.aclose()

    def _connected(self, node: Node) -> Any:
        client = self._clients.get(node)
        if client is None:
            login = self._login or Login("", "")
            arguments = {
                **self._nodes.arguments(node),
                "username": login.user or None,
                "password": login.password or None,
                "protocol": 3,
                "socket_timeout": _REPLY_TIMEOUT_S,
                "socket_connect_timeout": _REPLY_TIMEOUT_S,
                "retry": Retry(NoBackoff(), 0),
                "max_connections": CONNECTIONS_MAX,
                "timeout": _REPLY_TIMEOUT_S,
            }
            pool = redis.asyncio.BlockingConnectionPool(**arguments)
            client = self._clients[node] = redis.asyncio.Redis.from_pool(pool)
        return client


def _check(error: Exception, is_repeated: bool = False) -> ErrorKind:
    """Classify an error after which another node may be tried. Otherwise raise NotLoggedIn or Refused."""
    if isinstance(error, AuthenticationError | AuthorizationError):
        raise NotLoggedIn(str(error)) from error
    kind = classify(error)
    if kind not in (ErrorKind.NOT_EXECUTED, ErrorKind.IN_DOUBT):
        is_denied = isinstance(error, NoPermissionError)
        raise Refused(str(error), is_denied=is_denied, is_repeated=is_repeated) from error
    return kind


def _reason(error: Exception) -> str:
    """Return a one-line description of an error."""
    cause = error.__cause__ or error.__context__
    if isinstance(cause, OSError) and cause.strerror:
        return cause.strerror.lower()
    return str(error).replace("\n", " ") or "no answer in time"
