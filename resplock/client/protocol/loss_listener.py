"""Receive immediate notifications of lost holds, on one connection per client.

Pure: see `effects`. After LOCK.WATCH, the server pushes a message whenever a watched owner's hold ends
without that owner's request.

Invariant: on every new connection, each hold is checked once after its owner is watched, so no earlier loss
is missed. Errors here do not affect safety: renewals continue, and detect the loss later.
"""

import threading
from collections.abc import Callable
from typing import Any

from resplock.client import uwsgi
from resplock.client.protocol.background import Cancellable
from resplock.client.protocol.commands import Name, text
from resplock.client.protocol.effects import (
    REPLY_TIMEOUT_S,
    Arg,
    Args,
    Dependencies,
    PushConnection,
    Receive,
    Sleep,
    Steps,
)
from resplock.client.protocol.hold import Hold
from resplock.client.protocol.logs import describe, logger
from resplock.client.protocol.retries import (
    ErrorKind,
    RetryBackoff,
    classify,
    reply_timeout_error,
    unwrap,
)

HEALTH_CHECK_INTERVAL_S = 15.0
"""The interval of the connection's health check. A check that finds no holds closes the connection."""
_PUSH_TIMEOUT_S = 0.5
"""How long to wait for a push before polling for new holds. Bounds the delay until a hold is watched."""
OWNERS_MAX = 256
"""The server's limit on watched owners per connection. Further holds detect a loss only on renewal."""


class LossListener:
    """Listens for the loss of any hold of one client. `add` is thread-safe."""

    def __init__(self, owners_max: int = OWNERS_MAX) -> None:
        self._owners_max = owners_max
        self._names: dict[Hold, tuple[Name, ...]] = {}
        self._is_listening = False
        self._mutex = threading.Lock()
        self.job: Cancellable | None = None
        """The background job that runs `listen`."""

    def add(self, hold: Hold, names: tuple[Name, ...]) -> bool:
        """Watch the hold until it ends. Return whether the caller must start `listen`."""
        with self._mutex:
            self._names[hold] = names
            must_start, self._is_listening = not self._is_listening, True
            return must_start

    @property
    def is_watching(self) -> bool:
        """Whether any hold that was added is still held."""
        return any(hold.is_held for hold in tuple(self._names))

    def listen(self, connection: PushConnection, dependencies: Dependencies) -> Steps[None]:
        """Listen until there have been no holds for a while, or the server rejects a command."""
        try:
            yield from self._listen(connection, dependencies)
        except GeneratorExit:  # closed in a forked child or by the garbage collector: no cleanup
            raise
        except BaseException:  # the task was canceled
            self._clear()
            connection.close()
            raise
        connection.close()

    def _listen(self, connection: PushConnection, dependencies: Dependencies) -> Steps[None]:
        backoff = RetryBackoff(dependencies.rng, max_s=HEALTH_CHECK_INTERVAL_S)
        while self._has_holds():
            try:
                yield from self._listen_once(connection, dependencies.clock, backoff)
            except Exception as error:  # noqa: BLE001 - renewals continue after any error
                logger.debug(
                    "error on the lost-lock notification connection: %s", describe(unwrap(error))
                )
                if classify(error) is ErrorKind.FINAL:
                    self._clear()
                    return
                connection.close(error)
                yield Sleep(backoff.next_s(dependencies.clock()))

    def _has_holds(self) -> bool:
        """Return whether any holds remain. If not, the next `add` requests a restart of `listen`."""
        with self._mutex:
            self._is_listening = bool(self._names)
            return self._is_listening

    def _clear(self) -> None:
        with self._mutex:
            self._names.clear()
            self._is_listening = False

    # --- one connection --------------------------------------------------------------------------

    def _listen_once(
        self, connection: PushConnection, clock: Callable[[], float], backoff: RetryBackoff
    ) -> Steps[None]:
        """Listen on one connection until no holds remain. Connection errors propagate."""
        watched: set[Hold] = set()
        check_at = clock() + HEALTH_CHECK_INTERVAL_S
        while True:
            held = self._current_holds()
            owners = {hold.token for hold in held}
            if gone := {hold.token for hold in watched} - owners:
                yield from self._send(connection, "LOCK.UNWATCH", *sorted(gone))
            # In a uWSGI master, the thread must be gone before the fork.
            if not held and (connection.is_client_closed or uwsgi.is_master()):
                return
            watched &= held
            new = list(held - watched)[: self._owners_max - len(watched)]
            if new:
                yield from self._send(
                    connection, "LOCK.WATCH", *sorted({hold.token for hold in new})
                )
            for hold in new:
                yield from self._check(connection, hold)
            watched.update(new)
            backoff.reset()
            yield from self._receive(connection, (), _PUSH_TIMEOUT_S)
            if clock() >= check_at:
                if not watched:
                    return
                check_at = clock() + HEALTH_CHECK_INTERVAL_S
                # Verify that this node can still reach a leader.
                yield from self._check(connection, next(iter(watched)))

    def _current_holds(self) -> set[Hold]:
        """Drop the holds that have ended, and return the rest."""
        holds = set(self._names)
        ended = {hold for hold in holds if not hold.is_held}
        for hold in ended:
            del self._names[hold]
        return holds - ended

    def _check(self, connection: PushConnection, hold: Hold) -> Steps[None]:
        """Verify the hold with LOCK.CHECK. It may have ended before its owner was watched, or this node may
        be partitioned from the cluster.
        """
        for name in self._names[hold]:
            if not (yield from self._send(connection, "LOCK.CHECK", name, hold.version)):
                hold.lose(f"{text(name)!r} was ended by the server")

    def _send(self, connection: PushConnection, *args: Arg) -> Steps[Any]:
        reply = yield from self._receive(connection, args, REPLY_TIMEOUT_S)
        if reply is None:
            raise reply_timeout_error(args[0], REPLY_TIMEOUT_S)
        return reply

    def _receive(self, connection: PushConnection, args: Args, timeout_s: float) -> Steps[Any]:
        """Return the reply to a command, or None on timeout. Handle any pushes that arrive first."""
        reply = yield Receive(connection, args, timeout_s)
        while isinstance(reply, list):  # only pushes are lists
            self._read_push(reply)
            reply = yield Receive(connection, (), timeout_s)
        return reply

    def _read_push(self, message: list[Any]) -> None:
        """Handle a lost-hold push: `lock`, event type, database, key, owner, fencing token, reason."""
        if message[0] != b"lock":
            return
        kind, _, key, owner, version, reason = message[1:]
        why = f": {text(reason)}" if reason else ""
        for hold in tuple(self._names):
            if (hold.token, hold.version) == (owner, version):
                hold.lose(f"{text(key)!r} was {text(kind)}{why}")
