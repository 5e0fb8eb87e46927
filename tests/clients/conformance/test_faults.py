"""A slice of the fault matrix that needs only Python. `make conformance` runs all of it."""

from pathlib import Path

import pytest

from tests.clients.conformance.clients import build
from tests.clients.conformance.faults import controls, matrix, onclose
from tests.clients.conformance.faults.mishaps import MISHAPS

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]


def test_run_survives_late_commands_after_lost_grant(tmp_path: Path) -> None:
    matrix.expect_no_failure(
        build("run", tmp_path), "lost_grant", "(delay_command|duplicate) of LOCK.RELEASE"
    )


def test_multi_lock_survives_late_commands_after_lost_grant(tmp_path: Path) -> None:
    matrix.expect_no_failure(
        build("asyncio", tmp_path),
        "lost_multi_lock_grant",
        "delay_command of LOCK.(MACQUIRE|RELEASE)",
    )


@pytest.mark.slow
def test_onclose_client_survives_every_fault() -> None:
    matrix.expect_no_failure(onclose.CLIENT, "cycle", "")


@pytest.mark.slow
@pytest.mark.parametrize(
    "name", ["late_release_frees_next_multi_lock", "late_request_ties_lock_to_closed_connection"]
)
def test_matrix_finds_bug_of_0_6_0(name: str, tmp_path: Path) -> None:
    controls.expect_violation(name, tmp_path)


def test_case_fails_if_its_fault_never_fires() -> None:
    with matrix.start(onclose.CLIENT) as running:
        (failure,) = running.run([matrix.Case("cycle", "LOCK.RENEW ...", MISHAPS[0])])
    assert "the planned fault never fired" in failure.report
