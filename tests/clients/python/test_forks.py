"""A forked child shares no IDs, holds, threads or sockets with its parent, with or without at-fork hooks."""

from __future__ import annotations

import sys

import pytest

from tests import ROOT
from tests.clients.python.fork_scenarios import FORKS, SCENARIOS
from tests.framework.process import ServerProcess, run


@pytest.mark.e2e
@pytest.mark.parametrize("fork", FORKS)
@pytest.mark.parametrize("scenario", [each.__name__ for each in SCENARIOS])
def test_forked_child_shares_no_state(server: ServerProcess, scenario: str, fork: str) -> None:
    program = (sys.executable, "-m", "tests.clients.python.fork_scenarios")
    result = run(*program, scenario, fork, str(server.port), cwd=ROOT)
    assert result.status == 0, result
    assert "Traceback" not in result.errors, result
