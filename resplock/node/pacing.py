"""`Pacing`: decides when commands move, from a client's socket to the log and the disk.

Pure. No decision affects safety or a command's result. The gains are for three nodes on two cores, with the
clients on the leader, and compare the throughput with and without the rule.

    Input                               Decision                        Gain
    ----------------------------------  ------------------------------  ---------------------------------
    Further clients keep arriving       Postpone the turn               26% (16 connections, 2 ms syncs)
    Commands are in flight              Delay the batch                 19% (the same)
    Commits or syncs are slow           Propose on a timer instead      12% lower p99 latency (200 ms syncs)
    A batch has few clients             Replicate to a quorum first     35% (1 connection)
    The last sync was short             Sync on the event loop          17% (1 connection, local disk)
    A lone command, on a network disk   The same                        5% (1 connection, 2 ms syncs)
    Syncs are slow                      Enlarge the write window        Holders of many locks keep them

The rules that stretch Raft's timeouts and avoid a slow node move no commands; see `cluster.disk_latency`.
"""

from typing import Final, final

from resplock import limits
from resplock.node.apply_rate import ApplyRate
from resplock.node.cluster.disk_latency import DiskLatencies
from resplock.node.requests.client_requests import ClientRequests
from resplock.raft.core import RaftCore

_POSTPONE_CLIENTS_MAX: Final = 32
"""With more clients than this, a fast sync is a small part of a turn's cost, so postponing does not help."""
_COMMAND_US: Final = 16
"""The approximate CPU time of a command. Postponing also helps while the commands cost less than the sync."""
_LONE_COMMAND_INDEXES: Final = 2
"""The log indexes of a single command. A forwarded one has a second index for its origin."""
_LONE_SYNC_FACTOR: Final = 5
"""How much longer an inline sync may be for a lone command, during which the node has little else to do."""
_SYNCS_PER_COMMIT: Final = 3
"""The syncs that a commit can wait for: a pending one on each of two nodes, and its own."""
_SYNCS_PER_WRITE: Final = 4
"""The syncs that a write can wait for, if its batch is delayed behind another."""


@final
class Pacing:
    """The timing decisions of one node."""

    def __init__(
        self,
        core: RaftCore,
        disks: DiskLatencies,
        requests: ClientRequests,
        election_timeout_ms: int,
    ) -> None:
        self._core = core
        self._disks = disks
        self._backlog = requests.backlog
        self._pipeline = requests.pipeline
        self._election_timeout_ms = election_timeout_ms
        self.apply_rate = ApplyRate()
        self._postponements = 0
        """How often the next turn has been postponed."""
        self._postponed_clients = 0
        """The number of queued submissions when it was last postponed."""
        self._proposed_ms = 0
        """When the last batch was proposed, on the replicated clock."""
        self._eager_until_ms = 0
        """Until when all followers get new entries immediately, on the replicated clock."""
        self._slow_commits = 0
        """The number of consecutive recent batches that took `limits.SLOW_COMMIT_MS` besides their syncs."""

    # --- from the sockets to the node ------------------------------------------------------------

    @property
    def write_window_period_ms(self) -> int:
        """How long a pipelined write may stay in the write window without making it shrink."""
        return self._election_timeout_ms + _SYNCS_PER_WRITE * self._disks.slowest_ms

    @property
    def write_window_room(self) -> int:
        """This node's share of the writes that the nodes can apply during the longest recent sync.

        The window takes several round trips to grow, and on slow disks, an application that renews many
        locks cannot wait that long. A node with CPU time to spare thus has the full window, and any other
        adds at most a second to the delay.
        """
        # A stall stays on record after it has ended, and must not lift the bound on the delay.
        sync_ms = min(self._disks.longest_needed_ms, 2 * limits.LONG_SYNC_MS)
        # Every period covers four syncs of this length. A CPU quota makes some syncs appear as long.
        excess_ms = sync_ms - self._election_timeout_ms // _SYNCS_PER_WRITE
        if excess_ms <= 0:
            return 0
        nodes = max(len(self._core.configuration.voters), 1)
        return self.apply_rate.commands_in(excess_ms / 1000) // nodes

    def should_postpone_turn(self) -> bool:
        """Return whether to read the sockets again before the next turn, because commands keep arriving.

        Clients that got their replies together send their next commands one by one. The first would get its
        own entry, and the others would wait for its sync. A single client is never delayed.
        """
        clients = len(self._backlog.batch.clients)
        clients_max = max(_POSTPONE_CLIENTS_MAX, self._disks.mean_sync_us // _COMMAND_US)
        is_growing = max(self._postponed_clients, 1) < clients <= clients_max
        if is_growing and self._postponements < limits.POSTPONEMENTS_MAX:
            self._postponed_clients = clients
            self._postponements += 1
            return True
        self._postponed_clients = self._postponements = 0
        return False

    # --- from the leader to the followers --------------------------------------------------------

    def should_delay_batch(self) -> bool:
        """Return whether the leader should collect more commands before it proposes them.

        The cost of an entry barely depends on its number of commands. So while commands are in flight, new
        ones accumulate until there are twice as many or `limits.BATCH_COMMANDS_TARGET`, until the in-flight
        ones complete, or for `batch_interval_ms`. A single client never waits.
        """
        inflight, target = self._pipeline.commands, limits.BATCH_COMMANDS_TARGET
        if len(self._backlog.batch.operations) >= min(2 * inflight, target):
            return False
        interval_ms = self.batch_interval_ms
        if not interval_ms or (inflight >= target and not self._disks.is_slow):
            return True
        return self._core.clock_ms < self._proposed_ms + interval_ms

    @property
    def batch_interval_ms(self) -> int:
        """The longest delay of a batch if waiting for a commit would double the latency; otherwise 0."""
        if self._disks.is_slow:
            return limits.SLOW_DISK_BATCH_MS
        return 1 if self._slow_commits >= limits.SLOW_COMMITS else 0

    @property
    def next_batch_ms(self) -> int:
        """The delay after which queued commands need a turn even if no event arrives; 0 for never."""
        if self._backlog.batch.clients and self._core.is_leader:
            return self.batch_interval_ms
        return 0

    def on_proposal(self, clients: int, stamp_ms: int) -> None:
        """Choose the followers that get a batch immediately; see `RaftCore.quorum_first`."""
        self._proposed_ms = stamp_ms
        has_few_clients = clients <= limits.QUORUM_ONLY_CLIENTS_MAX
        self._core.quorum_first = has_few_clients and stamp_ms >= self._eager_until_ms

    def replicate_eagerly(self) -> None:
        """Send the deferred entries now, and defer no others for a while, because a client sent WAIT.

        A client that sends WAIT after one write does so after each. All followers should then sync in
        parallel, instead of the deferred ones starting only once the write is committed.
        """
        self._core.send_to_all_followers()
        self._eager_until_ms = self._proposed_ms + limits.EAGER_REPLICATION_MS

    def on_applied(self, stamp_ms: int) -> None:
        """Track the commit latency of a batch that was proposed at `stamp_ms` and has now been applied."""
        # More batches in flight hide distance, but not syncs, which run one at a time.
        syncs_ms = _SYNCS_PER_COMMIT * self._disks.mean_sync_us // 1000
        is_slow = self._core.clock_ms - stamp_ms >= limits.SLOW_COMMIT_MS + syncs_ms
        self._slow_commits = self._slow_commits + 1 if is_slow else 0

    # --- from the log to the disk ----------------------------------------------------------------

    def should_sync_inline(self, now_ms: int) -> bool:
        """Return whether the next sync should block the event loop, which saves two thread switches.

        Only the first sync of a slowdown then blocks, also on a volume that throttles only some syncs.
        """
        disks, log = self._disks, self._core.log
        limit_us = limits.INLINE_SYNC_US_MAX
        if log.written_index - log.stable_index <= _LONE_COMMAND_INDEXES:
            limit_us *= _LONE_SYNC_FACTOR
        if disks.latest_sync_us >= limit_us:
            return False
        slow_at_ms = disks.slow_sync_at_ms
        return slow_at_ms is None or now_ms - slow_at_ms >= limits.SYNC_WINDOW_MS
