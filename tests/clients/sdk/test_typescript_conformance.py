"""A slice of the conformance suite for the TypeScript SDK. `make conformance` runs all of it."""

import pytest

from tests.clients.conformance import harness
from tests.clients.conformance.clients import Client, build
from tests.clients.conformance.faults import matrix
from tests.clients.conformance.scenarios import SCENARIOS
from tests.clients.conformance.scenarios.steps import finish, hold
from tests.clients.conformance.servers import Setup
from tests.framework.tiers import sampled

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(600)]

SLICE = [
    "acl_user",
    "mutual_tls",
    "delayed_acquire",
    "close",
    "prompt_loss",
    "lost_replies",
    "semaphore_slots",
    "cycle_cost",
    "killed_leader",
    "waiters_at_connection_limit",
    "hung_address",
    "wait_ended_by_operator",
    "late_commands",
]


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Client:
    return build("typescript", tmp_path_factory.mktemp("typescript"))


@pytest.mark.parametrize("name", sampled(SLICE, every=4, others=pytest.mark.slow))
def test_typescript_sdk_passes_scenario(name: str, client: Client) -> None:
    harness.run(SCENARIOS[name], [client])


def test_new_connection_resumes_tls_session(client: Client) -> None:
    def reconnect(trial: harness.Trial) -> None:
        holder = hold(trial)
        trial.proxy.disconnect()
        finish(holder)
        assert trial.proxy.tls.session_stats()["hits"]

    scenario = harness.Scenario("reconnect", reconnect, Setup().secured(), frozenset(), False)
    harness.run(scenario, [client])


@pytest.mark.slow
@pytest.mark.parametrize("scenario", ["wait", "cancel_acquire"])
def test_late_and_duplicate_messages_do_not_mislead_client(scenario: str, client: Client) -> None:
    matrix.expect_no_failure(
        client, scenario, "(delay_command|duplicate) of LOCK.(ACQUIRE|CANCEL|RELEASE)"
    )
