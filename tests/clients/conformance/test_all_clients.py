"""Every scenario against every client, and the mutants against their scenarios: `make conformance`.

CONFORMANCE_CLIENTS selects clients: a comma-separated list of names, or of paths to other drivers.
Each scenario runs with a password and TLS.
"""

import pytest

from tests.clients.conformance import harness, mutants
from tests.clients.conformance.clients import REQUESTED, SELECTED, Client
from tests.clients.conformance.scenarios import SCENARIOS
from tests.framework.fetching import CannotFetch

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(1800),  # the first test fetches libraries
]


@pytest.mark.parametrize("name", SELECTED)
def test_unavailable_client_is_reported_as_skipped(
    name: str, clients: dict[str, Client | CannotFetch]
) -> None:
    if isinstance(clients[name], CannotFetch):
        pytest.skip(f"{name} is not tested: {clients[name]}")


@pytest.mark.parametrize("name", SCENARIOS)
def test_all_clients_pass_scenario(name: str, clients: dict[str, Client | CannotFetch]) -> None:
    available = [each for each in clients.values() if isinstance(each, Client)]
    harness.run(SCENARIOS[name].secured(), available)


if not REQUESTED:

    @pytest.mark.parametrize("name", mutants.MUTANTS)
    def test_mutant_fails_its_scenario(name: str) -> None:
        mutants.expect_failure(name)
