"""Mutants of consistency checks, and of resyncing diverged replicas."""

from typing import Any

from msgspec.structs import replace

from resplock.node.cluster.removal_guard import RemovalGuard
from resplock.node.node import Node
from resplock.node.recovery.consistency_check import CheckResult, ConsistencyChecker
from resplock.node.recovery.coordinator import Recovery
from resplock.node.recovery.resync import ResyncScheduler
from resplock.node.recovery.state_hasher import StateHasher
from resplock.node.recovery.state_health import StateHealth
from resplock.raft.entries import SnapshotMeta
from resplock.raft.replica import NO_VOTE
from resplock.state.table import LockTable
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, edit_source, mutant_with

WORLD = {
    "servers": 3,
    "compare_every_ms": 1_500,
    "snapshot_entries": 60,
    "election_timeout_ms": 500,
    "faults": {"corrupt": 2 * S, "kill": 2 * S, "transfer": 3 * S},
    "faulty": 15 * S,
    "healed": 15 * S,
}
"""Knobs for a run in which some replicas are corrupted."""


@detected_by(
    "unit/node/recovery/test_consistency_check.py",
    "test_all_nodes_are_reported_if_no_majority_agrees",
)
def consistency_check_trusts_leader_over_majority(patch: Patch) -> None:
    """The majority's state is replaced with a corrupt leader's."""
    real = ConsistencyChecker._evaluate

    def judge(self: ConsistencyChecker, *arguments: Any) -> CheckResult:
        self.is_trusted = True
        return real(self, *arguments)

    patch.setattr(ConsistencyChecker, "_evaluate", judge)


@detected_by("unit/node/recovery/test_resync.py", "test_no_resync_without_agreeing_majority")
def replica_is_resynced_without_majority(patch: Patch) -> None:
    """A replica is resynced although only two were compared, so that either could be the correct one."""
    real = ConsistencyChecker._evaluate

    def judge(self: ConsistencyChecker, *arguments: Any) -> CheckResult:
        return replace(real(self, *arguments), is_conclusive=True)

    patch.setattr(ConsistencyChecker, "_evaluate", judge)


@detected_by("unit/node/recovery/test_resync.py", "test_late_verdict_does_not_verify_newer_copy")
def late_verdict_verifies_newer_copy(patch: Patch) -> None:
    """I91: a node hashes its own state, installs the leader's snapshot, and is then found consistent."""
    edit_source(patch, StateHealth.mark_verified, "self.was_hashed", "True")


@detected_by(
    "unit/node/recovery/test_resync.py", "test_copy_of_diverged_state_does_not_form_majority"
)
def unverified_copy_counts_in_consistency_check(patch: Patch) -> None:
    """A corrupt leader and an unverified copy of its state outvote the correct replica."""
    real = ConsistencyChecker.on_digest

    def take(self: ConsistencyChecker, id: Any, digested: Any) -> None:
        real(self, id, replace(digested, is_unverified_copy=False))

    patch.setattr(ConsistencyChecker, "on_digest", take)


@detected_by("unit/node/cluster/test_removal_guard.py", "test_consistent_voter_is_not_removed")
def removal_ignores_divergence(patch: Patch) -> None:
    """I90: as in 0.7.0, a consistent voter is removed before a diverged one is repaired."""
    patch.setattr(RemovalGuard, "objection", lambda *_: "")


@mutant_with(**WORLD)
def resync_loses_vote(patch: Patch) -> None:
    """A resync forgets the vote, so the server can vote twice in one term."""
    real = Node._resync

    def replace_table(self: Node, meta: SnapshotMeta, table: LockTable) -> None:
        real(self, meta, table)
        self.core.vote = NO_VOTE

    patch.setattr(Node, "_resync", replace_table)


@detected_by(
    "unit/node/recovery/test_resync.py", "test_diverged_leader_transfers_leadership_and_resyncs"
)
def diverged_leader_does_not_step_down(patch: Patch) -> None:
    """A diverged leader serves no clients, but does not step down."""
    patch.setattr(ResyncScheduler, "transfer_leadership", lambda self, now_ms: None)


@mutant_with(
    **WORLD
    | {"faults": {}, "clients": 12, "operations_per_s": 100, "faulty": 5 * S}
    | {"compare_every_ms": 200, "leader_hash_pause": 20 * MS}
)
def replicas_hash_state_at_different_indexes(patch: Patch) -> None:
    """Each server hashes its state at a different index, so consistent replicas appear to have diverged."""
    real = StateHasher.work

    def work(self: StateHasher, is_late: Any) -> None:
        if self._digest is not None:
            self._digest.close()
            self._start(self._index)
            real(self, lambda: False)

    patch.setattr(StateHasher, "work", work)


@detected_by(
    "unit/node/recovery/test_consistency_check.py",
    "test_stale_digest_request_does_not_displace_current_one",
)
def stale_hash_request_replaces_current_one(patch: Patch) -> None:
    """A former leader's delayed hash request replaces its successor's, which then gets no replies."""
    real = StateHasher.on_request

    def ask(self: StateHasher, wanted: Any, reply: Any) -> None:
        present = replace(wanted, term=max(wanted.term, self._core.term))
        self._request = None  # drop the earlier request silently
        real(self, present, lambda digested: reply(replace(digested, term=wanted.term)))

    patch.setattr(StateHasher, "on_request", ask)


@detected_by(
    "unit/node/recovery/test_consistency_check.py",
    "test_digest_is_sent_again_after_reconnect_that_only_its_sender_notices",
)
def lost_digest_is_not_resent(patch: Patch) -> None:
    """I10: a reconnect that the leader does not notice loses a digest, and stalls its check."""
    edit_source(patch, Recovery.receive, "partial(self._send_digest, peer)", "link.send")
