"""A slice of the conformance suite for the Go SDK. `make conformance` runs all scenarios."""

from pathlib import Path

import pytest

from tests.clients.conformance import harness
from tests.clients.conformance.clients import Client, build
from tests.clients.conformance.faults import matrix
from tests.clients.conformance.scenarios import SCENARIOS
from tests.clients.sdk.client_certificates import expect_certificate_change
from tests.framework.tiers import sampled

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SLICE = ["delayed_acquire", "prompt_loss", "lost_replies", "mutual_tls", "close", "hung_leader"]
SLICE += ["wait_limit_with_hung_node", "waiters_at_connection_limit", "hung_address"]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Client:
    return build("go", tmp_path_factory.mktemp("go"))


@pytest.mark.parametrize("name", sampled(SLICE, every=3, others=pytest.mark.slow))
def test_go_client_passes_scenario(name: str, client: Client) -> None:
    harness.run(SCENARIOS[name], [client])


@pytest.mark.slow
@pytest.mark.parametrize("scenario", ["wait", "cancel_acquire"])
def test_late_and_duplicate_messages_do_not_mislead_client(scenario: str, client: Client) -> None:
    matrix.expect_no_failure(
        client, scenario, "(delay_command|duplicate) of LOCK.(ACQUIRE|CANCEL|RELEASE)"
    )


def test_new_client_certificate_replaces_resumed_session(client: Client, tmp_path: Path) -> None:
    expect_certificate_change(client, tmp_path)
