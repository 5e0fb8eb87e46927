"""Each mutant is detected by its recorded seed, and that seed passes without the mutant."""

import zlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.simulation.sim.mutants import search
from tests.simulation.sim.mutants.mutation import MUTANTS, knobs_for
from tests.simulation.sim.mutants.search import find, recorded_seeds
from tests.simulation.sim.simulation import Simulation

pytestmark = pytest.mark.timeout(300)

MUTANTS_MIN = 150
SLICES = 8
"""CI runs one in this many mutants. `make checkers` runs all."""
CAUGHT = recorded_seeds()


def _worlds() -> Iterator[tuple[str, int, int]]:
    """Yield each knob configuration once, with the mutant that takes longest to detect in it."""
    names: dict[str, list[str]] = {}
    for name in CAUGHT:
        names.setdefault(str(MUTANTS[name].knobs), []).append(name)
    for alike in names.values():
        last = max(alike, key=lambda name: CAUGHT[name].at_us)
        yield last, CAUGHT[last].seed, CAUGHT[last].at_us


def sliced(name: str, *values: int) -> object:
    """Choose the tier by a hash of each name, so that adding a mutant does not change the others."""
    return pytest.param(
        name, *values, marks=pytest.mark.nightly if zlib.crc32(name.encode()) % SLICES else ()
    )


def test_every_mutant_has_seed_and_docstring() -> None:
    assert len(MUTANTS) >= MUTANTS_MIN
    assert list(CAUGHT) == sorted(MUTANTS)
    assert all(mutant.patch.__doc__ for mutant in MUTANTS.values())


@pytest.mark.parametrize("name", [sliced(name) for name in MUTANTS])
def test_mutant_is_detected_by_recorded_seed(name: str) -> None:
    caught = find(name)
    assert caught, f"nobody noticed: {MUTANTS[name].patch.__doc__}"
    for own_error in ("has no attribute", "<locals>"):
        assert own_error not in caught.violation, "the code has changed, and the bug has not"


@pytest.mark.parametrize(("name", "seed", "until_us"), [sliced(*each) for each in _worlds()])
def test_recorded_seed_passes_without_mutant(name: str, seed: int, until_us: int) -> None:
    assert Simulation(seed, knobs=knobs_for(name, seed)).run(until_us).violation == ""


def test_report_lists_every_mutant_as_detected(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as ended:
        search.main([])
    assert ended.value.code == 0
    table = capsys.readouterr().out
    assert all(name in table for name in MUTANTS)
    assert f"{len(MUTANTS)} of {len(MUTANTS)} mutants are detected" in table


def test_search_records_seed_that_detects_mutant(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    name = "quorum_is_half_of_voters"
    monkeypatch.setattr(search, "SEEDS_FILE", tmp_path / "mutants.json")
    with pytest.raises(SystemExit):
        search.main(["--search", name])
    assert set(recorded_seeds()) == {name}
    assert 1 <= recorded_seeds()[name].seed <= search.SEEDS_COMPARED
