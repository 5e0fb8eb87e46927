"""The fault matrix for every client, and its controls: `make conformance`.

CONFORMANCE_CLIENTS selects clients, as in test_all_clients.py. CONFORMANCE_CASES is a regex that selects
cases by the first line of their failure report.
"""

import os
import sys
from pathlib import Path

import pytest

from tests.clients.conformance.clients import REQUESTED, SELECTED, Client
from tests.clients.conformance.faults import controls, matrix, onclose
from tests.framework.fetching import CannotFetch

pytestmark = [pytest.mark.nightly, pytest.mark.e2e, pytest.mark.timeout(3600)]


def expect_no_failure(client: Client, capsys: pytest.CaptureFixture[str]) -> None:
    selection = os.environ.get("CONFORMANCE_CASES", "")
    with matrix.start(client) as running:
        cases = matrix.select(running.plan(), selection)
        if not cases:
            pytest.skip(f"{client.name} has no case that matches {selection!r}")
        failures = running.run(cases)
    shapes = len({case.shape for case in cases})
    lines = [f"{client.name}: {len(cases)} cases, {shapes} message shapes, {len(failures)} failed"]
    lines += [f"  repeated {'; '.join(each.report.splitlines()[:2])}" for each in running.repeated]
    with capsys.disabled():
        sys.stdout.write("\n".join(["", *lines, ""]))
    if failures:
        pytest.fail("\n\n".join(each.report for each in failures), pytrace=False)


@pytest.mark.parametrize("name", SELECTED)
def test_no_fault_misleads_client(
    name: str,
    clients: dict[str, Client | CannotFetch],
    capsys: pytest.CaptureFixture[str],
) -> None:
    if isinstance(clients[name], CannotFetch):
        pytest.skip(f"{name} is not tested: {clients[name]}")
    expect_no_failure(clients[name], capsys)


if not REQUESTED:

    def test_no_fault_misleads_onclose_client(capsys: pytest.CaptureFixture[str]) -> None:
        expect_no_failure(onclose.CLIENT, capsys)

    @pytest.mark.parametrize("name", controls.CONTROLS)
    def test_matrix_finds_known_bug(name: str, tmp_path: Path) -> None:
        try:
            controls.expect_violation(name, tmp_path)
        except CannotFetch as error:
            pytest.skip(str(error))
