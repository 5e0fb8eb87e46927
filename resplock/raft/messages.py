"""Raft messages. `codec` encodes and decodes them.

Pure. Every message carries its sender, its receiver and the sender's current term. This includes a pre-vote
request, which asks about the next term without starting it.

The tags and the field order define the wire format. Add new fields only at the end, with a default that
preserves the old behavior.
"""

from typing import Annotated, Final, final

import msgspec
from msgspec import Meta

from resplock import limits
from resplock.errors import ResplockError
from resplock.raft.entries import Entry
from resplock.types import Natural, NodeId

MESSAGE_BYTES_MAX = 2 * max(limits.APPEND_BYTES_MAX, limits.BATCH_BYTES_MAX)
"""Maximum size of an encoded message: a full append or the largest entry, plus headroom."""
PAYLOAD_BYTES_MAX = MESSAGE_BYTES_MAX - 4096
"""Maximum payload size of an entry, which leaves room for the rest of its message."""
NODE_ID_CHARACTERS_MAX = 255
TERM_JUMP_MAX: Final = 1 << 32
"""Messages whose term is further ahead than this are ignored. Terms grow by about one per election timeout at
most, so only a corrupt term is that far ahead, and it must not exhaust the cluster's 63-bit term space.
"""

UUID_CHARACTERS_MAX = 64

Name = Annotated[NodeId, Meta(min_length=1, max_length=NODE_ID_CHARACTERS_MAX)]

Uuid = Annotated[str, Meta(max_length=UUID_CHARACTERS_MAX)]


class PeerError(ResplockError):
    """A peer sent an invalid message: too long, not msgpack, out of range or out of sequence."""


class _Message(msgspec.Struct, frozen=True, gc=False, array_like=True):
    term: Natural
    from_id: Name
    to_id: Name


@final
class PreVoteRequest(_Message, frozen=True, gc=False, array_like=True, tag=1):
    """Asks for a vote in the term after `term`, without changing any server's term (thesis 9.6)."""

    last_index: Natural
    last_term: Natural
    voter_uuid: Uuid = ""
    """See `VoteRequest.voter_uuid`."""
    uuid: Uuid = ""
    """The sender's UUID, which lets the receiver detect that the sender was removed from the cluster."""


@final
class PreVoteReply(_Message, frozen=True, gc=False, array_like=True, tag=2):
    """The reply to a pre-vote request sent in `request_term`. `term` is the voter's own term."""

    request_term: Natural
    granted: bool
    removed: bool = False
    """Whether the removal of the server `uuid` is committed. The leader also sends such a reply unsolicited
    when it commits the removal.
    """
    uuid: Uuid = ""
    """The removed server's UUID, if known. Its ID may have been reused by now."""


@final
class VoteRequest(_Message, frozen=True, gc=False, array_like=True, tag=3):
    """Asks for a vote in `term` (RequestVote, Raft paper, figure 2)."""

    last_index: Natural
    last_term: Natural
    transfer: bool = False
    """Whether the leader requested this election. If so, voters do not ignore the request even while they are
    in contact with the leader (thesis 4.2.3).
    """
    voter_uuid: Uuid = ""
    """The UUID of `to_id` in the sender's configuration. A receiver with a different UUID denies the vote,
    because its new data directory lacks its predecessor's votes and entries.
    """


@final
class VoteReply(_Message, frozen=True, gc=False, array_like=True, tag=4):
    granted: bool


@final
class AppendRequest(_Message, frozen=True, gc=False, array_like=True, tag=5):
    """Carries the entries that follow `prev_index` (AppendEntries, Raft paper, figure 2)."""

    prev_index: Natural
    prev_term: Natural
    commit_index: Natural
    clock_ms: Natural
    """The leader's replicated clock when the message was sent."""
    entries: tuple[Entry, ...]


@final
class AppendReply(_Message, frozen=True, gc=False, array_like=True, tag=6):
    """The reply to an `AppendRequest`: the follower's durable match index, or a conflict hint.

    If accepted, the logs match up to `match_index`. If rejected, they differ at the request's `prev_index`;
    `conflict_term` is the term of the conflicting entry, and `conflict_index` is where that term starts. A
    log that is too short reports term 0 and the index after its end (Raft paper, the optimization at the end
    of 5.3).
    """

    accepted: bool
    match_index: Natural
    prev_index: Natural = 0
    conflict_index: Natural = 0
    conflict_term: Natural = 0


@final
class Heartbeat(_Message, frozen=True, gc=False, array_like=True, tag=7):
    """Asserts leadership, and announces the last committed entry.

    `commit_index` and `commit_term` identify that entry uniquely. A follower that has it also has all earlier
    entries, so it can commit without trusting the leader's view of its log.
    """

    commit_index: Natural
    commit_term: Natural
    clock_ms: Natural
    round: Natural
    """The leader's latest ReadIndex round, which the reply echoes (thesis 6.4)."""
    unix_offset_ms: int = 0
    """Unix time minus `clock_ms`; 0 if the leader has not confirmed it yet. Raft only carries it."""


@final
class HeartbeatReply(_Message, frozen=True, gc=False, array_like=True, tag=8):
    """The reply to a heartbeat. Repeats `match_index` (0 if unknown) in case an `AppendReply` was lost."""

    match_index: Natural
    round: Natural
    promise_ms: Natural = 0
    """The minimum time from now for which the sender will ignore candidates; see `lease`."""


@final
class TimeoutNow(_Message, frozen=True, gc=False, array_like=True, tag=9):
    """Tells the target of a leadership transfer to start an election immediately (thesis 3.10)."""


Message = (
    PreVoteRequest
    | PreVoteReply
    | VoteRequest
    | VoteReply
    | AppendRequest
    | AppendReply
    | Heartbeat
    | HeartbeatReply
    | TimeoutNow
)
