"""Problems with the state machine are logged, even if they are over before the next poll."""

from collections.abc import Mapping
from typing import Any

import pytest
from structlog.testing import capture_logs

from resplock.node import Node
from resplock.server.recovery.consistency_log import ConsistencyLog
from tests.unit.node.divergence import diverge, trio_with_checks
from tests.unit.node.poison import POISON, Bug, are_healthy, trio_with
from tests.unit.node.servers import Caller, pass_until

pytestmark = pytest.mark.standard


def log_of(node: Node) -> ConsistencyLog:
    return ConsistencyLog(node.recovery)


def logged(log: ConsistencyLog) -> list[Mapping[str, Any]]:
    with capture_logs() as lines:
        log.poll()
        log.poll()
    return list(lines)


def test_apply_error_is_logged_after_its_command_was_skipped(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    trio, caller = trio_with(Bug(monkeypatch)), Caller()
    log = log_of(trio["n1"].node)
    trio["n1"].node.submit(caller, [POISON])
    pass_until(trio, lambda: bool(caller.results) and are_healthy(trio))
    [line] = logged(log)
    assert isinstance(line["exc_info"], KeyError)


def test_diverged_leader_logs_its_finding_after_it_has_resynced() -> None:
    trio = trio_with_checks()
    node = trio["n1"].node
    log = log_of(node)
    diverge(trio["n1"], "a", b"2")
    pass_until(trio, lambda: node.recovery.health.resynced_ms is not None)
    assert [line["event"] for line in logged(log)] == [
        "nodes have diverged",
        "this server's state machine is unusable",
    ]
