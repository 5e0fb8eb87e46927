"""Peer messages other than Raft's: forwarded requests, client queries, consistency checks and resyncs.

Pure. While a link is up, messages are delivered in order and at most once. When a link breaks, the outcome of
outstanding requests is unknown. An oversized reply to commands or to a fan-out is dropped. `decode` returns
only messages whose fields are in range, and otherwise raises `PeerError`.

The tags and the field order are the wire format. New fields are only appended, with a default that preserves
the old behavior.
"""

from collections.abc import Sequence
from typing import Annotated, TypeAlias, override

import msgspec
from msgspec import Meta

from resplock.errors import CommandError
from resplock.limits import (
    APPLY_ERROR_CHARACTERS_MAX,
    ARGUMENTS_MAX,
    BATCH_COMMANDS_MAX,
    LEADER_PRIORITY_MAX,
    MEMORY_LIMIT_BYTES_MAX,
    PEER_COMMANDS_BYTES_MAX,
    READS_FORWARDED_MAX,
)
from resplock.node.admin_requests import AdminRequest
from resplock.operations import Answer, NodeFailure, Operation, Query, Result, Senders
from resplock.raft.messages import PeerError
from resplock.state.snapshots.digests import BUCKETS
from resplock.types import LockName, Natural, NodeId


class _LeaderRequest(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """A request to the leader of `term`. The reply refers to it by `serial`."""

    term: Natural
    serial: Natural


class ForwardCommands(_LeaderRequest, frozen=True, gc=False, array_like=True, tag=1):
    """Asks the leader of `term` to propose these operations, in order.

    The leader may reject operations in `fast_path_ranges`, given as (position, count), without a log entry:
    see `resplock.node.requests.contended_fast_path`.
    """

    operations: Annotated[list[Operation], Meta(min_length=1, max_length=BATCH_COMMANDS_MAX)]
    fast_path_ranges: Annotated[
        tuple[tuple[Natural, Natural], ...], Meta(max_length=BATCH_COMMANDS_MAX)
    ] = ()
    acl_index: Natural = 0
    """The log index of the last user change that the sender had applied when it checked permissions."""
    round: Natural = 0
    """How many times the sender has resubmitted its commands after an `AclOutdated`."""
    senders: Senders | None = None
    """The identities of the clients that sent the operations."""


class ForwardQueries(_LeaderRequest, frozen=True, gc=False, array_like=True, tag=2):
    """Asks the leader of `term` to evaluate these queries, in order."""

    queries: Annotated[list[Query], Meta(min_length=1, max_length=READS_FORWARDED_MAX)]
    acl_index: Natural = 0
    """The log index of the last user change that the sender had applied when it checked permissions."""
    lane: Natural = 0
    """The reply may overtake those of other lanes; see `resplock.node.requests.forwarded_queries`."""


class ForwardAdminRequest(_LeaderRequest, frozen=True, gc=False, array_like=True, tag=3):
    """Asks the leader of `term` to execute an operator request."""

    request: AdminRequest


class PackedError(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=30):
    """The wire form of a `CommandError`."""

    code: str
    text: str


_Packed: TypeAlias = Answer | NodeFailure | PackedError

_QUERY_RESULTS_BYTES_MAX = PEER_COMMANDS_BYTES_MAX - 24  # the rest of a `Results`
_TOO_LARGE = PackedError(
    "ERR",
    f"the reply is too large: a follower relays at most {PEER_COMMANDS_BYTES_MAX} bytes at a time; "
    "request less data, or connect to the leader",
)


class Results(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=4):
    """The results of the request `serial`; see `pack` and `unpack`."""

    serial: Natural
    packed: Annotated[list[_Packed], Meta(min_length=1, max_length=BATCH_COMMANDS_MAX)]
    applied_index: Natural = 0
    """The sender's applied index, which covers the results."""


class NotProposed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=5):
    """Rejects the request `serial`, because the receiver was not the leader of the request's term.

    Commands and queries certainly had no effect. An operator request may have been started.
    """

    serial: Natural


class AclOutdated(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=8):
    """Rejects the request `serial`, because its permissions were checked before the user change at
    `acl_index`. For a `ForwardCommands`, all later ones of the same round are rejected too.

    With an `acl_index` of 0, it only asks a peer with a congested link to repeat its queries.
    """

    serial: Natural
    acl_index: Natural


class LeaderPriority(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=21):
    """Announces the sender's `--leader-priority`."""

    priority: Annotated[int, Meta(ge=0, le=LEADER_PRIORITY_MAX)]
    is_eligible: bool
    """Whether the sender could lead now: it is healthy, has applied its log, and is not shutting down."""


class PinLeadership(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=22):
    """Tells the receiver that an operator chose it as the leader of `term`, regardless of priorities."""

    term: Natural


class SurveyRequest(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=23):
    """Asks a follower to probe its peers, and to send a `PeerReached` for each reply.

    See `resplock.node.cluster.reachability`.
    """

    serial: Natural


class PeerReached(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=24):
    """Reports that `peer` replied to the probe for the `SurveyRequest` with this `serial`."""

    serial: Natural
    peer: NodeId


class FanoutRequest(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=6):
    """Asks a peer to run a command about its own clients, such as CLIENT LIST."""

    serial: Natural
    argv: Annotated[list[bytes], Meta(min_length=1, max_length=ARGUMENTS_MAX)]


class FanoutReply(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=7):
    """The reply to the `FanoutRequest` with this `serial`. Its content depends on the command."""

    serial: Natural
    payload: msgspec.Raw
    gone: tuple[NodeId, ...] = ()
    """From the leader, the members that have been silent for so long that their clients no longer count."""


class DigestRequest(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=9):
    """Requests a digest of the receiver's state as of the first entry stamped `barrier_ms` or later."""

    term: Natural
    serial: Natural
    barrier_ms: Natural
    buckets: Annotated[tuple[Natural, ...], Meta(max_length=BUCKETS)] = ()
    """The buckets whose keys the reply must list; see `resplock.state.snapshots.digests`."""


class DigestReply(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=10):
    """The reply to the `DigestRequest` with the same term and serial number."""

    term: Natural
    serial: Natural
    version: Natural = 0
    """The version of the digest algorithm; only equal versions are comparable. 0 if there is no digest, for
    example because the request arrived too late.
    """
    index: Natural = 0
    """The last index of the entry at which the state was hashed."""
    buckets: bytes = b""
    """The concatenated digests of all key buckets."""
    other_parts: Annotated[tuple[tuple[str, bytes], ...], Meta(max_length=64)] = ()
    """(title, digest) for each part of the state other than keys. The titles are shown to operators."""
    keys: Annotated[
        tuple[tuple[Natural, tuple[tuple[LockName, Natural], ...]], ...], Meta(max_length=BUCKETS)
    ] = ()
    """The keys in the requested buckets, with their digests. Buckets with too many keys are omitted."""
    was_resynced: bool = False
    """Whether the sender resynced a diverged state within the last `limits.RESYNC_COOLDOWN_MS`."""
    is_unverified_copy: bool = False
    """Whether the sender's state was copied from a peer and has not been verified since."""


class CheckVerdict(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=11):
    """The leader's verdict on whether a member's state has diverged from the majority.

    If `barrier_ms` is not 0, the member stops applying after the first entry stamped `barrier_ms` or later,
    and waits for the leader's snapshot.
    """

    term: Natural
    has_diverged: bool
    barrier_ms: Natural = 0
    is_provisional: bool = False
    """Whether the verdict stands only if the member takes over as the leader, for RAFT.COMPARE TRUST."""


class ApplyFailure(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """Describes an entry that a node failed to apply because of an internal error."""

    first: Natural
    last: Natural
    """The entry covers the indexes `first` to `last`."""
    skipped: tuple[Natural, Natural] | None
    """The first and last index of the commands that caused the error; None if no command did, as when
    processing expiries fails.
    """
    cause: Annotated[str, Meta(max_length=APPLY_ERROR_CHARACTERS_MAX)]
    never_applied: bool
    """Whether the node has certainly never applied this entry, not even before its last restart."""
    skipped_count: Natural = 0
    """The number of the entry's commands that were already skipped."""

    @override
    def __str__(self) -> str:
        what = f"the command at log index {self.skipped[0]}" if self.skipped else "expirations"
        return f"it cannot apply {what}: {self.cause}"


class ResyncRequest(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=12):
    """A resync request in `term`: the sender's state is unusable, and needs a snapshot at or after
    `index`."""

    term: Natural
    index: Natural
    is_waiting: bool
    """Whether the sender has stopped applying entries until the snapshot arrives."""
    failure: ApplyFailure | None = None
    """The apply error behind the request; None if the state has diverged instead."""
    is_log_full: bool = False
    """Whether the sender is stuck, and has no room for further entries until it has resynced."""


class ResyncCancel(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=13):
    """Tells the leader of `term` that the sender's state is usable again."""

    term: Natural


class MemoryLimit(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=20):
    """Announces the sender's `maxmemory`; 0 for none."""

    limit_bytes: Annotated[int, Meta(ge=0, le=MEMORY_LIMIT_BYTES_MAX)] = 0
    is_default: bool = False
    """Whether the limit was derived from the available memory, instead of being set by an operator."""


class SyncLatency(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=25):
    """Announces how long the sender's recent syncs took."""

    typical_ms: Natural
    """Their mean, without the longest one."""
    longest_ms: Natural


class RenewLease(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=26):
    """Asks the leader of `term` to renew the sender's connection lease."""

    term: Natural
    requested_ms: Natural
    """The time on the sender's own clock."""


class LeaseRenewed(msgspec.Struct, frozen=True, gc=False, array_like=True, tag=27):
    """Replies to a `RenewLease`, once a quorum has confirmed the leader."""

    requested_ms: Natural
    commit_index: Natural
    """Covers every entry that was committed when the request arrived."""


NodeMessage: TypeAlias = (
    ForwardCommands
    | ForwardQueries
    | ForwardAdminRequest
    | Results
    | NotProposed
    | AclOutdated
    | MemoryLimit
    | DigestRequest
    | DigestReply
    | CheckVerdict
    | ResyncRequest
    | ResyncCancel
    | LeaderPriority
    | PinLeadership
    | SurveyRequest
    | PeerReached
    | SyncLatency
    | RenewLease
    | LeaseRenewed
)
"""The messages that a `Node` sends and receives."""
FanoutMessage: TypeAlias = FanoutRequest | FanoutReply
"""The messages that the server layer exchanges directly, because only it knows the connections."""


def pack(results: Sequence[Result]) -> list[_Packed]:
    """Convert results to their wire form."""
    return [_pack(result) for result in results]


def pack_query_results(results: Sequence[Result]) -> list[_Packed]:
    """Like `pack`, but replace the largest results with errors until the others fit into one message.

    Each reply fits, but several of HMGET may not. The peer would repeat its queries indefinitely if they got
    no reply. Measuring a result takes 0.1 microseconds, or 2 per 64 KiB of values.
    """
    packed = pack(results)
    sizes = [len(_encoder.encode(each)) for each in packed]
    while sum(sizes) > _QUERY_RESULTS_BYTES_MAX:
        largest = sizes.index(max(sizes))
        packed[largest], sizes[largest] = _TOO_LARGE, len(_encoder.encode(_TOO_LARGE))
    return packed


def unpack(packed: Sequence[_Packed]) -> list[Result]:
    """Convert results from their wire form; the inverse of `pack`."""
    return [_unpack(result) for result in packed]


def _pack(result: Result) -> _Packed:
    if isinstance(result, CommandError):
        return PackedError(result.code, result.text)
    return result


def _unpack(packed: _Packed) -> Result:
    if isinstance(packed, PackedError):
        return CommandError(packed.text, packed.code)
    return packed


def encode(message: NodeMessage | FanoutMessage) -> bytes:
    """Encode a message, without framing."""
    return _encoder.encode(message)


def decode(data: bytes | bytearray | memoryview) -> NodeMessage | FanoutMessage:
    """Decode a message from a peer. Raises PeerError."""
    if len(data) > PEER_COMMANDS_BYTES_MAX:
        raise PeerError(
            f"message too large: {len(data)} bytes, at most {PEER_COMMANDS_BYTES_MAX} are allowed"
        )
    try:
        return _decoder.decode(data)
    except (
        ValueError,
        RecursionError,
    ) as error:  # msgspec's errors and UnicodeDecodeError are ValueErrors
        raise PeerError(f"not a node message: {error}") from error


_encoder = msgspec.msgpack.Encoder()
_decoder: msgspec.msgpack.Decoder[NodeMessage | FanoutMessage]
_decoder = msgspec.msgpack.Decoder(NodeMessage | FanoutMessage)
