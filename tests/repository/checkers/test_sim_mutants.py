"""Each mutant of the simulators is detected: by the test that it names, or by one of the first seeds."""

import re
import subprocess
import sys
import zlib

import pytest

from tests import ROOT
from tests.simulation.sim.mutants.detection import MUTANTS, try_seed
from tests.simulation.sim.mutants.mutation import mutant_applied
from tests.simulation.sim.scenarios import SEEDS

pytestmark = pytest.mark.timeout(600)

MUTANTS_MIN = 470
"""Lower this only if the code that a mutant patched is gone."""
SLICES = 8
"""CI tries the seeds of one in this many mutants. `make checkers` tries all."""


def sliced(name: str) -> object:
    """Choose the tier by a hash of each name, so that adding a mutant does not change the others."""
    return pytest.param(
        name, marks=pytest.mark.nightly if zlib.crc32(name.encode()) % SLICES else ()
    )


def run_python(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([sys.executable, *arguments], cwd=ROOT, capture_output=True, text=True)


def test_every_mutant_applies_and_describes_its_bug() -> None:
    assert len(MUTANTS) >= MUTANTS_MIN
    for name, mutant in MUTANTS.items():
        with mutant_applied(name):
            assert mutant.patch.__doc__, name


@pytest.mark.parametrize("name", [sliced(name) for name in MUTANTS if not MUTANTS[name].test])
def test_mutant_is_detected_by_first_seeds(name: str) -> None:
    report = next(filter(None, (try_seed(name, seed) for seed in SEEDS)), None)
    assert report, f"not detected: {MUTANTS[name].patch.__doc__}"
    control = MUTANTS[name].scenario(report.seed, until_us=report.virtual_us)
    assert control.violation == "", f"seed {report.seed} also fails without the mutant"


def test_directed_tests_fail_with_their_mutants() -> None:
    done = run_python("-m", "tests.simulation.sim.mutants")
    results = [line for line in done.stdout.splitlines() if line.partition(":")[0] in MUTANTS]
    assert [line for line in results if ": detected (" not in line] == []
    assert len(results) == sum(bool(mutant.test) for mutant in MUTANTS.values()), done.stderr


_FAULTY_MUTANTS = """
import tests  # selects the pure-Python build
from resplock.node.cluster.disk_stall import DiskStall
from resplock.raft.core import RaftCore
from resplock.state.table import LockTable
from tests.simulation.sim.mutants import directed
from tests.simulation.sim.mutants.mutation import MUTANTS, detected_by

file, test = "unit/node/cluster/test_disk_stall.py", "test_process_pause_is_not_blamed_on_disk"

@detected_by(file, test)
def harmless(patch): pass

@detected_by(file, test)
def stale(patch): patch.setattr(DiskStall, "tick", lambda self: self.renamed)

@detected_by(file, test)
def swallowed(patch): patch.setattr(LockTable, "acquire", lambda self: None)

@detected_by(file, test)
def too_early(patch): patch.setattr(RaftCore, "campaign", lambda self: None)

@detected_by(file, "test_renamed")
def orphan(patch): pass

@detected_by(file, test)
def irreversible(patch): DiskStall.tick = lambda self: setattr(self._core, "is_stalled", True)

print(directed.find_problems(list(MUTANTS)))
"""


def test_directed_test_that_proves_nothing_is_reported() -> None:
    printed = run_python("-c", _FAULTY_MUTANTS).stdout
    assert "'harmless': 'its test passes'" in printed
    assert re.search(r"'stale': .it no longer fits the code: AttributeError", printed)
    assert re.search(r"'swallowed': .it no longer fits the code: TypeError", printed)
    assert "fails only in its setup" in printed
    assert "'orphan': 'CI has no test of that name'" in printed
    assert "also fails without it" in printed
