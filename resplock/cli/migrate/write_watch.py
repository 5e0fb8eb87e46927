"""Notifications of writes to the source's selected keys.

Comparing two readings misses a lock that is acquired and released between them, and server-wide counters
would include the writes of unrelated applications. So this subscribes to resplock's lock events, or to
Redis's cache invalidations, which unlike its keyspace notifications need no CONFIG SET.

Source: https://redis.io/docs/latest/develop/reference/client-side-caching
"""

from __future__ import annotations

from collections import Counter

from resplock.cli.migrate.keys import Keys, Problems, now_ms, outlasts
from resplock.cli.migrate.reading import Selection
from resplock.cli.migrate.servers import MigrationError, Server

_WRITE_EVENTS = ("acquired", "released", "renewed", "deleted", "broken", "queued")


class WriteWatch:
    """A subscription on a connection of its own. All methods can raise MigrationError."""

    def __init__(self, source: Server, selection: Selection) -> None:
        self._subscriber = Server(source.side, source.address)
        self._is_resplock = source.is_resplock
        self._selection = selection
        self._notifications: Counter[bytes] = Counter()

    def start(self) -> None:
        """Subscribe, and wait for the confirmation."""
        server = self._subscriber
        if self._is_resplock:
            channels = [f"__keyevent@{server.db}__:{event}" for event in _WRITE_EVENTS]
        else:
            server.call(
                "CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", server.call("CLIENT", "ID")
            )
            channels = ["__redis__:invalidate"]
        server.send([("SUBSCRIBE", *channels)])
        self._drain()

    def close(self) -> None:
        self._subscriber.close()

    def written(self, keys: Keys) -> Problems:
        """Return the keys that were written since `start`. `keys` is a reading made since then."""
        self._drain()
        drained_ms = now_ms()
        return {
            name: "written"
            for name, count in self._notifications.items()
            # Redis also invalidates a key that expires, but only once, and not before its time.
            if self._is_resplock or count > 1 or (name in keys and outlasts(keys[name], drained_ms))
        }

    def _drain(self) -> None:
        self._subscriber.send([("PING",)])
        while (message := self._subscriber.receive())[0] != b"pong":
            if message[0] != b"message":
                continue
            names = [message[2]] if self._is_resplock else message[2]
            if names is None:
                raise MigrationError(f"{self._subscriber} was flushed during the migration")
            self._notifications.update(name for name in names if name in self._selection)
