"""Record, replay and search for the seeds that detect the mutants."""

import argparse
import importlib
import pkgutil
import sys
from pathlib import Path

import msgspec

from tests.simulation.sim.checkers.linearizable import NEVER
from tests.simulation.sim.environment.world import S
from tests.simulation.sim.mutants.mutation import MUTANTS, knobs_for, mutant_applied
from tests.simulation.sim.simulation import Report, Simulation

for _module in pkgutil.iter_modules([str(Path(__file__).parent)]):
    if _module.name != "__main__":
        importlib.import_module(f"{__package__}.{_module.name}")  # registers its mutants
assert MUTANTS, f"no mutants in {__package__}"

SEEDS_FILE = Path(__file__).with_name("mutants.json")
SEEDS_MAX = 2000
SEEDS_TRIED = 40
"""The number of seeds that the tests try if the recorded seed no longer detects its mutant."""
SEEDS_COMPARED = 8
"""The search compares this many seeds, and records the one that detects the mutant earliest."""
EARLY_ENOUGH_US = 4 * S
"""The search stops at a seed that detects the mutant within this virtual time."""


class Detection(msgspec.Struct):
    """A seed that detects a mutant, with the violation and its virtual time."""

    seed: int
    violation: str
    at_us: int = NEVER


def replay(name: str, seed: int) -> Report:
    """Run one seed with one mutant."""
    with mutant_applied(name):
        return Simulation(seed, knobs=knobs_for(name, seed)).run()


def recorded_seeds() -> dict[str, Detection]:
    """Return the recorded seeds, by mutant name."""
    if not SEEDS_FILE.exists():
        return {}
    return msgspec.json.decode(SEEDS_FILE.read_bytes(), type=dict[str, Detection])


def find(name: str) -> Detection | None:
    """Return a seed that detects the mutant: the recorded one, or else the first other seed that does."""
    recorded = recorded_seeds()[name].seed
    report = replay(name, recorded)
    if report.violation:
        return Detection(recorded, report.violation, report.virtual_us)
    return search(name, SEEDS_TRIED, soon_us=NEVER)


def search(
    name: str, seeds_max: int = SEEDS_MAX, soon_us: int = EARLY_ENOUGH_US
) -> Detection | None:
    """Return the first seed that detects the mutant within `soon_us`, or else the fastest of those tried."""
    found: list[Detection] = []
    for seed in range(1, seeds_max + 1):
        if not MUTANTS[name].needs(knobs_for(name, seed)):
            continue
        report = replay(name, seed)
        if report.violation:
            violation = report.violation.splitlines()[0][:200]
            found.append(Detection(seed, violation, report.virtual_us))
        if found and (found[-1].at_us <= soon_us or seed >= SEEDS_COMPARED):
            break
    return min(found, key=lambda caught: caught.at_us, default=None)


def _write(found: dict[str, Detection]) -> None:
    encoded = msgspec.json.format(msgspec.json.encode(dict(sorted(found.items()))), indent=1)
    SEEDS_FILE.write_bytes(encoded + b"\n")


def _print_table(found: dict[str, Detection]) -> None:
    for name, mutant in MUTANTS.items():
        caught = found.get(name)
        seed = f"seed {caught.seed:>3}" if caught else "NO SEED "
        sys.stdout.write(f"{name:<52} {seed}  {(mutant.patch.__doc__ or '').splitlines()[0]}\n")
        if caught:
            sys.stdout.write(f"{'':<52}           -> {caught.violation[:110]}\n")
    caught = sum(name in found for name in MUTANTS)
    sys.stdout.write(f"{caught} of {len(MUTANTS)} mutants are detected\n")


def main(argv: list[str] | None = None) -> None:
    """Run the command line. Exit with status 1 if a mutant is not detected."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.sim.mutants")
    parser.add_argument(
        "--search", action="store_true", help="search for new seeds and record them"
    )
    parser.add_argument("names", nargs="*", help="the mutants to search for (default: all)")
    options = parser.parse_args(argv)
    found = recorded_seeds()
    if options.search:
        for name in options.names or MUTANTS:
            caught = search(name)
            sys.stdout.write(f"{name}: {caught}\n")
            sys.stdout.flush()
            found.pop(name, None)
            if caught is not None:
                found[name] = caught
            _write({name: found[name] for name in MUTANTS if name in found})
    _print_table(found)
    sys.exit(0 if all(name in found for name in MUTANTS) else 1)
