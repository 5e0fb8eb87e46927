"""The commands that only change their own connection.

Pure data. Clients pipeline these commands and ignore their errors, so rejecting one is more dangerous than
accepting it; see `resplock.server.clients.admission`. WATCH and EXEC are absent because they need the log.
"""

from typing import Final

SETTINGS: Final = frozenset(
    {
        *("AUTH", "HELLO", "SELECT", "RESET", "QUIT", "READONLY", "READWRITE"),
        *("MULTI", "DISCARD", "UNWATCH"),
        *("CLIENT ALIVE", "CLIENT NO-EVICT", "CLIENT NO-TOUCH", "CLIENT REPLY"),
        *("CLIENT SETINFO", "CLIENT SETNAME"),
        *("UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "LOCK.UNWATCH"),
        *("ASKING", "CLIENT CAPA", "CLIENT TRACKING"),  # these have an effect only in Redis
    }
)
"""The commands that reveal no data."""

SUBSCRIPTIONS: Final = frozenset({"SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "LOCK.WATCH", "MONITOR"})
"""The commands that make the server push events to the connection."""

CONNECTION_CHANGES: Final = SETTINGS | SUBSCRIPTIONS
