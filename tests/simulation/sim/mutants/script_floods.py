"""Mutants that let one client's scripts block another client's unlock script."""

from resplock.state.components.script_cache import ScriptCache
from resplock.state.redis import scripts
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import Patch, detected_by, force_legacy_rule, mutant_with

SCRIPT_FLOODS = {"has_script_floods": True, "servers": 1, "faults": {}, "faulty": 7 * S}


@mutant_with(**SCRIPT_FLOODS)
def single_use_scripts_evict_loaded_script(patch: Patch) -> None:
    """I46: EVALSHA gets NOSCRIPT right after SCRIPT LOAD."""
    patch.setattr(ScriptCache, "demote", lambda self, sha: None)


@detected_by(
    "unit/state/redis/scripts/test_scripts.py",
    "test_native_unlock_runs_after_slow_scripts_from_level_16",
)
def slow_scripts_starve_native_unlock(patch: Patch) -> None:
    """I47: an unlock gets -BUSY, which lock libraries do not retry."""
    patch.setattr(scripts, "_may_overdraw", lambda store, operation: False)


@detected_by(
    "unit/state/redis/scripts/test_script_cache.py",
    "test_eval_flood_evicts_only_scripts_of_its_user",
)
def load_flood_evicts_script_of_other_user(patch: Patch) -> None:
    """I46: the cache evicts the least recently used script, whoever has filled it."""
    patch.setattr(ScriptCache, "charge", lambda self, sha, sender: None)


@mutant_with(**SCRIPT_FLOODS | {"faulty": 8 * S})
def large_replies_starve_native_unlock(patch: Patch) -> None:
    """I47: an unlock gets -BUSY because other commands have spent its entry's reply budget."""
    force_legacy_rule(patch, "reply_budget_stops_native_scripts", is_set=True)
