"""A slice of the conformance suite that needs only Python, and tolerates a heavily loaded machine."""

import re
from pathlib import Path

import pytest

from tests.clients.conformance import harness, mutants
from tests.clients.conformance.clients import build
from tests.clients.conformance.scenarios import SCENARIOS
from tests.framework.tiers import sampled

PAGE = Path(__file__).parent / "scenarios" / "README.md"
SLICE = [
    "cancel_while_working",
    "delayed_acquire",
    "prompt_loss",
    "lost_replies",
    "try_lock",
    "two_tasks_one_key",
    "acl_user",
    "mutual_tls",
    "late_commands",
]

pytestmark = pytest.mark.timeout(300)


@pytest.mark.e2e
@pytest.mark.parametrize("name", sampled(SLICE, every=2, others=pytest.mark.slow))
def test_python_clients_pass_scenario(name: str, tmp_path: Path) -> None:
    clients = [build(client, tmp_path) for client in ("python", "asyncio", "run")]
    harness.run(SCENARIOS[name], clients)


@pytest.mark.e2e
@pytest.mark.parametrize("name", ["tasks_share_owner", "cancel_omits_request"])
def test_mutant_fails_its_scenario(name: str) -> None:
    mutants.expect_failure(name)


def test_docs_list_every_scenario() -> None:
    listed = re.findall(r"^\| `([a-z_]+)` \|", PAGE.read_text(), re.MULTILINE)
    assert sorted(listed) == sorted(
        name for name, scenario in SCENARIOS.items() if not scenario.setup.release
    )
