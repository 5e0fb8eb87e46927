"""Reject a call if the application's connection has another database or user than the locks.

Locks use only their own connections, so processes with the same settings exclude each other regardless of
this check. It protects an application that expects SELECT or AUTH to apply to its locks. Before an acquire or
a query, the check asks the connection that the client would use next. Holders never wait for it.

- A plain pool's open connections, and a client's single connection, are asked once, and again after SELECT
  or AUTH. One that does not reply passes, because its replacement has the configured settings.
- A pool that overrides `get_connection` is asked before each call, because it may treat callers differently.
  If it does not reply, the call fails. With `discover_nodes`, the pool cannot follow the locks to another
  node, so one that has passed before and has never sent SELECT passes, until the application reconnects it.
- A full pool is judged by what was last seen of its connections, until a call finds an idle one. Only an
  override that selects, or that has never passed, is waited for.

An override may also return a connection to another address, from the pool of another cluster. The check then
follows the grant, and tests whether that connection sees the lock.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Any, override

from redis.exceptions import ConnectionError, RedisError, ResponseError

from resplock.client.process import ForkedError
from resplock.client.protocol import retries
from resplock.client.protocol.commands import fields, parse_acquire, text
from resplock.client.protocol.effects import Args, Send, SharedWait, clock
from resplock.client.protocol.retries import Unsent, is_node_error
from resplock.client.runtime import cluster_pools, dialing, pools
from resplock.client.runtime.calls import Call, FairSemaphore
from resplock.client.runtime.checkouts import Ask, Checkouts, Use
from resplock.client.runtime.connections import Connections
from resplock.client.runtime.driver import Driver
from resplock.client.runtime.hooks import overrides, weak_method
from resplock.client.runtime.nodes import Endpoint, Node, next_endpoint
from resplock.client.runtime.pipeline import Signal
from resplock.client.runtime.session import Session

_NAME_INDEXES: dict[object, int] = {"LOCK.ACQUIRE": 1, "LOCK.MACQUIRE": 2, "LOCK.GET": 0}
"""The checked commands, and which argument is a lock that they may be granted, if any."""
_CHECKOUTS_MAX = 16
"""The limit for concurrent checks, once an override has passed. Each may open a connection."""
_SEEN = "_resplock_seen"


@dataclass
class Seen:
    """What is known about one of the application's connections, which has it as an attribute."""

    db: str | None = None
    """The database that it last reported or selected."""
    has_passed: bool = False


class Mismatch(RuntimeError):
    """The check has failed. Not a RedisError, which applications catch to ride out an outage."""


class CheckedEndpoint(Endpoint):
    """An endpoint, with what the checks have found out about its pool."""

    def __init__(self, pool: Any) -> None:
        super().__init__(pool)
        self.has_override = not self.is_cluster and overrides(pool, "get_connection")
        self.own: tuple[str, str] | None = None
        """The database and the user of the locks' own connections, once they were needed."""
        self.has_passed = self.has_selected = self.is_down = False

    @property
    def may_select(self) -> bool:
        """Whether an override may select a database, so that no call passes without a check."""
        return self.has_selected or not self.has_passed

    def observe(self, connection: Any) -> Seen:
        """Notice later changes to a connection. redis-py has no events for them."""
        seen: Seen = vars(connection).setdefault(_SEEN, new := Seen())
        if seen is not new:
            return seen
        # An asyncio RedisCluster packs its commands itself.
        is_packed = self.is_cluster and hasattr(connection, "_writer")
        name = "pack_command" if is_packed else "send_command"
        send, pack = weak_method(connection, name), weak_method(connection, "pack_commands")

        def note(args: Args) -> Args:
            if (word := text(args[0]).upper()).startswith(("SELECT", "AUTH", "HELLO", "RESET")):
                seen.has_passed = False
                if word.startswith("SELECT"):
                    seen.db, self.has_selected = text(args[-1]).rpartition(" ")[2], True
            return args

        def on_command(*args: Any, **options: Any) -> Any:
            # Only handshakes and checks pass `check_health`.
            return send(*(args if "check_health" in options else note(args)), **options)

        def on_pipeline(commands: Iterable[Args]) -> Any:
            return pack([note(each) for each in commands])

        vars(connection).update({name: on_command, "pack_commands": on_pipeline})
        return seen

    def database_error(self, db: str | None) -> Mismatch:
        self.has_selected = True
        selected = "another database or another cluster" if db is None else f"database {db}"
        return Mismatch(
            f"a connection of the client has selected {selected}, which does not apply to locks; "
            f"pass db={db or 'N'} to the client instead, and use one client for each database"
        )


class CheckedSession(Session):
    """A session that checks the application's pool before each acquire and query. Thread-safe."""

    def __init__(self, driver: Driver, endpoints: Sequence[CheckedEndpoint]) -> None:
        super().__init__(driver, Connections(driver, endpoints))
        self._endpoints = endpoints
        self.checkouts = Checkouts(driver)
        self.turns = FairSemaphore(1)
        self.is_checking = False
        """Whether a check may have taken the connection that the next caller would look at."""

    @override
    def close(self) -> None:
        super().close()
        self.checkouts.close()

    async def perform(self, effect: Send | SharedWait, task: Signal | None, clients: Any) -> Any:
        """Execute an effect. `clients` are the caller's, one for each endpoint, or none in the background."""
        name: Any
        if isinstance(effect, SharedWait):
            name, limits = effect.names[0], Send((), effect.patience_s, deadline=effect.deadline)
        elif (index := _NAME_INDEXES.get(effect.args[0])) is not None and not effect.is_poll:
            assert task is None, "a check can block"
            self._skip_if_contended(effect)
            name, limits = effect.args[index] if index else None, effect
        else:
            return await self.send(effect, task)
        endpoint = next_endpoint(self._endpoints)
        client = clients[self._endpoints.index(endpoint)] if clients else None
        check = _Check(self, endpoint, client, limits)
        if self.is_checking or check.needs_checkout():
            await check.before_command()
        reply = await (self.send(effect) if isinstance(effect, Send) else self.wait(effect))
        if check.is_rerouted and name is not None and parse_acquire(reply)["status"] == "granted":
            await check.after_grant(name)
        return reply

    async def ask(self, limits: Send, args: Args) -> Any:
        """Like `Ask`, on the locks' own connection. Raises Unsent, so that the pool is not blamed."""
        command = Send(args, limits.timeout_s, deadline=limits.deadline)
        try:
            return await self._send(self.connections.commands, Call(self.driver.signal()), command)
        except RedisError as error:
            if isinstance(error, ResponseError) and not is_node_error(error):
                return error
            raise Unsent(error) from error


class _Check:
    """The check for one command, within that command's time limits."""

    def __init__(
        self, session: CheckedSession, endpoint: CheckedEndpoint, client: Any, limits: Send
    ) -> None:
        self._session, self._endpoint, self._limits = session, endpoint, limits
        self._pool: Any = endpoint.pool()
        self._has_override = endpoint.has_override
        self.is_rerouted = False
        """Whether the override has returned a connection to another address."""
        if endpoint.is_cluster:
            self._pool = cluster_pools.known_pool(endpoint)
        elif (
            getattr(client, "connection", None) and (single := pools.SingleConnection(client)).mutex
        ):
            self._pool, self._has_override = single, False

    def needs_checkout(self) -> bool:
        """Return whether a connection has to be asked. Raises Mismatch for a full pool."""
        endpoint, pool = self._endpoint, self._pool
        if self._has_override and endpoint.may_select:
            return True
        if (connection := pools.next_open_connection(pool)) is not None:
            seen = endpoint.observe(connection)  # before an override sends SELECT on it
            return self._has_override or not seen.has_passed
        if not (busy := pools.connections_if_full(pool)):
            return self._has_override and not endpoint.is_down
        for each in filter(pools.socket_of, busy):  # one of these is the next
            if endpoint.own and (db := endpoint.observe(each).db) not in (None, endpoint.own[0]):
                raise endpoint.database_error(db)
        return False

    async def before_command(self) -> None:
        """Compare the next connection with the locks' own. Raises Unsent."""
        session, endpoint, limits = self._session, self._endpoint, self._limits
        signal = session.driver.signal()
        try:
            await session.turns.enter(signal, min(clock() + 2 * limits.timeout_s, limits.deadline))
            if self.needs_checkout():
                try:
                    session.is_checking = True
                    # Not during a checkout, which passes if it is slow. An override may update the settings.
                    if not (endpoint.own or self._has_override):
                        endpoint.own = await _identify(partial(session.ask, limits))
                    await self._test(self._compare)
                finally:
                    session.is_checking = False
        except Exception as error:  # an override may raise anything
            if retries.is_interrupt(error):
                raise
            raise Unsent(retries.unwrap(error)) from error
        finally:
            session.turns.leave(signal)

    async def _compare(self, connection: Any, ask: Ask) -> None:
        endpoint, settings = self._endpoint, getattr(connection, "_conn", connection)
        seen = endpoint.observe(connection)
        seen.db, user = await _identify(ask)
        # After a rotation of credentials, older connections still have the user that they logged in as.
        is_configured = settings.credential_provider or user == (settings.username or "default")
        if (
            (own := endpoint.own) is None
            or seen.db != own[0]
            or not (is_configured or user == own[1])
        ):
            own = endpoint.own = await _identify(partial(self._session.ask, self._limits))
        if seen.db != own[0]:
            raise endpoint.database_error(seen.db)
        if not (is_configured or user == own[1]):
            raise Mismatch(
                f"a connection of the client is logged in as {user!r}, but locks log in as {own[1]!r}; "
                "pass username= and password= to the client, instead of calling auth()"
            )
        if endpoint.has_override:
            self._session.turns.limit, wanted = _CHECKOUTS_MAX, self._pool.connection_kwargs
            names = wanted.keys() & {"host", "port", "path"}
            self.is_rerouted = any(
                str(getattr(settings, it, "")) != str(wanted[it]) for it in names
            )
        seen.has_passed, endpoint.has_passed, endpoint.is_down = not self.is_rerouted, True, False

    async def after_grant(self, name: Any) -> None:
        """Check that the pool sees a granted lock. After an error, the caller retries or cancels."""
        # This changes nothing, and its error has a holder's fencing token, which is unique across databases.
        args = ("LOCK.RENEW", name, "resplock-database-check")
        ask_own = partial(self._session.ask, self._limits, args)

        async def compare(_: Any, ask: Ask) -> None:
            before, found = str(await ask_own()), str(await ask(args))
            if found != before and found != (after := str(await ask_own())):
                if before == after:
                    raise self._endpoint.database_error(None)
                raise Unsent(ConnectionError("the lock's holders have changed"))

        try:
            await self._test(compare)
        except retries.COMMAND_ERRORS as error:
            raise ConnectionError(f"failed to check the pool's database: {error}") from error

    async def _test(self, test: Use) -> None:
        """Test the next connection, unless the pool cannot provide one and passes without it."""
        endpoint, pool, checkouts = self._endpoint, self._pool, self._session.checkouts
        timeout_s = self._limits.reply_timeout_s(pool.connection_kwargs.get("socket_timeout"))
        try:
            if self._has_override:
                await checkouts.warm_up(pool, endpoint.observe, self._until(timeout_s))
            await checkouts.use(pool, test, self._until(timeout_s), in_caller=self._has_override)
        except ForkedError:
            raise
        except RedisError as error:
            is_full = pools.is_exhaustion(error) or retries.is_connection_limit(error)
            if not self._has_override:
                # After an error reply, the connection is still open, and may still differ.
                if is_full or not isinstance(error, ResponseError) or endpoint.address is not None:
                    return
            elif not endpoint.may_select:
                can_move = endpoint.members is not None
                endpoint.is_down = can_move and is_node_error(error) and not is_full
                if is_full or endpoint.is_down:
                    return
            if is_node_error(error) and not is_full:  # a list of clients may have a reachable pool
                endpoint.failed(Node([endpoint]), error)
            retries.explain_login(error, pool.connection_kwargs)
            raise

    def _until(self, timeout_s: float) -> float:
        return min(clock() + timeout_s, self._limits.deadline)


async def _identify(ask: Ask) -> tuple[str, str]:
    """Return a connection's database and user. Unlike CLIENT INFO, HELLO needs no permission."""
    if isinstance(reply := await ask(("HELLO",)), Exception):
        raise reply
    if "db" not in (found := fields(reply)):
        raise dialing.unsupported_server("the pool's server")
    return str(found["db"]), text(found["user"])
