"""The chunks of a snapshot, as msgpack has them.

Pure. This is a durable format: what `snapshots.FORMAT` says holds for all of these.
"""

from __future__ import annotations

from typing import Final, TypeAlias

import msgspec
from msgspec.structs import astuple

from resplock.operations import ClientId, HoldOptions, Options, User
from resplock.state.item_waits import Delivery, ItemWait
from resplock.state.records import CollectionRecord, Head, Lock, Place, Remembered
from resplock.state.script_clock import ScriptClock
from resplock.types import LockName, Natural


class LocksChunk(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Some of the locks."""

    items: list[tuple[LockName, Lock]]


class AnswersChunk(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """Some of the remembered answers to REQUEST ids."""

    items: list[tuple[LockName, Remembered]]


class StoredPlace(Place, frozen=True, gc=False, array_like=True):
    """A place as it is read. Those of AcquireHold have HoldOptions, and the others are shorter."""

    options: HoldOptions

    def as_made(self) -> Place:
        """Return the place as it was when the snapshot was taken."""
        options: Options = self.options
        if not options.at_least_ms and not options.numbered:
            options = Options(*astuple(options)[: len(Options.__struct_fields__)])
        fields = {name: getattr(self, name) for name in Place.__struct_fields__}
        return Place(**fields | {"options": options})


class PlacesChunk(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """Some of the places in queues, in the order of their indexes."""

    items: list[StoredPlace]


class DepartingChunk(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Disconnected clients that still have places or holds."""

    items: list[ClientId]


class ScriptsChunk(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """Some of the known scripts, from the least recently used on."""

    sources: list[bytes]


class LibrariesChunk(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The sources of some of the libraries of functions, in their order."""

    sources: list[bytes]


class WatchedChunk(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """Some of the watched keys, the least recently watched first, with the numbers of their changes."""

    items: list[tuple[LockName, int]]


class ScriptClockChunk(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The clock of TIME. Older releases never get one: see `levels`."""

    clock: ScriptClock


class UsersChunk(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """Some of the users. Older releases never get one: see `levels`."""

    items: list[User]
    changed_at: Natural = 0
    """Only in the first chunk: the log index of the last change of any user, who may be deleted."""


class CollectionsChunk(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """Some of the hashes, sets, sorted sets and lists. Older releases never get one: see `levels`."""

    items: list[CollectionRecord]


class ItemWaitsChunk(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """Some of the clients that wait for lists, in the order of the log. Older releases never get one."""

    items: list[ItemWait]


class DeliveriesChunk(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """Some of the items on their way to clients. Older releases never get one: see `levels`."""

    items: list[Delivery]


class MeansChunk(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Mean hold times in microseconds, in the order of their entries."""

    items: list[tuple[LockName, int]]


class SkippedChunk(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """The indexes of skipped commands whose SKIP entries come after the snapshot. From format 4 on."""

    items: list[Natural]


Chunk: TypeAlias = (
    ScriptsChunk
    | LocksChunk
    | AnswersChunk
    | MeansChunk
    | PlacesChunk
    | DepartingChunk
    | WatchedChunk
    | LibrariesChunk
    | CollectionsChunk
    | ScriptClockChunk
    | ItemWaitsChunk
    | DeliveriesChunk
    | UsersChunk
    | SkippedChunk
)

TITLES: Final[dict[type[Chunk], str]] = {
    UsersChunk: "users",
    LibrariesChunk: "functions",
    ScriptsChunk: "scripts",
    ScriptClockChunk: "the clock of scripts",
    PlacesChunk: "clients that wait for locks",
    ItemWaitsChunk: "clients that wait for items",
    DeliveriesChunk: "items on their way to clients",
    DepartingChunk: "clients that have disconnected",
    AnswersChunk: "remembered answers",
    WatchedChunk: "watched keys",
    MeansChunk: "mean hold times",
}
"""What people call what a table has besides keys."""

head_decoder = msgspec.msgpack.Decoder(Head)
chunk_decoder = msgspec.msgpack.Decoder(Chunk)
