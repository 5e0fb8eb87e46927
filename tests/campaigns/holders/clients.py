"""The clients of docs/disruptions.md. Each connects in its constructor, and is then polled by a thread."""

import select
import ssl
import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import Any, ClassVar

import redis
from redis.exceptions import LockNotOwnedError

import resplock
from resplock import limits
from tests.campaigns.drills.memory import call
from tests.campaigns.holders import security
from tests.campaigns.holders.lock_types import longest_key
from tests.campaigns.holders.table import Kind
from tests.framework.cluster import ClusterNode
from tests.framework.waiting import eventually
from tests.framework.wire import ConnectionClosed, ErrorReply, Wire

TTL_S = 10
_SILENCE_MS = 9_000
_PING_INTERVAL_S = 1
_WAIT_MS = 600_000


class Disturbed(Exception):
    """A client has lost its lock, subscription or queue position, or could not get it."""


DISTURBANCES = (
    Disturbed,
    ConnectionClosed,
    ConnectionError,
    TimeoutError,
    ssl.SSLError,
    redis.RedisError,
)
"""The exceptions with which a client reports that. Any other is a bug in the drill."""


class Client(ABC):
    """A client of `nodes[0]`. Its constructor and methods raise one of `DISTURBANCES`."""

    kind: ClassVar[Kind]

    def __init__(
        self, nodes: Sequence[ClusterNode], name: str, ttl_s: int, cleanup: ExitStack
    ) -> None:
        """name: a new name for its key and its owner. ttl_s: its lock's TTL, if it renews one."""
        self.nodes, self.node, self.name, self.ttl_s = nodes, nodes[0], name, ttl_s
        self._cleanup = cleanup
        self._start()

    @abstractmethod
    def _start(self) -> None: ...

    @abstractmethod
    def poll(self) -> None:
        """Do what is due during the event, such as a renewal."""

    @abstractmethod
    def verify(self) -> None:
        """Confirm with the healthy cluster that nothing was lost silently."""

    def _redis(self, node: ClusterNode) -> redis.Redis:
        login = security.redis_py_login(node)
        return self._cleanup.enter_context(redis.Redis(node.host, node.port, **login))

    def _wire(self) -> Wire:
        return self._cleanup.enter_context(self.node.wire(protocol=3, **security.APPLICATION_LOGIN))


def _expect(condition: object, reason: str) -> None:
    if not condition:
        raise Disturbed(reason)


def _granted(reply: Any) -> int:
    """Return the fencing token of a grant."""
    _expect(isinstance(reply, dict) and reply[b"status"] == b"granted", f"no grant: {reply!r}")
    return reply[b"version"]


def _expect_silence(wire: Wire) -> None:
    if select.select([wire], [], [], 0)[0]:
        raise Disturbed(f"unexpected reply: {wire.receive()!r}")


class OfficialHolder(Client):
    kind = Kind.OFFICIAL

    def _start(self) -> None:
        clients = [self._redis(node) for node in self.nodes]
        _expect(self._acquire(clients), "no grant")
        self._cleanup.callback(self._release)

    def _acquire(self, clients: list[redis.Redis]) -> bool:
        self._lock = resplock.Lock(clients, self.name, ttl=self.ttl_s, thread_local=False)
        return self._lock.acquire(blocking=False)

    def _release(self) -> None:
        with suppress(redis.RedisError):  # `poll` has reported a lost lock
            self._lock.release()

    def poll(self) -> None:
        _expect(not self._lock.lost, "lost its lock")

    def verify(self) -> None:
        _expect(not self._lock.lost and self._lock.owned(), "lost its lock")


class Candidate(OfficialHolder):
    """Leads an election with the longest owner. The conformance drivers offer neither."""

    def _acquire(self, clients: list[redis.Redis]) -> bool:
        candidate = self.name.ljust(limits.METADATA_VALUE_BYTES_MAX, ".")
        self._lock = resplock.Election(clients, longest_key(self.name), candidate, self.ttl_s)
        owner = self.name.ljust(limits.OWNER_BYTES_MAX, ".")
        return self._lock.acquire(blocking=False, token=owner)


class RedisPyHolder(Client):
    kind = Kind.REDIS_PY

    def _start(self) -> None:
        client = self._redis(self.node)
        self._lock = client.lock(self.name, timeout=self.ttl_s, thread_local=False)
        self._renewed_s = time.monotonic()
        _expect(self._lock.acquire(blocking=False), "no grant")
        # A cluster's first renewal also loads the script, which takes three round trips in all.
        self._lock.reacquire()

    def poll(self) -> None:
        now_s = time.monotonic()
        if now_s >= self._renewed_s + self.ttl_s / 3:
            try:
                self._lock.reacquire()
            except LockNotOwnedError:
                raise Disturbed("lost its lock") from None
            except redis.RedisError:
                return  # the next poll retries
            self._renewed_s = now_s

    def verify(self) -> None:
        _expect(self._lock.owned(), "lost its lock")


class OncloseHolder(Client):
    kind = Kind.ONCLOSE

    def _start(self) -> None:
        self._connection = self._wire()
        self._acquire()

    def _acquire(self) -> None:
        words = "LOCK.ACQUIRE", self.name, self.name, "TTL", 0, "ONCLOSE", "RELEASE"
        self._version = _granted(self._connection.call(*words))

    def poll(self) -> None:
        _expect_silence(self._connection)

    def verify(self) -> None:
        reply = self._connection.call("LOCK.CHECK", self.name, self._version)
        _expect(reply == 1, f"lost its lock on an open connection: {reply!r}")


class Watcher(OncloseHolder):
    kind = Kind.WATCHER

    def _start(self) -> None:
        self._connection = self._wire()
        reply = self._connection.call("CLIENT", "ALIVE", _SILENCE_MS, self.name)
        _expect(reply == "OK", f"CLIENT ALIVE failed: {reply!r}")
        self._heard_s = time.monotonic()
        self._acquire()

    def poll(self) -> None:
        super().poll()
        sent_s = time.monotonic()
        if sent_s >= self._heard_s + _PING_INTERVAL_S:
            reply = self._connection.call("PING")
            _expect(reply == "PONG", f"PING failed: {reply!r}")
            # docs/locking.md tells a watcher to stop working after this time.
            silence_ms = (time.monotonic() - self._heard_s) * 1000
            _expect(silence_ms < _SILENCE_MS * 2 / 3, f"no PONG for {silence_ms:.0f} ms")
            self._heard_s = sent_s


class Subscriber(Client):
    kind = Kind.SUBSCRIBER

    def _start(self) -> None:
        self._connection = self._wire()
        reply = self._connection.call("SUBSCRIBE", f"__lock__:{self.name}")
        _expect(not isinstance(reply, ErrorReply), f"SUBSCRIBE failed: {reply!r}")

    def poll(self) -> None:
        _expect_silence(self._connection)

    def verify(self) -> None:
        _granted(call(self.node, "LOCK.ACQUIRE", self.name, "publisher"))
        message = self._connection.receive()
        _expect(b"event=acquired" in message[-1], f"missed an event: {message!r}")


class Waiter(Client):
    kind = Kind.WAITER

    def _start(self) -> None:
        self._connection = self._wire()
        _granted(self._connection.call("LOCK.ACQUIRE", self.name, "blocker", "TTL", 0))
        self._connection.send("LOCK.ACQUIRE", self.name, self.name, "WAIT", _WAIT_MS)
        eventually(self._is_queued, f"{self.name} is queued")

    def _is_queued(self) -> bool:
        self.poll()
        return call(self.node, "LOCK.GET", self.name)[b"waiter_count"] == 1

    def poll(self) -> None:
        _expect_silence(self._connection)

    def verify(self) -> None:
        _expect(self._is_queued(), "lost its queue position")
        call(self.node, "LOCK.RELEASE", self.name, "blocker")
        _granted(self._connection.receive())


CLIENTS = (OncloseHolder, Watcher, Subscriber, Waiter, RedisPyHolder, OfficialHolder)
"""In starting order. The first one's grant shows that the node has contact with a quorum."""
