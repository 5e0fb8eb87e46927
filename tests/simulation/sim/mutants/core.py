"""Mutants of Raft, and of the node and the state machine around it. See `tests.simulation.sim.mutants`."""

from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from resplock.node.applier import Applier
from resplock.node.clock import ReplicatedClock
from resplock.node.cluster.peers import PeerLink
from resplock.node.forwarder import Forwarder
from resplock.node.leader import Leader
from resplock.node.log_retention import LogRetention
from resplock.node.messages import ForwardCommands
from resplock.node.node import Node
from resplock.node.requests.pipeline import Pipeline
from resplock.node.requests.reads import evaluate
from resplock.node.snapshots import SnapshotManager
from resplock.operations import Acquire, Granted, InDoubt, NoLeader, Release
from resplock.raft import configurations, elections, follower, proposals, replication, stale_disk
from resplock.raft.core import RaftCore
from resplock.raft.entries import (
    Configuration,
    Entry,
    EntryKind,
    HardState,
    SnapshotMeta,
    configuration_of,
)
from resplock.raft.lease import Lease
from resplock.raft.membership import Membership
from resplock.raft.messages import Heartbeat, VoteRequest
from resplock.raft.progress import Progress
from resplock.raft.reads import ReadQueue
from resplock.raft.replica import Replica
from resplock.raft.roles import Role
from resplock.state import table
from resplock.state.components.records import Hold, Lock
from resplock.state.components.reply_cache import ReplyCache
from resplock.state.containers.multimap import MultiMap
from resplock.state.containers.timers import Timers
from resplock.state.locks import releases, renewals, requests
from resplock.state.store import Store
from resplock.state.table import LockTable
from resplock.types import Index, LockName
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    mutant,
    mutant_with,
    mutate_restored,
)
from tests.simulation.sim.scenarios import BUSY, PAUSES, QUEUES

CRASHES = {"kill": 1500 * MS, "partition": 1500 * MS}

RESTORES = BUSY | {"snapshot_entries": 20, "faults": {"kill": 700 * MS}}
"""Knobs for a run in which nodes often restart from a snapshot."""
DISTANT = BUSY | {"redirects": False, "delay": 15 * MS, "loss": 0.0, "healed": 7 * S}
"""Knobs for a run in which many commands are in flight between the nodes."""
ISOLATED_LEADERS = DISTANT | {"faults": {"sever": 600 * MS}, "faulty": 10 * S}
"""`DISTANT`, with leaders that lose their links."""


# --- elections -----------------------------------------------------------------------------------


@mutant
def hard_state_omits_vote(patch: Patch) -> None:
    """Pitfall 2: a restarted server votes twice in one term."""
    real = RaftCore.unsaved_hard_state

    def without_vote(core: RaftCore) -> HardState | None:
        state = real(core)
        return HardState(state.term) if state is not None else None

    patch.setattr(RaftCore, "unsaved_hard_state", without_vote)


@detected_by(
    "unit/raft/test_elections.py", "test_voter_grants_one_vote_per_term_to_first_candidate"
)
def voter_votes_twice_in_one_term(patch: Patch) -> None:
    """Raft paper 5.2: a server ignores its existing vote in this term."""
    real = elections.on_vote_request

    def on_vote_request(replica: Replica, message: VoteRequest) -> None:
        if replica.role is replica.passive_role:
            replica.vote = ""
        real(replica, message)

    patch.setattr(elections, "on_vote_request", on_vote_request)


@mutant_with(servers=5, repeat=0.3, faults={"kill": 2000 * MS})
def candidate_counts_duplicate_vote(patch: Patch) -> None:
    """A duplicated vote reply is counted again."""
    answers: dict[tuple[str, int, str], int] = {}
    real_count, real_won = elections.count_vote, elections.is_won

    def count_vote(replica: Replica, from_id: Any, granted: bool) -> None:
        if granted:
            key = (replica.config.uuid, replica.term, replica.role.name)
            answers[key] = answers.get(key, 1) + 1
        real_count(replica, from_id, granted)

    def is_won(replica: Replica) -> bool:
        key = (replica.config.uuid, replica.term, replica.role.name)
        return real_won(replica) or answers.get(key, 1) >= replica.membership.quorum

    patch.setattr(elections, "count_vote", count_vote)
    patch.setattr(elections, "is_won", is_won)


@mutant
def quorum_is_half_of_voters(patch: Patch) -> None:
    """Raft paper 5.2: half of an even number of voters counts as a quorum."""
    real = Membership.activate_latest

    def take_effect(self: Membership) -> None:
        real(self)
        self.quorum = max(1, len(self.voter_ids) // 2)

    patch.setattr(Membership, "activate_latest", take_effect)


@detected_by("unit/raft/test_elections.py", "test_vote_is_granted_only_to_up_to_date_log")
def voter_ignores_log_up_to_date_check(patch: Patch) -> None:
    """Raft paper 5.4.1: voters do not check that the candidate's log is up to date."""
    patch.setattr(elections, "is_up_to_date", lambda replica, last_term, last_index: True)


@detected_by(
    "unit/raft/test_elections.py",
    "test_server_with_lost_entries_cannot_vote_or_campaign_until_caught_up",
)
def server_with_lost_log_tail_votes(patch: Patch) -> None:
    """Pitfall 26: a server that lost its log's tail ignores its end-of-log mark and its peers' reports."""
    real = RaftCore.__init__

    def init(self: RaftCore, *arguments: Any, **options: Any) -> None:
        options.pop("ack_watermark", None)
        real(self, *arguments, **options)

    patch.setattr(RaftCore, "__init__", init)
    patch.setattr(stale_disk, "on_log_report", lambda *_: None)


@detected_by(
    "unit/raft/test_stale_disk.py", "test_stale_server_cannot_vote_or_campaign_until_caught_up"
)
def server_with_stale_disk_votes(patch: Patch) -> None:
    """Pitfall 26: the ack watermarks that peers keep for this server are ignored."""
    patch.setattr(stale_disk, "may_elect", lambda replica: True)


@mutant
def new_leader_appends_no_no_op(patch: Patch) -> None:
    """Raft paper 8: entries of earlier terms stay uncommitted, and reads wait forever."""
    patch.setattr(replication, "start_term", lambda replica: None)


# --- the log -------------------------------------------------------------------------------------


@detected_by(
    "unit/raft/test_pitfalls.py", "test_figure_8_entry_of_earlier_term_is_not_committed_by_counting"
)
def leader_commits_entry_of_earlier_term(patch: Patch) -> None:
    """Pitfall 1; Raft paper, figure 8: an entry of an earlier term is committed by counting replicas."""
    patch.setattr(replication, "may_commit_by_count", lambda replica, index: True)


@detected_by(
    "unit/raft/test_replication.py", "test_leader_counts_itself_toward_quorum_only_after_sync"
)
def leader_counts_own_unwritten_entries(patch: Patch) -> None:
    """Pitfall 2: entries that only the followers have synced are committed."""

    def majority_match(replica: Replica) -> Index:
        matches: list[int] = [peer.match_index for peer in replica.voting_peers]
        return Index(replica.quorum_value(replica.log.last_index, matches))

    patch.setattr(replication, "quorum_match_index", majority_match)


@mutant_with(**BUSY, lease=True, drift_permille=0, faults={**PAUSES, "kill": 2000 * MS})
def leader_counts_own_unsynced_entries(patch: Patch) -> None:
    """Pitfall 2: the leader counts its unsynced entries, so a crash can lose committed ones."""

    def majority_match(replica: Replica) -> Index:
        matches: list[int] = [peer.match_index for peer in replica.voting_peers]
        return Index(replica.quorum_value(replica.log.written_index, matches))

    patch.setattr(replication, "quorum_match_index", majority_match)


@mutant_with(servers=3, faults=CRASHES)
def lazy_followers_never_get_entries(patch: Patch) -> None:
    """Liveness: followers outside the quorum never receive the entries."""
    real = replication.choose_eager_followers

    def choose_eager_followers(replica: Replica) -> None:
        real(replica)
        replica.lazy_appends_due = False

    patch.setattr(replication, "choose_eager_followers", choose_eager_followers)


@detected_by("unit/raft/test_pitfalls.py", "test_delayed_short_append_does_not_truncate_log")
def delayed_short_append_truncates_log(patch: Patch) -> None:
    """Pitfall 3: a delayed, shorter append truncates the entries after it."""
    patch.setattr(follower, "first_missing", lambda replica, entries: 0)


@mutant_with(**ISOLATED_LEADERS)
def follower_keeps_conflicting_entries(patch: Patch) -> None:
    """Raft paper 5.3: entries are matched by index alone, ignoring their terms."""

    def first_missing(replica: Replica, entries: Sequence[Entry]) -> int:
        last = replica.log.last_index
        return sum(entry.last <= last for entry in entries)

    patch.setattr(follower, "first_missing", first_missing)


@detected_by("unit/raft/test_replication.py", "test_heartbeat_commits_only_if_index_and_term_match")
def heartbeat_commits_without_term_check(patch: Patch) -> None:
    """Pitfall 4: a follower commits without checking the term at the leader's commit index."""
    real = follower.on_heartbeat

    def on_heartbeat(replica: Replica, message: Heartbeat) -> None:
        entry = replica.log.entry_at(Index(message.commit_index))
        if entry is not None and entry.last == message.commit_index:
            message = replace(message, commit_term=entry.term)
        real(replica, message)

    patch.setattr(follower, "on_heartbeat", on_heartbeat)


@mutant
def leader_counts_sent_entries_as_acknowledged(patch: Patch) -> None:
    """The leader treats entries in flight to a follower as acknowledged."""
    real = Progress.on_sent

    def sent(self: Progress, last: Index, size: int) -> None:
        real(self, last, size)
        if last + 1 <= self.next_index:
            self.match_index = last

    patch.setattr(Progress, "on_sent", sent)


@detected_by(
    "unit/raft/test_broken_links.py", "test_leader_resets_and_recovers_progress_when_peer_restarts"
)
def leader_keeps_match_index_of_restarted_follower(patch: Patch) -> None:
    """The leader keeps the match index of a follower that lost its log's tail, and never resends it."""
    patch.setattr(replication, "on_peer_restarted", lambda replica, id: None)


# --- reads ---------------------------------------------------------------------------------------


@detected_by("unit/raft/test_reads.py", "test_deposed_leader_serves_no_read")
def leader_serves_reads_without_heartbeat_round(patch: Patch) -> None:
    """Pitfall 9: a deposed leader serves stale reads."""
    patch.setattr(
        replication, "confirm_reads", lambda replica: replica.reads.confirm(replica.reads.round)
    )


@detected_by("unit/raft/test_reads.py", "test_removal_of_last_follower_confirms_pending_read")
def read_waits_for_removed_follower(patch: Patch) -> None:
    """I87: as in 0.7.0, only a heartbeat reply or a later read confirms a read."""
    without_confirmation = SimpleNamespace(**vars(replication) | {"confirm_reads": lambda _: None})
    patch.setattr(proposals, "replication", without_confirmation)


@detected_by("unit/raft/test_reads.py", "test_reply_to_earlier_round_does_not_confirm_newer_read")
def old_heartbeat_reply_confirms_new_read(patch: Patch) -> None:
    """Pitfall 9: the reply to an older heartbeat confirms a newer read."""
    real = ReadQueue.confirm

    def confirm(self: ReadQueue, round: int) -> None:
        real(self, self.round if round else 0)

    patch.setattr(ReadQueue, "confirm", confirm)


@detected_by("unit/raft/test_reads.py", "test_read_is_rejected_until_leader_commits_noop")
def new_leader_serves_reads_before_no_op_commits(patch: Patch) -> None:
    """Pitfall 8: a new leader serves reads before it knows the commit index."""

    def read_index(core: RaftCore, read_id: int) -> bool:
        if core.role is Role.LEADER:
            core.reads.enqueue(read_id)
        return core.role is Role.LEADER

    patch.setattr(RaftCore, "read_index", read_index)


@detected_by(
    "unit/raft/test_lease.py", "test_lease_expires_before_election_timeout_despite_clock_drift"
)
def lease_outlasts_election_timeout(patch: Patch) -> None:
    """Pitfall 10: a new leader can be elected while the old one still serves lease reads."""
    real = Lease.__init__

    def init(self: Lease, lease_ms: int) -> None:
        real(self, 20 * lease_ms)

    patch.setattr(Lease, "__init__", init)


@mutant_with(
    **DISTANT
    | {"faults": {}, "faulty": 3 * S}
    | {"keys": 8, "operations_per_s": 100, "delay": 10 * MS}
)
def follower_serves_reads_from_local_state(patch: Patch) -> None:
    """A follower serves queries from its own, possibly stale, state."""
    real = Forwarder.forward

    def forward(self: Forwarder, leader: PeerLink) -> None:
        timestamp_ms = self.table.clock_ms
        for client, query in self.reads.queued:
            self.replies.append((client, [evaluate(self.table, query, timestamp_ms)]))
        self.reads.queued = []
        real(self, leader)

    patch.setattr(Forwarder, "forward", forward)


# --- membership ----------------------------------------------------------------------------------


@detected_by("unit/node/test_forwarding.py", "test_ack_from_wiped_server_does_not_count_for_quorum")
def learners_count_toward_commit_quorum(patch: Patch) -> None:
    """Pitfall 16: learners count toward the commit quorum."""
    real = Replica.update_peers

    def update_peers(self: Replica) -> None:
        real(self)
        self.voting_peers = list(self.progress.values())

    patch.setattr(Replica, "update_peers", update_peers)


@detected_by("unit/raft/test_membership.py", "test_change_is_rejected_while_another_is_uncommitted")
def membership_changes_overlap(patch: Patch) -> None:
    """Pitfall 14: membership changes overlap, and do not wait for a commit in the current term."""
    patch.setattr(
        proposals,
        "check_change",
        lambda replica, new: (
            None
            if replica.role is Role.LEADER
            and configurations.validate_change(replica.membership.configuration, new) is None
            else proposals.ChangeRejection.NOT_LEADER
        ),
    )


@detected_by("unit/raft/test_membership.py", "test_truncated_configuration_is_reverted")
def truncated_configuration_stays_active(patch: Patch) -> None:
    """Pitfall 15: truncating a configuration entry does not revert the configuration."""

    def truncate(self: Membership, first: Index) -> None:
        kept = self.configuration
        while len(self.history) > 1 and self.index >= first:
            self.history.pop()
        self.history[-1] = (self.index, kept)

    patch.setattr(Membership, "truncate", truncate)


@mutant_with(**BUSY | {"faults": {"membership": 1 * S}})
def configuration_takes_effect_only_when_applied(patch: Patch) -> None:
    """Pitfall 15: a configuration takes effect when it is applied instead of when it is appended."""
    real = Applier.apply

    def append(self: Replica, entry: Entry) -> None:
        self.log.append(entry)

    def apply(self: Applier, entry: Entry, is_late: Callable[[], bool]) -> bool:
        core = self.core
        if entry.kind is EntryKind.CONFIG and entry.first > core.membership.index:
            core.membership.append(Index(entry.first), configuration_of(entry))
            core.configuration_changed()
        return real(self, entry, is_late)

    patch.setattr(Replica, "append", append)
    patch.setattr(Applier, "apply", apply)


@mutant_with(servers=3, faults={"wipe": 2000 * MS, "kill": 2000 * MS, "partition": 2000 * MS})
def wiped_server_votes_under_old_identity(patch: Patch) -> None:
    """Pitfall 19: a voter does not check the UUID that the candidate addressed."""
    real = elections.may_vote

    def may_vote(replica: Replica, voter_uuid: str = "") -> bool:
        return real(replica, replica.config.uuid if voter_uuid else "")

    patch.setattr(elections, "may_vote", may_vote)


@detected_by("unit/node/cluster/test_membership.py", "test_new_server_is_learner_until_caught_up")
def learner_is_promoted_before_catching_up(patch: Patch) -> None:
    """Pitfall 16: a lagging learner is promoted. Voters also accept a candidate that is one index behind."""
    patch.setattr(proposals, "check_new_voter", lambda replica, configuration: None)
    patch.setattr(elections, "is_up_to_date", _nearly_up_to_date)


def _nearly_up_to_date(replica: Replica, last_term: int, last_index: int) -> bool:
    log = replica.log
    return (last_term, last_index) >= (log.last_term, log.last_index - 1)


# --- snapshots -----------------------------------------------------------------------------------


@mutant_with(servers=3, snapshot_entries=20, faults={"membership": 2000 * MS, "wipe": 4000 * MS})
def installed_snapshot_keeps_old_configuration(patch: Patch) -> None:
    """Pitfall 17: a server that installs a snapshot keeps its previous configuration."""

    def restart(self: Membership, index: Index, configuration: Configuration) -> None:
        known = self.configuration
        self.history.clear()
        self.append(index, known)

    patch.setattr(Membership, "reset", restart)


@mutant_with(**RESTORES)
def snapshot_loses_last_version(patch: Patch) -> None:
    """I3: fencing tokens can be reissued."""

    def change(table: LockTable) -> None:
        table.last_version = 0

    mutate_restored(patch, change)


@detected_by(
    "unit/state/locks/test_waiting.py", "test_restored_replica_expires_cached_replies_in_same_order"
)
def snapshot_loses_reply_cache(patch: Patch) -> None:
    """I9: a repeated REQUEST has a second effect on this replica."""

    def change(table: LockTable) -> None:
        table.reply_cache = ReplyCache(table.memory)
        table.reply_cache.set_rules(table.legacy)

    mutate_restored(patch, change)


@mutant_with(**RESTORES)
def snapshot_loses_lock(patch: Patch) -> None:
    """Pitfall 23: one hold is missing on this replica."""

    def change(table: LockTable) -> None:
        for name, lock in [each for each in table.locks if each[1].holds][:1]:
            table.remove_holds(name, lock, list(lock.holds), (), "deleted")

    mutate_restored(patch, change)


@detected_by(
    "unit/state/locks/test_cooldown_holds.py", "test_snapshot_preserves_cooldowns_slots_and_waiters"
)
def snapshot_loses_expiry_timers(patch: Patch) -> None:
    """Pitfall 23: holds that were restored from a snapshot never expire."""

    def change(table: LockTable) -> None:
        table.timers = Timers(table.deadline_of)

    mutate_restored(patch, change)


@mutant_with(**RESTORES)
def snapshot_claims_unapplied_index(patch: Patch) -> None:
    """Pitfall 22: a snapshot claims the log's last index, which is not applied yet."""
    real = SnapshotManager.start

    def start(self: SnapshotManager) -> Any:
        meta, table = real(self)
        core = self.core
        return replace(meta, index=core.last_index, term=core.last_term), table

    patch.setattr(SnapshotManager, "start", start)


@mutant_with(**RESTORES | {"tail_bytes_max": 1, "faults": {"partition": 1 * S}})
def installed_snapshot_keeps_old_state_machine(patch: Patch) -> None:
    """Pitfall 20: installing a snapshot replaces the log but not the state machine."""
    real = Node.install

    def install(self: Node, meta: SnapshotMeta) -> None:
        table = self.table
        real(self, meta)
        self.table = self.applier.table = table

    patch.setattr(Node, "install", install)


@mutant_with(
    servers=3,
    faults={"damage": 15 * S},
    delay=2 * MS,
    jitter=10 * MS,
    snapshot_entries=20,
    snapshot_chunk_bytes=64,
    snapshot_window_bytes=64,
    tail_bytes_max=1,
    committed_bytes_max=1,
    applied_per_turn=1,
    clients=8,
    keys=8,
    operations_per_s=30,
    strings=0.9,
    members=8,
    libraries=4,
    workers=3,
    faulty=30 * S,
    healed=25 * S,
)
def log_is_compacted_during_snapshot_transfer(patch: Patch) -> None:
    """The recipient immediately needs another snapshot, and never catches up."""
    patch.setattr(LogRetention, "compactable_index", lambda self, snapshot, _: snapshot)


# --- time ----------------------------------------------------------------------------------------


@mutant_with(**BUSY | {"faults": {"transfer": 300 * MS}})
def replicated_clock_goes_back_on_leader_change(patch: Patch) -> None:
    """A new leader resumes the replicated clock 100 ms too early, so timestamps can decrease."""
    real = ReplicatedClock.start

    def start(self: ReplicatedClock, term: int, timestamp_ms: int, now_ms: int) -> None:
        real(self, term, max(timestamp_ms - 100, 0), now_ms)

    patch.setattr(ReplicatedClock, "start", start)


@detected_by("unit/node/test_node.py", "test_ttl_does_not_run_without_leader")
def replicated_clock_jumps_ahead_on_leader_change(patch: Patch) -> None:
    """The replicated clock jumps ahead on a leader change, so holds expire early."""
    real = ReplicatedClock.start

    def start(self: ReplicatedClock, term: int, timestamp_ms: int, now_ms: int) -> None:
        real(self, term, timestamp_ms + 3000 if term > 1 else timestamp_ms, now_ms)

    patch.setattr(ReplicatedClock, "start", start)


@detected_by("unit/node/test_node.py", "test_wall_clock_jump_logs_new_offset_and_keeps_ttl")
def leader_timestamps_entries_with_wall_clock(patch: Patch) -> None:
    """Pitfall 31: the leader timestamps entries with the wall clock, which can jump."""
    real = Node.start_turn
    first: dict[int, int] = {}

    def gather(self: Node, now_ms: int, unix_ms: int) -> None:
        started = first.setdefault(id(self), unix_ms - now_ms)
        real(self, max(unix_ms - started, 0), unix_ms)

    patch.setattr(Node, "start_turn", gather)


@mutant
def holds_expire_by_local_clock(patch: Patch) -> None:
    """I8, I12: holds expire by the replica's local clock instead of the replicated clock."""
    real = releases.expire_due
    skews: dict[int, int] = {}

    def end_due(store: Store, index: int) -> None:
        clock_ms = store.clock_ms
        skew = skews.setdefault(id(store.locks), len(skews) % 3 * 40)
        store.clock_ms = type(clock_ms)(clock_ms + skew)
        real(store, index)
        store.clock_ms = clock_ms

    patch.setattr(releases, "expire_due", end_due)


# --- the node ------------------------------------------------------------------------------------


@mutant_with(**ISOLATED_LEADERS)
def in_doubt_command_is_reported_as_rejected(patch: Patch) -> None:
    """H5: a command that took effect is reported as rejected."""
    real = Pipeline.mark_in_doubt

    def mark_in_doubt(self: Pipeline, **_: bool) -> None:
        for run in self.batches:
            if run.is_pending:
                run.mark_failed(NoLeader())
        real(self)

    patch.setattr(Pipeline, "mark_in_doubt", mark_in_doubt)


@mutant_with(**ISOLATED_LEADERS)
def in_doubt_acquire_is_reported_as_granted(patch: Patch) -> None:
    """An acquire with an unknown outcome is reported as granted."""
    real = Pipeline.mark_in_doubt

    def mark_in_doubt(self: Pipeline, **_: bool) -> None:
        for run in self.batches:
            if run.is_pending:
                run.mark_resolved(
                    [
                        Granted(1_000_000, 0) if isinstance(operation, Acquire) else InDoubt()
                        for operation in run.operations
                    ]
                )
        real(self)

    patch.setattr(Pipeline, "mark_in_doubt", mark_in_doubt)


@mutant_with(**ISOLATED_LEADERS)
def in_doubt_command_is_forwarded_again(patch: Patch) -> None:
    """Pitfall 33: commands are forwarded again after their link breaks."""

    def mark_in_doubt(self: Pipeline, **_: bool) -> None:
        for run in self.batches:
            if run.is_pending:
                run.mark_returned()
        self.flush_resolved()

    patch.setattr(Pipeline, "mark_in_doubt", mark_in_doubt)


@mutant
def leader_proposes_forwarded_batch_twice(patch: Patch) -> None:
    """The leader proposes every forwarded batch twice, and replies once."""
    real = Leader.on_forwarded_request

    def serve(self: Leader, link: PeerLink, message: Any) -> None:
        real(self, link, message)
        if isinstance(message, ForwardCommands) and self.core.is_leader:
            self.backlog.batch.add(None, message.operations)

    patch.setattr(Leader, "on_forwarded_request", serve)


@mutant_with(servers=3, redirects=False, faults={**PAUSES, "partition": 1500 * MS})
def proposal_gets_results_of_overwriting_entry(patch: Patch) -> None:
    """A proposal is matched by index alone, so it gets the results of the entry that overwrote it."""

    def take(self: Pipeline, entry: Entry) -> Any:
        runs = self.batches
        while runs and 0 < runs[0].first < entry.first:
            self.returned.append(runs[0])
            self.pop()
        if runs and runs[0].first == entry.first and entry.kind is EntryKind.BATCH:
            if len(runs[0].operations) == entry.last - entry.first + 1:
                return runs[0]
        return None

    patch.setattr(Pipeline, "take", take)


@detected_by("unit/node/test_node.py", "test_proposals_are_in_doubt_after_leadership_loss")
def deposed_leader_resubmits_proposals(patch: Patch) -> None:
    """A deposed leader resubmits proposals that its successor may have committed."""
    real = Leader.step_down

    def step_down(self: Leader) -> None:
        for run in self.pipeline.batches:
            if run.first:
                run.mark_returned()
                run.first = Index(0)
        self.pipeline.flush_resolved()
        real(self)

    patch.setattr(Leader, "step_down", step_down)


@mutant
def forwarded_reply_goes_to_wrong_batch(patch: Patch) -> None:
    """RedisRaft issue 26: a reply goes to the newest pending batch, regardless of which it is for."""

    def position_of(self: Pipeline, serial: int) -> int:
        return len(self.batches) - 1

    patch.setattr(Pipeline, "position_of", position_of)


@detected_by("unit/node/test_forwarding.py", "test_command_forwarded_in_old_term_is_not_proposed")
def leader_proposes_batch_forwarded_for_other_term(patch: Patch) -> None:
    """A forwarded batch is proposed in a term other than the one it names, and may also be returned."""
    real = Leader.on_forwarded_request

    def serve(self: Leader, link: PeerLink, message: Any) -> None:
        if isinstance(message, ForwardCommands) and message.term != self.core.term:
            self.backlog.batch.add(None, message.operations)
        real(self, link, message)

    patch.setattr(Leader, "on_forwarded_request", serve)


# --- the lock table ------------------------------------------------------------------------------


@mutant
def fencing_token_does_not_exceed_earlier_tokens(patch: Patch) -> None:
    """I2: a fencing token is derived from half of the log index, and ignores earlier tokens."""
    real = LockTable.grant

    def _grant(self: LockTable, *arguments: Any) -> Granted:
        *others, index = arguments
        self.last_version = index // 2
        return real(self, *others, index // 2)

    patch.setattr(LockTable, "grant", _grant)


@mutant
def renewal_changes_fencing_token(patch: Patch) -> None:
    """A renewal changes the hold's fencing token."""
    real = renewals.set_ttl

    def _set_ttl(self: LockTable, name: Any, lock: Any, hold: Hold, ttl_ms: int) -> int:
        self.last_version += 1
        newer = replace(hold, version=self.last_version)
        self.put_hold(name, lock, hold, newer)
        return real(self, name, self.locks.writable(name)[name], newer, ttl_ms)

    patch.setattr(renewals, "set_ttl", _set_ttl)
    patch.setattr(
        renewals,
        "renew_plain",
        lambda self, slot, name, lock, ttl_ms: _set_ttl(self, name, lock, lock.holds[0], ttl_ms),
    )


@detected_by(
    "unit/state/locks/test_late_requests.py",
    "test_late_release_with_old_token_keeps_newer_hold_of_owner",
)
def release_ignores_fencing_token(patch: Patch) -> None:
    """I7: a stale fencing token releases a newer hold of the same owner."""
    real = LockTable.release
    patch.setattr(
        LockTable, "release", lambda self, op, index: real(self, replace(op, version=0), index)
    )


@mutant
def release_ignores_owner(patch: Patch) -> None:
    """I7: a release does not check the owner."""
    real = LockTable.release

    def _release(self: LockTable, operation: Release, index: int) -> Any:
        lock = self.locks.get(operation.name)
        owner = lock.holds[0].owner if lock and lock.holds else operation.owner
        return real(self, replace(operation, owner=owner), index)

    patch.setattr(LockTable, "release", _release)


@mutant
def stale_expiry_ends_newer_hold(patch: Patch) -> None:
    """I8, pitfall 34: the expiry of an earlier hold ends a later hold of the same lock."""
    real, real_add = releases.expire_due, Timers.add
    watched: dict[int, list[tuple[int, Any]]] = {}

    def add(self: Timers[Any], name: Any, deadline_ms: int) -> None:
        watched.setdefault(id(self), []).append((deadline_ms, name))
        real_add(self, name, deadline_ms)

    def end_due(store: Store, index: int) -> None:
        earlier = watched.setdefault(id(store.timers), [])
        for each in [each for each in earlier if each[0] <= store.clock_ms]:
            earlier.remove(each)
            lock = store.locks.get(each[1])
            if lock is not None and lock.holds:
                releases.end_as_released(store, each[1], lock, lock.holds[0], b"unclaimed")
        real(store, index)

    patch.setattr(Timers, "add", add)
    patch.setattr(releases, "expire_due", end_due)


@mutant
def holds_never_expire(patch: Patch) -> None:
    """TTLs are ignored."""
    patch.setattr(releases, "expire_due", lambda store, index: None)
    patch.setattr(releases, "expire_until", lambda store, name, until_ms, index: None)


@mutant
def repeated_acquire_shortens_ttl(patch: Patch) -> None:
    """A repeated acquire with a smaller TTL shortens the hold."""

    def extend(
        self: LockTable, name: LockName, lock: Lock, hold: Hold, operation: Acquire, index: int
    ) -> Granted:
        renewals.set_ttl(self, name, lock, hold, operation.ttl_ms)
        return Granted(hold.version, operation.ttl_ms)

    patch.setattr(table, "extend", extend)


@mutant_with(**QUEUES | {"requests": 0.9, "late_copies": 0.5})
def acquire_ignores_request_id(patch: Patch) -> None:
    """I9: a repeated REQUEST has a second effect."""
    patch.setattr(
        requests,
        "acquire_idempotently",
        lambda self, op, index: self.acquire(replace(op, request=b""), index),
    )


@mutant
def owner_index_records_only_one_lock(patch: Patch) -> None:
    """I11: the owner index records only one lock per owner."""

    real_add, real_remove = MultiMap.add, MultiMap.remove

    def add(self: MultiMap[Any, Any], owner: Any, name: Any) -> None:
        if not self.count(owner):
            real_add(self, owner, name)

    def remove(self: MultiMap[Any, Any], owner: Any, name: Any) -> None:
        if self.has(owner, name):
            real_remove(self, owner, name)

    patch.setattr(MultiMap, "add", add)
    patch.setattr(MultiMap, "remove", remove)


@detected_by(
    "unit/state/locks/test_cooldown_holds.py", "test_break_with_version_does_not_end_cooldown"
)
def break_ignores_fencing_token(patch: Patch) -> None:
    """A LOCK.BREAK for an earlier hold breaks a newer one."""
    real = LockTable.break_lock
    patch.setattr(
        LockTable, "break_lock", lambda self, op, index: real(self, replace(op, version=0), index)
    )


@mutant
def backoff_advice_is_nondeterministic(patch: Patch) -> None:
    """I12: a reply is not a deterministic function of the log."""
    real = LockTable.reject
    counts = iter(range(10**9))

    def reject(*arguments: Any) -> Any:
        held = real(*arguments)
        return replace(held, advice=replace(held.advice, retry_after_ms=next(counts)))

    patch.setattr(LockTable, "reject", reject)
