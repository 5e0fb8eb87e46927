"""Leader election: the candidate that holds a lock is the leader."""

import math
from collections.abc import AsyncIterator, Coroutine, Iterator
from typing import Any, NamedTuple, Unpack

from resplock.client.lock_base import LockBase
from resplock.client.locks import AsyncLockBase, SyncLock
from resplock.client.protocol.commands import Fields, Name, Target, text
from resplock.client.protocol.effects import Args, PushConnection, Receive, Sleep, Steps
from resplock.client.protocol.options import Duration, LockOptions
from resplock.client.protocol.retries import BACKOFF_MAX_S, COMMAND_ERRORS

_CANDIDATE = "candidate"
"""The lock's metadata field that stores the leader's name."""
_POLL_INTERVAL_S = 5.0
"""How often an observer polls for the leader if no event arrives. A failover can drop events."""

_UNKNOWN = object()
"""An observer's initial state, which differs from every leader and from None."""


class Leader(NamedTuple):
    """The leader of an election: its candidate name and its fencing token (`version`).

    Each new leader has a higher fencing token.
    """

    candidate: str
    version: int


class _ElectionBase[LostT](LockBase[LostT]):
    """The base class of Election and AsyncElection."""

    candidate: str

    @property
    def is_leader(self) -> bool:
        """Whether this candidate is the leader, according to local state. Does not contact the server."""
        return self.remaining > 0

    def _leader(self) -> Steps[Leader | None]:
        info = yield from self._info()
        return None if info is None else _leader_of(info)

    def _next_leader(self, push_connection: PushConnection, known: object) -> Steps[Any]:
        """Wait until the leader differs from `known`, and return the new leader or None."""
        while True:
            try:
                # Any event, or a timeout, only triggers the query below.
                yield Receive(push_connection, (), _POLL_INTERVAL_S)
            except COMMAND_ERRORS as error:
                push_connection.close(error)
                yield Sleep(BACKOFF_MAX_S)
            leader = yield from self._leader()
            if leader != known:
                return leader

    @property
    def _subscription(self) -> Args:
        """The command that subscribes to the lock's events."""
        name = self.name
        return ("SUBSCRIBE", b"__lock__:" + (name.encode() if isinstance(name, str) else name))


class Election(_ElectionBase[Any], SyncLock):
    """Leader election: at most one of the candidates that use the same name is the leader.

        while True:
            with resplock.Election(client, "scheduler", candidate="web-1") as election:
                while not election.lost:
                    schedule(version=election.fencing_token)

    An Election has the methods and properties of a Lock. `fencing_token` is the leader's, and `lost`
    and `on_lost` report the loss of leadership. Such a loss is normal, so by default leaving the `with` block
    does not raise an exception for it.
    """

    def __init__(
        self,
        redis: Any,
        name: Name,
        candidate: str,
        ttl: Duration | None = 10.0,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create a candidate. It does not campaign until you call `campaign` or enter a `with` block.

        Args:
            redis: A redis-py client, or a list of clients, as for Lock.
            name: The name of the election, which is the key of its lock.
            candidate: This candidate's name, as reported to observers.
            ttl: Seconds until another candidate can take over if this one stops renewing.
            **options: See LockOptions. `thread_local` defaults to False, so all threads share the
                leadership. `raise_on_release_error` also defaults to False.
        """
        super().__init__(redis, Target((name,)), ttl, _with_candidate(options, candidate))
        self.candidate = candidate

    def campaign(self, blocking_timeout: Duration | None = None) -> bool:
        """Wait to become the leader, and return whether this candidate was elected.

        `blocking_timeout` is the maximum wait in seconds. None uses the constructor's option, which defaults
        to no limit. Raises the same exceptions as `acquire`.
        """
        return self.acquire(blocking_timeout=blocking_timeout)

    def resign(self) -> None:
        """Give up the leadership. The next candidate in the queue takes over immediately."""
        self.release()

    def leader(self) -> Leader | None:
        """Ask the server for the current leader. Return None if there is no leader."""
        return self._sync.run(self._leader())

    def observe(self) -> Iterator[Leader | None]:
        """Yield the current leader and then each change, indefinitely. None means that there is no leader.

        A change is reported immediately after an event, and otherwise within 5 seconds. Changes in quick
        succession may be coalesced. Each observer has a connection of its own.
        """
        known: Any = _UNKNOWN
        push_connection = self._sync.push_connection(self._subscription)
        try:
            while True:
                known = self._sync.run(self._next_leader(push_connection, known))
                yield known
        finally:
            push_connection.close()


class AsyncElection(_ElectionBase[Any], AsyncLockBase):
    """The asyncio version of Election. Await its methods, and use `async for` with `observe`."""

    def __init__(
        self,
        redis: Any,
        name: Name,
        candidate: str,
        ttl: Duration | None = 10.0,
        **options: Unpack[LockOptions],
    ) -> None:
        """Create a candidate with a redis.asyncio client. See Election for the arguments."""
        super().__init__(redis, Target((name,)), ttl, _with_candidate(options, candidate))
        self.candidate = candidate

    def campaign(self, blocking_timeout: Duration | None = None) -> Coroutine[Any, Any, bool]:
        """Wait to become the leader, and return whether this candidate was elected. See
        `Election.campaign`."""
        return self.acquire(blocking_timeout=blocking_timeout)

    def resign(self) -> Coroutine[Any, Any, None]:
        """Give up the leadership. The next candidate in the queue takes over immediately."""
        return self.release()

    async def leader(self) -> Leader | None:
        """Ask the server for the current leader. Return None if there is no leader."""
        return await self._async.run(self._leader())

    async def observe(self) -> AsyncIterator[Leader | None]:
        """Yield the current leader (or None) and then each change. See `Election.observe`."""
        known: Any = _UNKNOWN
        push_connection = self._async.push_connection(self._subscription)
        try:
            while True:
                known = await self._async.run(self._next_leader(push_connection, known))
                yield known
        finally:
            push_connection.close()


def _with_candidate(options: LockOptions, candidate: str) -> LockOptions:
    metadata = {**options.get("metadata", {}), _CANDIDATE: candidate}
    defaults: LockOptions = {"thread_local": False, "raise_on_release_error": False}
    defaults["blocking_timeout"] = math.inf  # a candidate waits, even with `at_least`
    return {**defaults, **options, "metadata": metadata}


def _leader_of(info: Fields) -> Leader | None:
    """Return the lock's holder as a `Leader`, named by its candidate metadata or else by its owner."""
    owner = info.get("owner")
    if owner is None:
        return None
    return Leader(text(info["metadata"].get(_CANDIDATE, owner)), int(info["version"]))
