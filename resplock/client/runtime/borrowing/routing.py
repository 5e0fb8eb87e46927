"""Choose between the locks' own connection and a pooled one, for each command and wait.

Invariants:

- While the pool's database is uncertain, no acquire for that pool's node uses the own connection. A renewal
  or release may, because its fencing token matches no lock in another database.
- Waits borrow at most half of a pool, so that their locks' holders can still renew and release.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from redis.exceptions import ResponseError, TimeoutError

from resplock import limits
from resplock.client.process import process_key
from resplock.client.protocol.acquisition import OVERRUN_S
from resplock.client.protocol.effects import Args, Priority, Send, SharedWait, clock
from resplock.client.protocol.retries import (
    COMMAND_ERRORS,
    CannotWait,
    Skipped,
    Unsent,
    is_connection_limit,
    is_node_error,
    unwrap,
)
from resplock.client.runtime.borrowing import comparison, notices, pools
from resplock.client.runtime.borrowing.copies import is_copyable, known_pool
from resplock.client.runtime.borrowing.lender import Difference, Lender
from resplock.client.runtime.borrowing.sending import Borrower, Sender
from resplock.client.runtime.calls import Call, FairSemaphore
from resplock.client.runtime.connections import Channel, Connections
from resplock.client.runtime.driver import Driver, resolved
from resplock.client.runtime.nodes import next_endpoint
from resplock.client.runtime.pipeline import Pipeline
from resplock.client.runtime.session import Session

AT_LIMIT_S = 60.0
"""How long to borrow after the server has rejected one more connection."""
UNCERTAIN_WAIT_S = 4.0
"""The longest WAIT while the database is uncertain. Only an overdue reply reveals a hung node."""
_BORROWERS_MAX = 16
"""The limit for concurrent commands of one priority, other than waits. Each may open a connection."""


class BorrowingSession(Session):
    """A session that diverts commands to pooled connections where it must. Thread-safe.

    Locks normally use a connection of their own, which is opened with the settings of the application's pool.
    It lacks what the application has changed on a pooled connection since, as with SELECT or AUTH, and so it
    could lock a key in the wrong database. Each command's route follows from what the pools' `Lender` objects
    have recorded.

    | State of the pool  | `Lender` has           | Commands use           | Waits use                       |
    | ------------------ | ---------------------- | ---------------------- | ------------------------------- |
    | not compared       | not `is_known`         | a comparison first, if | the same                        |
    |                    |                        | the pool is in use     |                                 |
    | equivalent         | no `differences`       | the own connection     | the own connection              |
    | different          | DATABASE or LOGIN      | the pool               | the pool                        |
    | database uncertain | POSSIBLE_DATABASE      | mostly the pool        | the own connection, once a test |
    |                    |                        |                        | shows the same database         |
    | possibly different | any other `Difference` | mostly the pool        | the own connection              |
    | server at limit    | `at_limit_until` ahead | an idle connection of  | the own connection              |
    |                    |                        | a full pool, if any    |                                 |

    `_send_despite_difference` has the exceptions to "mostly": they keep a held lock alive while the pool is
    exhausted or its node fails. A pool that overrides `get_connection` also gets most commands, because
    the override may treat each caller differently.
    """

    def __init__(self, driver: Driver, lenders: Sequence[Lender]) -> None:
        super().__init__(driver, _ConnectionsBesidePool(driver, lenders))
        self._lenders = lenders
        self._borrower = Borrower(driver)
        self._comparisons = FairSemaphore(1)
        self._borrowed_commands = {each: FairSemaphore(_BORROWERS_MAX) for each in Priority}
        self._borrowed_waits: set[Call] = set()

    def close(self) -> None:
        super().close()
        if self.driver.process == process_key() and not self.driver.is_closed:
            self._borrower.close()

    # --- what is known about the pools ------------------------------------------------------------

    def _has_found(self, *differences: Difference) -> bool:
        """Return whether any pool has one of these differences. After a failover, the next one may too."""
        return any(not each.differences.isdisjoint(differences) for each in self._lenders)

    @property
    def sees_all_holds(self) -> bool:
        return not self._has_found(Difference.DATABASE, Difference.POSSIBLE_DATABASE)

    @property
    def _must_borrow(self) -> bool:
        """Whether the locks' own connections are known to be unusable, even for waits and failovers."""
        return self._has_found(Difference.DATABASE, Difference.LOGIN)

    @property
    def _has_opaque_override(self) -> bool:
        """Whether an override may select a database for each caller, and the server does not report it."""
        return any(
            each.overrides_get_connection and Difference.POSSIBLE_DATABASE in each.differences
            for each in self._lenders
        )

    # --- commands --------------------------------------------------------------------------------

    async def send(self, command: Send) -> Any:
        self._skip_if_contended(command)
        if command.waits:
            return await self._borrow(command, is_slice=True)
        lender = next_endpoint(self._lenders)
        if command.priority is Priority.OTHER and self._must_compare(lender):
            await self._compare(lender, command, self.connections.commands)
        may_differ = lender.overrides_get_connection or any(it.differences for it in self._lenders)
        if may_differ and self.driver.may_use_pools:
            return await self._send_despite_difference(lender, command)
        if lender.is_failing or not self._lends_at_limit(lender):
            try:
                return await super().send(command)
            except Unsent as unsent:
                if not (is_connection_limit(unsent) and self._lends_at_limit(lender)):
                    raise
        return await self._borrow(command)

    def _lends_at_limit(self, lender: Lender) -> bool:
        return clock() < lender.at_limit_until and _has_spare_connection(self.driver, lender)

    async def _send_despite_difference(self, lender: Lender, command: Send) -> Any:
        if self._must_borrow:
            return await self._borrow(command)
        if lender.address is not None:
            borrows = self._has_opaque_override or _prefers_copy(lender, command)
            return await (self._borrow(command) if borrows else super().send(command))
        if command.priority is Priority.RENEWAL and pools.is_exhausted(known_pool(lender)):
            return await super().send(command)
        if command.priority is not Priority.OTHER and lender.is_failing:
            # The pool reconnects to the first address of a host name, even if that one hangs.
            try:
                return await super().send(command)
            except Unsent as unsent:
                if isinstance(unsent.error, TimeoutError):
                    raise
            except ResponseError as error:
                # Any other rejection may be due to the database or the user, so the pool decides.
                if is_node_error(error):
                    raise
        return await self._borrow(command)

    async def _borrow(self, command: Send, *, is_slice: bool = False) -> Any:
        """Execute a `Send` on a pooled connection."""
        call, semaphore = self._call_of(command.attempts), self._borrowed_commands[command.priority]
        lender = next_endpoint(self._lenders)
        notices.log_once(lender, is_at_limit=clock() < lender.at_limit_until)
        try:
            if command.waits:
                self._borrowed_waits.add(call)
                if len(self._borrowed_waits) > pools.limit_of(known_pool(lender)) // 2:
                    raise CannotWait
            else:
                await semaphore.enter(call, clock() + command.timeout_s, command.deadline)
                lender = next_endpoint(self._lenders)  # an earlier caller may have failed over
            return await self._borrower.send(lender, command, is_slice=is_slice)
        finally:
            self._borrowed_waits.discard(call)
            semaphore.leave(call)

    # --- waits -----------------------------------------------------------------------------------

    async def wait(self, wait: SharedWait) -> Any:
        lender = next_endpoint(self._lenders)
        probe = Send((), wait.patience_s, deadline=wait.deadline)
        if self._must_compare_for_waiter(lender):
            await self._compare(lender, probe, self.connections.waits)
        if may_share := await self._may_share(lender, wait, probe):
            return await super().wait(wait)
        if lender.overrides_get_connection:
            raise Skipped
        # Not in slices, because the end of a slice closes the connection that the application changed. The
        # server ends the wait instead. That costs the queue position, so it is early only while in doubt.
        wait_s = UNCERTAIN_WAIT_S if may_share is None else limits.WAIT_MS_MAX / 1000
        return await self._borrow(
            wait.command(clock(), wait_s)._replace(timeout_s=wait_s + OVERRUN_S)
        )

    async def _may_share(self, lender: Lender, wait: SharedWait, probe: Send) -> bool | None:
        """Return whether the own connection is equivalent for a wait, or None if unknown. Raises Unsent."""
        if self._must_borrow:
            return False
        if Difference.POSSIBLE_DATABASE not in lender.differences:
            return True
        if lender.address is not None and not lender.overrides_get_connection:
            return True  # the connection that the application may have changed has failed
        senders = self._senders(lender, probe, self.connections.waits)
        try:
            is_same = await comparison.is_same_database(wait, *senders)
        except COMMAND_ERRORS as error:
            if is_connection_limit(error):
                return False
            raise Unsent(unwrap(error)) from error
        if is_same and not lender.overrides_get_connection:
            lender.differences.discard(Difference.POSSIBLE_DATABASE)
        return is_same

    # --- comparisons -----------------------------------------------------------------------------

    def _must_compare(self, lender: Lender) -> bool:
        """Return whether the pool's next connection may have a change that is not known yet."""
        if lender.is_known or lender.address is not None:
            return False
        pool = known_pool(lender)
        # The next connection of an exhausted pool is one of those in use.
        is_open = pools.next_socket(pool) is not None or (
            not lender.is_cluster and pools.is_exhausted(pool)
        )
        return is_open or self._comparisons.is_taken or lender.overrides_get_connection

    def _must_compare_for_waiter(self, lender: Lender) -> bool:
        """Like `_must_compare`, but true for every waiter if an override may treat its caller differently."""
        if not lender.overrides_get_connection or self._must_borrow:
            return self._must_compare(lender)
        return lender.address is None or is_copyable(lender)

    async def _compare(self, lender: Lender, command: Send, channel: Channel) -> None:
        """Record how the pool's next connection differs, within the limits of `command`. Raises Unsent."""
        call = Call(self.driver.signal())
        try:
            await self._comparisons.enter(call, clock() + command.timeout_s, command.deadline)
            # An override may treat each caller differently.
            if not lender.is_known or lender.overrides_get_connection:
                await comparison.compare(lender, *self._senders(lender, command, channel))
                if Difference.NO_OWN_CONNECTION in lender.differences:
                    lender.at_limit_until = clock() + AT_LIMIT_S
                lender.is_compared = True
        except (*COMMAND_ERRORS, RuntimeError) as error:
            # A connection from another event loop is unusable, and has now been closed.
            if lender.overrides_get_connection or not isinstance(unwrap(error), RuntimeError):
                raise Unsent(unwrap(error)) from error
        finally:
            self._comparisons.leave(call)

    def _senders(self, lender: Lender, command: Send, channel: Channel) -> tuple[Sender, Sender]:
        """Return senders for the pooled and the own connection, with the time limits of `command`."""

        def question(args: Args) -> Send:
            return Send(args, command.timeout_s, deadline=command.deadline)

        return (
            lambda args: self._borrower.send(lender, question(args)),
            lambda args: self._send(channel, Call(self.driver.signal()), question(args)),
        )


class _ConnectionsBesidePool(Connections):
    """Own connections that share the server's connection limit with the application's pool."""

    async def make_room(
        self, channel: Channel, rejected: Pipeline, command: Send, error: Exception
    ) -> None:
        lender = rejected.node.endpoint
        assert isinstance(lender, Lender)
        if channel is self.commands and _has_spare_connection(self._driver, lender):
            lender.at_limit_until = clock() + AT_LIMIT_S
            return
        await super().make_room(channel, rejected, command, error)
        # A pooled connection that the application has changed would lose that change.
        is_replaceable = lender.is_compared and not lender.differences
        if is_replaceable and (channel is self.commands or command.waits):
            pool: Any = lender.pool()
            with suppress(Exception):  # not every kind of pool can close only its idle connections
                await resolved(pool.disconnect(inuse_connections=False))


def _has_spare_connection(driver: Driver, lender: Lender) -> bool:
    """Return whether the pool is full, and has an open, idle connection to the node in use."""
    if lender.is_cluster or lender.address is not None or not driver.may_use_pools:
        return False
    return pools.is_full(lender.pool()) and pools.next_socket(lender.pool()) is not None


def _prefers_copy(lender: Lender, command: Send) -> bool:
    """Return whether to borrow on a fallback node, although no difference has been found.

    An acquire must, because it may be the first for which an override selects a database. Commands for a
    held lock are safe in any database, so they avoid a copy that may still lead to the failed node.
    """
    if not is_copyable(lender):
        return False
    reached = [(each.host, each.port) for each in pools.connections_of(known_pool(lender))]
    return command.priority is Priority.OTHER or lender.address in reached
