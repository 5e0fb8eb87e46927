"""The leader's view of each follower's replication progress, and flow control for appends.

Pure. A follower is in one of three states:

- PROBE: the leader does not know where the follower's log matches its own. It sends one AppendRequest, then
  waits for its reply. In case it was lost, each heartbeat reply triggers a copy without the entries.
- REPLICATE: the logs match. AppendRequests are pipelined (thesis 10.2.1) until the in-flight window is full,
  and `next_index` advances as each one is sent.
- SNAPSHOT: the entries that the follower needs were compacted. Replication pauses until the runtime has sent
  a snapshot.

Invariants: `match_index < next_index`. Both `match_index` and `next_index - 1` are the last index of an entry
in the leader's log. `match_index` never decreases, unless the peer has restarted or lost entries that it had
acknowledged.
"""

import enum
from collections import deque
from typing import final

from resplock.types import Index, NodeId


class PeerState(enum.Enum):
    """A follower's replication state; see the module docstring."""

    PROBE = "probe"
    REPLICATE = "replicate"
    SNAPSHOT = "snapshot"


@final
class InflightWindow:
    """The in-flight AppendRequests to one follower, oldest first, limited in count and in bytes.

    A message may be sent whenever the window is not full, so one message can overshoot the byte limit.
    """

    __slots__ = ("_bytes_max", "_messages", "_messages_max", "bytes")

    def __init__(self, bytes_max: int, messages_max: int) -> None:
        self._messages: deque[tuple[Index, int]] = deque()  # last index and bytes of each message
        self._bytes_max = bytes_max
        self._messages_max = messages_max
        self.bytes = 0

    def __len__(self) -> int:
        return len(self._messages)

    @property
    def is_full(self) -> bool:
        return self.bytes >= self._bytes_max or len(self._messages) >= self._messages_max

    def add(self, last: Index, size: int) -> None:
        """Add a message with entries up to `last`."""
        assert not self.is_full
        assert not self._messages or self._messages[-1][0] < last
        self._messages.append((last, size))
        self.bytes += size

    def free(self, match_index: Index) -> None:
        """Remove the messages that are acknowledged by `match_index`."""
        messages = self._messages
        while messages and messages[0][0] <= match_index:
            self.bytes -= messages.popleft()[1]

    def clear(self) -> None:
        self._messages.clear()
        self.bytes = 0


@final
class Progress:
    """The leader's view of one follower or learner."""

    __slots__ = (
        "acked_round",
        "checked_at",
        "id",
        "is_verifying_match",
        "is_withheld",
        "last_active",
        "last_heartbeat_match_index",
        "leased_round",
        "match_index",
        "next_index",
        "probe_sent",
        "state",
        "unacked_heartbeats",
        "uuid",
        "window",
    )

    def __init__(
        self, id: NodeId, next_index: Index, now: int, window: InflightWindow, uuid: str = ""
    ) -> None:
        self.id = id
        self.uuid = uuid
        self.match_index = Index(0)
        """The highest index known to match the leader's log and to be durable on the follower."""
        self.last_heartbeat_match_index = Index(0)
        """The value of `match_index` at the follower's last heartbeat reply."""
        self.next_index = next_index
        """The first index of the next entry to send."""
        self.state = PeerState.PROBE
        self.window = window
        self.probe_sent = False
        """Whether a probe is awaiting its reply. Used only in PROBE."""
        self.last_active = now
        """The leader's tick at which it last heard from the follower."""
        self.checked_at = -1
        """The leader's tick at which it last checked whether a message to the follower was lost."""
        self.is_verifying_match = False
        """Whether the follower has rejected an append at `match_index` once, and is being rechecked."""
        self.is_withheld = False
        """Whether the follower gets no entries; see `RaftCore.withhold_entries`."""
        self.unacked_heartbeats = 0
        """The number of heartbeats sent since the leader last heard from the follower."""
        self.acked_round = 0
        """The latest ReadIndex round that the follower has acknowledged."""
        self.leased_round = 0
        """The latest round that the follower has acknowledged with a promise long enough for the lease."""

    @property
    def is_paused(self) -> bool:
        """Whether appends to this follower are paused, usually until it replies."""
        if self.is_withheld:
            return True
        match self.state:
            case PeerState.REPLICATE:
                return self.window.is_full
            case PeerState.PROBE:
                return self.probe_sent
            case PeerState.SNAPSHOT:
                return True

    def needs_append(self, last_index: Index) -> bool:
        """Return whether the follower lacks entries, or its match index must still be found by probing."""
        if self.next_index <= last_index:
            return True
        return self.state is PeerState.PROBE and self.match_index + 1 < self.next_index

    def record_activity(self, now: int) -> None:
        """Record that the follower sent a message in the leader's term."""
        self.last_active = now
        self.unacked_heartbeats = 0

    def on_heartbeat_reply(self, match_index: Index) -> bool:
        """Record a heartbeat reply. Return whether to check the follower's log with an empty append.

        match_index: the match index in the reply.

        No check is needed while `self.match_index` advances. If it has stalled since the previous reply with
        entries outstanding, a message was probably lost. If the follower reports less than it has
        acknowledged, it may have been rolled back to an older image.
        """
        has_advanced = self.match_index != self.last_heartbeat_match_index
        self.last_heartbeat_match_index = self.match_index
        is_in_sync = self.match_index + 1 == self.next_index and match_index >= self.match_index
        return not (has_advanced or is_in_sync)

    def on_sent(self, last: Index, size: int) -> None:
        """Record an AppendRequest sent for `next_index` through `last`. A probe may have no entries."""
        assert not self.is_paused
        if self.state is PeerState.PROBE:
            self.probe_sent = True
            return
        self.window.add(last, size)
        self.next_index = Index(last + 1)

    def on_accepted(self, match_index: Index) -> bool:
        """Record that the follower's log matches up to `match_index`. Return whether that is progress."""
        has_advanced = match_index > self.match_index
        if has_advanced:
            self.match_index = match_index
            self.next_index = Index(max(self.next_index, match_index + 1))
            self.window.free(match_index)
        # A delayed reply with a lower index does not show where the logs match now, so it ends no probe.
        if self.state is PeerState.PROBE and match_index == self.match_index:
            self._become(PeerState.REPLICATE)
            self.next_index = Index(match_index + 1)
        return has_advanced

    def probe_from(self, next_index: Index) -> None:
        """Enter PROBE at `next_index`, but no earlier than `match_index + 1`."""
        self._become(PeerState.PROBE)
        self.next_index = Index(max(next_index, self.match_index + 1))

    def pause(self) -> None:
        """Pause appends until the follower replies to a heartbeat."""
        self._become(PeerState.PROBE)
        self.probe_sent = True

    def verify_match(self) -> None:
        """Pause appends until the follower confirms or denies that it still has `match_index`."""
        self.probe_from(Index(self.match_index + 1))
        self.is_verifying_match = self.probe_sent = True

    def await_snapshot(self) -> None:
        """Pause appends until the follower has received a snapshot."""
        self._become(PeerState.SNAPSHOT)

    def reset(self, next_index: Index) -> None:
        """Reset the progress of a follower that has restarted and may have lost entries."""
        self.match_index = Index(0)
        self.acked_round = self.leased_round = 0
        self.probe_from(next_index)

    def _become(self, state: PeerState) -> None:
        self.state = state
        self.probe_sent = self.is_verifying_match = False
        self.window.clear()
