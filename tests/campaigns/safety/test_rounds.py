"""The fault schedule, the cleanup of a round, and the control's lock script."""

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

import hiredis
import pytest

from tests.campaigns.safety import faults, redis_nodes
from tests.campaigns.safety.results import SystemResult
from tests.campaigns.safety.rounds import RoundRunner
from tests.framework.histories.history import Command, History, Hold, Violation, check
from tests.framework.histories.load import DAY_MS, KINDS, WEIGHTS, outcome_of
from tests.framework.redis_process import RedisProcess
from tests.framework.wire import ErrorReply, command


def first_plans(seed: int, unavailable: Sequence[str] = ()) -> list[faults.Plan]:
    return list(islice(faults.plans(seed, unavailable), len(faults.FAULTS)))


def test_fault_plans_depend_only_on_seed() -> None:
    assert first_plans(1) == first_plans(1) != first_plans(2)


def test_plans_draw_each_fault_equally_often() -> None:
    drawn = [each._replace(duration_s=0) for plan in first_plans(1) for each in plan.faults]
    assert list(Counter(drawn).values()) == [faults.FAULTS_PER_ROUND] * len(faults.FAULTS)


@pytest.mark.parametrize(
    "unavailable", [[], ["isolate", "cut"], ["clock"], ["isolate", "cut", "power", "clock"]]
)
def test_plans_omit_only_unavailable_actions(unavailable: list[str]) -> None:
    plans = first_plans(1, unavailable)
    actions = {"kill", "pause", "isolate", "cut", "power", "clock", "reset", "delay"} - set(
        unavailable
    )
    assert set().union(*(each.actions for each in plans)) == actions
    assert any(each.overlap for plan in plans for each in plan.faults)
    assert any(each.until == "compaction" for each in plans[0].faults)


def test_control_plan_has_kills_for_power_losses_and_no_clock_faults() -> None:
    assert first_plans(1)[1].for_control().actions == {"kill", "pause"}
    control = first_plans(1)[2].for_control()
    assert [[part.name for part in each.parts] for each in control.faults[2:]] == [
        ["isolate follower", "kill leader"],
        ["kill leader"],
    ]


def run_failing(
    output: Path,
    start_error: BaseException,
    *discard_errors: BaseException,
    result: SystemResult | None = None,
) -> Any:
    """Run a round on a system that fails. Return how it ended, and the number of cleanups."""
    pending, cleanups = list(discard_errors), []

    class Failing:
        def __init__(self, *_: object) -> None: ...

        def start(self) -> str:
            raise start_error

        def discard(self) -> None:
            cleanups.append(True)
            if pending:
                raise pending.pop()

    runner = RoundRunner(
        Failing, result or SystemResult("fake"), output, None, uses_porcupine=False
    )
    try:
        return runner.run(first_plans(1)[0]).error, len(cleanups)
    except KeyboardInterrupt:
        return "interrupted", len(cleanups)


def test_failed_round_is_cleaned_up_and_records_error(tmp_path: Path) -> None:
    assert run_failing(tmp_path, OSError("no port\nmore")) == ("OSError: no port", 1)
    assert "Traceback" in (tmp_path / "fake/round-1/error.txt").read_text()


def test_data_loss_reported_by_node_is_violation(tmp_path: Path) -> None:
    result = SystemResult("fake")
    assert run_failing(tmp_path, Violation("n1 lost writes"), result=result) == ("", 1)
    assert result.rounds[0].check.violations == ["durability: n1 lost writes"]


def test_interrupted_round_cleanup_is_retried(tmp_path: Path) -> None:
    assert run_failing(tmp_path, OSError(), KeyboardInterrupt()) == ("interrupted", 2)


def test_cleanup_error_after_ctrl_c_still_interrupts_run(tmp_path: Path) -> None:
    assert run_failing(tmp_path, KeyboardInterrupt(), OSError()) == ("interrupted", 1)


@pytest.fixture
def redis() -> Iterator[RedisProcess]:
    if reason := redis_nodes.skip_reason():
        pytest.skip(reason)
    process = RedisProcess()
    yield process
    process.stop()


def test_redis_lock_script_without_faults_is_linearizable(redis: RedisProcess) -> None:
    """Otherwise, the control would blame Redis for a bug in the script."""
    rng, commands, tokens = random.Random(1), [], {}
    reader = hiredis.Reader(replyError=RuntimeError)
    with redis.connect() as link:

        def call(*words: object) -> Any:
            link.sendall(command(*words))
            while (reply := reader.gets()) is False:
                reader.feed(link.recv(65_536) or pytest.fail("Redis closed the connection"))
            return ErrorReply(reply) if isinstance(reply, RuntimeError) else reply

        for number in range(500):
            kind, key, owner = rng.choices(KINDS, WEIGHTS)[0], rng.choice("ab"), rng.choice("xy")
            version = rng.choice([0, 1, tokens.get(key, 0)]) if kind in ("RELEASE", "RENEW") else 0
            sent = Command(0, number, kind, key, owner, number, version, returned=number + 0.5)
            reply = outcome_of(kind, call(*redis_nodes.script_call(sent, DAY_MS * (key == "a"))))
            commands.append(replace(sent, reply=reply))
            tokens[key] = commands[-1].granted_version() or tokens.get(key, 0)
        holds = {key: call("HMGET", key, "owner", "version") for key in "ab"}
        for key, ttl_ms in (("expiring", DAY_MS), ("permanent", 0)):
            call(*redis_nodes.script_call(Command(0, 0, "ACQUIRE", key, "x", 0), ttl_ms))
        assert call("PTTL", "permanent") == -1 < DAY_MS / 2 < call("PTTL", "expiring")
    after = {
        key: Hold(owner.decode(), int(token)) for key, (owner, token) in holds.items() if owner
    }
    check(History({}, commands, after))
    assert len({each.reply[0] for each in commands}) == 10, "every type of reply occurs"
