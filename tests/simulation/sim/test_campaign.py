"""What a campaign reports, and when it fails."""

from collections import Counter

import pytest

from tests.simulation.sim import campaign
from tests.simulation.sim.campaign import SEEDS_FOR_COVERAGE
from tests.simulation.sim.report import Report

pytestmark = pytest.mark.fast


def simulate(seed: int) -> Report:
    """Seeds -3 and -5 fail, seed 7 alone reaches the rare outcome, and none reaches the one that counts 0."""
    coverage = Counter(common=2, rare=int(seed == 7), never=0)
    violation = "wrong" if seed in (-3, -5) else ""
    return Report(seed, "d", violation, coverage=coverage, histories=8, undecided=1)


def run(arguments: str, *outcomes: str) -> int:
    options = campaign.argument_parser().parse_args(["--jobs=1", *arguments.split()])
    return campaign.run(simulate, set(outcomes), options)


def test_campaign_lists_failed_seeds(capsys) -> None:
    assert run("--start=-6 --seeds=6") == 1
    assert "FAILED: -5 -3\n" in capsys.readouterr().out


def test_campaign_starts_at_random_seed_and_reports_it(capsys) -> None:
    assert run("--seeds=2") == run("--seeds=2") == 0
    lines = capsys.readouterr().out.splitlines()
    assert len({line for line in lines if "to repeat this campaign: --start" in line}) == 2
    assert "linearizability undecided for 2 of 16 lock histories (12.50%)" in lines


def test_campaign_sums_coverage(capsys) -> None:
    assert run(f"--start=1 --seeds={SEEDS_FOR_COVERAGE}", "common", "rare") == 0
    rows = [line.split() for line in capsys.readouterr().out.splitlines()]
    assert ["200", "400", "common"] in rows
    assert ["1", "1", "rare"] in rows


@pytest.mark.parametrize(
    ("seeds", "status"), [(SEEDS_FOR_COVERAGE - 1, 0), (SEEDS_FOR_COVERAGE, 1)]
)
def test_only_long_campaign_fails_for_missed_outcome(seeds: int, status: int, capsys) -> None:
    assert run(f"--start=8 --seeds={seeds}", "common", "rare", "never") == status
    assert "never reached: never, rare\n" in capsys.readouterr().out
