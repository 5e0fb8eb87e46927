"""Mutants of cluster formation, --auto-join and the initial token, for the joining simulator."""

from collections.abc import Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from resplock.limits import RESTORE_VERSION_GAP
from resplock.node import Node, node
from resplock.node.cluster.membership import MembershipManager
from resplock.raft import configurations
from resplock.raft.entries import Configuration
from resplock.server.membership import formation, restore
from resplock.server.membership.auto_join import AutoJoin
from resplock.server.membership.rivals import RivalCheck
from resplock.server.membership.verification import Verification
from resplock.server.peers import Hello
from resplock.state.locks import acquire
from resplock.state.table import LockTable
from tests.simulation.sim.joining.scenario import simulate
from tests.simulation.sim.mutants.mutation import MUTANTS, Mutation, Patch, detected_by, edit_source


def mutant(rule: str) -> Callable[[Mutation], Mutation]:
    """Register a mutant that violates `rule` in most seeds."""
    return partial(MUTANTS.add, scenario=simulate, rule=f"{rule}:")


@detected_by(
    "unit/server/membership/test_bootstrap.py", "test_wiped_node_joins_as_new_server_and_warns"
)
def empty_majority_forms_cluster_while_old_nodes_are_down(patch: Patch) -> None:
    """New nodes that outnumber the old ones do not wait for those that are unreachable."""
    real = formation.decide

    def decide(configured: Any, me: Any, replies: Any, **options: Any) -> Any:
        hellos = [reply for reply in replies.values() if isinstance(reply, Hello)]
        if all(each.empty for each in hellos) and 2 * (len(hellos) + 1) > len(configured):
            return formation.new_cluster((me, *(each.member for each in hellos)), me, **options)
        return real(configured, me, replies, **options)

    patch.setattr(formation, "decide", decide)


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestVerification::test_node_serves_only_after_two_rounds_find_same_directories",
)
def restored_node_serves_immediately(patch: Patch) -> None:
    """A restored node serves although old pods survive."""
    edit_source(patch, Verification.start, "self.is_verified = False", "return")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestVerification::test_unreachable_node_blocks_restored_node",
)
def restored_node_ignores_unreachable_nodes(patch: Patch) -> None:
    """An unreachable node may be in the old cluster, or restored too."""
    edit_source(patch, Verification._problem, "return problem", "return None")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestVerification::test_node_stays_unverified_across_restart_although_it_has_grown",
)
def restored_node_ignores_other_clusters(patch: Patch) -> None:
    """Any reply satisfies a restored node."""
    patch.setattr(Verification, "_foreign", lambda *_: {})


@detected_by(
    "unit/node/cluster/test_membership.py", "test_leader_that_is_not_ready_changes_no_member"
)
def unverified_node_accepts_new_member(patch: Patch) -> None:
    """RAFT.ADD grows a restored cluster although old pods survive."""
    edit_source(patch, MembershipManager.change, "self._readiness.reason", "None")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestVerification::test_node_stays_unverified_across_restart_although_it_has_grown",
)
def restart_verifies_node_that_is_not_alone(patch: Patch) -> None:
    """A restart infers from the members whether the node is verified."""
    edit_source(patch, Verification.start, " or not was_verified", "")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestFormation::test_new_node_joins_although_no_initial_member_responds",
)
def empty_node_takes_list_for_membership(patch: Patch) -> None:
    """Empty nodes that find a cluster start as its voters, instead of waiting to be added as learners."""
    real = formation.decide

    def decide(configured: Any, me: Any, replies: Any, **options: Any) -> Any:
        found = real(configured, me, replies, **options)
        if isinstance(found, formation.Obstacle) or found.initial:
            return found
        return replace(found, initial=tuple(map(formation.listed_member, configured)))

    patch.setattr(formation, "decide", decide)


@mutant("J3")
def new_cluster_starts_tokens_at_one(patch: Patch) -> None:
    """The leader grants locks without raising the token floor, so a reinstall repeats tokens."""
    patch.setattr(Node, "awaits_token_floor", False)


@mutant("J3")
def compact_tokens_count_hours(patch: Patch) -> None:
    """The compact unit rises more slowly than a cluster issues tokens, so a reinstall repeats them."""
    patch.setattr(
        node,
        "in_unit",
        lambda token, is_compact: token // 3_600_000_000 + 1 if is_compact else token,
    )


@detected_by(
    "unit/server/membership/test_restore.py", "test_only_compact_source_gets_compact_tokens"
)
def state_stays_compact_after_microseconds(patch: Patch) -> None:
    """The backup of a cluster that was revived in microseconds is restored as a compact cluster."""
    edit_source(
        patch, LockTable.raise_token_floor, " = operation.is_compact", " |= operation.is_compact"
    )


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_revival_is_compact_only_if_no_microseconds_are_possible",
)
def revived_cluster_keeps_compact_unit(patch: Patch) -> None:
    """Compact tokens continue below the microseconds of the ignored cluster."""
    edit_source(patch, AutoJoin.start, "unit == ignored_unit ==", "unit ==")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_setting_changes_only_compact_tokens_to_microseconds",
)
def compact_cluster_ignores_clock_setting(patch: Patch) -> None:
    """The tokens of an older backup stay below the microseconds that a resource has seen."""
    edit_source(patch, AutoJoin.start, "if moves_to_clock", "if False")


@mutant("J3")
def restore_continues_from_backup_token(patch: Patch) -> None:
    """A restored cluster repeats the tokens that were granted after the backup."""
    patch.setattr(restore, "_fencing_token_floor", lambda table, now_ms, **_: table.last_version)


@mutant("J3")
def restored_hold_keeps_its_token(patch: Patch) -> None:
    """An owner that acquires a lock from the backup again gets a token that is lower than later ones."""
    patch.setattr(acquire, "needs_new_token", lambda store, hold, options: False)


@detected_by("unit/server/membership/test_restore.py", "test_restored_tokens_stay_behind_clock")
def restore_moves_tokens_ahead_of_clock(patch: Patch) -> None:
    """As in 0.5.0, the gap is always added, so a second restore or a reinstall starts too low."""
    patch.setattr(
        restore,
        "_fencing_token_floor",
        lambda table, now_ms, **_: max(table.last_version + RESTORE_VERSION_GAP, now_ms * 1000),
    )


@mutant("J4")
def leader_removes_unresponsive_members(patch: Patch) -> None:
    """The leader also shrinks the cluster without an operator."""
    real = AutoJoin._addition

    def addition(self: AutoJoin, replies: dict[str, Hello]) -> Configuration | None:
        for member in self._base.voters:
            if self._node._peers.is_unresponsive(member.id):
                return configurations.without_member(self._base, member.id)
        return real(self, replies)

    patch.setattr(AutoJoin, "_addition", addition)


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRemovedId::test_listed_node_is_not_added_again_with_empty_disk",
)
def removed_id_returns_with_empty_disk(patch: Patch) -> None:
    """A removed node that is still listed is added again once it has lost its volume."""
    edit_source(patch, AutoJoin._addable, "excluded += blocked_ids(configuration)", "pass")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRemovedId::test_id_is_unblocked_once_no_member_lists_it",
)
def own_list_unblocks_removed_id(patch: Patch) -> None:
    """The leader's shorter list unblocks an ID, and the next leader, with the longer list, adds it."""
    edit_source(patch, AutoJoin._unlisting, "listed.update(reply.join.listed)", "pass")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestDiscardingData::test_node_that_is_listed_again_discards_only_data_of_removed_server",
)
def node_discards_data_for_tombstone_of_its_id(patch: Patch) -> None:
    """A node takes the tombstone of an earlier server with its ID for its own."""
    edit_source(
        patch,
        AutoJoin._invites_back,
        "tombstone(me) not in report.tombstones",
        "not report.tombstones",
    )


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRemovedId::test_id_is_unblocked_once_no_member_lists_it",
)
def removed_id_is_never_unblocked(patch: Patch) -> None:
    """Scaling from 3 to 5 to 3 to 5 needs an operator."""
    patch.setattr(AutoJoin, "_unlisting", lambda *_: None)


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestDiscardingData::test_node_that_is_listed_again_discards_only_data_of_removed_server",
)
def kept_volume_is_never_discarded(patch: Patch) -> None:
    """A removed node that is listed again stays on its old volume."""
    patch.setattr(AutoJoin, "_invites_back", lambda *_: False)


@detected_by(
    "unit/node/cluster/test_membership.py", "test_replacement_does_not_wait_for_blocked_requests"
)
def replacement_waits_for_operator_requests(patch: Patch) -> None:
    """A removal that needs a wiped member for its quorum holds up that member's replacement."""
    edit_source(
        patch, MembershipManager.work, "is_ready and ", "is_ready and not self._requests and "
    )


@mutant("I100")
def cluster_id_omits_level_of_founders(patch: Patch) -> None:
    """A new cluster serves at the floor until the upgrade delay has passed."""
    edit_source(patch, formation.new_cluster, ' + f"-level{level}"', "")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_ignored_cluster_is_rival_until_it_has_yielded",
)
def earlier_volume_ignores_serving_cluster(patch: Patch) -> None:
    """As in 0.6.0, volumes that were kept after a reinstall revive their cluster beside its successor."""
    patch.setattr(RivalCheck, "_other_clusters", lambda *_: {})


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_node_without_shared_secret_is_rival_only_if_it_serves_another_cluster",
)
def rival_with_another_secret_is_ignored(patch: Patch) -> None:
    """A rejection that names a serving cluster counts as silence."""
    edit_source(patch, RivalCheck._other_clusters, "serving_cluster(reply)", '""')


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_node_without_shared_secret_is_rival_only_if_it_serves_another_cluster",
)
def failed_handshake_is_a_rival(patch: Patch) -> None:
    """A mistyped secret makes a node wait permanently."""
    edit_source(patch, RivalCheck._other_clusters, "serving_cluster(reply)", "reply")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_restart_beside_serving_peer_keeps_tokens_of_live_holds",
)
def waiting_peer_vouches_for_its_cluster(patch: Patch) -> None:
    """Two earlier volumes take each other for evidence that their cluster is in service."""
    edit_source(patch, RivalCheck.vouches, "_service_of(reply).has_served", "True")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_waiting_node_yields_to_cluster_that_serves",
)
def stray_node_never_yields(patch: Patch) -> None:
    """A single node that has seen the real cluster serve still keeps it from restarting."""
    edit_source(patch, RivalCheck.finish_round, "has_yielded=True", "has_yielded=False")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_ignored_cluster_is_rival_until_it_has_yielded",
)
def revived_cluster_serves_beside_ignored_one(patch: Patch) -> None:
    """As in 0.7.0, the nodes that get --ignore-cluster first do not wait for the others."""
    edit_source(patch, RivalCheck._other_clusters, 'not in ("",', 'not in ("", self.ignored_id,')


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_restart_beside_serving_peer_keeps_tokens_of_live_holds",
)
def revived_cluster_keeps_its_tokens(patch: Patch) -> None:
    """As in 0.7.0, tokens continue below those of the ignored cluster."""
    edit_source(patch, AutoJoin.start, "if ignored_id or (", "if (")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_restart_beside_serving_peer_keeps_tokens_of_live_holds",
)
def revived_hold_keeps_its_token(patch: Patch) -> None:
    """An owner that acquires a lock of the revived cluster again gets its old token."""
    edit_source(patch, Node.start_turn, "self.is_reviving", "False")


@detected_by(
    "unit/server/membership/test_auto_join.py",
    "TestRivals::test_restarted_sole_voter_raises_tokens_to_clock",
)
def sole_voter_continues_from_old_copy(patch: Patch) -> None:
    """As in 0.11.0, a single node repeats the tokens that it granted after its volume was copied."""
    edit_source(patch, AutoJoin.start, " and self._node.core.is_sole_voter", " and False")
