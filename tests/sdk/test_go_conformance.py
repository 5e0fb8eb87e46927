"""A slice of the conformance suite for the Go SDK. `make conformance` runs all scenarios."""

from __future__ import annotations

import pytest

from tests.conformance import harness
from tests.conformance.clients import Client, build
from tests.conformance.faults import matrix
from tests.conformance.scenarios import SCENARIOS

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SLICE = ["delayed_acquire", "prompt_loss", "lost_replies", "mutual_tls", "close", "hung_leader"]
SLICE += ["wait_limit_with_hung_node", "waiters_at_connection_limit"]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Client:
    return build("go", tmp_path_factory.mktemp("go"))


@pytest.mark.parametrize("name", SLICE)
def test_go_client_passes_scenario(name: str, client: Client) -> None:
    harness.run(SCENARIOS[name], [client])


@pytest.mark.parametrize("scenario", ["wait", "cancel_acquire"])
def test_late_and_duplicate_messages_do_not_mislead_client(scenario: str, client: Client) -> None:
    matrix.expect_no_failure(
        client, scenario, "(delay_command|duplicate) of LOCK.(ACQUIRE|CANCEL|RELEASE)"
    )
