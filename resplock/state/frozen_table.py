"""The content of the lock table at one moment, to be read little by little while commands are applied.

Pure. Snapshots and digests are made of it.
"""

from __future__ import annotations

from copy import copy
from typing import Any

from resplock.state.chunks import (
    Chunk,
    DeliveriesChunk,
    DepartingChunk,
    ItemWaitsChunk,
    LibrariesChunk,
    MeansChunk,
    PlacesChunk,
    ScriptsChunk,
    WatchedChunk,
)
from resplock.state.table import LockTable


class FrozenTable:
    """What the table contained when this was made. Call `close` after reading it."""

    __slots__ = (
        "answers",
        "clock_ms",
        "collections",
        "feature_level",
        "last_version",
        "lists",
        "locks",
        "script_clock",
        "skipped",
        "totals",
        "unix_offset_ms",
        "users",
        "users_changed_at",
    )

    def __init__(self, table: LockTable) -> None:
        self.feature_level = table.feature_level
        self.clock_ms = table.clock_ms
        self.unix_offset_ms = table.unix_offset_ms
        self.last_version = table.last_version
        self.totals = copy(table.totals)
        self.script_clock = table.script_clock
        self.skipped = sorted(table.skipped)
        self.locks = table.locks.freeze()
        self.answers = table.requests.answers.freeze()
        self.collections = table.collections.freeze()
        self.users_changed_at = table.users.changed_at
        self.users = table.users.all()  # bounded: see limits.USERS_MAX
        self.lists: dict[type[Chunk], list[Any]] = {
            PlacesChunk: list(table.queues.places.values()),  # see limits.WAITERS_MAX
            ItemWaitsChunk: list(table.item_waits.waits.values()),
            DeliveriesChunk: list(table.item_waits.deliveries.values()),
            DepartingChunk: list(table.departing),
            ScriptsChunk: table.scripts.sources(),  # see limits.SCRIPTS_BYTES_MAX
            MeansChunk: list(table.means.means.items()),  # see limits.HOLD_MEANS_MAX
            WatchedChunk: list(table.watched.items()),  # see limits.WATCHED_MAX
            LibrariesChunk: [each.source for each in table.libraries],  # see limits.LIBRARIES_MAX
        }
        """Everything else, by the kind of chunk that snapshots have for it."""

    def close(self) -> None:
        """Give the content up: the table stops saving what it had at that moment."""
        self.locks.close()
        self.answers.close()
        self.collections.close()
