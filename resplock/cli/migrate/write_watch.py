"""Notifications of writes to the source's selected keys.

Comparing two readings misses a lock that is acquired and released between them, and server-wide counters
would include the writes of unrelated applications. So this subscribes to resplock's lock events, or to
Redis's cache invalidations, which unlike its keyspace notifications need no CONFIG SET.

Redis filters invalidations only by prefix, and not by database. A pattern that starts with a wildcard
therefore subscribes to all writes, and Redis disconnects a subscriber that falls behind. So a
thread reads the notifications throughout the run.

Source: https://redis.io/docs/latest/develop/reference/client-side-caching
"""

import threading
from collections import Counter

from resplock.cli.migrate.keys import Keys, Problems, now_ms, outlasts
from resplock.cli.migrate.selection import Selection
from resplock.cli.migrate.servers import MigrationError, RejectedError, Server

_WRITE_EVENTS = ("acquired", "released", "renewed", "deleted", "broken", "queued")
_DRAIN_INTERVAL_S = 0.02


class WriteWatch:
    """A subscription on a connection of its own. All methods can raise MigrationError."""

    def __init__(self, source: Server, selection: Selection) -> None:
        self._subscriber = Server(source.side, source.address)
        self._is_resplock = source.is_resplock
        self._selection = selection
        self._notifications: Counter[bytes] = Counter()
        self._error: MigrationError | None = None
        self._mutex = threading.Lock()
        """Guards the connection, `_notifications` and `_error`."""
        self._closing = threading.Event()
        self._thread = threading.Thread(target=self._keep_draining, daemon=True)

    def start(self) -> None:
        """Subscribe, and wait for the confirmation."""
        try:
            self._subscribe()
        except RejectedError as error:
            if self._is_resplock:
                raise
            raise MigrationError(
                f"{error}\nThe copy needs CLIENT ID, CLIENT TRACKING and SUBSCRIBE to detect writes. If you "
                "cannot allow them, as on many managed services, see docs/migrating.md#both-locks"
            ) from error
        self._thread.start()

    def close(self) -> None:
        self._closing.set()
        if self._thread.is_alive():
            self._thread.join()
        self._subscriber.close()

    def notifications(self) -> Counter[bytes]:
        """Return the number of notifications for each selected key since `start`."""
        with self._mutex:
            if self._error is not None:
                raise self._error
            self._drain()
            return self._notifications.copy()

    def written(self, keys: Keys) -> Problems:
        """Return the keys that were written since `start`. `keys` is a reading made since then."""
        notifications = self.notifications()
        drained_ms = now_ms()
        return {
            name: "written"
            for name, count in notifications.items()
            # Redis also invalidates a key that expires, but only once, and not before its time.
            if self._is_resplock or count > 1 or (name in keys and outlasts(keys[name], drained_ms))
        }

    def _subscribe(self) -> None:
        server = self._subscriber
        if self._is_resplock:
            channels = [f"__keyevent@{server.db}__:{event}" for event in _WRITE_EVENTS]
        else:
            prefixes = [
                word for each in self._selection.prefixes if each for word in (b"PREFIX", each)
            ]
            own_id = server.call("CLIENT", "ID")
            server.call("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", own_id, *prefixes)
            channels = ["__redis__:invalidate"]
        server.send([("SUBSCRIBE", *channels)])
        self._drain()

    def _keep_draining(self) -> None:
        while not self._closing.wait(_DRAIN_INTERVAL_S):
            with self._mutex:
                try:
                    self._drain()
                except MigrationError as error:
                    self._error = error
                    return

    def _drain(self) -> None:
        self._subscriber.send([("PING",)])
        while (message := self._subscriber.receive())[0] != b"pong":
            # A nil reports a flush of any database. The final comparison detects a flush of this one.
            if message[0] == b"message" and message[2] is not None:
                names = [message[2]] if self._is_resplock else message[2]
                self._notifications.update(self._selection.among(names))
