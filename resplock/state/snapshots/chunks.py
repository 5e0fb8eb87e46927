"""The msgpack chunk types of a snapshot.

Pure. This is a durable format, versioned by `snapshots.FORMAT`. Feature levels (see `levels`) ensure that a
release never receives a chunk type that it does not know.
"""

from typing import Final, TypeAlias

import msgspec
from msgspec.structs import astuple

from resplock.operations import AcquireOptions, ClientId, ExtendedOptions, User
from resplock.state.components.memory_limits import MemoryLimits
from resplock.state.components.pop_records import BlockedPop, Delivery
from resplock.state.components.records import (
    CachedReply,
    CollectionPart,
    CommittedUsersFile,
    Lock,
    QueueEntry,
    SnapshotHeader,
)
from resplock.state.components.script_clock import ScriptClock
from resplock.types import LockName, Natural


class LocksChunk(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A batch of locks."""

    items: list[tuple[LockName, Lock]]


class CachedRepliesChunk(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """A batch of cached replies to REQUEST IDs.

    The keys are empty, and the replies are oldest first. Before format 6, each reply had its `request_key`,
    and they were in the order of its hash slot.
    """

    items: list[tuple[LockName, CachedReply]]


class StoredQueueEntry(QueueEntry, frozen=True, gc=False, array_like=True):
    """The decoding schema for a `QueueEntry`.

    Waiters created by `AcquireExtended` have `ExtendedOptions`. All others have `AcquireOptions`, a prefix of
    those fields.
    """

    options: ExtendedOptions

    def to_entry(self) -> QueueEntry:
        """Return the original `QueueEntry`, with the original type of its options."""
        options: AcquireOptions = self.options
        if not options.at_least_ms and not options.wants_slot:
            options = AcquireOptions(*astuple(options)[: len(AcquireOptions.__struct_fields__)])
        fields = {name: getattr(self, name) for name in QueueEntry.__struct_fields__}
        fields["options"] = options
        return QueueEntry(**fields)


class WaitersChunk(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """A batch of lock waiters, in log index order."""

    items: list[StoredQueueEntry]


class DisconnectedChunk(msgspec.Struct, frozen=True, array_like=True, tag=5):
    """Disconnected clients that still have waiters or holds."""

    items: list[ClientId]


class ScriptsChunk(msgspec.Struct, frozen=True, array_like=True, tag=6):
    """A batch of cached scripts, least recently used first."""

    sources: list[bytes]


class ScriptAccountsChunk(msgspec.Struct, frozen=True, array_like=True, tag=23):
    """A batch of script SHA1s with their accounts; see `ScriptCache`. Added in format 6."""

    items: list[tuple[bytes, bytes]]


class LibrariesChunk(msgspec.Struct, frozen=True, array_like=True, tag=8):
    """The sources of a batch of function libraries, in load order."""

    sources: list[bytes]


class WatchedChunk(msgspec.Struct, frozen=True, array_like=True, tag=7):
    """A batch of watched keys with their change numbers, least recently watched first."""

    items: list[tuple[LockName, int]]


class ScriptClockChunk(msgspec.Struct, frozen=True, array_like=True, tag=10):
    """The clock that scripts read with TIME."""

    clock: ScriptClock


class CompactTokensChunk(msgspec.Struct, frozen=True, array_like=True, tag=24):
    """Present if the fencing tokens are compact."""


class UsersChunk(msgspec.Struct, frozen=True, array_like=True, tag=20):
    """A batch of ACL users."""

    items: list[User]
    changed_at: Natural = 0
    """The log index of the last change to any user, including deletions. Set only in the first chunk."""


class CollectionsChunk(msgspec.Struct, frozen=True, array_like=True, tag=9):
    """A batch of hashes, sets, sorted sets and lists."""

    items: list[CollectionPart]


class BlockedPopsChunk(msgspec.Struct, frozen=True, array_like=True, tag=11):
    """A batch of clients that are blocked on lists or sorted sets, in log order."""

    items: list[BlockedPop]


class DeliveriesChunk(msgspec.Struct, frozen=True, array_like=True, tag=12):
    """A batch of pending deliveries: items that were popped for clients."""

    items: list[Delivery]


class MeanHoldTimesChunk(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Per-lock mean hold times in microseconds, in insertion order."""

    items: list[tuple[LockName, int]]


class SkippedChunk(msgspec.Struct, frozen=True, array_like=True, tag=21):
    """The indexes of skipped commands whose SKIP entries come after the snapshot. Added in format 4."""

    items: list[Natural]


class MemoryLimitsChunk(msgspec.Struct, frozen=True, array_like=True, tag=30):
    """The memory limits, as the only item. Added in format 4."""

    items: list[MemoryLimits]


class UsersFileChunk(msgspec.Struct, frozen=True, array_like=True, tag=22):
    """The committed users file, as the only item. Its users are in `UsersChunk`. Added in format 5."""

    items: list[CommittedUsersFile]


Chunk: TypeAlias = (  # noqa: UP040 (msgspec decodes it)
    ScriptsChunk
    | ScriptAccountsChunk
    | LocksChunk
    | CachedRepliesChunk
    | MeanHoldTimesChunk
    | WaitersChunk
    | DisconnectedChunk
    | WatchedChunk
    | LibrariesChunk
    | CollectionsChunk
    | ScriptClockChunk
    | CompactTokensChunk
    | BlockedPopsChunk
    | DeliveriesChunk
    | UsersChunk
    | UsersFileChunk
    | MemoryLimitsChunk
    | SkippedChunk
)

TITLES: Final[dict[type[Chunk], str]] = {
    UsersChunk: "users",
    UsersFileChunk: "the users file",
    LibrariesChunk: "functions",
    ScriptsChunk: "scripts",
    ScriptAccountsChunk: "the users of scripts",
    ScriptClockChunk: "the clock of scripts",
    WaitersChunk: "clients that wait for locks",
    BlockedPopsChunk: "clients that wait for items",
    DeliveriesChunk: "items on their way to clients",
    DisconnectedChunk: "clients that have disconnected",
    CachedRepliesChunk: "remembered answers",
    WatchedChunk: "watched keys",
    MemoryLimitsChunk: "memory limits",
    MeanHoldTimesChunk: "mean hold times",
}
"""Display names for the parts of the state other than keys.

Nodes exchange digests under these names, so renaming one would make nodes of two releases appear diverged.
"""

header_decoder = msgspec.msgpack.Decoder(SnapshotHeader)
chunk_decoder = msgspec.msgpack.Decoder(Chunk)
