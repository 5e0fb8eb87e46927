"""A fake cluster for the console tests, with canned replies."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable, Collection
from typing import Any

from resplock.console.client import Argument, AuthFailed, Credentials, LockMessage, Unreachable
from resplock.console.nodes import Node
from tests.e2e.waiting import DEADLINE_S

HERE = Node("127.0.0.1", 7379)

STATUS = {
    b"id": b"n1",
    b"role": b"leader",
    b"term": 4,
    b"leader_id": b"n1",
    b"commit_index": 9,
    b"last_applied": 9,
    b"last_log_term": 4,
    b"last_log_index": 9,
    b"removed": 0,
    b"members": [{b"id": b"n1", b"address": b"127.0.0.1:7379", b"is_voter": 1}],
    b"peers": [],
    b"version": b"0.3.0",
    b"upgrade": None,
    b"advice": b"",
}
TOTALS = ("acquisitions", "refusals", "releases", "expired", "broken")


def stats(total: int = 0) -> dict[bytes, int]:
    """Return a LOCK.STATS reply."""
    return {b"waiters": 2, b"active_locks": 1, **{name.encode(): total for name in TOTALS}}


def lock(key: bytes, owner: bytes | None = b"worker-a", **more: Any) -> dict[bytes, Any]:
    """Return a LOCK.GET reply."""
    fields = {name.encode(): value for name, value in more.items()}
    return {
        b"key": key,
        b"owner": owner,
        b"mode": b"exclusive",
        b"version": 7,
        b"acquired_at": 1000,
        b"ttl_ms": 30_000,
        b"limit": 1,
        b"waiter_count": 0,
        b"metadata": {},
        **fields,
    }


async def eventually(look: Callable[[], object]) -> None:
    """Let other tasks run until the function returns a true value."""
    async with asyncio.timeout(DEADLINE_S):
        while not look():  # noqa: ASYNC110 - what it waits for has no event
            await asyncio.sleep(0)


class FakeCluster:
    """Replies by command name, with a value, an error, or the next item of an iterator."""

    def __init__(self, passwords: dict[str, str] | None = None) -> None:
        """passwords: the password of each user, or None to accept any login."""
        self.passwords = passwords
        self.is_up = True
        self.calls: list[tuple[str, tuple[Argument, ...]]] = []
        """The user and the words of each command received."""
        self.replies: dict[str, Any] = {
            "RAFT.STATUS": STATUS,
            "INFO": {"connected_clients": 3, "instantaneous_ops_per_sec": 12},
            "LOCK.STATS": stats(),
            "LOCK.LIST": (b"0", [lock(b"orders/42")]),
            "LOCK.GET": lock(b"orders/42"),
            "LOCK.BREAK": 1,
        }
        self.events: asyncio.Queue[LockMessage | None] = asyncio.Queue()
        self.refusal: Exception | None = None
        """An error to raise to subscribers instead of sending events."""
        self.subscriptions: list[Collection[bytes] | None] = []

    def client(self, credentials: Credentials | None) -> FakeClient:
        return FakeClient(self, credentials)

    def sent(self, command: str) -> list[tuple[Argument, ...]]:
        """Return the arguments of each call of `command`."""
        return [args[1:] for _, args in self.calls if args[0] == command]


class FakeClient:
    """One logged-in user's client of a `FakeCluster`."""

    def __init__(self, cluster: FakeCluster, credentials: Credentials | None) -> None:
        self.cluster = cluster
        self.credentials = credentials
        self.is_closed = False

    async def verify(self) -> None:
        if not self.cluster.is_up:
            raise Unreachable("connection refused")
        passwords = self.cluster.passwords
        if passwords is None:
            return
        if (
            self.credentials is None
            or passwords.get(self.credentials.user) != self.credentials.password
        ):
            raise AuthFailed("wrong password")

    async def execute(self, *args: Argument) -> Any:
        await self.verify()
        self.cluster.calls.append((self.credentials.user if self.credentials else "", args))
        reply = self.cluster.replies[str(args[0])]
        if hasattr(reply, "__next__"):
            reply = next(reply)
        if isinstance(reply, Exception):
            raise reply
        return reply

    async def execute_on(self, node: Node, *args: Argument) -> Any:
        return await self.execute(*args)

    async def events(self, keys: Collection[bytes] | None) -> AsyncGenerator[LockMessage | None]:
        await self.verify()
        if self.cluster.refusal is not None:
            raise self.cluster.refusal
        self.cluster.subscriptions.append(keys)
        yield None
        while True:
            yield await self.cluster.events.get()

    async def close(self) -> None:
        self.is_closed = True
