"""Decide when locks must use the pool's connections instead of their own.

SELECT and AUTH change one pooled connection, and redis-py records neither the database nor the password. An
override of `get_connection` may change any connection, depending on its caller. The locks' own connections
cannot reproduce that, and would lock in another database or as another user. A pool that has reached
`max_connections` also lends its connections, because the server may allow no more than that.

Invariant: waits borrow at most half of a pool, so that their locks' holders can still renew and release.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Sequence
from types import SimpleNamespace
from typing import Any

from redis.exceptions import AuthenticationError, NoPermissionError, RedisError

from resplock.client.protocol.commands import text
from resplock.client.protocol.effects import Args, Priority, Send, SharedWait, clock
from resplock.client.protocol.retries import (
    CannotWait,
    Unsent,
    is_connection_limit,
    is_node_error,
    unwrap,
)
from resplock.client.runtime import naming, pooled
from resplock.client.runtime.calls import Call, Turns
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.node_pools import is_copyable, known_pool
from resplock.client.runtime.nodes import Difference, Endpoint, Node, next_endpoint
from resplock.client.runtime.pooled import Sender

OwnSender = Callable[[Call, Send], Awaitable[Any]]

_BORROWERS_MAX = 16
"""The limit for concurrent commands of one priority, other than waits. Each may open a connection."""
_INFO: Args = ("CLIENT", "INFO")
_DENIED_USER = re.compile(r"User (\S+) has no permissions")


class Borrower:
    """The use of pooled connections by one session. Thread-safe."""

    def __init__(self, driver: Driver, endpoints: Sequence[Endpoint]) -> None:
        self._driver = driver
        self._endpoints = endpoints
        self._comparisons = Turns(1)
        self._commands = {each: Turns(_BORROWERS_MAX) for each in Priority}
        self._waits: set[Call] = set()

    def has_found(self, *differences: Difference) -> bool:
        """Return whether any pool has one of these differences. After a failover, the next one may too."""
        return any(not each.differences.isdisjoint(differences) for each in self._endpoints)

    @property
    def is_required(self) -> bool:
        """Whether the locks' own connections are known to be unusable, even for waits and failovers."""
        return self.has_found(Difference.DATABASE, Difference.LOGIN)

    @property
    def has_opaque_override(self) -> bool:
        """Whether an override may select a database for each caller, and the server does not report it."""
        return any(
            each.overrides_get_connection and Difference.POSSIBLE_DATABASE in each.differences
            for each in self._endpoints
        )

    def is_preferred(self, endpoint: Endpoint, call: Call, command: Send, is_full: bool) -> bool:
        """Return whether to borrow a connection for a command that does not wait."""
        may_differ = endpoint.overrides_get_connection
        for each in self._endpoints:
            may_differ = may_differ or bool(each.differences)
        if not ((is_full or may_differ) and self._driver.may_use_pools):
            return False
        if self.is_required:
            return True
        if endpoint.address is not None:
            return self.has_opaque_override or _prefers_copy(endpoint, command)
        is_exhausted = pooled.is_exhausted(known_pool(endpoint))
        if may_differ or not endpoint.is_compared:
            return command.priority is not Priority.RENEWAL or not is_exhausted
        # The pool is only full. After a failure, its other connections may be just as stale.
        return not (is_exhausted or call.was_borrowed)

    async def send(self, call: Call, command: Send) -> Any:
        """Execute a `Send` on a pooled connection."""
        call.was_borrowed, turns = True, self._commands[command.priority]
        try:
            if command.waits:
                self._waits.add(call)
                pool = known_pool(next_endpoint(self._endpoints))
                if len(self._waits) > pooled.limit_of(pool) // 2:
                    raise CannotWait
            else:
                await turns.enter(call, clock() + command.timeout_s, command.deadline)
            return await pooled.send(self._driver, Node(self._endpoints), command)
        finally:
            self._waits.discard(call)
            turns.leave(call)

    async def may_share(self, endpoint: Endpoint, wait: SharedWait, send_own: OwnSender) -> bool:
        """Return whether the locks' own connection is known to be equivalent for a wait. Raises Unsent.

        Without CLIENT INFO, the lock itself identifies the database. A renewal by an unknown owner changes
        nothing, and its error has the holder's fencing token, which is unique across databases.
        """
        if self.is_required:
            return False
        if Difference.POSSIBLE_DATABASE not in endpoint.differences:
            return True
        if endpoint.address is not None and not endpoint.overrides_get_connection:
            return True  # the connection that the application may have changed has failed
        command = Send((), wait.patience_s, deadline=wait.deadline)
        on_pooled, on_own = self._senders(endpoint, command, send_own)
        try:
            for name in wait.names:
                args = ("LOCK.RENEW", name, wait.request)
                if (error := str(await _ask(on_pooled, args))).startswith("NOTOWNER"):
                    if error != str(await _ask(on_own, args)):
                        break
                    if not endpoint.overrides_get_connection:
                        endpoint.differences.discard(Difference.POSSIBLE_DATABASE)
                    return True
        except Exception as failure:
            if not is_connection_limit(failure):
                raise Unsent(unwrap(failure)) from failure
        return False

    def must_compare(self, endpoint: Endpoint) -> bool:
        """Return whether the pool's next connection may have a change that is not known yet."""
        if endpoint.is_compared or endpoint.address is not None:
            return False
        is_open = pooled.next_socket(known_pool(endpoint)) is not None
        return is_open or self._comparisons.is_taken or endpoint.overrides_get_connection

    def must_compare_for_waiter(self, endpoint: Endpoint) -> bool:
        """Like `must_compare`, but true for every waiter if an override may treat its caller differently."""
        if not endpoint.overrides_get_connection or self.is_required:
            return self.must_compare(endpoint)
        return endpoint.address is None or is_copyable(endpoint)

    async def compare(self, endpoint: Endpoint, command: Send, send_own: OwnSender) -> None:
        """Record how the pool's next connection differs, within the limits of `command`. Raises Unsent."""
        call = Call(self._driver.signal())
        try:
            await self._comparisons.enter(call, clock() + command.timeout_s, command.deadline)
            # An override may treat each caller differently.
            if not endpoint.is_compared or endpoint.overrides_get_connection:
                await _compare(endpoint, *self._senders(endpoint, command, send_own))
                endpoint.is_compared = True
        except Exception as error:
            # A connection from another event loop is unusable, and has now been closed.
            if endpoint.overrides_get_connection or not isinstance(unwrap(error), RuntimeError):
                raise Unsent(unwrap(error)) from error
        finally:
            self._comparisons.leave(call)

    def _senders(
        self, endpoint: Endpoint, command: Send, send_own: OwnSender
    ) -> tuple[Sender, Sender]:
        """Return senders for the pooled and the own connection, with the time limits of `command`."""

        def question(args: Args) -> Send:
            return Send(args, command.timeout_s, deadline=command.deadline)

        return (
            lambda args: pooled.send(self._driver, Node([endpoint]), question(args)),
            lambda args: send_own(Call(self._driver.signal()), question(args)),
        )


def _prefers_copy(endpoint: Endpoint, command: Send) -> bool:
    """Return whether to borrow on a fallback node, although no difference has been found.

    An acquire must, because it may be the first for which an override selects a database. Commands for a
    held lock are safe in any database, so they avoid a copy that may still lead to the failed node.
    """
    if not is_copyable(endpoint):
        return False
    reached = [(each.host, each.port) for each in pooled.connections_of(known_pool(endpoint))]
    return command.priority is Priority.OTHER or endpoint.address in reached


async def _compare(endpoint: Endpoint, on_pooled: Sender, on_own: Sender) -> None:
    if isinstance(reply := await _ask(on_pooled, _INFO), AuthenticationError):
        return  # the application has not logged in yet
    pool = known_pool(endpoint)
    theirs, found, settings = _fields(reply), endpoint.differences, pool.connection_kwargs
    if "db" in theirs:
        endpoint.client_name = theirs.get("name", "")
    else:
        endpoint.client_name = await naming.ask_name(SimpleNamespace(**settings), on_pooled)
    # A RedisCluster has only one database.
    if ("user" if endpoint.is_cluster else "db") not in theirs:
        # A denied probe could not rule out SELECT, because a rule such as +select|3 allows one database.
        found.update((Difference.UNKNOWN, Difference.POSSIBLE_DATABASE))
    try:
        own = _fields(reply := await _ask(on_own, _INFO))
    except Unsent as unsent:
        if not is_connection_limit(unsent):
            raise
        found.add(Difference.UNKNOWN)
        own = {"user": settings.get("username") or "default"} if theirs else {}
    if isinstance(reply, AuthenticationError):
        found.add(Difference.LOGIN)
    elif own.get("user") != theirs.get("user"):
        # A credential provider may have switched to another user since the pooled connection logged in.
        found.add(Difference.UNKNOWN if settings.get("credential_provider") else Difference.LOGIN)
    if "db" in theirs and theirs["db"] != own.get("db", str(settings.get("db", 0))):
        found.add(Difference.DATABASE)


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
