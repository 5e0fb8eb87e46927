"""The memory limit's checker tells overdue expiries from a command's effect, and new voters from old ones."""

from types import SimpleNamespace

import pytest

from resplock import limits
from resplock import operations as ops
from resplock.script import script_sha1
from resplock.state.components.memory import OUT_OF_MEMORY
from tests.simulation.sim.checkers.model_check import ModelChecker
from tests.simulation.sim.environment.world import Violation
from tests.simulation.sim.knobs import Knobs
from tests.simulation.sim.mutants.memory_limits import oom_command_is_not_rolled_back
from tests.simulation.sim.scripted_log import ScriptedLog
from tests.simulation.sim.simulation import Simulation
from tests.unit.state.harness import A, B, C
from tests.unit.state.string_model import TAKE

COMMANDS = [
    ops.AcquireAll((A, B), b"c1"),
    ops.Eval(TAKE, (A,), (b"v2", b"5000")),
    ops.Exec((ops.SetString(A, b"v2"),)),
]


@pytest.fixture
def voters():
    return [SimpleNamespace(id="n1")]


@pytest.fixture
def log(monkeypatch, voters):
    """A log whose state exceeds the memory limit, and whose key A expires only when a command names it."""
    monkeypatch.setattr(limits, "EXPIRATIONS_PER_ENTRY", 0)
    memory, model = Simulation(1, knobs=Knobs()).memory, ModelChecker([A, B, C], has_others=False)
    applier = SimpleNamespace(applied_configuration=SimpleNamespace(voters=voters))
    process = SimpleNamespace(node=SimpleNamespace(applier=applier))

    def check(entry, table):
        memory.check_entry(process, entry, table)
        model.check_entry(memory.without_rejections(entry), table)

    log = ScriptedLog(check)
    log.apply(b"c1", ops.SetString(A, b"v1", 10))
    log.apply(b"c1", ops.SetString(C, b"v1"))
    log.apply(b"", ops.SetMemoryLimits((ops.NodeMemoryLimit("n1", 1),)))
    return log


@pytest.mark.parametrize("command", COMMANDS)
def test_overdue_expiry_is_not_effect_of_rejected_command(log, command):
    assert log.apply(b"c1", command, stamp_ms=100) == OUT_OF_MEMORY
    assert log.table.locks.get(A) is None


def test_rejected_script_stays_cached_after_overdue_expiry(log):
    log.apply(b"c1", ops.Eval(TAKE, (A,), (b"v2", b"5000")), stamp_ms=100)
    take_held = ops.Eval(script_sha1(TAKE), (C,), (b"v2", b"5000"), by_sha=True)
    assert log.apply(b"c1", take_held, stamp_ms=100) == ops.ScriptReply(b":0\r\n")


@pytest.mark.parametrize("command", COMMANDS)
def test_overdue_expiry_does_not_hide_missing_rollback(monkeypatch, log, command):
    oom_command_is_not_rolled_back(monkeypatch)
    with pytest.raises(Violation, match="I43"):
        log.apply(b"c1", command, stamp_ms=100)


def test_voter_must_keep_its_limit(log):
    with pytest.raises(Violation, match="I44"):
        log.apply(b"", ops.SetMemoryLimits(()))


def test_rejoined_voter_may_lose_the_limit_of_its_earlier_membership(log, voters):
    removed = voters.pop()
    log.apply(b"c1", ops.Del(C))
    voters.append(removed)
    log.apply(b"", ops.SetMemoryLimits(()))
    assert log.table.memory.limit_bytes == 0
