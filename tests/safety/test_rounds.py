"""The fault schedule, the cleanup of a round, and the control's lock script."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from dataclasses import replace
from itertools import islice
from pathlib import Path
from typing import Any

import hiredis
import pytest

from tests.e2e.history import Command, History, Hold, check
from tests.e2e.load import DAY_MS, KINDS, WEIGHTS, outcome_of
from tests.e2e.wire import ErrorReply, command
from tests.redis_process import RedisProcess
from tests.safety import faults, redis_nodes
from tests.safety.results import SystemResult
from tests.safety.rounds import RoundRunner


def first_plans(seed: int, *, has_partitions: bool = True) -> list[faults.Plan]:
    return list(islice(faults.plans(seed, has_partitions=has_partitions), 15))


def test_the_seed_determines_the_plans() -> None:
    assert first_plans(1) == first_plans(1) != first_plans(2)


@pytest.mark.parametrize(("has_partitions", "kinds"), [(True, 9), (False, 5)])
def test_all_available_faults_occur_equally_often(has_partitions: bool, kinds: int) -> None:
    drawn = [each for plan in first_plans(1, has_partitions=has_partitions) for each in plan.faults]
    assert list(Counter(each.name for each in drawn).values()) == [45 // kinds] * kinds
    assert any(each.is_partition for each in drawn) == has_partitions


def run_failing(output: Path, start_error: BaseException, *discard_errors: BaseException) -> Any:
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

    runner = RoundRunner(Failing, SystemResult("fake"), output, None, uses_porcupine=False)
    try:
        return runner.run(first_plans(1)[0]).error, len(cleanups)
    except KeyboardInterrupt:
        return "interrupted", len(cleanups)


def test_an_error_is_recorded_after_the_cleanup(tmp_path: Path) -> None:
    assert run_failing(tmp_path, OSError("no port\nmore")) == ("OSError: no port", 1)
    assert "Traceback" in (tmp_path / "fake/round-1/error.txt").read_text()


def test_an_interrupted_cleanup_is_repeated(tmp_path: Path) -> None:
    assert run_failing(tmp_path, OSError(), KeyboardInterrupt()) == ("interrupted", 2)


def test_an_error_does_not_hide_an_interruption(tmp_path: Path) -> None:
    assert run_failing(tmp_path, KeyboardInterrupt(), OSError()) == ("interrupted", 1)


@pytest.fixture
def redis() -> Iterator[RedisProcess]:
    if reason := redis_nodes.skip_reason():
        pytest.skip(reason)
    process = RedisProcess()
    yield process
    process.stop()


def test_the_controls_script_is_a_correct_lock_without_faults(redis: RedisProcess) -> None:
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
