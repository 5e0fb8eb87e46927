"""`TurnDriver`: the order in which a node sends, persists, acknowledges, applies and replies.

Pure. A turn is one iteration of the event loop. The server, the simulator and the node tests all run their
turns with this code, and differ only in their `TurnIO`.

    propose     append the submitted commands to the leader's log, or forward them to the leader
    complete    for each `Ready`: send -> write -> start a sync -> apply
                then, once: reply
    on_synced   acknowledge what the sync has made durable

No turn waits for a sync. While one is pending, turns continue, and their writes share the next sync.

Invariants, each with a mutant in `tests/simulation/sim/mutants/turn.py`:

- No vote or acknowledgment is sent before the sync that covers it has completed (Raft paper, figure 2). The
  core learns of a sync only then.
- The disk records a feature level before it receives an entry of that level.
- A snapshot that replaces the state is recorded on disk before any later entry is written or applied.
- No reply is delivered before the ACL changes that the turn has applied are enforced.
"""

from abc import ABC, abstractmethod
from typing import Final, final

from resplock import levels
from resplock.compiled import mypyc_attr
from resplock.node.batches import Replies
from resplock.node.messages import NodeMessage
from resplock.node.node import Node
from resplock.operations import LockEvent, PublishedMessage
from resplock.raft.entries import Entry, HardState, SnapshotMeta
from resplock.raft.messages import Message
from resplock.raft.ready import Ready
from resplock.types import Index, NodeId

_UNKNOWN: Final = -1
"""An index that no user change has, so that the next turn enforces the ACL rules again."""


# A base class rather than a protocol, because the compiled build calls its methods without a lookup by name.
@mypyc_attr(allow_interpreted_subclasses=True)
class TurnIO(ABC):
    """The clock, network, disk and clients of one node, as a turn uses them.

    An exception from any method abandons the turn, so the process must then exit.
    """

    # --- peers -----------------------------------------------------------------------------------

    @abstractmethod
    def send(self, messages: tuple[Message, ...]) -> None:
        """Send any Raft messages immediately, without waiting for the end of the turn."""

    @abstractmethod
    def send_node_messages(self, messages: list[tuple[NodeId, NodeMessage]]) -> None:
        """Send any other messages, such as forwarded commands and their results, in order."""

    @abstractmethod
    def send_snapshot(self, peer_id: NodeId) -> None:
        """Start sending the newest snapshot to a peer."""

    # --- disk ------------------------------------------------------------------------------------

    @abstractmethod
    def write(self, hard_state: HardState | None, entries: tuple[Entry, ...]) -> None:
        """Write to the log, without waiting for the disk. The next `sync` makes it durable."""

    @abstractmethod
    def sync(self) -> bool:
        """Start to make all writes so far durable, and return whether they already are.

        If not, the runtime calls `TurnDriver.on_synced` once they are, between two turns.
        """

    def is_log_durable(self) -> bool:
        """Return whether synced writes will survive a restart. They do not if the log was deleted."""
        return True

    @abstractmethod
    def install_snapshot(self, meta: SnapshotMeta) -> None:
        """Replace the log with a received snapshot. Like `write`, this does not wait for the disk."""

    @abstractmethod
    def persist_resync(self, meta: SnapshotMeta) -> None:
        """Make the node restart from the snapshot from which it has resynced, and compact the log up to
        the previous one.
        """

    @abstractmethod
    def persist_level(self, level: int) -> None:
        """Durably record that the disk may contain data of this feature level."""

    @abstractmethod
    def persist_health(self) -> None:
        """Persist `StateHealth.unapplied_from` if it has changed."""

    # --- state machine and clients ---------------------------------------------------------------

    @abstractmethod
    def apply(self, ready: Ready) -> None:
        """Call `Node.advance`, with the runtime's time limit for applying entries."""

    @abstractmethod
    def enforce_acl(self) -> None:
        """Enforce the state machine's current users and rules; see `Node.on_acl_change`."""

    @abstractmethod
    def deliver(self, replies: Replies) -> None:
        """Deliver any results to their clients, in order."""

    @abstractmethod
    def publish(self, events: list[LockEvent | PublishedMessage]) -> None:
        """Publish events to their subscribers, in order."""


@final
class TurnDriver:
    """Runs the turns of one node. The runtime calls `propose` and then `complete` for each."""

    def __init__(self, node: Node, io: TurnIO) -> None:
        self._node = node
        self._io = io
        self._awaiting_sync: tuple[Message, ...] = ()
        """The messages to send when the pending sync has completed."""
        self._persisted_level = levels.FIRST
        """The highest feature level that this process has recorded on disk."""
        self._enforced_acl_index = node.table.users.changed_at
        """The log index of the last user change that the runtime has enforced."""
        self._announced_losses = 0
        """The number of expired and broken locks when `_announce_losses` last sent the commit index."""

    def propose(self, now_ms: int, unix_ms: int) -> None:
        """Start a turn: propose the submitted commands, or forward them to the leader."""
        self._node.start_turn(now_ms, unix_ms)
        resynced = self._node.recovery.take_resynced_snapshot()
        if resynced is not None:
            self._io.persist_resync(resynced)
            # The discarded state may have had other rules at the same index.
            self._enforced_acl_index = _UNKNOWN

    def complete(self) -> None:
        """Process the pending work, and reply."""
        self._drain()
        if self._announce_losses():
            self._drain()
        self._reply()

    def on_synced(self) -> None:
        """Acknowledge the writes of the sync that has just completed. A turn must follow."""
        self._node.on_synced()
        messages, self._awaiting_sync = self._awaiting_sync, ()
        # Votes and acknowledgments promise durability, so they are dropped if the log was deleted.
        if self._io.is_log_durable():
            self._io.send(messages)

    def send_snapshot(self, peer_id: NodeId) -> None:
        """Send the newest snapshot to a peer, unless it may contain an incorrect state."""
        if self._node.recovery.may_send_snapshot:
            self._io.send_snapshot(peer_id)
        else:
            # Report a failed transfer, so that the core asks again later. The index is then ignored.
            self._node.core.report_snapshot(peer_id, Index(0), ok=False)

    # --- the steps, in order ---------------------------------------------------------------------

    def _drain(self) -> None:
        """Process each `Ready`, within the turn's apply budget."""
        node, io = self._node, self._io
        while node.has_ready() and not node.is_apply_budget_spent:
            ready = node.ready()
            # Appends go first, so that the followers write in parallel with the leader (thesis 10.2.1).
            if ready.send_now and (node.core.is_leader or io.is_log_durable()):
                io.send(ready.send_now)
            self._write(ready)
            if ready.sync:
                self._awaiting_sync = ready.send_after_persist
                if io.sync():
                    self.on_synced()
            io.apply(ready)
            for peer_id in ready.snapshot_requests:
                self.send_snapshot(peer_id)

    def _write(self, ready: Ready) -> None:
        """Write the snapshot, hard state and entries."""
        if ready.installed is not None:
            self._io.install_snapshot(ready.installed)
        if not ready.entries and ready.hard_state is None:
            return
        level = self._node.core.configuration.level
        if ready.entries and level > self._persisted_level:
            self._io.persist_level(level)
            self._persisted_level = level
        self._io.write(ready.hard_state, ready.entries)

    def _announce_losses(self) -> bool:
        """Queue the commit index for the followers if a lock has expired or was broken. Return whether so.

        Otherwise, they would learn of the commit only with the next heartbeat or entry, which would delay the
        notification of clients that watch the owner.
        """
        node = self._node
        losses = node.table.totals.expired + node.table.totals.broken
        if losses == self._announced_losses:
            return False
        self._announced_losses = losses
        node.core.announce_commit()
        return True

    def _reply(self) -> None:
        """Deliver the turn's results and events, after everything that a client may infer from them."""
        node, io = self._node, self._io
        io.persist_health()
        if node.table.users.changed_at != self._enforced_acl_index:
            self._enforced_acl_index = node.table.users.changed_at
            io.enforce_acl()  # may reject queued commands, so it precedes `take_replies`
        node.connection_lease.close_ended()
        replies = node.take_replies()
        events = node.take_events() if node.keeps_events else None
        if events and any(type(event) is PublishedMessage for event in events):
            # As in Redis, subscribers get a script's message before any client reads the script's writes.
            io.publish(events)
            events = None
        io.deliver(replies)
        if events:
            io.publish(events)
        # Last, because delivering the results of forwarded commands queues their messages.
        io.send_node_messages(node.take_messages())
