"""A restricted user's lock scripts share log entries, but its other scripts cannot spend their budget."""

import itertools

import pytest

from resplock import limits
from resplock.resp.commands import find
from resplock.state.redis import native
from tests.unit.script.lock_scripts import COMPARE_AND_DELETE
from tests.unit.server.clients.acl_users import Teams
from tests.unit.server.fakes import array, ask
from tests.unit.state.harness import new_table

RELEASE = COMPARE_AND_DELETE.encode()


def pipelined(source: bytes, *arguments: bytes, calls: int = 100) -> tuple[int, list[object]]:
    """Return how many calls start together, and the replies of all."""
    teams = Teams()
    [sha] = ask(teams.server, teams.client, b"SCRIPT", b"LOAD", source)
    teams.admin("SET own me")
    teams.client.send(array(b"EVALSHA", sha, *arguments) * calls)
    started = len(teams.server.engine.waiting)
    teams.server.settle()
    return started, teams.client.take()


def test_lock_scripts_share_entry() -> None:
    assert pipelined(RELEASE, b"1", b"own", b"me") == (100, [1, *[0] * 99])


@pytest.mark.parametrize(
    "call",
    [
        (b"return 0", b"1", b"own", b"me"),
        (RELEASE, b"1", b"own", bytes(limits.CHEAP_CALL_BYTES_MAX)),
        (RELEASE, b"4", *[b"own:other"] * 4, b"me"),
    ],
    ids=["other script", "long argument", "many keys"],
)
def test_other_calls_run_one_at_a_time(call: tuple[bytes, ...]) -> None:
    assert pipelined(*call) == (1, [0] * 100)


def test_lock_scripts_that_must_be_interpreted_run_one_at_a_time() -> None:
    """Otherwise, the pipelines of a few connections would use up an entry's steps, and get BUSY."""
    teams = Teams("~own* +evalsha +get +del")
    [sha] = ask(teams.server, teams.server.connect(), b"SCRIPT", b"LOAD", RELEASE)
    teams.client.send(array(b"EVALSHA", sha, b"1", b"own", b"me") * 100)
    assert len(teams.server.engine.waiting) == 1
    teams.server.settle()
    assert teams.client.take() == [0] * 100


def test_pipelined_lock_script_needs_permission_for_its_key() -> None:
    started, replies = pipelined(RELEASE, b"1", b"other", b"me")
    assert (started, {str(each).split()[0] for each in replies}) == (0, {"NOPERM"})


def test_interpreted_pipeline_takes_fewer_steps_than_one_script_may(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A native script falls back to the interpreter for unusual arguments."""
    owner = b"o" * (limits.CHEAP_CALL_BYTES_MAX - 20)
    values = [b"SET k %s PX 9000" % owner, b"HSET k %s 1" % owner, b"SET d " + b"x" * 60_000]
    orders = [(owner, b"1000", b"0"), (b"1000", owner), (b"0", b"1000", owner, b"publish", b"1000")]
    steps = []
    for (source, _), value, arguments in itertools.product(native.NATIVE_SCRIPTS, values, orders):
        table, load = new_table(), [b"SCRIPT", b"LOAD", source.encode()]
        call = [b"EVAL", source.encode(), b"3", b"k", b"c", b"d", *arguments]
        *setup, script = (find(argv).bind(argv, 0) for argv in (load, value.split(), call))
        table.apply(1, 1, setup)
        if native.is_cheap_call(table, script, limits.CHEAP_CALL_BYTES_MAX):
            with monkeypatch.context() as patch:
                patch.setattr("resplock.state.redis.scripts.NATIVE_BY_SHAPE", {})
                table.apply(3, 2, [script])
            steps.append(limits.SCRIPT_STEPS_PER_ENTRY - table.script_steps_left)
    assert min(steps) > limits.SCRIPT_NATIVE_STEPS
    assert max(steps) * limits.CHEAP_CALLS_MAX < limits.SCRIPT_TOTAL_STEPS_MAX
