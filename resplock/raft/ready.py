"""`Ready`: a batch of work that the core hands to the runtime.

Pure. The runtime must process the fields in this order (Raft paper, figure 2: persist before replying; thesis
10.2.1: the leader may write in parallel with its followers), which `resplock.node.turn` implements:

    send_now             send immediately, before or during the next three steps
    installed            discard the log, and restart it after this durable, verified snapshot
    hard_state, entries  write together, in ONE batch
    sync                 if set, make this write and all earlier writes durable
    send_after_persist   send only after the previous steps
    committed            apply to the state machine, after loading `installed` if it is set
    reads                serve from the resulting state
    then call RaftCore.advance()

Messages in `send_after_persist` may depend on this Ready's write. Messages in `send_now` depend only on
earlier writes.

A Ready has entries but no `sync` only on a leader whose followers form a quorum without it. Followers sync
before they acknowledge, so committed entries are still durable on a quorum. The runtime must sync by the next
tick and call `RaftCore.mark_synced`. Until then, the leader does not count itself toward the quorum.
"""

from __future__ import annotations

from typing import final

from resplock.raft.entries import Entry, HardState, SnapshotMeta
from resplock.raft.messages import Message
from resplock.types import Index, NodeId


class ReadState:
    """A confirmed read: this server was the leader at some point after `read_id` was requested."""

    __slots__ = ("index", "read_id")

    def __init__(self, read_id: int, index: Index) -> None:
        self.read_id = read_id
        self.index = index
        """The read index: it covers every entry committed before the read was requested, and is applied once
        this Ready's `committed` entries are.
        """


@final
class Ready:
    """One batch of work for the runtime. The module docstring specifies the processing order."""

    __slots__ = (
        "committed",
        "entries",
        "hard_state",
        "installed",
        "reads",
        "reads_lost",
        "send_after_persist",
        "send_now",
        "snapshot_requests",
        "sync",
    )

    def __init__(
        self,
        send_now: tuple[Message, ...] = (),
        installed: SnapshotMeta | None = None,
        hard_state: HardState | None = None,
        entries: tuple[Entry, ...] = (),
        sync: bool = True,
        send_after_persist: tuple[Message, ...] = (),
        committed: tuple[Entry, ...] = (),
        reads: tuple[ReadState, ...] = (),
        reads_lost: tuple[int, ...] = (),
        snapshot_requests: tuple[NodeId, ...] = (),
    ) -> None:
        self.send_now = send_now
        """Appends and heartbeats, from a leader whose term is durable."""
        self.installed = installed
        """The snapshot accepted by `RaftCore.install_snapshot`. That method may accept a newer snapshot
        before this one is installed.
        """
        self.hard_state = hard_state
        """The term and vote; None if they have not changed."""
        self.entries = entries
        """Contiguous entries to write. They replace any stored entries at or after their first index."""
        self.sync = sync
        self.send_after_persist = send_after_persist
        """Vote requests, votes and other replies, from a server in any role."""
        self.committed = committed
        """Entries to apply, exactly once and in log order. They are written locally, and durable on a
        quorum."""
        self.reads = reads
        self.reads_lost = reads_lost
        """IDs of reads that failed because leadership was lost; retry them. Every ID that `read_index`
        accepts appears exactly once, in `reads` or here.
        """
        self.snapshot_requests = snapshot_requests
        """Peers that need a snapshot. Send the latest one, then call `RaftCore.report_snapshot`."""
