"""Reject a call if the application's pooled connection has another database or user than the locks.

Locks use only their own connections, so processes with the same settings exclude each other regardless of
this check. It protects an application that expects SELECT or AUTH to apply to its locks. Before an acquire or
a query, the check asks the connection that the pool would hand out next. Holders never wait for it.

| Pool                       | Asks                                   | If its node is unreachable          |
| -------------------------- | -------------------------------------- | ----------------------------------- |
| plain                      | each open connection once, and again   | passes: a new connection would have |
|                            | after SELECT or AUTH                   | the configured settings             |
| overrides `get_connection` | before each call, because the override | fails                               |
|                            | may treat each caller differently      |                                     |

With `discover_nodes`, the pool cannot follow the locks to another node. So that they can still fail over, an
unreachable override then passes if an earlier check has, and the pool has never sent SELECT.

An override may also return a connection to another address, from the pool of another cluster. The check then
follows the grant, and tests whether that connection sees the lock.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from typing import Any, NamedTuple, override

from redis.exceptions import ConnectionError, RedisError, ResponseError

from resplock.client.process import ForkedError, process_key
from resplock.client.protocol.commands import Name, fields, parse_acquire, text
from resplock.client.protocol.effects import Args, Send, SharedWait, clock
from resplock.client.protocol.retries import (
    COMMAND_ERRORS,
    Unsent,
    explain_login,
    is_connection_limit,
    is_interrupt,
    is_node_error,
    unwrap,
)
from resplock.client.runtime import cluster_pools, dialing, pools
from resplock.client.runtime.calls import Call, FairSemaphore
from resplock.client.runtime.checkouts import Ask, Checkouts
from resplock.client.runtime.connections import Connections
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.hooks import overrides, weak_method
from resplock.client.runtime.nodes import Endpoint, Node, next_endpoint
from resplock.client.runtime.pipeline import Signal
from resplock.client.runtime.session import Session

_CHECKED_COMMANDS = frozenset({"LOCK.ACQUIRE", "LOCK.MACQUIRE", "LOCK.GET"})
_CHECKOUTS_MAX = 16
"""The limit for concurrent checks of pools with an override. Each may open a connection."""
_PASSED = "_resplock_identity"
"""The attribute of an observed connection: its `Identity` if it has passed since its last change, or None."""
_UNKNOWN_OWNER = "resplock-database-check"

type Test = Callable[[Any, Ask], Awaitable[Any]]


class Identity(NamedTuple):
    """The database and the user of a connection."""

    db: str | None
    """None if the connection may lead to another cluster."""
    user: str


class Mismatch(RuntimeError):
    """The check has failed. Not a RedisError, which applications catch to ride out an outage."""


class CheckedEndpoint(Endpoint):
    """An endpoint, with what the checks have found out about its pool."""

    def __init__(self, pool: Any) -> None:
        super().__init__(pool)
        self.has_override = not self.is_cluster and overrides(pool, "get_connection")
        self.own: Identity | None = None
        """The identity of the locks' own connections, once it was needed."""
        self.is_verified = False
        """Whether a check has passed, and no change was seen since."""
        self.has_passed = self.has_selected = False

    @property
    def may_pass_unchecked(self) -> bool:
        return self.members is not None and self.has_passed and not self.has_selected

    def checked_pool(self) -> Any:
        return cluster_pools.known_pool(self) if self.is_cluster else self.pool()

    def observe(self, connection: Any) -> None:
        """Notice later changes to a pooled connection. redis-py has no events for them."""
        if _PASSED in (attributes := vars(connection)):
            return
        attributes[_PASSED] = None
        # An asyncio RedisCluster packs its commands itself.
        name = (
            "pack_command" if self.is_cluster and hasattr(connection, "_writer") else "send_command"
        )
        send, pack = weak_method(connection, name), weak_method(connection, "pack_commands")
        forget = weak_method(connection, "__setattr__")

        def note(args: Args) -> Args:
            if (word := text(args[0]).upper()).startswith(("SELECT", "AUTH", "HELLO", "RESET")):
                forget(_PASSED, None)
                self.is_verified = False
                self.has_selected |= word.startswith("SELECT")
            return args

        def on_command(*args: Any, **options: Any) -> Any:
            # Only handshakes and checks pass `check_health`.
            return send(*(args if "check_health" in options else note(args)), **options)

        def on_pipeline(commands: Iterable[Args]) -> Any:
            return pack([note(each) for each in commands])

        attributes.update({name: on_command, "pack_commands": on_pipeline})


class CheckedSession(Session):
    """A session that checks the application's pool before each acquire and query. Thread-safe."""

    def __init__(self, driver: Driver, endpoints: Sequence[CheckedEndpoint]) -> None:
        super().__init__(driver, Connections(driver, endpoints))
        self._endpoints = endpoints
        self._checkouts = Checkouts(driver)
        has_override = any(each.has_override for each in endpoints)
        self._turns = FairSemaphore(_CHECKOUTS_MAX if has_override else 1)
        self._unreachable: dict[CheckedEndpoint, bool] = {}
        """The pools with an override that could not connect, and whether each is trying again."""

    @override
    def close(self) -> None:
        super().close()
        if self.driver.process == process_key() and not self.driver.is_closed:
            self._checkouts.close()

    @override
    async def send(self, command: Send, task: Signal | None = None) -> Any:
        if command.args[0] not in _CHECKED_COMMANDS or command.is_poll:
            return await super().send(command, task)
        assert task is None, "a check can block"
        self._skip_if_contended(command)
        is_verified = await self._check(command)
        reply = await super().send(command)
        if not is_verified and command.args[0] != "LOCK.GET":
            await self._check_grant(
                command, command.args[1 + (command.args[0] == "LOCK.MACQUIRE")], reply
            )
        return reply

    @override
    async def wait(self, wait: SharedWait) -> Any:
        limits = Send((), wait.patience_s, deadline=wait.deadline)
        is_verified = await self._check(limits)
        reply = await super().wait(wait)
        if not is_verified:
            await self._check_grant(limits, wait.names[0], reply)
        return reply

    # --- before a command ------------------------------------------------------------------------

    async def _check(self, limits: Send) -> bool:
        """Check the pool, within the time limits of a command. Raises Unsent.

        Return False if the pooled connection may lead to another cluster.
        """
        endpoint = next_endpoint(self._endpoints)
        is_behind_check = self._turns.is_taken and not endpoint.is_verified
        if not is_behind_check and (verdict := self._known_verdict(endpoint)) is not None:
            return verdict
        signal = self.driver.signal()
        try:
            await self._turns.enter(signal, min(clock() + 2 * limits.timeout_s, limits.deadline))
            if (verdict := self._known_verdict(endpoint)) is not None:
                return verdict
            endpoint.is_verified = False
            found = await self._test(endpoint, limits, partial(self._compare, endpoint, limits))
            return found is None or found.db is not None
        except Exception as error:  # an override may raise anything
            if is_interrupt(error):
                raise
            raise Unsent(unwrap(error)) from error
        finally:
            self._turns.leave(signal)

    def _known_verdict(self, endpoint: CheckedEndpoint) -> bool | None:
        """Return the result of `_check`, or None if that needs a checkout."""
        pool = endpoint.checked_pool()
        if endpoint.has_override:
            if endpoint not in self._unreachable or endpoint.has_selected:
                return None
            if not self._unreachable.get(endpoint, True):
                self._checkouts.start(partial(self._reconnect, endpoint))
            return True
        if (connection := pools.next_open_connection(pool)) is None:
            # The next connection of an exhausted pool is one of those in use.
            may_differ = not (endpoint.is_verified or endpoint.is_cluster) and pools.is_exhausted(
                pool
            )
            return None if may_differ else True
        passed: Identity | None = vars(connection).get(_PASSED)
        return None if passed is None else passed.db is not None

    async def _reconnect(self, endpoint: CheckedEndpoint) -> None:
        self._unreachable[endpoint], is_down = True, False
        try:
            await self._checkouts.use(
                endpoint.pool(), lambda _, ask: ask(("HELLO",)), clock() + dialing.TIMEOUT_S
            )
        except Exception as error:  # noqa: BLE001 - the next check reports any other error
            is_down = is_node_error(error)
        finally:
            if is_down:
                self._unreachable[endpoint] = False
            else:
                self._unreachable.pop(endpoint, None)

    async def _compare(
        self, endpoint: CheckedEndpoint, limits: Send, connection: Any, ask: Ask
    ) -> Identity:
        """Return the identity of a pooled connection, unless it differs from that of the locks."""
        found = await _identify(ask)
        if (own := endpoint.own) is None or not _is_compatible(found, own, connection):
            own = endpoint.own = await _identify(partial(self._ask_own, limits))
        if not _is_compatible(found, own, connection):
            if found.db != own.db:
                raise _database_error(endpoint, found.db)
            raise Mismatch(
                f"a pooled connection is logged in as {found.user!r}, but locks log in as {own.user!r}; "
                "pass username= and password= to the client, instead of calling auth()"
            )
        if endpoint.has_override and _has_other_address(connection, endpoint.pool()):
            found = found._replace(db=None)  # it may be in another cluster
        vars(connection)[_PASSED] = found
        endpoint.is_verified = endpoint.has_passed = True
        return found

    # --- after a grant ---------------------------------------------------------------------------

    async def _check_grant(self, limits: Send, name: Any, reply: Any) -> None:
        """Check that the pool sees a granted lock. After an error, the caller retries or cancels."""
        if parse_acquire(reply)["status"] == "granted":
            endpoint = next_endpoint(self._endpoints)
            try:
                await self._test(
                    endpoint, limits, partial(self._compare_holder, endpoint, limits, name)
                )
            except COMMAND_ERRORS as error:
                raise ConnectionError(f"failed to check the pool's database: {error}") from error

    async def _compare_holder(
        self, endpoint: CheckedEndpoint, limits: Send, name: Name, connection: Any, ask: Ask
    ) -> None:
        # This changes nothing, and its error has a holder's fencing token, which is unique across databases.
        args = ("LOCK.RENEW", name, _UNKNOWN_OWNER)
        before, found = str(await self._ask_own(limits, args)), str(await ask(args))
        if found != before and found != (after := str(await self._ask_own(limits, args))):
            if before == after:
                raise _database_error(endpoint, None)
            raise Unsent(ConnectionError("the lock's holders have changed"))
        if found.startswith("NOTOWNER") and (passed := vars(connection)[_PASSED]) is not None:
            vars(connection)[_PASSED] = passed._replace(db="the same")

    # --- connections -----------------------------------------------------------------------------

    async def _test(self, endpoint: CheckedEndpoint, limits: Send, test: Test) -> Any:
        """Return the result of a test of the next connection, or None if an unreachable pool passes."""
        pool = endpoint.checked_pool()
        timeout_s = limits.reply_timeout_s(pool.connection_kwargs.get("socket_timeout"))

        def until() -> float:
            return min(clock() + timeout_s, limits.deadline)

        def observe_and_test(connection: Any, ask: Ask) -> Awaitable[Any]:
            endpoint.observe(connection)
            return test(connection, ask)

        try:
            if not self._checkouts.is_ready(pool):
                await self._checkouts.warm_up(pool, endpoint.observe, until())
            elif (connection := pools.next_open_connection(pool)) is not None:
                endpoint.observe(connection)  # before an override sends SELECT on it
            return await self._checkouts.use(pool, observe_and_test, until())
        except ForkedError:
            raise
        except RedisError as error:
            if pools.is_exhausted(pool) or pools.is_exhaustion(error) or is_connection_limit(error):
                raise
            if not endpoint.has_override:
                # After an error reply, the connection is still open, and may still differ.
                if not isinstance(error, ResponseError) or endpoint.address is not None:
                    return None
            elif is_node_error(error) and endpoint.may_pass_unchecked:
                self._unreachable.setdefault(endpoint, False)
                return None
            if is_node_error(error):  # a list of clients may have a reachable pool
                endpoint.failed(Node([endpoint]), error)
            explain_login(error, pool.connection_kwargs)
            raise

    async def _ask_own(self, limits: Send, args: Args) -> Any:
        """Like `Ask`, on the locks' own connection. Raises Unsent, which `_test` does not handle."""
        command = Send(args, limits.timeout_s, deadline=limits.deadline)
        try:
            return await self._send(self.connections.commands, Call(self.driver.signal()), command)
        except RedisError as error:
            if isinstance(error, ResponseError) and not is_node_error(error):
                return error
            raise Unsent(error) from error


async def _identify(ask: Ask) -> Identity:
    """Return a connection's identity. Unlike CLIENT INFO, HELLO needs no permission."""
    if isinstance(reply := await ask(("HELLO",)), Exception):
        raise reply
    if "db" not in (found := fields(reply)):
        raise dialing.unsupported_server("the pool's server")
    return Identity(str(found["db"]), text(found["user"]))


def _has_other_address(connection: Any, pool: Any) -> bool:
    settings, connection = pool.connection_kwargs, getattr(connection, "_conn", connection)
    names = settings.keys() & {"host", "port", "path"}
    return any(str(getattr(connection, name, None)) != str(settings[name]) for name in names)


def _is_compatible(found: Identity, own: Identity, connection: Any) -> bool:
    """Return whether a pooled connection has the locks' database, and has not switched to another user."""
    settings = getattr(connection, "_conn", connection)
    # After a rotation of credentials, older connections still have the user that they logged in as.
    is_configured = settings.credential_provider or found.user == (settings.username or "default")
    return found.db == own.db and (is_configured or found.user == own.user)


def _database_error(endpoint: CheckedEndpoint, db: str | None) -> Mismatch:
    endpoint.has_selected = True
    selected = "another database or another cluster" if db is None else f"database {db}"
    return Mismatch(
        f"a pooled connection has selected {selected}, which does not apply to locks; "
        f"pass db={db or 'N'} to the client instead, and use one client for each database"
    )
