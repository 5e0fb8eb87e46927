"""Short campaigns with the Python clients. `make history` runs the full ones, and their controls."""

import pytest

from tests.campaigns.history.campaign import SERVER_OPTIONS, SHORT, Campaign
from tests.campaigns.history.pauses import CYCLES_PER_S_MIN, DEFAULT_OPTIONS, Pauses
from tests.framework.fixtures import MakeCluster

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]


def test_server_history_matches_client_journals(make_cluster: MakeCluster) -> None:
    with Campaign(make_cluster(3, *SERVER_OPTIONS), SHORT, seed=1) as campaign:
        campaign.pin_locks()
        campaign.churn()
        campaign.stage_waits()
        campaign.fail_over_with_clock_skew()
        campaign.flood()
    campaign.assert_coverage()


@pytest.mark.slow
def test_overlaps_match_client_journals_on_busy_cluster(make_cluster: MakeCluster) -> None:
    pauses = Pauses(make_cluster(3, *DEFAULT_OPTIONS), seed=1)
    pauses.run(overlaps=2)
    assert pauses.cycles_per_s >= CYCLES_PER_S_MIN, pauses.report()
