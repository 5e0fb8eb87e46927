"""The campaign with all client libraries, and its controls. `make history` runs this file."""

import os
from collections.abc import Callable

import pytest

from tests.campaigns.history.campaign import SERVER_OPTIONS, SHORT, Campaign, Plan
from tests.campaigns.history.checker import Violation
from tests.campaigns.history.clients import Ioredis, RedisPy, Redisson, Resplock
from tests.campaigns.history.mutants import MUTANTS
from tests.campaigns.history.pauses import CYCLES_PER_S_MIN, DEFAULT_OPTIONS, Pauses
from tests.framework.fixtures import MakeCluster

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(1200),  # the first run fetches libraries
]

SEED = int(os.environ.get("RESPLOCK_HISTORY_SEED", "1"))
FULL = Plan(
    (RedisPy, Resplock, Ioredis, Redisson),
    cycles=18,
    questions=100,
    wait_s=2.0,
    releases=5_000,
    expiries=12_000,
    is_precise=True,
)
CONTROLS: dict[str, tuple[Callable[[Campaign], None], str]] = {
    "merge_duplicates_records": (Campaign.churn, "duplicate: "),
    "merge_orders_by_wall_clock": (Campaign.fail_over_with_clock_skew, "order: not in log order"),
    "journal_drops_records_silently": (Campaign.churn, "omission: a hold is missing"),
    "sampling_declares_no_gap": (Campaign.flood, "omission: no gap declares"),
    "ranking_truncates_before_acl_filter": (Campaign.stage_waits, "ranking: app/.* is missing"),
    "ranking_understates_waiting": (
        Campaign.stage_waits,
        "ranking: (wrong total|.* caused at least)",
    ),
}
"""For each mutant, the stage that must detect it, and the violation."""
OVERLAP_CONTROLS = {
    "successors_are_sampled": "omission: ",
    "every_loss_counts_as_late": "invented: ",
    "records_lack_client_names": "unnamed: ",
}
"""The violation for each mutant that `Pauses` must detect."""


def test_server_history_matches_client_journals(make_cluster: MakeCluster) -> None:
    with Campaign(make_cluster(3, *SERVER_OPTIONS), FULL, SEED) as campaign:
        campaign.pin_locks()
        campaign.churn()
        campaign.stage_waits()
        campaign.fail_over_with_clock_skew()
        campaign.restore_from_snapshot()
        campaign.kill_leader()
        campaign.stage_waits()  # Every node has restarted since the first waits, and the totals must add up.
        campaign.flood()
        campaign.kill_leader()
    print(campaign.report())  # noqa: T201 - pytest shows it
    campaign.assert_coverage("omissions declared: snapshot")
    assert campaign.seen["random questions"] >= 1000


@pytest.mark.parametrize("mutant", [each for each in MUTANTS if each not in OVERLAP_CONTROLS])
def test_campaign_detects_mutant(make_cluster: MakeCluster, mutant: str) -> None:
    stage, violation = CONTROLS[mutant]
    with Campaign(make_cluster(3, *SERVER_OPTIONS), SHORT, SEED, mutant) as campaign:
        campaign.pin_locks()
        if stage is not Campaign.churn:
            campaign.churn()  # The mutant passes this stage, so it is not simply broken.
        with pytest.raises(Violation, match=f"^{violation}"):
            stage(campaign)


def test_overlaps_match_client_journals_on_busy_cluster(make_cluster: MakeCluster) -> None:
    pauses = Pauses(make_cluster(3, *DEFAULT_OPTIONS), SEED)
    pauses.run(overlaps=40)
    print(pauses.report())  # noqa: T201 - pytest shows it
    assert pauses.cycles_per_s >= CYCLES_PER_S_MIN


@pytest.mark.parametrize("mutant", OVERLAP_CONTROLS)
def test_overlap_checker_detects_mutant(make_cluster: MakeCluster, mutant: str) -> None:
    pauses = Pauses(make_cluster(3, *DEFAULT_OPTIONS), SEED, mutant)
    with pytest.raises(Violation, match=f"^{OVERLAP_CONTROLS[mutant]}"):
        pauses.run(overlaps=10, fails_over=False)
