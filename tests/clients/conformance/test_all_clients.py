"""Every scenario against every client, and the mutants against their scenarios: `make conformance`.

CONFORMANCE_CLIENTS selects clients: a comma-separated list of names, or of paths to other drivers.
Each scenario runs twice: `plain`, and `secure`, with a password and TLS.
"""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.clients.conformance import harness, mutants
from tests.clients.conformance.clients import NAMES, Client, build
from tests.clients.conformance.scenarios import SCENARIOS
from tests.framework.fetching import CannotFetch

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.e2e,
    pytest.mark.timeout(1800),  # the first test fetches libraries
]

REQUESTED = [
    {"node": "typescript"}.get(name.strip(), name.strip())  # "node" is its name in 0.5.0
    for name in os.environ.get("CONFORMANCE_CLIENTS", "").split(",")
    if name.strip()
]
SELECTED = REQUESTED or NAMES
VARIANTS = {f"{name}-plain": each for name, each in SCENARIOS.items() if not each.setup.tls} | {
    f"{name}-secure": each.secured() for name, each in SCENARIOS.items()
}


@pytest.fixture(scope="module")
def clients(tmp_path_factory: pytest.TempPathFactory) -> dict[str, Client | CannotFetch]:
    """Each selected client, or the reason why it is not available."""
    found: dict[str, Client | CannotFetch] = {}
    for name in SELECTED:
        if name in NAMES:
            try:
                found[name] = build(name, tmp_path_factory.mktemp(name))
            except CannotFetch as error:
                found[name] = error
        elif os.path.isfile(name) and os.access(name, os.X_OK):
            found[name] = Client(Path(name).name, [str(Path(name).absolute())])
        else:
            expected = f"one of {', '.join(NAMES)}, or the path of an executable"
            pytest.exit(f"CONFORMANCE_CLIENTS: {name!r} is not {expected}", returncode=2)
    return found


@pytest.mark.parametrize("name", SELECTED)
def test_unavailable_client_is_reported_as_skipped(
    name: str, clients: dict[str, Client | CannotFetch]
) -> None:
    if isinstance(clients[name], CannotFetch):
        pytest.skip(f"{name} is not tested: {clients[name]}")


@pytest.mark.parametrize("name", VARIANTS)
def test_all_clients_pass_scenario(name: str, clients: dict[str, Client | CannotFetch]) -> None:
    harness.run(VARIANTS[name], [each for each in clients.values() if isinstance(each, Client)])


if not REQUESTED:

    @pytest.mark.parametrize("name", mutants.MUTANTS)
    def test_mutant_fails_its_scenario(name: str) -> None:
        mutants.expect_failure(name)
