"""Mutants of `max-locks` for scripts and transactions, and of scripts that declare an empty key."""

from types import SimpleNamespace
from typing import Any

from msgspec.structs import replace

from resplock.state import quota, removals, undo
from resplock.state.components.records import Mode
from resplock.state.redis import scripts, transactions
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import Patch, mutant_with

QUOTAS = {"has_key_quotas": True, "servers": 1, "clients": 2, "faults": {}, "faulty": 8 * S}
_NO_QUOTA = SimpleNamespace(is_exceeded=lambda *_: False)
_NO_ROLLBACK = SimpleNamespace(**vars(undo) | {"roll_back": lambda *_: None})


@mutant_with(**QUOTAS)
def script_ignores_max_locks(patch: Patch) -> None:
    """I58: a script creates any number of keys."""
    patch.setattr(scripts, "quota", _NO_QUOTA)


@mutant_with(**QUOTAS)
def transaction_ignores_max_locks(patch: Patch) -> None:
    """I58: a transaction creates any number of keys."""
    patch.setattr(transactions, "quota", _NO_QUOTA)


@mutant_with(**QUOTAS)
def native_acquire_ignores_max_locks(patch: Patch) -> None:
    """I58: Redisson's acquire takes the native path, which counts no keys."""
    patch.setattr(scripts, "is_permitted", lambda *_: True)


@mutant_with(**QUOTAS)
def script_beyond_max_locks_is_not_rolled_back(patch: Patch) -> None:
    """I58: the client gets -BUSY, but has the lock."""
    patch.setattr(scripts, "undo", _NO_ROLLBACK)


@mutant_with(**QUOTAS)
def unlock_cannot_add_key_at_max_locks(patch: Patch) -> None:
    """I58: an unlock that leaves a wake-up signal gets -BUSY."""
    patch.setattr(quota, "_is_unlock", lambda *_: False)


@mutant_with(**QUOTAS)
def emptied_list_counts_as_unlock_at_max_locks(patch: Patch) -> None:
    """I58: a worker exceeds the quota whenever it takes the last job of a queue."""
    real = removals.modes_that_lost_holds
    patch.setattr(
        removals,
        "modes_that_lost_holds",
        lambda *arguments: [Mode.EXCLUSIVE for _ in real(*arguments)],
    )


@mutant_with(**QUOTAS)
def native_script_creates_empty_key(patch: Patch) -> None:
    """I59: a lock script creates a key that no command can name."""
    real = scripts.eval_script

    def eval_script(store: Any, operation: Any, index: int, **options: bool) -> Any:
        return real(store, replace(operation, has_empty_key=False), index, **options)

    patch.setattr(scripts, "eval_script", eval_script)
