"""`Ready`: a batch of work that the core hands to the runtime.

Pure. The runtime must process the fields in this order (Raft paper, figure 2: persist before replying; thesis
10.2.1: the leader may write in parallel with its followers), which `resplock.node.turn` implements:

    send_now             send immediately
    installed            discard the log, and restart it after this durable, verified snapshot
    hard_state, entries  write, so that the `LogReader` shows them; they need not be durable yet
    sync                 if set, start to make this write and all earlier writes durable
    committed            apply to the state machine, after loading `installed` if it is set
    reads                serve once the first of those entries, if any, is applied, but never within an entry
    then call RaftCore.advance()

Syncs are asynchronous, like etcd's storage writes. When one has completed, before or after `advance`, the
runtime calls `RaftCore.on_synced` and sends `send_after_persist`. Until then, the core produces further
Readys, but none with `sync`. Their writes, and the messages that depend on them, wait for the next sync.
"""

from typing import final

from resplock.compiled import mypyc_attr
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
        the first of this Ready's `committed` entries is.
        """


@final
@mypyc_attr(acyclic=True, free_list_len=1)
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
        """Appends, heartbeats and heartbeat replies. They depend only on what is already durable."""
        self.installed = installed
        """The snapshot accepted by `RaftCore.install_snapshot`."""
        self.hard_state = hard_state
        """The term and vote; None if they have not changed."""
        self.entries = entries
        """Contiguous entries to write. They replace any stored entries at or after their first index."""
        self.sync = sync
        self.send_after_persist = send_after_persist
        """Vote requests, votes and acknowledgments, to send once this Ready's sync has completed."""
        self.committed = committed
        """Entries to apply, exactly once and in log order. They are durable on a quorum, and also locally
        unless this server is the leader.
        """
        self.reads = reads
        self.reads_lost = reads_lost
        """IDs of reads that failed because leadership was lost; retry them. Every ID that `read_index`
        accepts appears exactly once, in `reads` or here.
        """
        self.snapshot_requests = snapshot_requests
        """Peers that need a snapshot. Send the latest one, then call `RaftCore.report_snapshot`."""
