"""Lowers the limits that decide batching, splitting, queueing and eviction, so that short runs reach them.

FoundationDB's simulator does the same with its knobs. A name is a constant of `resplock.limits`, or the path
of another constant in `resplock`. It must be neither `Final` nor imported by name, so that a patch works in
both builds. `tests/unit/limits` checks that.
"""

import importlib
import random
from types import ModuleType

from tests.unit.limits.relations import violated_relations

PIPELINE_DEPTH = 5
"""The most commands that a workload submits together, except for script floods."""

INDEPENDENT: dict[str, tuple[int, ...]] = {
    # batching
    "BATCH_BYTES_MAX": (1, 200, 1_000),
    "DRY_RUN_ALWAYS_BATCH_MAX": (0, 2),
    "MEMORY_DEFERRED_BYTES_MAX": (1, 5_000),
    "MEMORY_DEFERRED_COMMANDS_MAX": (0, 3),
    "QUORUM_ONLY_CLIENTS_MAX": (1, 2),
    "SLOW_COMMITS": (1, 3),
    # splitting
    "CATCH_UP_BYTES_PER_READY": (1_000, 4_000),
    "DEADLINES_PRESORTED_PER_TICK": (1, 2),
    "DIGEST_KEYS_BYTES_MAX": (1, 20),
    "DISCONNECTS_PER_COMMAND": (1, 2),
    "DIVERGED_BUCKETS_MAX": (1,),
    "DIVERGED_KEYS_MAX": (1,),
    "ITEMS_PER_REPORT": (1, 2),
    "OVERDUE_LOCKS_PER_ENTRY": (1,),
    "READS_FORWARDED_MAX": (1, 2),
    "SCRIPT_DRY_RUN_STEPS_PER_TURN": (1, 100),
    "SCRIPT_STEPS_PER_YIELD": (1, 100),
    "UNDELIVERED_BYTES_PER_ENTRY": (1,),
    "node.recovery.unapplied_bytes._BYTES_PER_UPDATE": (100, 2_000),
    "state.snapshots.codec._CHUNK_BYTES": (500, 4_000),
    "state.snapshots.digests._RECORDS_PER_STEP": (4, 32),
    # queueing
    "HOLDERS_PER_LOCK": (2, 3),
    "INFLIGHT_BYTES_MAX": (2_000, 8_000),
    "ONCLOSE_CLIENTS_PER_SHARED_HOLD": (1, 2),
    "PROMOTION_LAG_MAX": (5, 50),
    "QUERY_WINDOW_BYTES": (1, 5_000),
    "WAITERS_MAX": (2, 4),
    "raft.config.READS_PENDING_MAX": (1, 2),
    # eviction
    "LOG_RETENTION_FACTOR": (1,),
    "MEAN_HOLD_TIMES_MAX": (1, 2),
    "REACQUISITIONS_PER_HOLD": (1, 2),
    "SNAPSHOT_LOG_BYTES_MIN": (2_000, 20_000),
    "WATCHED_MAX": (1, 2),
    "state.snapshots.codec._INTERNED_MAX": (1, 8),
}
"""The limits that can be lowered alone, with their small values, smallest first."""


def batch_limits(forwarded: int, entry: int, queued: int) -> dict[str, int]:
    """Return the limits on numbers of commands, which are related."""
    return {
        "UNDELIVERED_PER_ENTRY": 3,
        "FORWARDED_COMMANDS_MAX": forwarded,
        "BATCH_COMMANDS_TARGET": entry // 2,
        "BATCH_COMMANDS_MAX": entry,
        "PROPOSALS_QUEUED_MAX": queued,
    }


SMALLEST = {name: values[0] for name, values in INDEPENDENT.items()}
SMALLEST |= batch_limits(PIPELINE_DEPTH, PIPELINE_DEPTH + 1, PIPELINE_DEPTH + 1)
REACHED = {
    "BATCH_BYTES_MAX", "BATCH_COMMANDS_MAX", "BATCH_COMMANDS_TARGET", "DEADLINES_PRESORTED_PER_TICK",
    "DIGEST_KEYS_BYTES_MAX", "DISCONNECTS_PER_COMMAND", "DRY_RUN_ALWAYS_BATCH_MAX", "FORWARDED_COMMANDS_MAX",
    "MEAN_HOLD_TIMES_MAX", "PROPOSALS_QUEUED_MAX", "QUORUM_ONLY_CLIENTS_MAX", "SLOW_COMMITS",
    "SNAPSHOT_LOG_BYTES_MIN", "WAITERS_MAX", "WATCHED_MAX", "raft.config.READS_PENDING_MAX",
    "state.snapshots.codec._CHUNK_BYTES",
}  # fmt: skip
"""The limits that test_small_limits.py must reach. The others have a probe in `tests/unit/limits`."""


def draw_small_limits(rng: random.Random, *, has_deep_pipelines: bool) -> dict[str, int]:
    """In half of the runs, lower a random subset of the limits. One small limit can mask another."""
    if rng.random() < 0.5:
        return {}
    lowered = {}
    if rng.random() < 0.7 and not has_deep_pipelines:
        forwarded = PIPELINE_DEPTH + rng.choice((0, 0, 3))
        entry = rng.choice((forwarded + 1, forwarded + 1, 2 * forwarded))
        lowered = batch_limits(forwarded, entry, entry * rng.choice((1, 3, 1_000)))
    for name, values in INDEPENDENT.items():
        if rng.random() < 0.35:
            lowered[name] = rng.choice(values)
    assert not violated_relations({"PIPELINE_DEPTH_MAX": PIPELINE_DEPTH} | lowered)
    return lowered


def locate(name: str) -> tuple[ModuleType, str]:
    """Return the module and the attribute to patch for a limit."""
    module, _, constant = name.rpartition(".")
    return importlib.import_module(f"resplock.{module or 'limits'}"), constant
