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
from tests.simulation.sim.mutants.mutation import Patch, edit_source, mutant_with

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


@mutant_with(**WORLD)
def consistency_check_trusts_leader_over_majority(patch: Patch) -> None:
    """The majority's state is replaced with a corrupt leader's."""
    real = ConsistencyChecker._evaluate

    def judge(self: ConsistencyChecker, *arguments: Any) -> CheckResult:
        self.is_trusted = True
        return real(self, *arguments)

    patch.setattr(ConsistencyChecker, "_evaluate", judge)


@mutant_with(**WORLD | {"compare_every_ms": 300, "faults": {"corrupt": 1 * S, "partition": 1 * S}})
def replica_is_resynced_without_majority(patch: Patch) -> None:
    """A replica is resynced although only two were compared, so that either could be the correct one."""
    real = ConsistencyChecker._evaluate

    def judge(self: ConsistencyChecker, *arguments: Any) -> CheckResult:
        return replace(real(self, *arguments), is_conclusive=True)

    patch.setattr(ConsistencyChecker, "_evaluate", judge)


@mutant_with(
    **WORLD
    | {"servers": 5, "snapshot_entries": 8, "behind_max": 0, "operations_per_s": 60}
    | {"compare_every_ms": 100, "leader_hash_pause": 1 * S, "faults": {"kill": 3 * S}}
)
def late_verdict_verifies_newer_copy(patch: Patch) -> None:
    """I91: a node hashes its own state, installs the leader's snapshot, and is then found consistent."""
    edit_source(patch, StateHealth.mark_verified, "self.was_hashed", "True")


@mutant_with(**WORLD | {"snapshot_entries": 8, "faults": {"corrupt": 1 * S, "kill": 1 * S}})
def unverified_copy_counts_in_consistency_check(patch: Patch) -> None:
    """A corrupt leader and an unverified copy of its state outvote the correct replica."""
    real = ConsistencyChecker.on_digest

    def take(self: ConsistencyChecker, id: Any, digested: Any) -> None:
        real(self, id, replace(digested, is_unverified_copy=False))

    patch.setattr(ConsistencyChecker, "on_digest", take)


@mutant_with(**WORLD | {"compare_every_ms": 300, "faults": {"corrupt": 1 * S, "membership": 2 * S}})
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


@mutant_with(**WORLD)
def diverged_leader_does_not_step_down(patch: Patch) -> None:
    """A diverged leader serves no clients, but does not step down."""
    patch.setattr(ResyncScheduler, "transfer_leadership", lambda self, now_ms: None)


@mutant_with(**WORLD)
def replicas_hash_state_at_different_indexes(patch: Patch) -> None:
    """Each server hashes its state at a different index, so consistent replicas appear to have diverged."""
    real = StateHasher.work

    def work(self: StateHasher, is_late: Any) -> None:
        if self._digest is not None:
            self._digest.close()
            self._start(self._index)
            real(self, lambda: False)

    patch.setattr(StateHasher, "work", work)


DEPOSED_LEADERS = WORLD | {
    "clients": 1,
    "operations_per_s": 2,
    "compare_every_ms": 400,
    "election_timeout_ms": 200,
    "faults": {"pause": 2 * S, "partition": 2 * S},
}
"""Knobs for a run in which a former leader's messages arrive during its successor's check."""


@mutant_with(**DEPOSED_LEADERS)
def stale_hash_request_replaces_current_one(patch: Patch) -> None:
    """A former leader's delayed hash request replaces its successor's, which then gets no replies."""
    real = StateHasher.on_request

    def ask(self: StateHasher, wanted: Any, reply: Any) -> None:
        present = replace(wanted, term=max(wanted.term, self._core.term))
        self._request = None  # drop the earlier request silently
        real(self, present, lambda digested: reply(replace(digested, term=wanted.term)))

    patch.setattr(StateHasher, "on_request", ask)


@mutant_with(**WORLD | {"compare_every_ms": 300, "faults": {"flap": 200 * MS}, "faulty": 3 * S})
def lost_digest_is_not_resent(patch: Patch) -> None:
    """I10: a reconnect that the leader does not notice loses a digest, and stalls its check."""
    edit_source(patch, Recovery.receive, "partial(self._send_digest, peer)", "link.send")
