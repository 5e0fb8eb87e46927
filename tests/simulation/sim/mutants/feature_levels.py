"""Mutants of feature levels, which are detectable during rolling upgrades, or below the floor."""

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from resplock import levels
from resplock.node.applier import Applier
from resplock.node.cluster import admission
from resplock.node.cluster.admission import Admission
from resplock.node.cluster.membership import MembershipManager
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.leader import Leader
from resplock.node.node import Node
from resplock.operations import type_level
from resplock.raft import configurations
from resplock.raft.entries import Configuration
from resplock.script import Program, dialects
from resplock.state.redis import scripts
from resplock.state.table import LockTable
from resplock.types import NodeId
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.knobs import PREVIOUS_LEVEL
from tests.simulation.sim.mutants.mutation import (
    Patch,
    detected_by,
    edit_source,
    mutant_with,
    mutate_restored,
)

_LIGHT = {"servers": 3, "clients": 4, "operations_per_s": 20, "faulty": 10 * S}
UPGRADES = _LIGHT | {"is_upgrade": True, "faults": {"update": 1 * S}}
STORED = _LIGHT | {"stored_level": levels.RELEASE_0_5, "faults": {"kill": 300 * MS}}
NEW = _LIGHT | {"is_new": True, "faults": {"kill": 300 * MS}}
_SLOW_RAISE = {"sync": 50 * MS, "faults": {}}
"""Clients' commands reach the leader while the raise to the floor is not committed."""


@mutant_with(**UPGRADES)
def feature_level_rises_with_only_majority_support(patch: Patch) -> None:
    """I101: a member with an older release cannot decode the later log entries."""

    def agreed(self: Upgrade) -> int:
        known = sorted([self.newest, *(self.peer_levels.get(id, 0) for id in self.peers())])
        return known[(len(known) - 1) // 2]

    patch.setattr(Upgrade, "common_level", property(agreed))


@detected_by("unit/node/cluster/test_upgrade.py", "test_disconnected_node_blocks_upgrade")
def disconnected_member_keeps_reported_feature_level(patch: Patch) -> None:
    """A disconnected member is assumed to keep its release, although it may have been rolled back."""
    patch.setattr(Upgrade, "on_link_down", lambda self, peer: None)


@mutant_with(**STORED)
def feature_level_takes_effect_when_appended(patch: Patch) -> None:
    """I102: replicas apply earlier entries under different rules, and the change may still be truncated."""
    real = Node.start_turn

    def gather(self: Node, now_ms: int, unix_ms: int) -> None:
        real(self, now_ms, unix_ms)
        if self.core.configuration.level > self.table.feature_level:
            self.table.raise_level(self.core.configuration.level)

    patch.setattr(Node, "start_turn", gather)


@mutant_with(**UPGRADES, pioneers=2)
def new_commands_are_proposed_below_their_level(patch: Patch) -> None:
    """I104: old servers cannot decode the new commands, and exit."""
    patch.setattr(Admission, "check_proposal", lambda self, operations: {})


@mutant_with(**UPGRADES, pioneers=2)
def admission_ignores_commands_in_transactions(patch: Patch) -> None:
    """I104: only the type of the outermost command counts."""
    patch.setattr(admission, "required_level", lambda operation: type_level(type(operation)))


@detected_by(
    "unit/node/cluster/test_upgrade.py", "test_level_rises_after_delay_once_all_nodes_support_it"
)
def feature_level_rises_without_delay(patch: Patch) -> None:
    """I55: the operator has no time to roll back."""
    edit_source(patch, Upgrade.poll, "self._after_ms <= now_ms - since_ms", "True")


@detected_by("unit/node/cluster/test_upgrade.py", "test_leader_changes_do_not_reset_upgrade_delay")
def upgrade_delay_restarts_with_each_leader(patch: Patch) -> None:
    """The level never rises if the leader changes more often than the delay."""
    edit_source(patch, Upgrade.on_elected, "= logged.since_ms", "= None")


@detected_by(
    "unit/node/cluster/test_upgrade.py", "test_term_of_another_release_resets_upgrade_delay"
)
def upgrade_delay_survives_leader_of_previous_release(patch: Patch) -> None:
    """I55: after a rollback of all nodes, the second upgrade has no rollback period."""
    edit_source(patch, Upgrade.on_elected, "(logged.level, logged.term) == current", "True")


@detected_by(
    "unit/node/cluster/test_upgrade.py",
    "test_next_leader_knows_that_rollback_has_reset_upgrade_delay",
)
def reset_of_upgrade_delay_is_not_logged(patch: Patch) -> None:
    """I55: the next leader continues the delay from before a rollback."""
    edit_source(
        patch, MembershipManager.work, "and not is_upgrade_due", "and delay and not is_upgrade_due"
    )


@detected_by(
    "unit/node/cluster/test_upgrade.py",
    "test_restarts_of_idle_single_node_do_not_reset_upgrade_delay",
)
def idle_leader_logs_no_clock_during_upgrade_delay(patch: Patch) -> None:
    """Each restart of an idle cluster loses the time since its last entry."""
    edit_source(
        patch, Leader._propose_clock, "self.core.configuration.upgrade_delay is not None", "False"
    )


@detected_by("unit/node/cluster/test_upgrade.py", "test_node_on_older_release_blocks_upgrade")
def raft_upgrade_ignores_other_members(patch: Patch) -> None:
    """I101: RAFT.UPGRADE overrides not only the delay, but also a member with the previous release."""
    real = MembershipManager._raise_on_request

    def raise_on_request(self: MembershipManager, pending: Any) -> Any:
        if self._core.configuration.level < self._upgrade.newest:
            self._raise_level(self._upgrade.newest)
        return real(self, pending)

    patch.setattr(MembershipManager, "_raise_on_request", raise_on_request)


@detected_by(
    "unit/state/memory/test_reply_budget.py",
    "test_replies_of_previous_level_stop_counting_and_are_kept",
)
def snapshot_loses_feature_level(patch: Patch) -> None:
    """A node reverts to the old feature level after a restart."""

    def forget(table: LockTable) -> None:
        table._set_level(PREVIOUS_LEVEL)

    mutate_restored(patch, forget)


@mutant_with(servers=4, is_upgrade=True, faults={"update": 2 * S, "membership": 1500 * MS})
def member_removal_resets_feature_level(patch: Patch) -> None:
    """Removing a member resets the feature level to the floor."""
    real = configurations.without_member

    def without(configuration: Configuration, id: NodeId) -> Configuration:
        return replace(real(configuration, id), level=levels.FLOOR)

    patch.setattr(configurations, "without_member", without)


@detected_by(
    "unit/node/cluster/test_upgrade.py", "test_level_rises_after_delay_once_all_nodes_support_it"
)
def feature_level_rises_without_log_entry(patch: Patch) -> None:
    """The leader raises its feature level without a log entry."""
    real = Applier.apply

    def apply(self: Applier, entry: Any, is_late: Callable[[], bool]) -> bool:
        is_whole = real(self, entry, is_late)
        upgrade = self._leader.upgrade
        if self.core.is_leader and upgrade.common_level > self.table.feature_level:
            self.table.raise_level(upgrade.common_level)
        return is_whole

    patch.setattr(Applier, "apply", apply)


# --- the floor ------------------------------------------------------------------------------------


def _serve_below_floor(patch: Patch) -> None:
    """Let a leader serve at any level, and remove the assertion that would report it."""
    patch.setattr(Node, "_is_starting", property(lambda self: self.is_loading))
    edit_source(patch, Leader.propose, ">= self.upgrade.floor", ">= 0")


@mutant_with(**STORED | _SLOW_RAISE)
def commands_are_proposed_below_floor(patch: Patch) -> None:
    """I100: a new leader serves with the rules of its stored log."""
    _serve_below_floor(patch)


@mutant_with(**STORED | _SLOW_RAISE)
def reads_are_served_below_floor(patch: Patch) -> None:
    """I100: only commands wait for the floor."""
    real = Leader.propose_backlog

    def propose_backlog(self: Leader, *stamps: Any) -> None:
        if self.table.feature_level >= self.upgrade.floor:
            real(self, *stamps)
        elif self._reads.queued:
            self._reads.start(self.core, self.table)

    _serve_below_floor(patch)
    patch.setattr(Leader, "propose_backlog", propose_backlog)


@mutant_with(**NEW)
def new_cluster_ignores_level_of_founders(patch: Patch) -> None:
    """I100: a new cluster serves with the previous release's bugs until the upgrade delay has passed."""
    patch.setattr(Upgrade, "floor", property(lambda self: levels.FLOOR, lambda self, level: None))


def _raise_immediately_to(patch: Patch, level: str) -> None:
    old = "self._raise_level(self._upgrade.floor)"
    edit_source(patch, MembershipManager.work, old, f"self._raise_level({level})")


@detected_by(
    "unit/node/cluster/test_upgrade.py", "test_raise_to_floor_keeps_rollback_period_of_next_level"
)
def immediate_raise_goes_beyond_floor(patch: Patch) -> None:
    """I55: an upgrade from an old level skips the rollback period of the newest one."""
    _raise_immediately_to(patch, "max(self._upgrade.common_level, self._upgrade.floor)")


@mutant_with(**NEW | {"is_upgrade": True, "faults": {}})
def new_cluster_starts_at_level_of_its_leader(patch: Patch) -> None:
    """I101: a founder with the previous release is locked out."""
    _raise_immediately_to(patch, "self._upgrade.newest")


@mutant_with(**STORED)
def extended_lua_is_enabled_below_its_level(patch: Patch) -> None:
    """I102: a stored script writes when it is replayed, although it failed on release 0.5.0."""
    patch.setattr(scripts, "_dialect", lambda store: dialects.NEWEST)


@detected_by("unit/script/test_dialects.py", "test_restored_script_runs_in_dialect_of_its_level")
def restored_script_runs_in_newest_dialect(patch: Patch) -> None:
    """I102: a script from a snapshot sees functions that it does not see on the other servers."""
    patch.setattr(Program, "_recompile", lambda self, dialect: None)
