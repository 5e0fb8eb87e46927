"""The clients that run beside those of `tests.framework.histories.cluster_load`.

Each writing workload has its own keys. The checkers' search grows with the concurrent and unanswered
commands of one key. So each key has at most four clients, which send one command at a time.
"""

import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

import redis
from redis.backoff import NoBackoff
from redis.exceptions import LockNotOwnedError
from redis.retry import Retry

from tests.framework.cluster import ClusterNode
from tests.framework.histories.cluster_load import (
    KEYS,
    REPLY_TIMEOUT_S,
    Session,
    milliseconds,
    reply_of,
)
from tests.framework.histories.history import Command
from tests.framework.histories.load import argv_of
from tests.framework.wire import ErrorReply, by_field

TTL_S = 5.0
"""Less than the lifetime of an unclaimed grant, so that no hold ends before its TTL."""
ABANDONED_TTL_S = 0.2
"""The TTL of the holds that are left to expire."""
WAITS_MS = (10, 100, 1000)
"""All are less than `REPLY_TIMEOUT_S`."""
SEMAPHORE_LIMIT = 3
_RESEND_S = 1.0
"""Longer than the latency of a busy node, which the additional reads would slow down further."""
_PERMANENT_KEYS = [key.name for key in KEYS if not key.ttl_ms]


class Reader(Session):
    """Only reads, and never leaves its node, so that a deposed leader is still asked for its state.

    A write would block the connection until that leader steps down. So would a read of an overdue lock. The
    client keeps sending while its node is silent, so a paused leader finds recent reads when it resumes.
    """

    workload = "pinned reads"
    pace_s = 0.01

    def return_home(self) -> None:
        """Keep the connection."""

    def _switch_node(self) -> None:
        self._disconnect()

    def _batch(self) -> None:
        """Read one lock. Whenever the node is silent for a while, also read all the others."""
        connection, sent, received = self._connection, [], 0

        def send(keys: list[str]) -> None:
            for key in keys:
                now = time.monotonic()
                sent.append(Command(self.number, len(self.commands), "GET", key, self.owner, now))
                self.commands.append(sent[-1])
            connection.send_packed_command(
                connection.pack_commands(("LOCK.GET", it) for it in keys)
            )

        with self._recording(sent):
            send([self._rng.choice(_PERMANENT_KEYS)])
            while received < len(sent):
                if connection.can_read(_RESEND_S) or self._stopped.is_set():
                    self._record_reply(sent[received].number, reply_of(connection.read_response))
                    received += 1
                else:
                    send(_PERMANENT_KEYS)


class _Stopped(Exception):
    """The client was stopped in the middle of a lock cycle."""


class _CycleSession(Session):
    """Runs lock cycles, each with a new owner. Retries a command on other nodes until it has a result."""

    pace_s = 0.02

    def _batch(self) -> None:
        self.owner = f"owner{self.number}.{len(self.commands)}"
        with suppress(_Stopped):
            self._cycle()

    def _cycle(self) -> None:
        raise NotImplementedError

    def _command(self, kind: str, **fields: Any) -> Command:
        return Command(self.number, 0, kind, self.workload, self.owner, 0.0, **fields)

    def _acquire(self, **fields: Any) -> Command:
        return self._command("ACQUIRE", request=f"request{len(self.commands)}", **fields)

    def _prepare(self, command: Command) -> Command:
        """Connect, and return a copy of the command that is next in the history."""
        if not self._await_connection():
            raise _Stopped
        return replace(command, number=len(self.commands), invoked=time.monotonic())

    def _call(self, command: Command, *options: object) -> tuple[Any, ...]:
        """Send a command until it has a result, and return that."""
        while True:
            self._exchange([self._prepare(command)], [(*_words(command), *options)])
            sent = self.commands[-1]
            if not sent.is_unknown and not sent.is_rejected:
                return sent.reply
            self._switch_node()
            self._stopped.wait(self.pace_s)

    def _outcome(self, number: int, reply: Any) -> tuple[Any, ...]:
        if reply is None or isinstance(reply, ErrorReply):
            return super()._outcome(number, reply)
        command, fields = self.commands[number], by_field(reply)
        match command.kind, fields.get("status"):
            case "ACQUIRE", b"timeout":
                return "timedout", (fields["owner"] or b"").decode(), fields["version"]
            case "ACQUIRE", b"lost":
                return "lost", fields["version"]
            case "RELEASE", _:
                return "released", fields["holds"]
            case "GET", _:
                queue = tuple(by_field(each)["owner"].decode() for each in fields["waiters"])
                self.commands[number] = replace(command, queue=queue)
                holders = map(by_field, fields.get("holders", [reply]))
                pairs = [(each["owner"].decode(), each["version"]) for each in holders]
                return "info", *(value for pair in pairs for value in pair)
        return super()._outcome(number, reply)


def _words(command: Command) -> tuple[object, ...]:
    words = list(argv_of(command, milliseconds(command.ttl)))
    if command.request:
        words += ["REQUEST", command.request]
    if command.limit:
        words += ["LIMIT", command.limit, "PERMITS", command.permits]
    return *words, *["SHARED"] * command.shared, *["REENTRANT"] * command.reentrant


class Waiter(_CycleSession):
    """Waits for an exclusive lock, reads its holders and its queue, and then releases or abandons it."""

    workload = "waiting"

    def _mode(self) -> dict[str, Any]:
        return {}

    def _cycle(self) -> None:
        rng = self._rng
        abandons = rng.random() < 0.05
        acquire = self._acquire(ttl=ABANDONED_TTL_S if abandons else TTL_S, **self._mode())
        if self._call(acquire, "WAIT", rng.choice(WAITS_MS))[0] != "granted" or abandons:
            return
        self._stopped.wait(rng.uniform(0, 2 * self.pace_s))
        self._call(self._command("GET"), "WAITERS")
        if rng.random() < 0.2:
            self._call(self._command("RENEW", ttl=TTL_S))
        self._call(self._command("RELEASE"))


class SharedWaiter(Waiter):
    """Waits for one lock as a reader, or sometimes as a writer."""

    workload = "shared"

    def _mode(self) -> dict[str, Any]:
        return {"shared": self._rng.random() < 0.7}


class SemaphoreWaiter(Waiter):
    """Waits for one or two permits."""

    workload = "semaphore"

    def _mode(self) -> dict[str, Any]:
        return {"limit": SEMAPHORE_LIMIT, "permits": self._rng.choice((1, 1, 2))}


class ExpiryWatcher(_CycleSession):
    """Polls its own lock until it expires. Random reads seldom fall into the last moments of a TTL.

    The long TTL exposes a relative error even on a busy machine, where a command takes hundreds of ms.
    """

    workload = "expiry"

    def _cycle(self) -> None:
        key = f"{self.workload}/{self.number}"
        self._call(replace(self._acquire(ttl=(1.0, 3.0, TTL_S)[self.number % 3]), key=key))
        while self._call(replace(self._command("GET"), key=key), "WAITERS") != ("nil",):
            self._stopped.wait(self.pace_s)


class Retrier(_CycleSession):
    """Drops replies and repeats old requests. The lock is reentrant, so it counts every execution."""

    workload = "retries"

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        # Several seconds' worth, so that the repeats span failovers, restarts and snapshots.
        self._requests: deque[Command] = deque(maxlen=200)

    def _cycle(self) -> None:
        rng, holds = self._rng, 0
        for _ in range(rng.randint(1, 2)):
            acquire = self._acquire(ttl=TTL_S, reentrant=True)
            if rng.random() < 0.3:
                self._send_and_disconnect(acquire)
            holds += self._call(acquire)[0] == "granted"
            self._requests.append(acquire)
        self._call(rng.choice(self._requests))
        for _ in range(holds):
            self._call(self._command("RELEASE"))

    def _send_and_disconnect(self, command: Command) -> None:
        with self._recording([self._prepare(command)]):
            self._connection.send_command(*_words(command))
            self._switch_node()
            raise redis.ConnectionError("the client does not wait for the reply")


class RedisPyLocker(_CycleSession):
    """Uses `redis.lock.Lock`, with its SET NX and its scripts. Nothing is retried."""

    workload = "redis-py lock"
    _TTL_S = 0.5
    """Short, because a command without a reply leaves the lock to expire."""

    def _connect(self, node: ClusterNode) -> bool:
        """Connect before any command is recorded, or each failed attempt would be an unknown command."""
        client = _Client(
            host=node.host,
            port=node.port,
            protocol=self._protocol,
            socket_timeout=REPLY_TIMEOUT_S,
            socket_connect_timeout=REPLY_TIMEOUT_S,
            retry=Retry(NoBackoff(), 0),
        )
        try:
            client.ping()
        except redis.RedisError:
            client.close()
            return False
        self._connection = client
        return True

    def _cycle(self) -> None:
        lock = self._connection.lock(self.workload, timeout=self._TTL_S, blocking=False)
        if not self._try("SET NX", lambda: lock.acquire(token=self.owner)):
            return
        self._stopped.wait(self._rng.uniform(0, 2 * self.pace_s))
        is_held = self._try("EXTEND", lock.reacquire) and self._try("LOOK", lock.owned)
        if is_held and self._rng.random() < 0.95:
            self._try("DELETE", lambda: lock.release() is None)

    def _try(self, kind: str, method: Callable[[], bool]) -> bool:
        """Call a method of the lock, and return whether it certainly succeeded."""

        def call() -> bool:
            try:
                return method()
            except LockNotOwnedError:
                return False

        command = self._command(kind, ttl=self._TTL_S)
        command = replace(command, number=len(self.commands), invoked=time.monotonic())
        with self._recording([command]):
            self._record_reply(command.number, reply_of(call))
        sent = self.commands[-1]
        if sent.is_unknown or sent.is_rejected:
            self._switch_node()
        return sent.reply[0] == _STRING_REPLIES[kind][True]

    def _outcome(self, number: int, reply: Any) -> tuple[Any, ...]:
        assert isinstance(reply, bool), reply
        return (_STRING_REPLIES[self.commands[number].kind][reply],)


class _Client(redis.Redis):
    def disconnect(self) -> None:
        """Close the client, as `Session` does with a connection."""
        self.close()


_STRING_REPLIES = {
    "SET NX": {True: "set", False: "not set"},
    "EXTEND": {True: "there", False: "nothing"},
    "LOOK": {True: "there", False: "nothing"},
    "DELETE": {True: "deleted", False: "nothing"},
}
STRING_KINDS = tuple(_STRING_REPLIES)

CLIENTS = (
    *[Reader] * 3,
    *[ExpiryWatcher] * 3,
    *[Waiter] * 4,
    *[SharedWaiter] * 3,
    *[SemaphoreWaiter] * 4,
    *[Retrier] * 2,
    *[RedisPyLocker] * 2,
)
"""Consecutive clients start on different nodes, so every node has a `Reader`."""
NAMES = tuple(dict.fromkeys(each.workload for each in (Session, *CLIENTS)))
