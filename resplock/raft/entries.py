"""Log entries, the hard state, cluster configurations and snapshot metadata.

Pure. These types are both on-disk and wire formats: msgspec structs with range-checked integers, encoded as
msgpack arrays. Add new fields only at the end, with a default that preserves the old behavior. `Entry` is the
exception.

An entry is a batch of commands that were proposed together. Log indexes count commands, so an entry covers
`first..last`, inclusive. Entries are never split or merged, so every prev_index, commit_index and snapshot
index is the last index of an entry.
"""

import enum
from typing import NamedTuple

import msgspec

from resplock.types import Index, Natural, NodeId, Term, TimestampMs


class EntryKind(enum.IntEnum):
    """The type of a log entry. Every kind except BATCH takes exactly one index."""

    BATCH = 0
    """State machine commands."""
    NOOP = 1
    """The first entry of a leader's term, which commits the entries of earlier terms (Raft paper, section
    8)."""
    CLOCK = 2
    """Only a timestamp, which advances the replicated clock when no commands arrive."""
    CONFIG = 3
    """A new cluster configuration, active as soon as it is appended (thesis 4.1). Its feature level takes
    effect in the state machine when the entry is applied.
    """
    SKIP = 4
    """Marks earlier commands as skipped because no node could apply them; see `skips`."""


class Entry(NamedTuple):
    """A log entry covering `first..last`. `stamp_ms` is the replicated clock when it was proposed.

    A node reads an entry's fields about 50 times, and the compiled build reads a named tuple much faster than
    a struct. The encoding is the same, but the decoder rejects further fields, so new data belongs in the
    payload. The garbage collector also tracks it: 50,000 more entries in memory cause a pause of 5 to 10 ms.
    """

    term: Natural
    first: Natural
    last: Natural
    kind: EntryKind
    stamp_ms: Natural
    payload: bytes = b""


class HardState(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The term and vote, which must be durable before any message that depends on them is sent (Raft paper,
    figure 2).
    """

    term: Natural = 0
    vote: str = ""
    """The ID of the server voted for in `term`; empty if none."""


class Member(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A cluster member. `uuid` (32 hex digits) is assigned when its data directory is created."""

    id: NodeId
    uuid: str = ""
    client_address: str = ""
    peer_address: str = ""


class UpgradeDelay(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The leader of `term` attests that all members have supported `level` since this replicated time."""

    level: Natural
    term: Natural
    since_ms: Natural


class Configuration(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The voters and learners of a cluster, each sorted by id, the removed servers, and the feature level."""

    voters: tuple[Member, ...] = ()
    learners: tuple[Member, ...] = ()
    removed: tuple[str, ...] = ()
    """Tombstones (`id/uuid`) of the most recently removed servers, oldest first. They cannot rejoin."""
    level: Natural = 1
    """The feature level. A server that does not support it cannot apply later entries."""
    upgrade_delay: UpgradeDelay | None = None
    """Release 0.12 ignores this field, and drops it from what it writes."""


class SnapshotMeta(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A snapshot's log position and configuration. The snapshot includes every command up to `index`."""

    index: Natural = 0
    term: Natural = 0
    stamp_ms: Natural = 0
    configuration: Configuration = Configuration()


def noop(term: Term, index: Index, stamp_ms: TimestampMs) -> Entry:
    """Return the no-op entry that a new leader appends."""
    return Entry(term, index, index, EntryKind.NOOP, stamp_ms)


def clock(term: Term, index: Index, stamp_ms: TimestampMs) -> Entry:
    """Return an entry that only advances the replicated clock."""
    return Entry(term, index, index, EntryKind.CLOCK, stamp_ms)


def config(term: Term, index: Index, stamp_ms: TimestampMs, configuration: Configuration) -> Entry:
    """Return a CONFIG entry for `configuration`."""
    payload = _encoder.encode(configuration)
    if configuration.level > 1:
        payload = _LEVEL_PREFIX + payload
    return Entry(term, index, index, EntryKind.CONFIG, stamp_ms, payload)


def configuration_of(entry: Entry) -> Configuration:
    """Decode a CONFIG entry. Raises msgspec.MsgspecError if the payload is invalid."""
    assert entry.kind is EntryKind.CONFIG
    return _decoder.decode(entry.payload.removeprefix(_LEVEL_PREFIX))


class SkippedRange(NamedTuple):
    """An inclusive range of log indexes whose commands are skipped."""

    first: int
    last: int


def skip(term: Term, index: Index, stamp_ms: TimestampMs, skipped: SkippedRange) -> Entry:
    """Return a SKIP entry for the earlier commands in `skipped`."""
    payload = _encoder.encode(skipped)
    return Entry(term, index, index, EntryKind.SKIP, stamp_ms, payload)


def skipped_range_of(entry: Entry) -> SkippedRange:
    """Decode a SKIP entry. Raises msgspec.MsgspecError if the payload is invalid."""
    assert entry.kind is EntryKind.SKIP
    return _skipped_decoder.decode(entry.payload)


_LEVEL_PREFIX = b"\xc0"
"""The payload prefix of a configuration above feature level 1: msgpack nil, where release 0.1 expects an
array. That release then rejects the entry, instead of ignoring the level and applying later entries under its
old rules.
"""
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Configuration)
_skipped_decoder = msgspec.msgpack.Decoder(SkippedRange)
