"""Mutants of feature levels, which are detectable during rolling upgrades."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from resplock import levels
from resplock.node.applier import Applier
from resplock.node.cluster.admission import Admission
from resplock.node.cluster.upgrade import Upgrade
from resplock.node.node import Node
from resplock.raft import configurations
from resplock.raft.entries import Configuration
from resplock.script import Program, dialects
from resplock.state.redis import scripts
from resplock.state.table import LockTable
from resplock.types import NodeId
from tests.simulation.sim.environment.world import MS, S
from tests.simulation.sim.mutants.mutation import Patch, mutant_with, mutate_restored

UPGRADES = {"servers": 3, "is_old": True, "faults": {"update": 2 * S}}


@mutant_with(**UPGRADES)
def feature_level_rises_with_only_majority_support(patch: Patch) -> None:
    """A member with an older release cannot decode the later log entries."""

    def agreed(self: Upgrade) -> int:
        known = sorted([self.newest, *(self.peer_levels.get(id, 0) for id in self.peers())])
        return known[(len(known) - 1) // 2]

    patch.setattr(Upgrade, "common_level", property(agreed))


@mutant_with(**UPGRADES)
def disconnected_member_keeps_reported_feature_level(patch: Patch) -> None:
    """A disconnected member is assumed to keep its release, although it may have been rolled back."""
    patch.setattr(Upgrade, "on_link_down", lambda self, peer: None)


@mutant_with(**UPGRADES)
def feature_level_takes_effect_when_appended(patch: Patch) -> None:
    """Replicas apply earlier entries under different rules, and the change may still be truncated."""
    real = Node.start_turn

    def gather(self: Node, now_ms: int, unix_ms: int) -> None:
        real(self, now_ms, unix_ms)
        if self.core.configuration.level > self.table.feature_level:
            self.table.raise_level(self.core.configuration.level)

    patch.setattr(Node, "start_turn", gather)


@mutant_with(**UPGRADES, pioneers=2)
def new_commands_are_proposed_below_their_level(patch: Patch) -> None:
    """Old servers cannot decode the new commands, and exit."""
    patch.setattr(Admission, "check_proposal", lambda self, operations: {})


@mutant_with(servers=3, is_former=True, pioneers=2, faults={"update": 2 * S})
def redisson_tokens_are_incremented_with_0_3_0_members(patch: Patch) -> None:
    """The compiled build of 0.3.0 crashes on some Redisson token keys."""
    patch.setattr(Upgrade, "legacy_members", lambda self: ())


@mutant_with(servers=3, is_former=True, pioneers=2, faults={"update": 2 * S})
def unreported_members_are_assumed_upgraded(patch: Patch) -> None:
    """Servers that have not reported their release yet are ignored."""

    def former_releases(self: Upgrade) -> tuple[NodeId, ...]:
        return tuple([id for id, release in self.releases.items() if not release])

    patch.setattr(Upgrade, "legacy_members", former_releases)


UPGRADES_FROM_0_5 = {"servers": 3, "is_old": False, "starts_at_0_5": True, "pioneers": 3}


@mutant_with(**UPGRADES_FROM_0_5, faults={"update": 2 * S})
def extended_lua_is_enabled_below_its_level(patch: Patch) -> None:
    """A script writes on upgraded servers, while release 0.5.0 rejects it."""
    patch.setattr(scripts, "_dialect", lambda store: dialects.NEWEST)


@mutant_with(**UPGRADES_FROM_0_5, faults={"update": 2 * S, "kill": 1 * S}, snapshot_entries=20)
def restored_script_runs_in_newest_dialect(patch: Patch) -> None:
    """After a restart, a cached script sees functions that it does not see on the other servers."""
    patch.setattr(Program, "_recompile", lambda self, dialect: None)


@mutant_with(servers=3, starts_at_0_6=True, is_mixed=True, clients=2, faults={"update": 1 * S})
def upgrade_of_new_mixed_cluster_has_no_delay(patch: Patch) -> None:
    """I55: a node that formed the cluster with an older release leaves no time to roll back its upgrade."""
    patch.setattr(Upgrade, "_is_new_cluster", property(lambda self: self._is_founder))


@mutant_with(**UPGRADES, snapshot_entries=20)
def snapshot_loses_feature_level(patch: Patch) -> None:
    """A node reverts to the old feature level after a restart."""

    def forget(table: LockTable) -> None:
        table._set_level(levels.FIRST)

    mutate_restored(patch, forget)


@mutant_with(servers=4, is_old=True, faults={"update": 2 * S, "membership": 1500 * MS})
def member_removal_resets_feature_level(patch: Patch) -> None:
    """Removing a member drops the feature level from the configuration."""
    real = configurations.without_member

    def without(configuration: Configuration, id: NodeId) -> Configuration:
        return replace(real(configuration, id), level=levels.FIRST)

    patch.setattr(configurations, "without_member", without)


@mutant_with(**UPGRADES)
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
