"""The campaign detects real servers with a bug, and accepts the correct server under the same faults.

Each mutant meets the one fault that exposes it. In `make checkers`, one also has to fail the shortest run of
the command line.
"""

import re
import subprocess
import sys
from contextlib import ExitStack
from functools import partial
from itertools import islice
from pathlib import Path

import pytest

from tests import ROOT
from tests.campaigns.safety import clocks, disks, faults, verdict, workloads
from tests.campaigns.safety.faults import Fault, Plan
from tests.campaigns.safety.mutants import MUTANTS
from tests.campaigns.safety.resplock_nodes import ResplockNodes
from tests.campaigns.safety.results import Round, SystemResult
from tests.campaigns.safety.rounds import NODE_IDS, RoundRunner
from tests.framework import network

pytestmark = [pytest.mark.e2e, pytest.mark.slow, pytest.mark.timeout(600)]

FIRST_ROUND, SECOND_ROUND = islice(faults.plans(seed=1), 2)
ANY_FAULT = Fault("pause", "follower", 12.0)
NOT_LINEARIZABLE = "checker: the history of {} is not linearizable"
LOST_WRITES = "lost acknowledged writes|not linearizable"
"""Whether a node notices the loss depends on which of its unsynced writes the kernel has flushed."""
EXPOSED_BY: dict[str, tuple[Fault, str]] = {
    "stale_reads": (faults.DEPOSE_LEADER, NOT_LINEARIZABLE.format(r"long/\d+")),
    "skipped_log_sync": (faults.POWER_OFF_ALL, LOST_WRITES),
    "skipped_log_and_mark_sync": (faults.POWER_OFF_ALL, LOST_WRITES),
    "early_expiry": (ANY_FAULT, NOT_LINEARIZABLE.format(".+")),
    "expiry_by_wall_clock": (faults.LAGGING_FOLLOWER, NOT_LINEARIZABLE.format(".+")),
    "retry_executed_twice": (ANY_FAULT, "executed twice|history of retries is not"),
    "late_peer_frames": (faults.DELAY_CONNECTIONS, NOT_LINEARIZABLE.format(".+")),
}
"""For each mutant, the fault that it needs, and a pattern for the violation."""
ROUNDS_MAX = {"late_peer_frames": 12}
"""A round has few late commands, and most change no reply, so a single round often misses this mutant."""
SKIP_REASONS = {
    "isolate": network.skip_reason,
    "power": disks.skip_reason,
    "clock": clocks.skip_reason,
}


def require_faults(plan: Plan) -> None:
    for action in sorted(plan.actions & set(SKIP_REASONS)):
        if reason := SKIP_REASONS[action]():
            pytest.skip(reason)


def run_round(plan: Plan, mutant: str, output: Path) -> Round:
    require_faults(plan)
    with ExitStack() as stack:
        net = network.Network(NODE_IDS) if "isolate" in plan.actions else None
        if net:
            stack.callback(net.down)
            net.up()
        system = partial(ResplockNodes, mutant=mutant)
        runner = RoundRunner(system, SystemResult("resplock"), output, net, uses_porcupine=False)
        return runner.run(plan)


@pytest.mark.parametrize("mutant", MUTANTS)
def test_round_with_mutant_has_violation(mutant: str, tmp_path: Path) -> None:
    fault, pattern = EXPOSED_BY[mutant]
    assert fault in (ANY_FAULT, *FIRST_ROUND.faults, *SECOND_ROUND.faults)
    for plan in islice(faults.plans(seed=1), ROUNDS_MAX.get(mutant, 1)):
        round = run_round(plan._replace(faults=(fault,)), mutant, tmp_path)
        if round.check.violations or round.error:
            break
    assert re.search(pattern, "\n".join(round.check.violations)), round.error


def test_first_round_on_correct_server_passes_and_covers_every_workload(tmp_path: Path) -> None:
    round = run_round(FIRST_ROUND, "", tmp_path)
    assert verdict.outcome(round) == "linearizable", round.error or round.check
    assert set(+round.workloads) == set(workloads.NAMES)
    assert min(round.waiters_seen, round.retried, round.snapshots_received) > 0
    assert [each.name for each in round.faults if each.overlaps] == [
        "pause leader",
        "shift clock of leader",
    ]
    assert not any(each.is_mount() for each in tmp_path.glob("*/*/*/data"))
    assert list(tmp_path.rglob(disks.IMAGE_NAME)) == []


def test_connection_faults_on_correct_server_pass(tmp_path: Path) -> None:
    """With a partition in the round, the proxies run in the nodes' network namespaces."""
    plan = SECOND_ROUND._replace(faults=(*SECOND_ROUND.faults[:2], faults.DEPOSE_LEADER))
    round = run_round(plan, "", tmp_path)
    assert verdict.outcome(round) == "linearizable", round.error or round.check
    assert [each.action for each in round.faults[:2]] == ["delay", "reset"]


@pytest.mark.nightly
def test_shortest_campaign_with_mutant_exits_with_status_1(tmp_path: Path) -> None:
    options = "--mutant=early_expiry", "--minutes=0.01", f"--output={tmp_path}"
    words = [sys.executable, "-m", "tests.campaigns.safety", *options]
    done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == verdict.VIOLATION, done.stdout + done.stderr
    assert re.search(EXPOSED_BY["early_expiry"][1], done.stdout), done.stdout
