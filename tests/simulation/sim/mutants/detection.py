"""Import all mutants, and try the first seeds on those that name no test."""

import importlib
import pkgutil
from pathlib import Path

from tests.simulation.sim.mutants.mutation import MUTANTS, mutant_applied
from tests.simulation.sim.mutants.staleness import stale_patch_errors
from tests.simulation.sim.report import Report

for _module in pkgutil.iter_modules([str(Path(__file__).parent)]):
    if _module.name != "__main__":
        importlib.import_module(f"{__package__}.{_module.name}")  # registers its mutants
for _simulator in ("joining", "pipelines"):
    importlib.import_module(f"tests.simulation.sim.{_simulator}.mutants")


def try_seed(name: str, seed: int) -> Report | None:
    """Run a mutant's scenario with the mutant. Return the report if it has the expected violation."""
    mutant = MUTANTS[name]
    with mutant_applied(name), stale_patch_errors() as errors:
        report = mutant.scenario(seed)
    assert not errors, f"{name} no longer fits the code: {errors[0]!r}"
    return report if report.violation and report.violation.startswith(mutant.rule) else None
